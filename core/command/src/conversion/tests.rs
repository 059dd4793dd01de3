//! Tests of conversions. The rules are compared with a server in `integration/tests/matrix/resp3.rs`.

use proptest::prelude::*;
use resp::reply::ReplyFramer;
use resp::reply::ReplyScan;
use resp::value::Value;

use super::rules::shapes;
use super::*;
use crate::testing::Request;
use crate::testing::table;

/// Converts a reply in two pieces, as a backend connection receives them.
fn converted(
    shape: &'static ReplyShape,
    reply: &[u8],
    split: usize,
) -> Result<Vec<u8>, ReplyError> {
    let (mut framer, mut converter) = (ReplyFramer::default(), Converter::new(shape));
    let mut out = Vec::new();
    let mut position = 0;
    for end in [split, reply.len()] {
        if let Ok(ReplyScan::Complete { len } | ReplyScan::Partial { len, .. }) =
            framer.scan(&reply[position..end])
        {
            converter.convert(&reply[position..position + len], &mut out)?;
            position += len;
        }
    }
    assert_eq!(position, reply.len());
    Ok(out)
}

#[track_caller]
fn check(request: &str, resp2: &str, resp3: &str) {
    let shape = table().reply_shape(&Request::words(request).args());
    let lines = |text: &str| text.split(' ').map(|line| format!("{line}\r\n")).collect::<String>();
    for split in 0..lines(resp2).len() {
        let out = converted(shape, lines(resp2).as_bytes(), split).unwrap();
        assert_eq!(String::from_utf8_lossy(&out), lines(resp3), "{request}, split at {split}");
    }
}

#[test]
fn nulls_are_converted_at_any_depth() {
    check("GET k", "$-1", "_");
    check("GET k", "$1 a", "$1 a");
    check("LPOP k 2", "*-1", "_");
    check("MGET a b", "*3 $1 a $-1 *1 *-1", "*3 $1 a _ *1 _");
    check("EVAL x 0", "*2 *2 *0 $-1 :1", "*2 *2 *0 _ :1");
}

#[test]
fn replies_get_the_types_of_resp3() {
    check("HGETALL k", "*4 $1 f $1 v $1 g $1 w", "%2 $1 f $1 v $1 g $1 w");
    check("SMEMBERS k", "*1 $1 a", "~1 $1 a");
    check("SPOP k", "$1 a", "$1 a");
    check("ZSCORE k a", "$3 1.5", ",1.5");
    check("ZADD k 1 a", ":1", ":1");
    check("ZADD k INCR 1 a", "$-1", "_");
    check("INFO", "$2 ab", "=6 txt:ab");
    let entry = "*2 $3 1-1 *2 $1 f $1 v";
    check("XREAD STREAMS s 0", &format!("*1 *2 $1 s *1 {entry}"), &format!("%1 $1 s *1 {entry}"));
    check("XINFO GROUPS s", "*1 *4 $4 name $1 g $3 lag $-1", "*1 %2 $4 name $1 g $3 lag _");
}

#[test]
fn the_type_can_depend_on_the_arguments() {
    check("ZRANGE k 0 -1", "*2 $1 a $1 1", "*2 $1 a $1 1");
    check("ZRANGE k 0 -1 withscores", "*4 $1 a $1 1 $1 b $1 2", "*2 *2 $1 a ,1 *2 $1 b ,2");
    check("ZRANGE WITHSCORES 0 -1", "*2 $1 a $1 1", "*2 $1 a $1 1");
    check("ZUNION 1 WITHSCORES", "*2 $1 a $1 1", "*2 $1 a $1 1");
    check("ZUNION 1 k WITHSCORES", "*2 $1 a $1 1", "*1 *2 $1 a ,1");
    check("ZPOPMIN k", "*2 $1 a $1 1", "*2 $1 a ,1");
    check("ZPOPMIN k 1", "*2 $1 a $1 1", "*1 *2 $1 a ,1");
    check("ZMPOP 1 k MIN", "*2 $1 k *1 *2 $1 a $1 1", "*2 $1 k *1 *2 $1 a ,1");
    check("GEOSEARCH k", "*1 $1 a", "*1 $1 a");
    check("GEOSEARCH k WITHCOORD", "*1 *2 $1 a *2 $1 1 $1 2", "*1 *2 $1 a *2 ,1 ,2");
}

#[test]
fn unexpected_replies_remain_unchanged() {
    check("HGETALL k", "-ERR", "-ERR");
    check("HGETALL k", "*1 $1 a", "*1 $1 a");
    check("ZRANGE k 0 -1 WITHSCORES", "*3 $1 a :1 $1 b", "*3 $1 a :1 $1 b");
    check("ZSCORE k a", "*1 $1 a", "*1 $1 a");
}

#[test]
fn an_element_that_is_not_a_pair_cannot_be_converted_to_a_map() {
    for reply in ["*1\r\n:1\r\n", "*1\r\n*1\r\n:1\r\n"] {
        let refused = converted(&ReplyShape::MapOfPairs, reply.as_bytes(), reply.len());
        assert_eq!(refused, Err(ReplyError::Malformed(b'*')), "{reply:?}");
    }
}

fn any_reply() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        "[a-z ]{0,9}".prop_map(Value::Simple),
        any::<i64>().prop_map(Value::Integer),
        "[g-z\r\n]{0,9}|1\\.5".prop_map(|text| Value::Bulk(text.into_bytes())),
        Just(Value::NullBulk),
        Just(Value::NullArray),
    ];
    leaf.prop_recursive(5, 40, 6, |element| {
        prop::collection::vec(element, 0..6).prop_map(Value::Array)
    })
}

/// The contents of all elements without their types.
fn contents(value: &Value, out: &mut Vec<Vec<u8>>) {
    match value {
        Value::Array(items) | Value::Set(items) => {
            items.iter().for_each(|item| contents(item, out));
        }
        Value::Map(pairs) => pairs.iter().for_each(|(key, value)| {
            contents(key, out);
            contents(value, out);
        }),
        Value::Bulk(text) | Value::Verbatim { text, .. } => out.push(text.clone()),
        Value::Double(number) => out.push(number.to_string().into_bytes()),
        Value::Boolean(is_true) => contents(&Value::Integer((*is_true).into()), out),
        value if value.is_null() => out.push(b"null".to_vec()),
        other => {
            let mut encoded = Vec::new();
            other.encode(&mut encoded);
            out.push(encoded);
        }
    }
}

proptest! {
    #[test]
    fn the_contents_of_any_reply_remain_the_same(
        value in any_reply(),
        shape in prop::sample::select(shapes().collect::<Vec<_>>()),
        split in any::<prop::sample::Index>(),
    ) {
        let mut reply = Vec::new();
        value.encode(&mut reply);
        let out = converted(shape, &reply, reply.len());
        prop_assert_eq!(&out, &converted(shape, &reply, split.index(reply.len())));
        let Ok(out) = out else {
            return Ok(());
        };
        prop_assert_eq!(ReplyFramer::default().scan(&out), Ok(ReplyScan::Complete { len: out.len() }));
        let (decoded, _) = Value::decode(&out).unwrap().unwrap();
        let (mut before, mut after) = (Vec::new(), Vec::new());
        contents(&value, &mut before);
        contents(&decoded, &mut after);
        prop_assert_eq!(before, after);
    }
}
