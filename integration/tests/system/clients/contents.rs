//! The contents of a family of keys, in a form that is the same for all versions.

use integration::value::Value;

use super::{texts, words};
use crate::commands::{ABSOLUTE_MIN_MS, Family, KINDS, Request};

/// Two servers begin a time to live at different moments.
const DEADLINE_DIFFERENCE_MAX_MS: u64 = 200_000;

/// Each read with its reply.
pub(crate) struct Contents(Vec<(String, Vec<String>)>);

/// The requests that read a key of a kind.
fn reads(kind: char, generators: &[&str]) -> &'static [&'static str] {
    let has = |command| generators.iter().any(|line| line.starts_with(command));
    match kind {
        'l' => &["LRANGE $ 0 -1"],
        'h' if has("HSETEX") => &["HGETALL $", "HPEXPIRETIME $ FIELDS 6 m0 m1 m2 m3 m4 m5"],
        'h' => &["HGETALL $"],
        'e' => &["SMEMBERS $"],
        'z' | 'g' => &["ZRANGE $ 0 -1 WITHSCORES"],
        'v' | 'w' | 'x' | 'y' => &["XRANGE $ - +", "XPENDING $ g - + 1000", "XINFO GROUPS $"],
        'p' => &["PFCOUNT $"],
        'a' if has("ARSET") => &["ARGETRANGE $ 0 99"],
        'u' if has("(FT.") => &["FT.SUGLEN $", "FT.SUGGET $ m MAX 9 WITHSCORES"],
        _ => &["GET $"],
    }
}

impl Contents {
    pub(crate) fn read(
        family: &Family,
        generators: &[&str],
        ask: impl FnOnce(&[Request]) -> Vec<Value>,
    ) -> Self {
        let mut lines = Vec::new();
        for database in [family.other_database(), family.database] {
            lines.push(format!("SELECT {database}"));
            for (kind, number) in KINDS.chars().flat_map(|kind| [(kind, 0), (kind, 1)]) {
                let reads = reads(kind, generators).iter().chain(&["PEXPIRETIME $"]);
                lines
                    .extend(reads.map(|line| {
                        line.replace('$', &format!("{}{kind}{number}", family.prefix))
                    }));
            }
        }
        let replies = ask(&Vec::from_iter(lines.iter().map(|line| words(line))));
        assert_eq!(replies.len(), lines.len());
        Self(
            lines
                .into_iter()
                .zip(replies)
                .map(|(line, reply)| (line.clone(), normalized(&line, &texts(&reply))))
                .collect(),
        )
    }

    pub(crate) fn difference(&self, expected: &Self) -> Option<String> {
        self.0.iter().zip(&expected.0).find_map(|((line, found), (_, expected))| {
            let relative = |text: Option<&String>| {
                text?
                    .parse::<u64>()
                    .ok()
                    .filter(|ms| line.contains("EXPIRETIME") && *ms < ABSOLUTE_MIN_MS)
            };
            let mut pairs =
                (0..found.len().max(expected.len())).map(|at| (found.get(at), expected.get(at)));
            let (found, expected) = pairs.find(|(found, expected)| {
                match relative(*found).zip(relative(*expected)) {
                    Some((found, expected)) => {
                        found.abs_diff(expected) > DEADLINE_DIFFERENCE_MAX_MS
                    }
                    None => found != expected,
                }
            })?;
            let [found, expected] =
                [found, expected].map(|text| text.map_or("nothing", String::as_str));
            Some(format!("{line} has `{found:.100}` instead of `{expected:.100}`"))
        })
    }
}

fn normalized(line: &str, reply: &[String]) -> Vec<String> {
    let sorted = |size| {
        let mut items = Vec::from_iter(reply.chunks(size).map(|item| item.join(" ")));
        items.sort_unstable();
        items
    };
    // Versions print the same score with other digits.
    let number =
        |text: &String| text.parse::<f64>().map_or(text.clone(), |it| (it + 0.0).to_string());
    match line.split(' ').next().unwrap() {
        "HGETALL" => sorted(2),
        "FT.SUGGET" => normalized("HGETALL", &Vec::from_iter(reply.iter().map(number))),
        "SMEMBERS" => sorted(1),
        "ZRANGE" => reply.iter().map(number).collect(),
        // Servers do not replicate all deliveries of an entry, nor all consumers without entries.
        "XPENDING" => reply.chunks(4).flat_map(|entry| entry.iter().take(2).cloned()).collect(),
        "XINFO" => reply
            .chunks(2)
            .filter(|pair| ["name", "last-delivered-id"].contains(&&*pair[0]))
            .flatten()
            .cloned()
            .collect(),
        _ => reply.to_vec(),
    }
}

/// Requests that make a key of each type so large that a copy writes it in pieces.
pub(crate) fn large_values(family: &Family) -> Vec<Request> {
    let elements = Vec::from_iter((1..40).map(|number| format!("large{number:09000}")));
    let lines = [
        "RPUSH $l0 %",
        "SADD $e0 %",
        "ZADD $z0 99 %",
        "HSET $h0 % %",
        "XADD $x0 0-* f %",
        "XADD $w0 0-* f %",
    ];
    let lines =
        lines.iter().flat_map(|line| elements.iter().map(|element| line.replace('%', element)));
    lines
        .chain([format!("SET $s0 {}", elements.concat())])
        .map(|line| words(&line.replace('$', &family.prefix)))
        .collect()
}
