use super::*;

fn primaries(ports: &[u16]) -> Vec<(String, BTreeSet<String>)> {
    let one = |port: &u16| (format!("h:{port}"), BTreeSet::from([format!("h:{}", port + 1000)]));
    ports.iter().map(one).collect()
}

fn sizes(product: &Product) -> Vec<usize> {
    let size = |id: u16| product.slots().iter().filter(|slot| slot.group_id == id).count();
    product.groups().map(|group| size(group.id)).collect()
}

#[test]
fn one_change_has_all_groups_and_slots() {
    let mut product = Product::default();
    let changes = plan(&product, &primaries(&[1, 2]), &[]).unwrap();
    assert_eq!(changes.len(), 2 + 1024);
    product.apply(&changes);
    assert_eq!(sizes(&product), [512, 512]);
    assert_eq!(product.group(1).unwrap().servers.len(), 2);

    // The slots belong to the first groups.
    product.apply(&plan(&product, &primaries(&[3]), &[]).unwrap());
    assert_eq!(sizes(&product), [512, 512, 0]);
}

#[test]
fn the_only_server_with_keys_gets_all_slots() {
    let mut product = Product::default();
    let changes = plan(&product, &primaries(&[1, 2]), &["h:2".to_owned()]).unwrap();
    product.apply(&changes);
    assert_eq!(sizes(&product), [0, 1024]);
}
