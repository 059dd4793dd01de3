//! Parses the script of the matrix, which consists of the text files in `families/`.
//!
//! ```text
//!   # a comment
//!   SET {str}a "a \"quoted\"\r\n argument"     a request; the replies must be equal
//!   ~sorted SMEMBERS {set}words                a request with another relation between the replies
//!   ! CONFIG SET maxmemory-policy allkeys-lfu  sent directly to every server
//!   @7.0 ROLE                                  only if the single server is Redis 7.0
//!   @newer ZRANK {z}a b WITHSCORE              only if it is a newer server
//! ```
//!
//! What the proxy answers itself follows Redis 7.0. `@7.0` marks the requests for which a newer server has
//! changed such a reply.
//!
//! Each family has its own keys, so all files together can run as one pipeline. Quoted arguments
//! support the escapes `\r \n \t \" \\ \xHH`.

#![expect(clippy::panic, reason = "a malformed script fails its tests")]

use crate::relation::Relation;
use crate::servers::is_redis7;

const FAMILIES: &[(&str, &str)] = &[
    ("strings", include_str!("families/strings.txt")),
    ("bits", include_str!("families/bits.txt")),
    ("hashes", include_str!("families/hashes.txt")),
    ("lists", include_str!("families/lists.txt")),
    ("sets", include_str!("families/sets.txt")),
    ("sorted_sets", include_str!("families/sorted_sets.txt")),
    ("places", include_str!("families/places.txt")),
    ("streams", include_str!("families/streams.txt")),
    ("keys", include_str!("families/keys.txt")),
    ("fan_out", include_str!("families/fan_out.txt")),
    ("newer", include_str!("families/newer.txt")),
    ("arrays", include_str!("families/arrays.txt")),
    ("vector_sets", include_str!("families/vector_sets.txt")),
    ("scripts", include_str!("families/scripts.txt")),
    ("transactions", include_str!("families/transactions.txt")),
    ("blocking", include_str!("families/blocking.txt")),
    ("pubsub", include_str!("families/pubsub.txt")),
    ("caching", include_str!("families/caching.txt")),
    ("connection", include_str!("families/connection.txt")),
    ("all_servers", include_str!("families/all_servers.txt")),
];

/// The commands for operators, which are not in the script.
const OPERATORS: &str = include_str!("families/operators.txt");

/// The arguments of a request.
pub(crate) type Request = Vec<Vec<u8>>;

/// A line of the script.
#[derive(Debug)]
pub(crate) enum Step {
    /// A request that prepares every server directly.
    Setup(Request),
    /// A request for the single server and the proxy.
    Case(Case),
}

/// A request and the relation between its replies.
#[derive(Debug)]
pub(crate) struct Case {
    pub(crate) request: Request,
    pub(crate) relation: Relation,
    /// The family and line number, for error messages.
    pub(crate) place: String,
}

/// Returns the steps of all families.
pub(crate) fn steps() -> Vec<Step> {
    FAMILIES.iter().flat_map(|(family, text)| parse(family, text)).collect()
}

/// Returns the steps for operators.
pub(crate) fn operator_steps() -> Vec<Step> {
    parse("operators", OPERATORS).collect()
}

/// Parses lines. `family` is for error messages.
pub(crate) fn parse<'t>(family: &'t str, text: &'t str) -> impl Iterator<Item = Step> + 't {
    text.lines()
        .enumerate()
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .filter_map(|(number, line)| match line.split_once(' ') {
            Some(("@7.0", line)) => is_redis7().then_some((number, line)),
            Some(("@newer", line)) => (!is_redis7()).then_some((number, line)),
            _ => Some((number, line)),
        })
        .map(move |(number, line)| step(line, &format!("{family}.txt:{}", number + 1)))
}

fn step(line: &str, place: &str) -> Step {
    if let Some(setup) = line.strip_prefix("! ") {
        return Step::Setup(arguments(setup, place));
    }
    let (relation, request) = match line.strip_prefix('~') {
        None => (Relation::Equal, line),
        Some(named) => {
            let (name, request) = named.split_once(' ').unwrap_or((named, ""));
            let is_same = name == "newer" && !is_redis7();
            let relation = if is_same { Some(Relation::Equal) } else { Relation::named(name) };
            (relation.unwrap_or_else(|| panic!("{place}: no relation `{name}`")), request)
        }
    };
    Step::Case(Case { request: arguments(request, place), relation, place: place.to_owned() })
}

fn arguments(text: &str, place: &str) -> Request {
    let mut arguments = Request::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (argument, after) = match rest.strip_prefix('"') {
            Some(quoted) => unquote(quoted).unwrap_or_else(|| panic!("{place}: broken quotes")),
            None => {
                let (word, after) = rest.split_once(' ').unwrap_or((rest, ""));
                (word.as_bytes().to_vec(), after)
            }
        };
        arguments.push(argument);
        rest = after.trim_start();
    }
    arguments
}

/// Returns the unescaped text before the closing quote, and the rest of the line.
fn unquote(text: &str) -> Option<(Vec<u8>, &str)> {
    let mut bytes = Vec::new();
    let mut rest = text;
    loop {
        let mut characters = rest.chars();
        match characters.next()? {
            '"' => return Some((bytes, characters.as_str())),
            '\\' => {
                let escape = characters.next()?;
                if escape == 'x' {
                    let digits = characters.as_str();
                    bytes.push(u8::from_str_radix(digits.get(..2)?, 16).ok()?);
                    rest = digits.get(2..)?;
                    continue;
                }
                bytes.push(match escape {
                    'r' => b'\r',
                    'n' => b'\n',
                    't' => b'\t',
                    '"' => b'"',
                    '\\' => b'\\',
                    _ => return None,
                });
            }
            plain => bytes.extend(plain.encode_utf8(&mut [0; 4]).bytes()),
        }
        rest = characters.as_str();
    }
}

#[test]
fn lines_are_parsed_into_relation_and_arguments() {
    let Step::Case(case) = step(r#"~sorted SET "a \x00\r\n\"\\" "" b"#, "here") else {
        panic!("a case")
    };
    assert_eq!(case.relation, Relation::Sorted);
    let expected: [&[u8]; 4] = [b"SET", b"a \0\r\n\"\\", b"", b"b"];
    assert_eq!(case.request, expected);
}
