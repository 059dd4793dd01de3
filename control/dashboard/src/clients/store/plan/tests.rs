use std::sync::Arc;

use coordinator::codis3::{Group, Paths};
use coordinator::{Coordinator, Lifetime, MemoryStore, Permissions, Timeouts};

use super::*;
use crate::clients::store::TermNode;
use crate::product::{Product, ProductChange};

/// The number of nodes in a transaction of these tests.
const PART: usize = 2;

pub(crate) async fn store(server: &MemoryStore) -> Store {
    let coordinator: Arc<dyn Coordinator> = Arc::new(server.connect(Timeouts::default()));
    let paths = Paths::new("shop").unwrap();
    let path = paths.dashboard().parent().unwrap().child("epoch").unwrap();
    coordinator.create_directory(&path.parent().unwrap()).await.unwrap();
    let create = coordinator::Change::Create {
        path: path.clone(),
        data: Vec::new(),
        lifetime: Lifetime::Persistent,
        permissions: Permissions::File,
    };
    // It exists after the first call.
    let _ = coordinator.multi(&[create]).await;
    let version = coordinator.read(&path).await.unwrap().unwrap().stat.version;
    Store::new(coordinator, paths, TermNode { path, version, number: 1 }, PART)
}

fn groups() -> Vec<ProductChange> {
    (1..=5).map(|id| ProductChange::Group(Group { id, ..Group::default() })).collect()
}

fn ids(product: &Product) -> Vec<u16> {
    product.groups().map(|group| group.id).collect()
}

/// Stores the plan and the first transaction, as if the leader had crashed then.
async fn interrupt(store: &Store) {
    let nodes: Vec<NewNode> = groups().iter().map(|change| store.encode(change).unwrap()).collect();
    store.save_document(Document::Plan, store.plan(&nodes)).await.unwrap();
    store.write_nodes(nodes[..PART].to_vec()).await.unwrap();
}

#[tokio::test]
async fn the_next_leader_completes_a_change() {
    let server = MemoryStore::new();
    let first = store(&server).await;
    first.load().await.unwrap();
    interrupt(&first).await;

    let next = store(&server).await;
    assert_eq!(next.complete_plan().await.unwrap(), Found::Completed);
    assert_eq!(ids(&next.load().await.unwrap()), [1, 2, 3, 4, 5]);
    assert_eq!(next.complete_plan().await.unwrap(), Found::Nothing);
}

#[tokio::test]
async fn a_complete_change_leaves_no_plan() {
    let server = MemoryStore::new();
    let first = store(&server).await;
    first.load().await.unwrap();
    first.write(&groups(), &[]).await.unwrap();
    first
        .write(&[ProductChange::RemoveGroup(coordinator::codis3::GroupId::new(1).unwrap())], &[])
        .await
        .unwrap();

    let next = store(&server).await;
    assert_eq!(next.complete_plan().await.unwrap(), Found::Nothing);
    assert_eq!(ids(&next.load().await.unwrap()), [2, 3, 4, 5]);
}

#[tokio::test]
async fn a_plan_is_dropped_if_another_program_has_changed_a_node() {
    let server = MemoryStore::new();
    let first = store(&server).await;
    first.load().await.unwrap();
    interrupt(&first).await;
    let other = Group { id: 4, out_of_sync: true, ..Group::default() };
    first.write(&[ProductChange::Group(other)], &[]).await.unwrap();

    let next = store(&server).await;
    assert_eq!(next.complete_plan().await.unwrap(), Found::Outdated);
    assert_eq!(ids(&next.load().await.unwrap()), [1, 2, 4]);
    assert_eq!(next.complete_plan().await.unwrap(), Found::Nothing);
}

#[tokio::test]
async fn a_document_is_stored_after_a_write_whose_answer_was_lost() {
    let server = MemoryStore::new();
    let store = store(&server).await;
    // The first write creates the node, and the second one changes it.
    for data in [b"1", b"2"] {
        let known = store.versions.borrow().clone();
        store.save_document(Document::Events, Vec::new()).await.unwrap();
        store.versions.replace(known);
        store.overwrite_document(Document::Events, data.to_vec()).await.unwrap();
        assert_eq!(store.load_document(Document::Events).await.unwrap(), data);
    }
}

#[tokio::test]
async fn a_change_and_its_documents_are_stored_together() {
    let server = MemoryStore::new();
    let first = store(&server).await;
    first.load().await.unwrap();
    let marks = |data: &[u8]| [(Document::Migrations, Some(data.to_vec()))];
    first.write(&groups(), &marks(b"1")).await.unwrap();
    first.write(&[], &marks(b"2")).await.unwrap();

    let next = store(&server).await;
    assert_eq!(ids(&next.load().await.unwrap()), [1, 2, 3, 4, 5]);
    assert_eq!(next.load_document(Document::Migrations).await.unwrap(), b"1");
}

#[tokio::test]
async fn a_damaged_plan_is_not_taken_for_a_complete_one() {
    let server = MemoryStore::new();
    store(&server).await.save_document(Document::Plan, b"[{".to_vec()).await.unwrap();
    let error = store(&server).await.complete_plan().await.unwrap_err().to_string();
    assert!(error.contains("/plan` does not hold an unfinished change"), "{error}");
}

#[tokio::test]
async fn a_damaged_lineage_is_listed_and_a_missing_one_is_not() {
    let store = store(&MemoryStore::new()).await;
    for (group, data) in [(1, &b"{\"group\": 1}"[..]), (2, b"{\"group\": \"two\"}")] {
        store.save_document(Document::History(group), data.to_vec()).await.unwrap();
    }
    let lineages = store.load_lineages(&[1, 2, 3]).await.unwrap();
    assert_eq!(Vec::from_iter(lineages.iter().map(|lineage| lineage.group)), [1]);
    let damaged = store.damaged();
    assert_eq!(Vec::from_iter(damaged.iter().map(|(path, _)| path.name())), ["history-0002"]);
}
