//! Sums, estimates and bounds.

use super::*;

fn add(tally: &mut Tally, key: &str, bytes: u64) {
    tally.add(
        key.as_bytes(),
        "string",
        &LargeKey { bytes, ..LargeKey::default() },
        key.starts_with("small"),
    );
}

fn prefixes(usage: &MemoryUsage) -> Vec<(usize, &str, u64)> {
    usage.prefixes.iter().map(|it| (it.depth, &*it.name, it.bytes)).collect()
}

#[test]
fn prefixes_end_before_ids_and_large_ones_are_divided() {
    let [mut one, mut two] = [1, 2].map(|group| Tally::new(group, 2));
    for id in 0..10 {
        add(&mut one, &format!("app:cache:page:{id}"), 50);
        add(&mut two, &format!("app:cache:menu:{id}"), 20);
        add(&mut two, &format!("app:cache:tiny:{id}"), 1);
        add(&mut one, &format!("user:{id}:name"), 10);
        add(&mut two, &format!("job{id}"), 5);
    }
    add(&mut one, "plain", 3);
    let usage = Tally::usage(&[&one, &two]);
    let expected = [
        (0, "app:cache:", 710),
        (1, "app:cache:page:", 500),
        (1, "app:cache:menu:", 200),
        (0, "user:", 100),
        (0, "job", 50),
        (0, "", 3),
    ];
    assert_eq!(prefixes(&usage), expected);
    assert_eq!((usage.keys, usage.bytes, usage.largest.len()), (51, 863, LARGEST_MAX));
}

#[test]
fn an_estimate_does_not_multiply_a_large_key_or_a_small_database() {
    let mut tally = Tally::new(1, 1);
    tally.restart(1002);
    add(&mut tally, "small", 7);
    (0..10).for_each(|id| add(&mut tally, &format!("a:{id}"), 100));
    add(&mut tally, "big:\u{1b}", 5 << 20);
    let usage = Tally::usage(&[&tally]);
    assert_eq!((usage.keys, usage.bytes), (1002, 100_007 + (5 << 20)));
    assert_eq!(usage.largest[0].name, "big:\\x1b");
    tally.complete();
    assert_eq!(tally.total(), (12, 1007 + (5 << 20)));
}

#[test]
fn a_late_prefix_of_small_keys_is_found_among_countless_others() {
    let mut tally = Tally::new(1, 1);
    (0..20_000).for_each(|id| add(&mut tally, &format!("{id}:x"), 1000));
    for id in 0..20_000 {
        add(&mut tally, &format!("{id}:y"), 1000);
        add(&mut tally, &format!("late:{id}"), 100);
        assert!(tally.prefixes.by_name.len() <= NAMES_MAX);
    }
    let usage = Tally::usage(&[&tally]);
    let (_, name, bytes) = prefixes(&usage)[0];
    assert!(name == "late:" && (1_950_000..=2_000_000).contains(&bytes), "{name}: {bytes}");
    assert_eq!(usage.bytes, 42_000_000);
}
