//! Reads the reply to `CLUSTER NODES`. Pure.

use routing::{BackendAddr, KeySpace};

use super::announced;

/// A cluster as one node sees it.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// The primaries with slots, in the order of their slots.
    pub(super) primaries: Vec<Primary>,
    /// All nodes with an address.
    pub(super) nodes: Vec<BackendAddr>,
    /// The asked node sends or receives keys of a slot.
    pub(super) is_resharding: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Primary {
    pub(super) addr: BackendAddr,
    id: String,
    ranges: Vec<(usize, usize)>,
}

impl ClusterView {
    /// Parses the reply of the node `asked` to `CLUSTER NODES`. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(text: &str, asked: &BackendAddr) -> Option<Self> {
        let mut view = Self::default();
        for line in text.lines().filter(|line| !line.is_empty()) {
            let fields = Vec::from_iter(line.split(' '));
            // A line has 8 fixed fields, then its slots. Slots in brackets are being resharded.
            let ([id, endpoint, ..], slots) = fields.split_first_chunk::<8>()?;
            let (moving, slots): (Vec<&str>, Vec<&str>) =
                slots.iter().partition(|word| word.starts_with('['));
            view.is_resharding |= !moving.is_empty();
            let mut parts = endpoint.split(',');
            let (host, port) = parts.next()?.split('@').next()?.rsplit_once(':')?;
            // With TLS, the host name is preferred to the address, because certificates are issued for names.
            let name = parts
                .next()
                .filter(|name| asked.is_tls() && !name.is_empty() && !name.contains('='));
            let addr = announced(name.unwrap_or(host), port, asked);
            view.nodes.extend(addr.clone());
            let range = |text: &&str| {
                let (first, last) = text.split_once('-').unwrap_or((text, text));
                first.parse().ok().zip(last.parse().ok())
            };
            if !slots.is_empty() {
                let ranges = slots.iter().map(range).collect::<Option<_>>()?;
                view.primaries.push(Primary { addr: addr?, id: (*id).to_owned(), ranges });
            }
        }
        view.primaries.sort_by(|one, two| one.ranges.cmp(&two.ranges));
        Some(view)
    }

    /// Whether the same nodes have the same slots in both views, and no resharding is going on in
    /// the later one. A slot that has left and returned in between is not noticed.
    pub(super) fn is_like(&self, later: &Self) -> bool {
        let owners = |view: &'_ Self| {
            Vec::from_iter(view.primaries.iter().map(|node| (node.id.clone(), node.ranges.clone())))
        };
        !later.is_resharding && owners(self) == owners(later)
    }

    /// For each slot of the cluster, whether the primary `addr` has it.
    pub(super) fn slots_of(&self, addr: &BackendAddr) -> Vec<bool> {
        let own = self.primaries.iter().filter(|node| node.addr == *addr);
        let ranges = Vec::from_iter(
            own.flat_map(|node| node.ranges.iter().map(|(first, last)| *first..=*last)),
        );
        let is_own = |slot| ranges.iter().any(|range| range.contains(&slot));
        (0..usize::from(KeySpace::Cluster.slot_count())).map(is_own).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "b 127.0.0.2:7001@17001,two.example master - 0 1 2 connected 100-16382 16383\n\
        a :7000@17000 myself,master - 0 0 1 connected 0-99\n\
        c 127.0.0.3:7002@17002 slave a 0 1 1 connected\n\
        d :0@0 master,fail,noaddr - 0 1 0 disconnected\n";

    fn view(text: &str, asked: &str) -> ClusterView {
        ClusterView::parse(text, &asked.parse().unwrap()).unwrap()
    }

    #[test]
    fn primaries_have_addresses_and_slots() {
        let addrs = |asked| {
            Vec::from_iter(view(NODES, asked).primaries.iter().map(|it| it.addr.to_string()))
        };
        assert_eq!(addrs("localhost:1"), ["localhost:7000", "127.0.0.2:7001"]);
        assert_eq!(
            addrs("rediss://one.example:1"),
            ["rediss://one.example:7000", "rediss://two.example:7001"]
        );
        let slots = view(NODES, "localhost:1").slots_of(&"127.0.0.2:7001".parse().unwrap());
        assert_eq!((slots[99], slots[100], slots[16383]), (false, true, true));
        assert!(ClusterView::parse("a b c", &"localhost:1".parse().unwrap()).is_none());
    }

    #[test]
    fn only_owners_and_migrations_make_a_difference() {
        let is_like = |old, new| {
            view(NODES, "localhost:1").is_like(&view(&NODES.replace(old, new), "localhost:1"))
        };
        assert!(is_like("slave a", "slave,fail a"));
        assert!(!is_like("0-99", "0-99 [5->-b]"));
        assert!(!is_like("0-99", "0-98"));
        assert!(!is_like("a :7000", "c :7000"));
    }
}
