//! Compares the queues with a simple model while random requests are added, released and removed.

use proptest::prelude::*;

use super::*;

fn keys(names: &[u8]) -> Keys {
    let mut names = names.to_vec();
    names.sort_unstable();
    names.dedup();
    names.iter().map(|name| (0, Bytes::copy_from_slice(&[*name]))).collect()
}

#[test]
fn a_request_with_two_keys_blocks_later_requests_for_either() {
    let mut queues = KeyQueues::default();
    let both = queues.enter(keys(b"ab"), 1, |_| KeyState::Unrequested);
    let after = queues.enter(keys(b"a"), 2, |_| KeyState::Unrequested);
    let other = queues.enter(keys(b"c"), 3, |_| KeyState::Released);
    assert!(queues.is_first(both) && !queues.is_first(after) && queues.is_first(other));
    let [a, b] = [keys(b"a"), keys(b"b")].map(|keys| keys[0].clone());
    queues.set_state(&a, KeyState::Released);
    assert!(
        !queues.are_keys_released(both)
            && queues.are_keys_released(after)
            && queues.are_keys_released(other)
    );
    queues.set_state(&b, KeyState::Released);
    assert!(queues.are_keys_released(both));
    assert_eq!(queues.remove(both).map(|(_, payload)| payload), Some(1));
    assert!(queues.is_first(after));
    assert_eq!((queues.state(&a), queues.state(&b)), (Some(KeyState::Released), None));
    assert_eq!(queues.remove(both).map(|(_, payload)| payload), None);
}

#[test]
fn the_requests_for_some_keys_are_returned_once_and_in_order() {
    let mut queues = KeyQueues::default();
    let ids: Vec<_> = [&b"ab"[..], b"b", b"c", b"ac"]
        .into_iter()
        .map(|names| queues.enter(keys(names), (), |_| KeyState::Unrequested))
        .collect();
    let waiting = queues.waiting_for(&keys(b"ab"));
    assert_eq!(waiting.into_iter().collect::<Vec<_>>(), [ids[0], ids[1], ids[3]]);
}

#[derive(Clone, Debug)]
enum Step {
    Enter(Vec<u8>),
    Release(u8),
    /// All requests that can be executed are removed.
    Execute,
    /// A request is removed at any position.
    Fail(prop::sample::Index),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => prop::collection::vec(b'a'..b'f', 1..4).prop_map(Step::Enter),
        3 => (b'a'..b'f').prop_map(Step::Release),
        2 => Just(Step::Execute),
        1 => any::<prop::sample::Index>().prop_map(Step::Fail),
    ];
    prop::collection::vec(step, 1..80)
}

proptest! {
    #[test]
    fn requests_that_share_a_key_are_removed_in_order_and_none_is_stuck(steps in steps()) {
        let mut queues = KeyQueues::default();
        // The waiting requests in the order of entry.
        let mut model: Vec<(EntryId, Keys)> = Vec::new();
        for step in steps.into_iter().chain((b'a'..b'f').map(Step::Release)).chain([Step::Execute]) {
            match step {
                Step::Enter(names) => {
                    let keys = keys(&names);
                    let id = queues.enter(keys.clone(), (), |_| KeyState::Unrequested);
                    model.push((id, keys));
                }
                Step::Release(name) => queues.set_state(&keys(&[name])[0], KeyState::Released),
                Step::Fail(index) if !model.is_empty() => {
                    let (id, _) = model.remove(index.index(model.len()));
                    prop_assert!(queues.remove(id).is_some());
                }
                Step::Fail(_) => {}
                Step::Execute => {
                    while let Some(place) = model.iter().position(|(id, _)| {
                        queues.is_first(*id) && queues.are_keys_released(*id)
                    }) {
                        let (id, own) = model.remove(place);
                        // INVARIANT N-3: no earlier request shares a key with it.
                        let is_blocked = model[..place]
                            .iter()
                            .any(|(_, keys)| keys.iter().any(|key| own.contains(key)));
                        prop_assert!(!is_blocked);
                        prop_assert!(queues.remove(id).is_some());
                        // Released keys keep their state while other requests wait for them.
                        for key in &own {
                            queues.set_state(key, KeyState::Released);
                        }
                    }
                }
            }
            // INVARIANT Q-1.
            for (id, own) in &model {
                prop_assert_eq!(queues.keys(*id), own.as_slice());
                for key in own {
                    prop_assert!(queues.waiting_for(std::slice::from_ref(key)).contains(id));
                }
            }
        }
        prop_assert!(model.is_empty());
        prop_assert!(queues.payloads().next().is_none());
        prop_assert!(!queues.is_waited_for(&keys(b"a")[0]));
    }
}
