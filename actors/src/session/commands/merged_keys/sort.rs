//! SORT and SORT_RO without STORE, with patterns for keys on several servers.
//!
//! The server of the sorted key returns its elements: in their final order, or in any order if BY reads
//! other keys. The proxy then reads the keys of BY, sorts and limits the elements, and reads those of GET.

use std::cmp::Ordering;

use resp::value::Value;

use super::{Failure, Merged, Source, Words, compare_scores, parse_integer};
use crate::session::reply_writer::ReplyWriter;

/// The error of Redis for a weight that is not a number.
const NOT_A_NUMBER: &str = "ERR One or more scores can't be converted into double";

#[derive(Debug, Default)]
struct Options<'a> {
    by: Option<&'a [u8]>,
    gets: Vec<&'a [u8]>,
    limit: Option<(i64, i64)>,
    is_descending: bool,
    is_alpha: bool,
}

impl<'a> Options<'a> {
    fn parse(args: &'a Words) -> Merged<Self> {
        let mut options = Self::default();
        let mut words = args.iter().skip(2);
        while let Some(word) = words.next() {
            let mut value = || words.next().map(|value| &**value).ok_or(Failure::Arguments);
            match &*word.to_ascii_lowercase() {
                b"asc" => options.is_descending = false,
                b"desc" => options.is_descending = true,
                b"alpha" => options.is_alpha = true,
                b"by" => options.by = Some(value()?),
                b"get" => options.gets.push(value()?),
                b"limit" => {
                    let mut number = || parse_integer(value()?).ok_or(Failure::Arguments);
                    options.limit = Some((number()?, number()?));
                }
                _ => return Err(Failure::Arguments),
            }
        }
        Ok(options)
    }

    /// The pattern of BY, if it reads keys.
    fn weights(&self) -> Option<&'a [u8]> {
        self.by.filter(|pattern| pattern.contains(&b'*'))
    }

    /// Applies LIMIT. As in Redis, a negative count means no limit.
    fn limited<T>(&self, elements: Vec<T>) -> Vec<T> {
        let Some((start, count)) = self.limit else { return elements };
        let start = usize::try_from(start).unwrap_or(0);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        elements.into_iter().skip(start).take(count).collect()
    }
}

pub(super) async fn sort(
    source: &mut Source,
    args: &Words,
    reply: &mut ReplyWriter<'_>,
) -> Merged<()> {
    let options = Options::parse(args)?;
    let key = args.get(1).map(|key| &**key).unwrap_or_default();
    let elements = if let Some(pattern) = options.weights() {
        let elements = elements(source, key, &[b"SORT", key, b"BY", b"nosort"]).await?;
        let weights = lookup(source, pattern, &elements).await?;
        let elements = elements.into_iter().zip(weights).collect();
        match sorted(elements, options.is_alpha, options.is_descending) {
            Some(elements) => options.limited(elements),
            None => {
                reply.error(NOT_A_NUMBER);
                return Ok(());
            }
        }
    } else {
        elements(source, key, &without_get(args)).await?
    };
    let mut columns = Vec::new();
    for pattern in &options.gets {
        columns.push(match *pattern {
            b"#" => elements.iter().cloned().map(Some).collect(),
            pattern => lookup(source, pattern, &elements).await?,
        });
    }
    if columns.is_empty() {
        reply.array(elements.len());
        elements.iter().for_each(|element| reply.bulk(element));
        return Ok(());
    }
    reply.array(elements.len() * columns.len());
    for row in 0..elements.len() {
        for column in &columns {
            match column.get(row) {
                Some(Some(value)) => reply.bulk(value),
                _ => reply.null_bulk(),
            }
        }
    }
    Ok(())
}

/// The request without its GET options.
fn without_get(args: &Words) -> Vec<&[u8]> {
    let mut words: Vec<&[u8]> = Vec::with_capacity(args.len());
    let mut index = 0;
    while let Some(word) = args.get(index) {
        // The key and the values of options can be the word GET, too. So each option is copied
        // together with its values, which are never read as options.
        let values = match &*word.to_ascii_lowercase() {
            _ if index < 2 => 0,
            b"get" => {
                index += 2;
                continue;
            }
            b"by" => 1,
            b"limit" => 2,
            _ => 0,
        };
        words.extend(args.iter().skip(index).take(1 + values).map(|word| &**word));
        index += 1 + values;
    }
    words
}

async fn elements(source: &mut Source, key: &[u8], request: &[&[u8]]) -> Merged<Vec<Vec<u8>>> {
    let elements = source.elements(key, request).await?;
    Ok(elements.iter().map(|element| element.as_bytes().unwrap_or_default().to_vec()).collect())
}

/// The values that a pattern names for all elements.
async fn lookup(
    source: &mut Source,
    pattern: &[u8],
    elements: &[Vec<u8>],
) -> Merged<Vec<Option<Vec<u8>>>> {
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else {
        return Ok(vec![None; elements.len()]);
    };
    let (before, after) = pattern.split_at(star);
    let after = after.get(1..).unwrap_or_default();
    let arrow = after.windows(2).position(|pair| pair == b"->");
    // An arrow at the end is a part of the key.
    let arrow = arrow.filter(|arrow| arrow + 2 < after.len());
    let (after, field) = arrow.map_or((after, None), |arrow| {
        let (after, field) = after.split_at(arrow);
        (after, field.get(2..))
    });
    let requests = elements.iter().map(|element| {
        let key = [before, element, after].concat();
        let mut request = Vec::new();
        match field {
            Some(field) => resp::encode::request(&mut request, &[b"HGET", &key, field]),
            None => resp::encode::request(&mut request, &[b"GET", &key]),
        }
        (key, request)
    });
    let mut values = Vec::with_capacity(elements.len());
    for reply in source.ask_each(&requests.collect::<Vec<_>>()).await? {
        values.push(match Value::decode(&reply) {
            Ok(Some((value, _))) if value.as_error().is_none() => {
                value.as_bytes().map(<[u8]>::to_vec)
            }
            // As in Redis, a key of another type has no value.
            _ if reply.starts_with(b"-WRONGTYPE") => None,
            _ => return Err(Failure::Encoded(reply)),
        });
    }
    Ok(values)
}

/// Sorts elements by their values. `None` if a value should be a number and is not.
fn sorted(
    elements: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    is_alpha: bool,
    is_descending: bool,
) -> Option<Vec<Vec<u8>>> {
    let directed = |order: Ordering| if is_descending { order.reverse() } else { order };
    if is_alpha {
        let mut elements = elements;
        elements.sort_by(|a, b| directed(a.1.cmp(&b.1)));
        return Some(elements.into_iter().map(|(element, _)| element).collect());
    }
    let mut scored = Vec::with_capacity(elements.len());
    for (element, value) in elements {
        let score = value.map_or(Some(0.0), |value| {
            let score: f64 = std::str::from_utf8(&value).ok()?.parse().ok()?;
            (!score.is_nan()).then_some(score)
        });
        scored.push((score?, element));
    }
    scored.sort_by(|a, b| directed(compare_scores(a.0, b.0).then_with(|| a.1.cmp(&b.1))));
    Some(scored.into_iter().map(|(_, element)| element).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pairs: &[(&str, Option<&str>)], is_alpha: bool, is_descending: bool, expected: &str) {
        let bytes = |text: &str| text.as_bytes().to_vec();
        let elements = pairs.iter().map(|(element, value)| (bytes(element), value.map(bytes)));
        let sorted = sorted(elements.collect(), is_alpha, is_descending).unwrap();
        let sorted: Vec<_> =
            sorted.iter().map(|element| String::from_utf8_lossy(element)).collect();
        assert_eq!(sorted.join(" "), expected);
    }

    #[test]
    fn elements_are_sorted_by_their_values_as_in_redis() {
        let pairs = [("a", Some("10")), ("b", Some("9")), ("d", Some("-1")), ("c", None)];
        check(&pairs, false, false, "d c b a");
        check(&pairs, false, true, "a b c d");
        check(&pairs, true, false, "c d a b");
        check(&[("b", Some("1")), ("a", Some("1"))], false, false, "a b");
        check(&[("b", Some("-0")), ("a", Some("0"))], false, false, "a b");
        assert!(sorted(vec![(vec![b'a'], Some(vec![b'x']))], false, false).is_none());
    }

    #[test]
    fn the_server_gets_no_patterns() {
        let args = ["SORT", "get", "BY", "get", "GET", "#", "limit", "1", "2", "get", "x*", "desc"];
        let args: Vec<Box<[u8]>> = args.iter().map(|word| word.as_bytes().into()).collect();
        let words = without_get(&args).join(&b' ');
        assert_eq!(String::from_utf8_lossy(&words), "SORT get BY get limit 1 2 desc");
    }
}
