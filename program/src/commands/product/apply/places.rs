//! Which group each list of the file stands for, and in which order servers can change their groups. Pure.

use std::cmp::Reverse;

use admin_api::product::{GroupReport, ProductReport};
use anyhow::{Result, bail, ensure};
use routing::BackendAddr;

use super::plan::Wanted;

/// A server that leaves a group which stays.
pub(super) struct Transfer<'r> {
    pub(super) addr: String,
    pub(super) from: &'r GroupReport,
    /// The index, in the file, of the list that names the server.
    pub(super) to: usize,
    /// The transfer has to wait: the server's present group only gets another replica when the removal of a
    /// group has freed one.
    pub(super) is_late: bool,
}

/// The group that each list of the file stands for, or `None` for a new group. A group belongs to the list
/// that begins with one of its servers, and otherwise to the list with most of its servers.
///
/// Each step of a plan only strengthens these pairs, so they do not change while it runs.
pub(super) fn matched(
    report: &ProductReport,
    lists: &[Vec<BackendAddr>],
) -> Result<Vec<Option<u16>>> {
    let group_of = |addr: &BackendAddr| report.group_of(addr.as_str()).map(|group| group.id);
    let mut pairs = Vec::new();
    for (place, list) in lists.iter().enumerate() {
        let groups = Vec::from_iter(list.iter().map(group_of));
        for (rank, id) in groups.iter().enumerate().filter_map(|(at, id)| Some((at, (*id)?))) {
            let shared = groups.iter().filter(|other| **other == Some(id)).count();
            pairs.push((rank > 0, Reverse(shared), place, id));
        }
    }
    // The best pair comes first: one with the first server of its list, then one with more shared
    // servers. Each list and each group is then used at most once.
    pairs.sort_unstable();
    let mut ids = vec![None; lists.len()];
    for (_, _, place, id) in pairs {
        if !ids.contains(&Some(id))
            && let Some(free @ None) = ids.get_mut(place)
        {
            *free = Some(id);
        }
    }
    for (list, _) in lists.iter().zip(&ids).filter(|(_, id)| id.is_none()) {
        if let Some(groups) = list.iter().map(group_of).collect::<Option<Vec<_>>>()
            && let Some(id) = groups.first()
        {
            bail!(
                "two groups of the file have servers of group {id}, and a new group needs an \
                 empty server"
            );
        }
    }
    Ok(ids)
}

/// The servers that change their groups, in an order in which each group keeps a listed replica if the file
/// gives it one.
pub(super) fn transfers<'r>(
    report: &'r ProductReport,
    wanted: &Wanted,
    ids: &[Option<u16>],
) -> Result<Vec<Transfer<'r>>> {
    let mut unordered = Vec::new();
    // For each list, how many of its servers its group can have beyond those that protect it.
    let mut spare = Vec::new();
    // For each list, how many of its servers belong to groups that are removed.
    let mut freed = Vec::new();
    for (to, (list, id)) in wanted.groups.iter().zip(ids).enumerate() {
        let mut present = list.len();
        let mut arriving = 0;
        for addr in list {
            let Some(from) = report.group_of(addr.as_str()).filter(|group| Some(group.id) != *id)
            else {
                continue;
            };
            present -= 1;
            if let Some(source) = ids.iter().position(|id| *id == Some(from.id)) {
                unordered
                    .push((source, Transfer { addr: addr.to_string(), from, to, is_late: false }));
            } else {
                ensure!(
                    wanted.may_remove_group(from),
                    "{addr} belongs to group {}, which --within keeps as it is",
                    from.id
                );
                arriving += 1;
            }
        }
        // Two servers protect a group: a primary and a replica. A list with one server asks for no
        // replica. A negative number means that the group still lacks one.
        spare.push(present.cast_signed() - list.len().min(2).cast_signed());
        freed.push(arriving);
    }
    // A server may leave once its group has the protecting servers without it. Its arrival may in
    // turn let a server of the new group leave. The second round also counts the servers that are
    // freed by the removal of groups.
    let mut ordered = Vec::new();
    for is_late in [false, true] {
        if is_late {
            for (count, arriving) in spare.iter_mut().zip(&freed) {
                *count += arriving;
            }
        }
        while let Some(next) =
            unordered.iter().position(|(source, _)| spare.get(*source) >= Some(&0))
        {
            let (_, transfer) = unordered.remove(next);
            if let Some(count) = spare.get_mut(transfer.to) {
                *count += 1;
            }
            ordered.push(Transfer { is_late, ..transfer });
        }
    }
    if let Some((_, Transfer { addr, from, .. })) = unordered.first() {
        bail!(
            "moving {addr} would leave group {} without a replica: first apply a file that gives \
             this group another one",
            from.id
        );
    }
    Ok(ordered)
}
