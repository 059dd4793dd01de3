//! ZUNION, ZINTER and ZDIFF. A set counts as a sorted set whose members have the score 1.

use std::collections::HashMap;

use command::Protocol;

use super::{Failure, Merged, Source, Words, compare_scores, numbered};
use crate::session::reply_writer::ReplyWriter;

type Members = HashMap<Vec<u8>, f64>;

/// How the scores of a member are combined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Aggregate {
    #[default]
    Sum,
    Min,
    Max,
    /// The sum of the weights, without the scores. Since Redis 8.8.
    Count,
}

#[derive(Debug, Default, PartialEq)]
struct Options {
    /// One weight per key, or none at all.
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
}

impl Options {
    fn parse(mut words: &Words, keys: usize, is_diff: bool) -> Merged<Self> {
        let mut options = Self::default();
        while let [word, rest @ ..] = words {
            words = match &*word.to_ascii_uppercase() {
                b"WITHSCORES" => {
                    options.with_scores = true;
                    rest
                }
                b"WEIGHTS" if !is_diff => {
                    let (weights, rest) = rest.split_at_checked(keys).ok_or(Failure::Arguments)?;
                    let weights =
                        weights.iter().map(|weight| number(weight).filter(|w| !w.is_nan()));
                    options.weights = weights.collect::<Option<_>>().ok_or(Failure::Arguments)?;
                    rest
                }
                b"AGGREGATE" if !is_diff => {
                    let (how, rest) = rest.split_first().ok_or(Failure::Arguments)?;
                    options.aggregate = match &*how.to_ascii_uppercase() {
                        b"SUM" => Aggregate::Sum,
                        b"MIN" => Aggregate::Min,
                        b"MAX" => Aggregate::Max,
                        b"COUNT" => Aggregate::Count,
                        _ => return Err(Failure::Arguments),
                    };
                    rest
                }
                _ => return Err(Failure::Arguments),
            };
        }
        Ok(options)
    }
}

fn number(text: &[u8]) -> Option<f64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Replaces NaN by 0. As in Redis, the sum of opposite infinities is 0, and so is the product of an
/// infinity and 0.
fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

pub(super) async fn merge(
    name: &str,
    source: &mut Source,
    args: &Words,
    reply: &mut ReplyWriter<'_>,
) -> Merged<()> {
    let (keys, options) = numbered(args)?;
    let options = Options::parse(options, keys.len(), name == "zdiff")?;
    let mut merged: Option<Members> = None;
    for (index, key) in keys.iter().enumerate() {
        let mut members = members(source, key).await?;
        if options.aggregate == Aggregate::Count {
            members.values_mut().for_each(|score| *score = 1.0);
        }
        if let Some(weight) = options.weights.get(index) {
            members.values_mut().for_each(|score| *score = or_zero(*score * weight));
        }
        merged = Some(match merged {
            None => members,
            Some(merged) => combined(name, merged, members, options.aggregate),
        });
    }
    let mut merged: Vec<_> = merged.unwrap_or_default().into_iter().collect();
    merged.sort_by(|a, b| compare_scores(a.1, b.1).then_with(|| a.0.cmp(&b.0)));
    write(&merged, options.with_scores, reply);
    Ok(())
}

async fn members(source: &mut Source, key: &[u8]) -> Merged<Members> {
    let scored = source.elements(key, &[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"]).await;
    match scored {
        Ok(items) => {
            let pairs = items.as_chunks::<2>().0.iter();
            let pairs = pairs.filter_map(|[member, score]| {
                Some((member.as_bytes()?.to_vec(), number(score.as_bytes()?)?))
            });
            Ok(pairs.collect())
        }
        // The key may be a plain set.
        Err(Failure::Encoded(error)) if error.starts_with(b"-WRONGTYPE") => {
            let members = source.elements(key, &[b"SMEMBERS", key]).await?;
            let members =
                members.iter().filter_map(|member| Some((member.as_bytes()?.to_vec(), 1.0)));
            Ok(members.collect())
        }
        Err(failure) => Err(failure),
    }
}

fn combined(name: &str, mut merged: Members, members: Members, aggregate: Aggregate) -> Members {
    let both = |a: f64, b: f64| match aggregate {
        Aggregate::Sum | Aggregate::Count => or_zero(a + b),
        Aggregate::Min => a.min(b),
        Aggregate::Max => a.max(b),
    };
    match name {
        "zdiff" => merged.retain(|member, _| !members.contains_key(member)),
        "zinter" => merged.retain(|member, score| {
            let other = members.get(member);
            *score = other.map_or(*score, |other| both(*score, *other));
            other.is_some()
        }),
        _ => {
            for (member, score) in members {
                merged.entry(member).and_modify(|old| *old = both(*old, score)).or_insert(score);
            }
        }
    }
    merged
}

fn write(members: &[(Vec<u8>, f64)], with_scores: bool, reply: &mut ReplyWriter<'_>) {
    let has_pairs = with_scores && reply.protocol() == Protocol::Resp3;
    let flat = if with_scores && !has_pairs { 2 } else { 1 };
    reply.array(members.len() * flat);
    for (member, score) in members {
        if has_pairs {
            reply.array(2);
        }
        reply.bulk(member);
        if with_scores {
            reply.double(&score_text(*score));
        }
    }
}

/// A score in the format `%.17g` of C, as Redis writes it.
fn score_text(score: f64) -> String {
    const DIGITS: i32 = 17;
    if score.is_infinite() {
        return if score > 0.0 { "inf" } else { "-inf" }.to_owned();
    }
    let scientific = format!("{score:.16e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let trimmed = |text: &str| {
        if text.contains('.') {
            text.trim_end_matches('0').trim_end_matches('.').to_owned()
        } else {
            text.to_owned()
        }
    };
    if (-4..DIGITS).contains(&exponent) {
        let decimals = usize::try_from(DIGITS - 1 - exponent).unwrap_or_default();
        return trimmed(&format!("{score:.decimals$}"));
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{}e{sign}{:02}", trimmed(digits), exponent.abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_written_as_in_redis() {
        for (score, expected) in [
            (3.0, "3"),
            (-0.5, "-0.5"),
            (3.1, "3.1000000000000001"),
            (0.0001, "0.0001"),
            (0.00001, "1.0000000000000001e-05"),
            (1e17, "1e+17"),
            (123_456_789_012_345_680.0, "1.2345678901234568e+17"),
            (f64::NEG_INFINITY, "-inf"),
            (0.0, "0"),
        ] {
            assert_eq!(score_text(score), expected);
        }
    }

    #[test]
    fn scores_are_combined() {
        let set = |pairs: &[(&str, f64)]| -> Members {
            pairs.iter().map(|(member, score)| (member.as_bytes().to_vec(), *score)).collect()
        };
        let (a, b) = (set(&[("x", 1.0), ("y", 2.0)]), set(&[("y", 5.0), ("z", 3.0)]));
        let union = combined("zunion", a.clone(), b.clone(), Aggregate::Sum);
        assert_eq!(union, set(&[("x", 1.0), ("y", 7.0), ("z", 3.0)]));
        assert_eq!(combined("zinter", a.clone(), b.clone(), Aggregate::Min), set(&[("y", 2.0)]));
        assert_eq!(combined("zdiff", a, b, Aggregate::Sum), set(&[("x", 1.0)]));
    }
}
