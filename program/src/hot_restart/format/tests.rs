//! The files contain the messages between two processes of a release, each after the name of its sender. The
//! slot table is shortened to two slots. Since 0.4.0, such a file is part of the recording of its release.

use std::fs;

use routing::durability::DurabilityForm;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::*;
use crate::hot_restart::{Answer, Begin, Request, samaritan_services};

const RECORDINGS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../integration/tests/releases/recordings");

/// Whether everything in `old` is also in `new`. Older versions ignore additional fields.
fn contains(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(name, old)| new.get(name).is_some_and(|new| contains(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| contains(new, old))
        }
        _ => new == old,
    }
}

/// Reads the messages of one sender, and checks that this version writes all their fields in the same way.
fn read<M: Serialize + DeserializeOwned>(recorded: &str, sender: &str) -> Vec<M> {
    let read = |json: &str| {
        Format::check(json.as_bytes()).unwrap();
        let message: M = serde_json::from_str(json).unwrap();
        let written = serde_json::to_value(&message).unwrap();
        assert!(contains(&written, &serde_json::from_str(json).unwrap()), "{written}\n{json}");
        message
    };
    recorded.lines().filter_map(|line| line.strip_prefix(sender)).map(read).collect()
}

#[test]
fn the_messages_of_release_08a45204_are_read_and_written() {
    let recorded = include_str!("08a45204-proxy.txt");
    let [Request::Begin(begin), Request::Take, Request::Serving] = &read(recorded, "new ")[..]
    else {
        panic!("other requests");
    };
    assert!(!begin.format_max.common().has_subscribers());
    let answers = read(recorded, "old ");
    assert!(matches!(answers[..], [Answer::Offer(_), Answer::Slots(_), Answer::Client(_)]));
    let recorded = include_str!("08a45204-services.txt");
    assert_eq!(read::<samaritan_services::Request>(recorded, "new ").len(), 2);
    assert_eq!(read::<samaritan_services::Answer>(recorded, "old ").len(), 2);
}

#[test]
fn the_messages_of_release_1820d1c4_are_read_and_written() {
    let recorded = include_str!("1820d1c4-proxy.txt");
    let [Request::Begin(begin), Request::Take, Request::Serving] = &read(recorded, "new ")[..]
    else {
        panic!("other requests");
    };
    assert!(begin.format_max.common().has_rules());
    let answers = read(recorded, "old ");
    assert!(matches!(
        answers[..],
        [Answer::Offer(_), Answer::Slots(_), Answer::Client(_), Answer::Subscriber { .. }]
    ));
}

/// The proxy has durable writes, a running import, a placement rule and a changed password.
#[test]
fn the_messages_of_release_e8050745_are_read_and_written() {
    let recorded = include_str!("e8050745-proxy.txt");
    let [Request::Begin(begin), Request::Take, Request::Serving] = &read(recorded, "new ")[..]
    else {
        panic!("other requests");
    };
    assert!(begin.format_max.common().has_durability());
    let answers = read(recorded, "old ");
    assert!(matches!(
        answers[..],
        [
            Answer::Offer(_),
            Answer::Slots(_),
            Answer::Client(_),
            Answer::Subscriber { .. },
            Answer::Released { .. }
        ]
    ));
    let recorded = include_str!("e8050745-services.txt");
    assert_eq!(read::<samaritan_services::Request>(recorded, "new ").len(), 2);
    assert_eq!(read::<samaritan_services::Answer>(recorded, "old ").len(), 2);
}

/// The file `hot-restart.txt` of each release that has one.
fn recorded_hot_restarts() -> Vec<String> {
    let mut texts = Vec::new();
    for release in fs::read_dir(RECORDINGS).unwrap() {
        let file = release.unwrap().path().join("hot-restart.txt");
        if file.exists() {
            texts.push(fs::read_to_string(file).unwrap());
        }
    }
    assert!(!texts.is_empty(), "no release has `hot-restart.txt`");
    texts
}

/// The proxy has durable writes and a join. The sender `sets` is the new process, on the socket for in-sync sets.
#[test]
fn the_messages_of_later_releases_are_read_and_written() {
    for recorded in recorded_hot_restarts() {
        let requests: Vec<Request> = read(&recorded, "new ");
        let [Request::Begin(begin), Request::Take, Request::Serving, ..] = &requests[..] else {
            panic!("other requests");
        };
        assert!(begin.format_max.common().has_joins());
        let answers: Vec<Answer> = read(&recorded, "old ");
        assert!(matches!(answers[..], [Answer::Offer(_), Answer::Slots(_), ..]));
        assert!(answers.iter().any(|answer| matches!(answer, Answer::Client(_))));
        let sets: Vec<DurabilityForm> = read(&recorded, "sets ");
        assert!(!sets.is_empty());
    }
}

#[test]
fn only_a_message_in_a_newer_format_is_refused() {
    Format::check(&serde_json::to_vec(&Request::Begin(Begin::new())).unwrap()).unwrap();
    Format::check(br#"{"Begin":{"version":"9","format":2,"format_max":9}}"#).unwrap();
    assert_eq!(Format(9).common(), Format::NEWEST);
    let error = Format::check(br#"{"Unknown":{"format":9,"pid":[]}}"#).unwrap_err().to_string();
    assert!(error.contains("format 9, which is newer than format 5"), "{error}");
}
