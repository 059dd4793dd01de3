use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::series::Series;
use super::*;

/// The counters of a process, which reports 7 requests per second.
fn counters(process: &str, seen: Instant, requests: u64, errors: u64) -> Counters {
    let process = process.to_owned();
    Counters { process, seen, requests, requests_per_second: 7, errors: Some(errors) }
}

fn of_group(group: u16, counters: Option<Counters>) -> Readings {
    let primary = counters.map(|counters| PrimaryReading { counters, memory: 1000 });
    Readings { proxies: Vec::new(), primaries: BTreeMap::from([(group, primary)]) }
}

#[test]
fn a_group_has_rates_and_gaps_through_resets_and_failovers() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let steps = [
        (Some(counters("a", at(0), 500, 5)), Some(7.0), None),
        (Some(counters("a", at(10), 1500, 25)), Some(100.0), Some(2.0)),
        // No newer answer.
        (Some(counters("a", at(10), 1500, 25)), None, None),
        (Some(counters("a", at(30), 1700, 25)), Some(10.0), Some(0.0)),
        // CONFIG RESETSTAT.
        (Some(counters("a", at(40), 3, 0)), Some(7.0), None),
        // Another primary, whose counters are higher.
        (Some(counters("b", at(50), 9_000_000, 900)), Some(7.0), None),
        // A server that does not count errors.
        (Some(Counters { errors: None, ..counters("b", at(60), 9_000_050, 0) }), Some(5.0), None),
        (None, None, None),
    ];
    let (mut history, mut expected) = (History::default(), Series::default());
    for (counters, requests, errors) in steps {
        expected.requests_per_second.push(requests);
        expected.errors_per_second.push(errors);
        expected.memory.push(counters.as_ref().map(|_| 1000));
        history.add(of_group(1, counters));
    }
    assert_eq!(history.report(&[1, 2]).groups, BTreeMap::from([(1, expected)]));
}

#[test]
fn the_product_has_the_sums_of_its_proxies_and_primaries() {
    let start = Instant::now();
    let readings = |seconds: u64| {
        let seen = start + Duration::from_secs(seconds);
        let proxy = |name, rate: u64| counters(name, seen, 100 * rate * seconds, rate * seconds);
        let primary = Some(PrimaryReading { counters: proxy("server", 9), memory: 1000 });
        Readings {
            proxies: vec![proxy("a", 1), proxy("b", 2)],
            primaries: BTreeMap::from([(1, primary.clone()), (2, primary), (3, None)]),
        }
    };
    let mut history = History::default();
    history.add(readings(0));
    history.add(readings(10));
    history.add_gap();
    let expected = Series {
        requests_per_second: vec![Some(14.0), Some(300.0), None],
        errors_per_second: vec![None, Some(3.0), None],
        memory: vec![Some(2000), Some(2000), None],
    };
    let report = history.report(&[1]);
    assert_eq!(report.product, expected);
    assert_eq!(report.groups[&1].memory, [Some(1000), Some(1000), None]);
}

#[test]
fn the_history_keeps_one_hour_of_the_existing_groups() {
    let mut history = History::default();
    for _ in 0..400 {
        history.add(of_group(1, None));
    }
    let report = history.report(&[1]);
    assert_eq!((report.product.memory.len(), report.groups[&1].memory.len()), (360, 360));
    history.add(of_group(2, None));
    assert_eq!(history.report(&[1, 2]).groups.into_keys().collect::<Vec<_>>(), [2]);
}

#[test]
fn a_request_names_a_limited_number_of_groups() {
    assert_eq!(group_numbers(""), Ok(Vec::new()));
    assert_eq!(group_numbers("3,300"), Ok(vec![3, 300]));
    let cause = |text: &str| group_numbers(text).unwrap_err().to_string();
    assert!(cause("1,x").contains("must be numbers"));
    assert!(cause(&"1,".repeat(GROUPS_MAX + 1)).contains("at most 50"));
}
