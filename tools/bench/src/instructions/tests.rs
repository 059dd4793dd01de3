use super::*;

#[test]
fn the_total_of_a_dump_is_found() {
    assert_eq!(total_of("version: 1\nevents: Ir\nsummary: 1234\n\nfn=(1)\n"), Some(1234));
    assert_eq!(total_of("events: Ir\nfn=(1)\n1 2\n\ntotals: 99\n"), Some(99));
    assert_eq!(total_of("events: Ir\n"), None);
}

const CALLS: &str = "fn=execute\n1 500\n\
    cfn=actors::session::hot_keys::count\ncalls=2 0\n1 300\n\
    cfn=actors::session::hot_keys::count_key\ncalls=1 0\n+1 40\n\
    cfn=other\ncalls=7 0\n1 60\n\
    fn=actors::session::hot_keys::count\n\
    cfn=actors::session::hot_keys::count_key\ncalls=6 0\n1 240\n\
    fn=retain\ncfn=actors::session::hot_keys::measure::{closure#1}\ncalls=1 0\n1 9\n";

#[test]
fn nested_calls_for_hot_keys_count_once() {
    let expected = Counts { total: 900, hot_keys: 340, counted_keys: 7, ..Counts::default() };
    assert_eq!(counts_of(&format!("{CALLS}totals: 900\n")), Some(expected));
}

#[test]
fn reports_of_hot_keys_count_apart() {
    let dump = format!("fn=tick\ncfn={REPORT_FUNCTION}\ncalls=3 0\n1 80\ntotals: 100\n");
    let expected = Counts { total: 100, reporting: 80, reports: 3, ..Counts::default() };
    assert_eq!(counts_of(&dump), Some(expected));
}

#[test]
fn the_newest_dump_is_read() {
    let dir = tempfile::tempdir().unwrap();
    for (number, total) in [(2, 5), (10, 7), (9, 6)] {
        let path = dir.path().join(format!("callgrind.out.{number}"));
        fs::write(path, format!("{CALLS}totals: {total}\n")).unwrap();
    }
    assert_eq!(newest_counts(dir.path()).unwrap().total, 7);
}

#[test]
fn every_budget_has_a_workload() {
    for (name, ..) in BUDGETS {
        assert!(WORKLOADS.iter().any(|workload| workload.name == name), "{name}");
    }
}
