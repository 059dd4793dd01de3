use super::*;
use crate::clients::sentinels::{MonitoredGroup, Wanted};

/// A Sentinel that monitors these groups, with the ports of their primaries.
fn state(groups: &[(u32, u16)]) -> SentinelState {
    let monitored = groups.iter().map(|(group, port)| {
        let addr = format!("127.0.0.1:{port}");
        let endpoint = addr.parse().ok();
        let one = MonitoredGroup { group: *group, addr, endpoint, ..MonitoredGroup::default() };
        (format!("shop-{group}"), one)
    });
    SentinelState { monitored: monitored.collect(), ..SentinelState::default() }
}

#[test]
fn more_than_half_of_all_sentinels_have_to_agree() {
    let (old, new) = (state(&[(1, 1), (2, 5)]), state(&[(1, 2), (2, 5)]));
    let check = |states: &[&SentinelState], sentinels, expected: &[(u16, &str)]| {
        let agreed = agreed_primaries(states.iter().copied(), sentinels);
        let agreed: Vec<_> = agreed.iter().map(|(group, addr)| (*group, addr.as_str())).collect();
        assert_eq!(agreed, expected);
    };
    check(&[&old, &new, &new], 3, &[(1, "127.0.0.1:2"), (2, "127.0.0.1:5")]);
    check(&[&old, &new], 3, &[(2, "127.0.0.1:5")]);
    check(&[&new], 3, &[]);
    check(&[&new, &new], 4, &[]);
}

#[test]
fn a_sentinel_is_configured_if_it_monitors_exactly_the_wanted_primaries() {
    let addr = |port: u16| ([127, 0, 0, 1], port).into();
    let mut wanted = Wanted { primaries: [(1, addr(1)), (2, addr(2))].into(), ..Wanted::default() };
    assert!(wanted.is_monitored(&state(&[(1, 1), (2, 2)])));
    for wrong in [&[(1, 1)][..], &[(1, 1), (2, 3)], &[(1, 1), (2, 2), (3, 3)]] {
        assert!(!wanted.is_monitored(&state(wrong)), "{wrong:?}");
    }
    wanted.untouched.insert(3);
    assert!(wanted.is_monitored(&state(&[(1, 1), (2, 2)])));
    assert!(wanted.is_monitored(&state(&[(1, 1), (2, 2), (3, 3)])));
}
