//! Merges the replies of several servers to the same request.
//!
//! | replies                      | merged reply                                    |
//! |------------------------------|-------------------------------------------------|
//! | one of them is an error      | the first error                                 |
//! | all are equal                | one of them                                     |
//! | integers (LASTSAVE)          | the smallest                                    |
//! | texts (MEMORY DOCTOR)        | all different texts, one after the other        |
//! | others (ACL LIST)            | that of the first server                        |
//!
//! Pure. The reply of a single server is not changed.

use bytes::Bytes;
use resp::value::Value;

const NO_REPLY: &[u8] = b"-ERR no server replied, the request may have been executed\r\n";

/// Merges encoded replies, in the order of the servers.
pub(super) fn merged(replies: &[Bytes]) -> Bytes {
    let Some(first) = replies.first() else {
        return Bytes::from_static(b"-ERR no server is assigned to a slot\r\n");
    };
    if let Some(error) = replies.iter().find(|reply| reply.starts_with(b"-")) {
        return error.clone();
    }
    // A worker that stops has no reply.
    if replies.iter().any(Bytes::is_empty) {
        return Bytes::from_static(NO_REPLY);
    }
    if replies.iter().all(|reply| reply == first) {
        return first.clone();
    }
    let values = replies.iter().filter_map(|reply| Value::decode(reply).ok().flatten());
    let values: Vec<Value> = values.map(|(value, _)| value).collect();
    let mut encoded = Vec::new();
    match (first.first(), values.iter().map(Value::as_integer).min().flatten()) {
        (Some(b':'), Some(least)) => resp::encode::integer(&mut encoded, least),
        (Some(b'$' | b'='), _) => joined(&values).encode(&mut encoded),
        _ => return first.clone(),
    }
    Bytes::from(encoded)
}

/// Merges replies to MEMORY STATS: adds the integers with the same name. Ratios are those of the first server.
pub(super) fn summed(replies: &[Bytes]) -> Vec<u8> {
    let decode = |reply: &Bytes| {
        let (value, _) = Value::decode(reply).ok()??;
        matches!(value, Value::Array(_) | Value::Map(_)).then_some(value)
    };
    let values: Option<Vec<Value>> = replies.iter().map(decode).collect();
    let several = values.filter(|values| values.len() > 1);
    let Some(total) = several.and_then(|values| values.into_iter().reduce(sum)) else {
        return merged(replies).to_vec();
    };
    let mut encoded = Vec::new();
    total.encode(&mut encoded);
    encoded
}

fn sum(first: Value, second: Value) -> Value {
    let fields = |flat: &[Value]| {
        let (pairs, _) = flat.as_chunks::<2>();
        pairs.iter().cloned().map(<(Value, Value)>::from).collect()
    };
    match (first, second) {
        (Value::Integer(first), Value::Integer(second)) => {
            Value::Integer(first.saturating_add(second))
        }
        (Value::Map(first), Value::Map(second)) => Value::Map(sum_fields(first, second)),
        (Value::Array(first), Value::Array(second)) => {
            let total = sum_fields(fields(&first), fields(&second));
            Value::Array(total.into_iter().flat_map(<[Value; 2]>::from).collect())
        }
        (first, _) => first,
    }
}

fn sum_fields(mut total: Vec<(Value, Value)>, other: Vec<(Value, Value)>) -> Vec<(Value, Value)> {
    for (name, value) in other {
        match total.iter_mut().find(|(known, _)| *known == name) {
            // This integer is an average, so the value of the first server is kept.
            Some(_) if name.as_str() == Some("keys.bytes-per-key") => {}
            Some((_, known)) => *known = sum(std::mem::replace(known, Value::Null), value),
            None => total.push((name, value)),
        }
    }
    total
}

/// All different texts, in the type of the first one.
fn joined(values: &[Value]) -> Value {
    let mut texts: Vec<&[u8]> = Vec::new();
    for text in values.iter().filter_map(Value::as_bytes) {
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    let text = texts.join(&b'\n');
    match values.first() {
        Some(Value::Verbatim { format, .. }) => Value::Verbatim { format: *format, text },
        _ => Value::Bulk(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(replies: &[&'static str], expected: &str) {
        let replies: Vec<_> =
            replies.iter().map(|reply| Bytes::from_static(reply.as_bytes())).collect();
        assert_eq!(merged(&replies), expected.as_bytes());
    }

    #[test]
    fn equal_replies_become_one() {
        check(&["+OK\r\n"], "+OK\r\n");
        check(&["+OK\r\n", "+OK\r\n"], "+OK\r\n");
        check(&["*1\r\n:2\r\n", "*1\r\n:1\r\n"], "*1\r\n:2\r\n");
    }

    #[test]
    fn the_first_error_counts() {
        check(&["+OK\r\n", "-ERR a\r\n", "-ERR b\r\n"], "-ERR a\r\n");
        check(&["+OK\r\n", ""], std::str::from_utf8(NO_REPLY).unwrap());
        check(&[], "-ERR no server is assigned to a slot\r\n");
    }

    #[test]
    fn statistics_are_added_by_name() {
        let check = |replies: [&str; 2], expected: &str| {
            let encoded = |text: &str| format!("{}\r\n", text.replace(' ', "\r\n"));
            let total = summed(&replies.map(|reply| Bytes::from(encoded(reply))));
            assert_eq!(String::from_utf8(total).unwrap(), encoded(expected));
        };
        check(["*2 +a :1", "*4 +db *2 +b :5 +a :2"], "*4 +a :3 +db *2 +b :5");
        check(["%2 +a ,1.5 +db %1 +b :1", "%2 +a ,2.5 +db %1 +b :1"], "%2 +a ,1.5 +db %1 +b :2");
        check(["*2 +keys.bytes-per-key :9"; 2], "*2 +keys.bytes-per-key :9");
        check(["*2 +a :1", "-ERR"], "-ERR");
    }

    #[test]
    fn the_smallest_integer_counts() {
        check(&[":7\r\n", ":5\r\n", ":6\r\n"], ":5\r\n");
    }

    #[test]
    fn different_texts_are_joined() {
        check(&["$1\r\na\r\n", "$1\r\nb\r\n", "$1\r\na\r\n"], "$3\r\na\nb\r\n");
        check(&["=5\r\ntxt:a\r\n", "=5\r\ntxt:b\r\n"], "=7\r\ntxt:a\nb\r\n");
    }
}
