//! The section `health_check` of a TCP service.
//!
//! Pure.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::Secret;

use crate::health_check::{Checker, Exchange, HealthCheck, Payload};
use crate::value::Value;

/// Reads the section of one checker.
type ReadChecker = fn(Value<'_>) -> Option<Checker>;

const CHECKERS: [(&str, ReadChecker); 4] = [
    ("tcp_checker", |_| Some(Checker::Connect {})),
    ("atcp_checker", exchanges),
    ("mysql_checker", mysql),
    ("redis_checker", redis),
];

pub(super) fn health_check(value: Value<'_>) -> Option<HealthCheck> {
    let mut section = value.section(&[
        "interval",
        "timeout",
        "fall_threshold",
        "rise_threshold",
        "tcp_checker",
        "atcp_checker",
        "mysql_checker",
        "redis_checker",
    ]);
    let interval =
        section.require("interval", ", such as `10s`").and_then(|value| value.duration());
    let timeout = section.require("timeout", ", such as `3s`").and_then(|value| value.duration());
    let mut threshold = |name| section.take(name).map_or(Some(0), |value| value.number(u32::MAX));
    let fall_threshold = threshold("fall_threshold");
    let rise_threshold = threshold("rise_threshold");
    let mut checkers = Vec::new();
    for (name, read) in CHECKERS {
        checkers.extend(section.take(name).map(read));
    }
    if checkers.len() > 1 {
        section.value().refuse("has several checkers: keep one");
    }
    Some(HealthCheck {
        interval: interval?,
        timeout: timeout?,
        fall_threshold: fall_threshold?,
        rise_threshold: rise_threshold?,
        checker: checkers.pop().unwrap_or(Some(Checker::Connect {}))?,
    })
}

fn exchanges(value: Value<'_>) -> Option<Checker> {
    let list = value.section(&["action"]).require("action", ": a list with `send` and `expect`")?;
    let items = list.items();
    if items.is_empty() {
        list.refuse("must contain at least one action");
    }
    let exchange = |item: Value<'_>| {
        let mut action = item.section(&["send", "expect"]);
        let send = action.require("send", "").and_then(|value| payload(&value));
        let expect = action.require("expect", "").and_then(|value| payload(&value));
        Some(Exchange { send: send?, expect: expect? })
    };
    Some(Checker::Exchange { steps: items.into_iter().filter_map(exchange).collect() })
}

fn payload(value: &Value<'_>) -> Option<Payload> {
    // Tools for base64 break long lines, so line breaks are removed before decoding.
    let Ok(literal) = STANDARD.decode(value.text()?.replace(['\r', '\n'], "")) else {
        value.refuse(
            r#"must be base64 of a text in quotes: `printf %s '"PING\r\n"' | base64` prints one"#,
        );
        return None;
    };
    Payload::parse(&literal)
        .inspect_err(|error| value.refuse(&format!("is base64, but its content {error}")))
        .ok()
}

fn mysql(value: Value<'_>) -> Option<Checker> {
    let username =
        value.section(&["username"]).require("username", ": a user without a password")?;
    let checker = Checker::mysql(username.text()?);
    if checker.is_none() {
        username.refuse("is no name of a user");
    }
    checker
}

fn redis(value: Value<'_>) -> Option<Checker> {
    let password = match value.section(&["password"]).take("password") {
        Some(password) => Secret::new(password.text_or_empty()?),
        None => Secret::default(),
    };
    Some(Checker::Redis { password })
}
