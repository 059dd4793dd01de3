use super::*;

fn stats() -> Stats {
    Stats {
        online: true,
        closed: false,
        draining: false,
        sentinels: SentinelStats::default(),
        ops: Ops { total: 197, fails: 1, redis: RedisErrors { errors: 71 }, qps: 0, cmd: vec![] },
        sessions: Sessions { total: 204, alive: 0 },
        rusage: ResourceUsage {
            now: "2026-11-20 07:40:33.681788009 +0000 UTC".to_owned(),
            cpu: 0.5,
            mem: 34_127_872,
            raw: Some(ProcessUsage { utime: 1_090_000_000, ..ProcessUsage::default() }),
        },
        backend: BackendPolicy { primary_only: false },
        runtime: None,
        registration: None,
        problems: Vec::new(),
    }
}

#[test]
fn statistics_have_the_types_that_a_dashboard_decodes() {
    let expected = concat!(
        r#"{"online":true,"closed":false,"sentinels":{},"#,
        r#""ops":{"total":197,"fails":1,"redis":{"errors":71},"qps":0},"#,
        r#""sessions":{"total":204,"alive":0},"#,
        r#""rusage":{"now":"2026-11-20 07:40:33.681788009 +0000 UTC","cpu":0.5,"mem":34127872,"#,
        r#""raw":{"utime":1090000000,"stime":0,"cutime":0,"cstime":0,"#,
        r#""num_threads":0,"vm_size":0,"vm_rss":0}},"#,
        r#""backend":{"primary_only":false}}"#
    );
    assert_eq!(serde_json::to_string(&stats()).unwrap(), expected);
}

#[test]
fn an_unknown_usage_is_omitted() {
    let usage = ResourceUsage::default();
    assert_eq!(serde_json::to_string(&usage).unwrap(), r#"{"now":"","cpu":0.0,"mem":0}"#);
}

#[test]
fn commands_have_the_keys_of_codis() {
    let ops = CommandOps { opstr: "GET".to_owned(), calls: 6, ..CommandOps::default() };
    let expected = concat!(
        r#"{"opstr":"GET","calls":6,"usecs":0,"usecs_percall":0,"#,
        r#""fails":0,"redis_errtype":0}"#
    );
    assert_eq!(serde_json::to_string(&ops).unwrap(), expected);
}

#[test]
fn only_one_value_of_the_runtime_is_a_fraction() {
    let usage = ProcessUsage { vm_rss: 7, vm_size: 9, num_threads: 4, ..ProcessUsage::default() };
    let runtime = serde_json::to_value(Runtime::of(&usage, 2, 5)).unwrap();
    let mut fractions = Vec::new();
    for (group, numbers) in runtime.as_object().unwrap() {
        match numbers.as_object() {
            None => assert!(numbers.is_u64(), "{group}"),
            Some(numbers) => fractions.extend(
                numbers.iter().filter(|(_, number)| !number.is_u64()).map(|(name, _)| name.clone()),
            ),
        }
    }
    assert_eq!(fractions, ["cpu_fraction"]);
    assert_eq!(runtime["num_goroutines"], 4);
}
