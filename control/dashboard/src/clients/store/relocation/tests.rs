use coordinator::MemoryStore;
use routing::durability::ClientAccess;

use super::*;
use crate::clients::store::plan::tests::store;

#[tokio::test]
async fn a_product_moves_with_its_access_and_its_unfinished_work() {
    let documents = [
        Document::Import,
        Document::ConfirmedRules,
        Document::SyncDelays,
        Document::Backup,
        Document::BackupStatus,
    ];
    let (directory, coordinator) = (MemoryStore::new(), MemoryStore::new());
    let old = store(&directory).await;
    old.load().await.unwrap();
    old.supersede(&[ProductChange::Access(ClientAccess::Loading)], &[], &[]).await.unwrap();
    for name in documents {
        old.overwrite_document(name, b"{}".to_vec()).await.unwrap();
    }

    let new = store(&coordinator).await;
    let found = new.load().await.unwrap();
    new.take_over(&old, &found, &old.load().await.unwrap()).await.unwrap();

    let next_leader = store(&coordinator).await;
    assert_eq!(next_leader.load().await.unwrap().access(), ClientAccess::Loading);
    for name in documents {
        assert_eq!(next_leader.load_document(name).await.unwrap(), b"{}");
    }
}
