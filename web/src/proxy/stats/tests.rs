use super::*;

#[test]
fn flags_are_a_bit_set() {
    let parts = |flags: i64| (Flags(flags).has_commands(), Flags(flags).has_runtime());
    assert_eq!(parts(0), (false, false));
    assert_eq!(parts(2), (false, false));
    assert_eq!(parts(5), (true, true));
    assert_eq!(parts(-1), (true, true));
    assert_eq!(parts(Flags::FULL.0), (true, true));
}

#[test]
fn empty_fields_of_sentinels_are_omitted() {
    let addr = |text: &str| text.parse().unwrap();
    let check = |report: &WatchedSentinels, expected: &str| {
        let text = serde_json::to_string(&sentinels(report)).unwrap();
        assert_eq!(text, expected);
    };
    let mut report = WatchedSentinels::default();
    check(&report, "{}");
    report.servers.push(addr("127.0.0.1:26479"));
    check(&report, r#"{"servers":["127.0.0.1:26479"]}"#);
    report.primaries.insert(2, addr("127.0.0.1:16382"));
    report.primaries.insert(1, addr("127.0.0.1:16383"));
    report.is_switched = true;
    check(
        &report,
        concat!(
            r#"{"servers":["127.0.0.1:26479"],"#,
            r#""masters":{"1":"127.0.0.1:16383","2":"127.0.0.1:16382"},"switched":true}"#
        ),
    );
}
