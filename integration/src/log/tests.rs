//! Tests of reading the log.

use super::*;

fn collect(text: &'static str) -> Log {
    let log = Log::collect(text.as_bytes());
    log.finish();
    log
}

#[test]
fn fields_are_found_by_message() {
    let log = collect(
        r#"{"msg":"starting","level":"INFO"}
{"msg":"proxy is listening","level":"INFO","listen":"127.0.0.1:19000"}
"#,
    );
    let field_of = |message| log.field_of(message, "listen");
    assert_eq!(field_of("proxy is listening").as_deref(), Some("127.0.0.1:19000"));
    assert_eq!(field_of("starting"), None);
    assert_eq!(log.lines().len(), 2);
}

#[test]
fn a_fault_excuses_warnings_but_no_errors_or_panics() {
    let expected = ExpectedLines { warnings: vec!["slow".into()], errors: vec!["full".into()] };
    for (line, before_and_after_fault) in [
        (r#"{"level":"INFO"}"#, [false, false]),
        (r#"{"level":"DEBG"}"#, [false, false]),
        (r#"{"level":"WARN"}"#, [true, false]),
        (r#"{"level":"WARN","msg":"slow"}"#, [false, false]),
        (r#"{"level":"ERRO","msg":"slow"}"#, [true, true]),
        (r#"{"level":"ERRO","msg":"full"}"#, [false, false]),
        (r#"{"level":"ERROR"}"#, [true, true]),
        (r#"{"level":"CRIT"}"#, [true, true]),
        (r#"{"msg":"no level"}"#, [true, true]),
        ("thread 'main' panicked", [true, true]),
    ] {
        let seen = [false, true].map(|is_after| LogLine::parse(line, is_after).is_alarm(&expected));
        assert_eq!(seen, before_and_after_fault, "{line}");
    }
}
