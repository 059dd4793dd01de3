use std::collections::BTreeSet;

use coordinator::codis3::{ActionState, PromotingState, SlotAction, SyncState};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// A product with groups 1 to n, each with a primary and a replica.
fn product(groups: u16) -> Product {
    let mut product = Product::default();
    for id in 1..=groups {
        product.apply(&[product.create_group(id).unwrap()]);
        for port in [6379, 6380] {
            let addr = format!("10.0.0.{id}:{port}");
            product.apply(&[product.add_server(id, &addr, "").unwrap()]);
        }
    }
    product
}

/// A product whose slots are assigned in ranges: the last slot of each group.
fn assigned(ends: &[u16]) -> Product {
    let mut product = product(u16::try_from(ends.len()).unwrap());
    let group = |slot: u16| ends.iter().position(|end| slot <= *end).unwrap();
    let slots: Vec<_> =
        (0..1024).map(|slot| (slot, u16::try_from(group(slot)).unwrap() + 1)).collect();
    product.apply(&product.assign(&slots).unwrap());
    product
}

fn refusal<T: std::fmt::Debug>(result: Result<T, Refusal>) -> String {
    result.unwrap_err().to_string()
}

/// The slot as a proxy receives it.
fn form(product: &Product, slot: u16) -> String {
    let proxy = Proxy { admin_addr: "10.0.0.1:11080".to_owned(), ..Proxy::default() };
    serde_json::to_string(&product.forms(&[slot], &proxy)[0]).unwrap()
}

#[test]
fn impossible_requests_are_refused_with_a_reason() {
    let product = assigned(&[511, 1023]);
    let check = |result: Result<ProductChange, Refusal>, expected: &str| {
        assert_eq!(refusal(result), expected);
    };
    check(product.create_group(0), "`0` is not a group id, these are 1 to 9999");
    check(product.create_group(1), "group 1 already exists");
    check(
        product.remove_group(1),
        "group 1 has servers: drain it, which migrates its slots and removes it",
    );
    check(product.remove_group(3), "group 3 does not exist");
    let text = "10.0.0.1:6380 already belongs to group 1";
    check(product.add_server(2, "10.0.0.1:6380", ""), text);
    let text =
        "10.0.0.1:6379 is the primary of group 1: promote a replica first, or drain the group";
    check(product.remove_server(1, "10.0.0.1:6379"), text);
    check(product.remove_server(1, "h:1"), "group 1 has no server h:1");
    let text = "slot 7 already belongs to group 1";
    assert_eq!(refusal(product.request_migrations(&[(7, 1)])), text);
    assert_eq!(refusal(product.request_migrations(&[(7, 2), (7, 2)])), "slot 7 is given twice");
    assert_eq!(refusal(product.assign(&[(7, 3)])), "group 3 does not exist");
    let text = "`1024` is not a slot, slots are 0 to 1023";
    assert_eq!(refusal(product.assign(&[(1024, 1)])), text);
}

#[test]
fn a_group_with_slots_keeps_its_primary() {
    let mut product = assigned(&[511, 1023]);
    product.apply(&[product.remove_server(1, "10.0.0.1:6380").unwrap()]);
    let text =
        "group 1 has slots, such as slot 0: drain it, which migrates its slots and removes it";
    assert_eq!(refusal(product.remove_server(1, "10.0.0.1:6379")), text);
}

#[test]
fn proxies_receive_each_state_of_a_migration() {
    let mut product = assigned(&[511, 1023]);
    let plain = r#"{"id":7,"backend_addr":"10.0.0.1:6379","backend_addr_group_id":1}"#;
    let target = r#"{"id":7,"backend_addr":"10.0.0.2:6379","backend_addr_group_id":2}"#;
    assert_eq!(form(&product, 7), plain);
    product.apply(&product.request_migrations(&[(7, 2)]).unwrap());
    assert_eq!(form(&product, 7), plain);
    let batch = product.next_batch(&BTreeSet::new(), 100).unwrap();
    assert_eq!((batch.source, batch.target, &batch.slots[..]), (1, 2, &[7][..]));
    product.apply(&batch.begun(
        &product,
        BatchMethod { forward_method: 1, keeps_target: true, has_source_user: false },
    ));
    assert_eq!(form(&product, 7), plain);
    product.apply(&batch.with_state(&product, ActionState::Prepared));
    let locked = r#"{"id":7,"locked":true,"backend_addr":"10.0.0.2:6379","backend_addr_group_id":2,"migrate_from":"10.0.0.1:6379","migrate_from_group_id":1,"migrate_keeps_target":true,"forward_method":1}"#;
    assert_eq!(form(&product, 7), locked);
    product.apply(&batch.with_state(&product, ActionState::Migrating));
    assert_eq!(form(&product, 7), locked.replace(r#""locked":true,"#, ""));
    product.apply(&batch.with_state(&product, ActionState::Finished));
    assert_eq!(form(&product, 7), target);
    product.apply(&batch.arrived(&product));
    assert_eq!(form(&product, 7), target);
    assert_eq!(product.next_batch(&BTreeSet::new(), 100), None);
}

#[test]
fn a_migration_does_not_begin_after_its_withdrawal_or_during_a_promotion() {
    let mut product = assigned(&[511, 1023]);
    product.apply(&product.request_migrations(&[(7, 2), (8, 2)]).unwrap());
    let batch = product.next_batch(&BTreeSet::new(), 100).unwrap();
    assert_eq!(batch.begun(&product, BatchMethod::default()).len(), 2);
    let mut promoting = product.clone();
    promoting.apply(&[begin_promotion(&product, 1, "10.0.0.1:6380", Cause::Planned).unwrap()]);
    assert_eq!(batch.begun(&promoting, BatchMethod::default()), []);
    product.apply(&product.withdraw_migrations(&[8]).unwrap());
    assert_eq!(batch.begun(&product, BatchMethod::default()), []);
}

#[test]
fn a_reversed_migration_returns_the_keys() {
    let mut product = assigned(&[511, 1023]);
    product.apply(&product.request_migrations(&[(7, 2)]).unwrap());
    let batch = product.next_batch(&BTreeSet::new(), 100).unwrap();
    product.apply(&batch.with_state(&product, ActionState::Migrating));
    product.apply(&batch.reversed(&product));
    let back = product.next_batch(&BTreeSet::new(), 0).unwrap();
    assert_eq!((back.source, back.target, back.state), (2, 1, ActionState::Prepared));
    let locked = r#"{"id":7,"locked":true,"backend_addr":"10.0.0.1:6379","backend_addr_group_id":1,"migrate_from":"10.0.0.2:6379","migrate_from_group_id":2}"#;
    assert_eq!(form(&product, 7), locked);
    product.apply(&back.arrived(&product));
    assert_eq!(product.slot(7).unwrap().group_id, 1);
}

#[test]
fn a_group_takes_part_in_one_batch_at_a_time() {
    let mut product = assigned(&[300, 600, 900, 1023]);
    product.apply(&product.request_migrations(&[(0, 2), (1, 2), (400, 3), (700, 4)]).unwrap());
    let first = product.next_batch(&BTreeSet::new(), 100).unwrap();
    assert_eq!((first.source, first.target, first.slots.len()), (1, 2, 2));
    let second = product.next_batch(&BTreeSet::from([1, 2]), 100).unwrap();
    assert_eq!((second.source, second.target), (3, 4));
    assert_eq!(product.next_batch(&BTreeSet::from([1, 2, 3, 4]), 100), None);
    assert_eq!(product.next_batch(&BTreeSet::new(), 0), None);
}

#[test]
fn a_promotion_locks_the_slots_of_its_group() {
    let mut product = assigned(&[511, 1023]);
    product.apply(&[begin_promotion(&product, 1, "10.0.0.1:6380", Cause::Planned).unwrap()]);
    assert!(!form(&product, 7).contains("locked"));
    product.apply(&[continue_promotion(&product, 1).unwrap()]);
    assert!(form(&product, 7).contains(r#""locked":true,"backend_addr":"10.0.0.1:6379""#));
    assert!(!form(&product, 700).contains("locked"));
    product.apply(&[continue_promotion(&product, 1).unwrap()]);
    assert_eq!(product.group(1).unwrap().promoting.state, PromotingState::Finished);
    product.apply(&[continue_promotion(&product, 1).unwrap()]);
    assert!(form(&product, 7).contains(r#""id":7,"backend_addr":"10.0.0.1:6380""#));
}

#[test]
fn only_its_promotion_changes_a_group_that_promotes() {
    let mut product = assigned(&[1023]);
    assert!(product.cancel_synchronization("10.0.0.1:6380").is_ok());
    product.apply(&[begin_promotion(&product, 1, "10.0.0.1:6380", Cause::Planned).unwrap()]);
    assert!(product.cancel_synchronization("10.0.0.1:6380").is_err());
    assert!([true, false].iter().all(|mark| product.set_out_of_sync(1, *mark).is_none()));
}

#[test]
fn a_lost_primary_can_be_replaced_while_its_slots_migrate() {
    let check = |group: u16, state: ActionState, keeps_target: bool, allowed: &[Cause]| {
        let mut product = assigned(&[511, 1023]);
        let action = SlotAction { state, target_id: 2, keeps_target, ..SlotAction::default() };
        product.apply(&[ProductChange::Slot(Slot {
            id: 7,
            group_id: 1,
            action,
            ..Slot::default()
        })]);
        let replica = format!("10.0.0.{group}:6380");
        for cause in [Cause::Planned, Cause::Lost, Cause::Dead] {
            let begun = begin_promotion(&product, group, &replica, cause);
            assert_eq!(begun.is_ok(), allowed.contains(&cause), "{group} {cause:?}: {begun:?}");
        }
    };
    let lost = [Cause::Lost, Cause::Dead];
    check(1, ActionState::Migrating, true, &lost);
    check(1, ActionState::Migrating, false, &[]);
    check(1, ActionState::Preparing, false, &lost);
    check(2, ActionState::Migrating, false, &lost);
}

#[test]
fn a_group_follows_its_sentinels() {
    let mut product = assigned(&[1023]);
    product.apply(&[switch_primary(&product, 1, "10.0.0.1:6380").unwrap()]);
    assert_eq!(product.primary(1), Some("10.0.0.1:6380"));
    assert_eq!(product.group(1).unwrap().servers[1].action.state, SyncState::Pending);
    for addr in ["10.0.0.1:6380", "unknown:1"] {
        assert_eq!(switch_primary(&product, 1, addr), None, "{addr}");
    }
}

#[test]
fn an_old_primary_serves_reads_when_it_follows() {
    let mut product = assigned(&[1023]);
    product.apply(&[product.set_replica_reads(1, None, true).unwrap()]);
    product.apply(&[begin_promotion(&product, 1, "10.0.0.1:6380", Cause::Planned).unwrap()]);
    for _ in 0..3 {
        product.apply(&[continue_promotion(&product, 1).unwrap()]);
    }
    assert!(form(&product, 7).contains(r#""replica_groups":[["10.0.0.1:6380"]]"#));
    product.apply(&[product.set_sync_state("10.0.0.1:6379", SyncState::Synced).unwrap()]);
    let expected = r#""replica_groups":[["10.0.0.1:6380","10.0.0.1:6379"]]"#;
    assert!(form(&product, 7).contains(expected), "{}", form(&product, 7));
}

#[test]
fn the_nearest_replicas_come_first() {
    let mut product = product(1);
    product.apply(&[product.add_server(1, "10.0.9.9:1", "far").unwrap()]);
    product.apply(&product.assign(&[(7, 1)]).unwrap());
    product.apply(&[product.set_replica_reads(1, None, true).unwrap()]);
    let expected = r#""replica_groups":[["10.0.0.1:6379","10.0.0.1:6380"],["10.0.9.9:1"]]"#;
    assert!(form(&product, 7).contains(expected), "{}", form(&product, 7));
}

#[test]
fn a_rebalance_is_that_of_codis() {
    let product = assigned(&[1021, 1023]);
    let plan = plan_rebalance(&product).unwrap();
    let expected: RebalancePlan = (512..1022).map(|slot| (slot, 2)).collect();
    assert_eq!(plan, expected);
}

#[test]
fn offline_slots_are_dealt_in_ranges() {
    let group = |slot| 1 + u16::from(slot >= 342) + u16::from(slot >= 683);
    let expected: RebalancePlan = (0..1024).map(|slot| (slot, group(slot))).collect();
    assert_eq!(plan_rebalance(&product(3)).unwrap(), expected);
}

proptest! {
    /// Whatever the assignment: the plan is even, and no slot moves without need.
    #[test]
    fn a_rebalance_is_even(groups in 1..6_u16, of_slots in vec(0..6_u16, 1024)) {
        let mut product = product(groups);
        let slots = (0..1024).zip(&of_slots).map(|(slot, group)| (slot, group % (groups + 1)));
        product.apply(&product.assign(&slots.collect::<Vec<_>>()).unwrap());
        let plan = plan_rebalance(&product).unwrap();
        let mut sizes = vec![0_usize; usize::from(groups) + 1];
        for slot in product.slots() {
            let target = plan.get(&slot.id).copied();
            prop_assert!(target != Some(slot.group_id));
            sizes[usize::from(target.unwrap_or(slot.group_id))] += 1;
        }
        prop_assert_eq!(sizes[0], 0);
        let (low, high) = (sizes[1..].iter().min().unwrap(), sizes[1..].iter().max().unwrap());
        prop_assert!(high - low <= 1, "{sizes:?}");
    }
    /// Whatever the weights: slots leave only groups above the mean and reach only groups below it, and no group
    /// becomes heavier than the heaviest one was.
    #[test]
    fn a_rebalance_by_weight_improves_the_distribution(
        groups in 1..6_u16,
        of_slots in vec((0..6_u16, 0..1000_u64), 1024),
    ) {
        let mut product = product(groups);
        let owner = |group: u16| group % groups + 1;
        let slots: Vec<_> = (0..1024).zip(of_slots.iter().map(|(group, _)| owner(*group))).collect();
        product.apply(&product.assign(&slots).unwrap());
        let weights: Vec<u64> = of_slots.iter().map(|(_, weight)| *weight).collect();
        let plan = plan_by_weight(&product, &weights).unwrap();
        let before = group_weights(&product, &weights, &RebalancePlan::new());
        let after = group_weights(&product, &weights, &plan);
        let mean = before.values().sum::<u64>() / u64::from(groups);
        for (slot, target) in &plan {
            prop_assert!(before[&product.slots()[usize::from(*slot)].group_id] > mean);
            prop_assert!(before[target] <= mean);
        }
        // With many light slots, the result is within the tolerance.
        let limit = mean / 100 * 5 + 1;
        prop_assert!(after.values().all(|weight| weight.abs_diff(mean) <= limit), "{after:?}");
        // The next plan is empty: slots do not migrate back and forth.
        let slots: Vec<_> = plan.into_iter().collect();
        product.apply(&product.assign(&slots).unwrap());
        prop_assert_eq!(plan_by_weight(&product, &weights).unwrap(), RebalancePlan::new());
    }

    /// With equal slots, only the surplus migrates.
    #[test]
    fn a_rebalance_by_keys_migrates_few_slots(keys in vec(1_u64..1_000_000, 2..6)) {
        let groups = u16::try_from(keys.len()).unwrap();
        let ends: Vec<u16> = (1..=groups).map(|group| (1024 * group / groups) - 1).collect();
        let product = assigned(&ends);
        let totals = (1..).zip(keys).collect();
        let weights = spread_weights(&product, &totals);
        let plan = plan_by_weight(&product, &weights).unwrap();
        let before = group_weights(&product, &weights, &RebalancePlan::new());
        let mean = before.values().sum::<u64>() / u64::from(groups);
        let moved: u64 = plan.keys().map(|slot| weights[usize::from(*slot)]).sum();
        let surplus: u64 = before.values().map(|weight| weight.saturating_sub(mean)).sum();
        let heaviest = weights.iter().max().unwrap();
        prop_assert!(moved <= surplus + heaviest * u64::from(groups), "{moved} of {surplus}");
    }
}

/// The weight of each group after a plan.
fn group_weights(product: &Product, weights: &[u64], plan: &RebalancePlan) -> BTreeMap<u16, u64> {
    let mut sums: BTreeMap<u16, u64> = product.groups().map(|group| (group.id, 0)).collect();
    for (slot, weight) in product.slots().iter().zip(weights) {
        *sums.get_mut(plan.get(&slot.id).unwrap_or(&slot.group_id)).unwrap() += weight;
    }
    sums
}

#[test]
fn small_differences_and_hot_slots_stay() {
    let product = assigned(&[511, 1023]);
    let mut weights = vec![100; 1024];
    weights[..20].fill(150);
    assert_eq!(plan_by_weight(&product, &weights).unwrap(), RebalancePlan::new());
    // One slot has most of the load: its group keeps it and gives the others.
    weights[7] = 1_000_000;
    let plan = plan_by_weight(&product, &weights).unwrap();
    assert!(!plan.contains_key(&7) && plan.values().all(|group| *group == 2), "{plan:?}");
}
