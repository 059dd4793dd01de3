use coordinator::codis1::{MigrateStatus, SlotState};
use coordinator::{MemoryStore, NodePath, Permissions, Timeouts};
use tokio::runtime::Builder;

use super::*;
use crate::product::{Product, plan_import};

fn server(kind: ServerType, addr: &str) -> Server {
    Server { kind, group_id: 1, addr: addr.to_owned() }
}

fn slot(group_id: i32, status: SlotStatus) -> Slot {
    let state =
        SlotState { status, migrate_status: MigrateStatus::default(), last_op_ts: "0".into() };
    Slot { group_id, state, ..Slot::default() }
}

/// Slots 0 to 511 belong to group 0, slot 512 is offline, and the others belong to group 1.
fn slots() -> Vec<(u16, Slot)> {
    let group = |id: u16| match id {
        0..512 => slot(0, SlotStatus::Online),
        512 => slot(-1, SlotStatus::Offline),
        _ => slot(1, SlotStatus::Online),
    };
    (0..1024).map(|id| (id, group(id))).collect()
}

fn groups() -> BTreeMap<u32, Vec<Server>> {
    let two = vec![
        server(ServerType::Replica, "a:2"),
        server(ServerType::Offline, "a:3"),
        server(ServerType::Primary, "a:1"),
    ];
    BTreeMap::from([(0, two), (1, vec![server(ServerType::Primary, "b:1")]), (7, vec![])])
}

fn refusal(slots: &[(u16, Slot)], groups: &BTreeMap<u32, Vec<Server>>) -> String {
    convert(slots, groups).unwrap_err().to_string()
}

#[test]
fn groups_and_slots_are_converted() {
    let product = convert(&slots(), &groups()).unwrap();
    let addrs = |addrs: &[&str]| addrs.iter().map(ToString::to_string).collect::<Vec<_>>();
    // Codis 3 has no group 0.
    assert_eq!(product.groups, [(2, addrs(&["a:1", "a:2"])), (1, addrs(&["b:1"]))]);
    assert_eq!(product.renumbered, [(0, 2)]);
    assert_eq!(product.slots.len(), 1023);
    assert_eq!((product.slots[0], product.slots[512]), ((0, 2), (513, 1)));
}

#[test]
fn a_product_that_changes_or_is_damaged_is_refused() {
    let mut migrating = slots();
    migrating[7].1 = slot(1, SlotStatus::Migrate);
    assert!(
        refusal(&migrating, &groups()).contains("slot 7 of the old product migrates to group 1")
    );
    migrating[7].1 = slot(9, SlotStatus::Online);
    assert!(
        refusal(&migrating, &groups()).contains("slot 7 belongs to group 9, which does not exist")
    );
    assert!(refusal(&slots()[1..], &groups()).contains("no slot 0"));
    let mut without_primary = groups();
    without_primary.insert(1, vec![server(ServerType::Replica, "b:1")]);
    assert!(
        refusal(&slots(), &without_primary).contains("group 1 of the old product has 0 primaries")
    );
}

#[test]
fn an_import_can_be_repeated_but_replaces_nothing() {
    let OldProduct { groups, slots, .. } = convert(&slots(), &groups()).unwrap();
    let mut product = Product::default();
    let changes = plan_import(&product, &groups, &slots).unwrap();
    // The leader has stopped in between.
    product.apply(&changes[..500]);
    product.apply(&plan_import(&product, &groups, &slots).unwrap());
    assert_eq!(plan_import(&product, &groups, &slots), Ok(vec![]));
    assert_eq!((product.primary(2), product.slots()[0].group_id), (Some("a:1"), 2));
    product.apply(&product.assign(&[(7, 1)]).unwrap());
    let text = plan_import(&product, &groups, &slots).unwrap_err().to_string();
    assert!(text.contains("not empty: slot 7 belongs to group 1"), "{text}");
    product.apply(&[product.create_group(9).unwrap()]);
    let text = plan_import(&product, &groups, &slots).unwrap_err().to_string();
    assert!(text.contains("not empty: it has group 9"), "{text}");
}

#[test]
fn a_running_dashboard_is_refused() {
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let store = MemoryStore::new();
        let coordinator = store.connect(Timeouts::default());
        let coordinator: &dyn Coordinator = &coordinator;
        let read = async || read_old_product(coordinator, "test").await.unwrap_err().to_string();
        assert!(read().await.contains("there is no product `test`"));
        let root = NodePath::new("/zk/reborn/db_test").unwrap();
        coordinator.create_directory(&root.child("slots").unwrap()).await.unwrap();
        assert!(read().await.contains("no slot 0"));
        let path = root.child("dashboard").unwrap();
        coordinator.create(&path, "{}", Lifetime::Session, Permissions::File).await.unwrap();
        assert!(read().await.contains("the dashboard of the old product runs"));
        // The node of Codis 2.0.
        coordinator.delete(&path, None).await.unwrap();
        let data = r#"{"addr": "vm:18087", "pid": 123}"#;
        coordinator.create(&path, data, Lifetime::Persistent, Permissions::File).await.unwrap();
        let expected = format!("runs or has crashed ({path} exists: {data})");
        assert!(read().await.contains(&expected), "{}", read().await);
    });
}
