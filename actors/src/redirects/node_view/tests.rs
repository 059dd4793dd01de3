use proptest::prelude::*;

use super::*;

/// The replies of nodes. Each has lines of `id epoch slots...`, separated by `;`. The first one is about itself.
fn views(replies: &[&str]) -> Vec<(BackendAddr, NodeView)> {
    let view = |reply: &&str| {
        let lines = reply.split(';').enumerate().map(|(index, line)| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let flags = if index == 0 { "myself,master" } else { "master" };
            let slots = words[2..].join(" ");
            format!("{} 127.0.0.1:1@2 {flags} - 0 0 {} connected {slots}\n", words[0], words[1])
        });
        let view = NodeView::parse(&lines.collect::<String>()).unwrap();
        (format!("{}:1", view.own.id).parse().unwrap(), view)
    };
    replies.iter().map(view).collect()
}

/// `expected`: the first slot and the servers of each range, or the missing nodes.
#[track_caller]
fn check(replies: &[&str], expected: &str) {
    let views = views(replies);
    let shown = match combine(&views) {
        Ok(claims) => {
            let ranges = claims.layout.ranges().iter().map(|(first, servers)| {
                let hosts: Vec<&str> = servers.iter().map(BackendAddr::host).collect();
                format!("{first}:{}", hosts.join(">"))
            });
            let twice = claims.has_double_claim.then(|| "twice".to_owned());
            ranges.chain(twice).collect::<Vec<_>>().join(" ")
        }
        Err(missing) => format!("ask {}", missing.join(" ")),
    };
    assert_eq!(shown, expected);
}

#[test]
fn a_migration_key_by_key_has_both_nodes_until_the_source_has_given_the_slot_away() {
    let (migrating, both) = ("a 1 0-16383 [5->-b]", "0:a 5:a>b 6:a");
    check(&["a 1 0-16383", "b 0 [5-<-a]; a 1 0-16383"], "0:a");
    check(&[migrating], "ask b");
    check(&[migrating, "b 0 [5-<-a]; a 1 0-16383"], both);
    check(&[migrating, "b 2 5; a 1 0-4 6-16383"], both);
    check(&["a 1 0-4 6-16383; b 0 5", "b 0 [5-<-a]; a 1 0-16383"], "0:a 5:b 6:a");
}

#[test]
fn the_mark_of_a_target_that_has_failed_or_is_a_replica_is_ignored() {
    for (flags, is_asked) in [("master,fail", false), ("slave", false), ("master,fail?", true)] {
        let own = "a h:1@2 myself,master - 0 0 1 connected 0-16383 [5->-b]";
        let view = NodeView::parse(&format!("{own}\nb h:3@4 {flags} - 0 0 2 connected\n")).unwrap();
        assert_eq!(combine(&[("a:1".parse().unwrap(), view)]).is_err(), is_asked, "{flags}");
    }
}

#[test]
fn an_atomic_migration_is_seen_in_the_claims() {
    check(&["b 2 0-9; a 1 10-16383", "a 1 0-16383"], "0:a>b 10:a twice");
    check(&["a 1 10-16383; b 2 0-9"], "ask b");
    check(&["a 1 10-16383; b 2 0-9", "b 2 0-9"], "0:b 10:a");
}

#[test]
fn outdated_lines_about_other_nodes_are_ignored() {
    check(&["a 1 10-16383; dead 2 0-9", "b 3 0-9"], "0:b 10:a");
    check(&["a 1 10-16383; b 2 0-9", "b 2"], "0: 10:a");
}

#[test]
fn a_replica_serves_no_slot() {
    let slot = KeySpace::Cluster.slot(5).unwrap();
    let serves = |flags| {
        let line = format!("a 127.0.0.1:1@2 myself,{flags} - 0 0 1 connected [5-<-b]");
        NodeView::parse(&line).unwrap().serves(slot)
    };
    assert!(serves("master") && !serves("slave"));
    assert!(NodeView::decode(b"-NOPERM no\r\n").is_none());
}

proptest! {
    #[test]
    fn any_slots_can_be_read(slots in "(\\[|\\]|->-|-<-|-|a|b|[0-9]{1,5}| ){0,30}") {
        let _ = combine(&views(&[&format!("a 1 {slots}; b 1 {slots}")]));
    }
}
