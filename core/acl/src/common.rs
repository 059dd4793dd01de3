//! Computes the ACL rules that allow only what both of two users may do.
//!
//! The result never allows more than either user. It allows less if two patterns overlap, and neither clearly contains the other.
//! Rules are kept as text, because those of a server can name commands and categories that Keyway does not know.

use crate::catalog::Catalog;
use crate::selector::{Pattern, Selector};

type Rule = Vec<u8>;

/// The rules of one selector, by subject.
#[derive(Default)]
struct Parts<'r> {
    /// The key patterns, each after the letters `R` and `W` for its access.
    keys: Vec<(Vec<u8>, &'r [u8])>,
    channels: Vec<&'r [u8]>,
    /// The allowed databases, which only Valkey restricts. `None` allows all.
    databases: Option<Vec<&'r [u8]>>,
    /// The rules for commands, and all rules that are not understood.
    commands: Vec<&'r [u8]>,
}

/// The rules of each selector, beginning with the root. Both lists are arguments of `ACL SETUSER`. An empty `limit` allows everything.
#[must_use]
pub fn common_selectors(rules: &[Rule], limit: &[Rule]) -> Vec<Vec<Rule>> {
    let everything = ["+@all", "~*", "&*"].map(Rule::from);
    let limits = selectors(if limit.is_empty() { &everything } else { limit });
    selectors(rules)
        .iter()
        .flat_map(|own| limits.iter().map(|limit| own.intersect(limit)))
        .collect()
}

fn selectors(rules: &[Rule]) -> Vec<Parts<'_>> {
    let root = rules.iter().map(Vec::as_slice).filter(|rule| !rule.starts_with(b"("));
    let others = rules.iter().filter_map(|rule| rule.strip_prefix(b"(")?.strip_suffix(b")"));
    std::iter::once(Parts::of(root))
        .chain(others.map(|text| Parts::of(text.split(|byte| *byte == b' '))))
        .collect()
}

impl<'r> Parts<'r> {
    fn of(rules: impl Iterator<Item = &'r [u8]>) -> Self {
        let mut parts = Self::default();
        for rule in rules {
            match (&rule.to_ascii_lowercase()[..], rule) {
                (b"", _) => {}
                (b"allkeys", _) => parts.add_keys(b"~*"),
                (b"resetkeys", _) => parts.keys.clear(),
                (_, [b'~' | b'%', ..]) => parts.add_keys(rule),
                (b"allchannels", _) => parts.channels.push(b"*"),
                (b"resetchannels", _) => parts.channels.clear(),
                (_, [b'&', pattern @ ..]) => parts.channels.push(pattern),
                (b"alldbs", _) => parts.databases = None,
                (b"resetdbs", _) => parts.databases = Some(Vec::new()),
                (_, [b'd', b'b', b'=', list @ ..]) => {
                    parts.databases = Some(list.split(|byte| *byte == b',').collect());
                }
                _ => parts.commands.push(rule),
            }
        }
        parts
    }

    fn add_keys(&mut self, rule: &'r [u8]) {
        let mut halves = rule.splitn(2, |byte| *byte == b'~');
        // `%R~pattern` has its letters after the `%`. A plain `~pattern` has none and allows both.
        let access = halves.next().and_then(|start| start.get(1..)).unwrap_or(b"RW");
        self.keys.extend(halves.next().map(|pattern| (access.to_ascii_uppercase(), pattern)));
    }

    fn intersect(&self, limit: &Self) -> Vec<Rule> {
        let keys = self.keys.iter().flat_map(|(own, first)| {
            limit.keys.iter().filter_map(move |(other, second)| {
                let sign: &[u8] =
                    match b"RW".map(|letter| own.contains(&letter) && other.contains(&letter)) {
                        [true, true] => b"~",
                        [true, false] => b"%R~",
                        [false, true] => b"%W~",
                        [false, false] => return None,
                    };
                storable(sign, narrower(first, second)?)
            })
        });
        let channels = self.channels.iter().flat_map(|first| {
            limit.channels.iter().filter_map(|second| storable(b"&", narrower(first, second)?))
        });
        let databases = self.databases.as_ref().or(limit.databases.as_ref()).map(|own| {
            let is_common =
                |number: &&[u8]| limit.databases.as_ref().is_none_or(|all| all.contains(number));
            let common = Vec::from_iter(own.iter().copied().filter(is_common));
            if common.is_empty() {
                b"resetdbs".to_vec()
            } else {
                [b"db=", &common.join(&b',')[..]].concat()
            }
        });
        // Servers refuse a pattern after the one for all names.
        let only_all_if_present = |rules: Vec<Rule>, all: &[u8]| {
            if rules.iter().any(|rule| rule == all) { vec![all.to_vec()] } else { rules }
        };
        let mut rules = vec![b"resetchannels".to_vec()];
        rules.extend(
            only_all_if_present(keys.collect(), b"~*")
                .into_iter()
                .chain(only_all_if_present(channels.collect(), b"&*"))
                .chain(databases),
        );
        rules.extend(common_commands(&self.commands, &limit.commands));
        rules
    }
}

/// A rule that a server can read again after `CONFIG REWRITE` and `ACL SAVE`. With quotes in it, or a parenthesis that ends a
/// selector, the server would not start.
fn storable(sign: &[u8], pattern: &[u8]) -> Option<Rule> {
    match pattern.strip_suffix(b")") {
        _ if pattern.iter().any(|byte| b"\"'".contains(byte)) => None,
        Some(start) if start.contains(&b'[') || start.ends_with(b"\\") => None,
        // `[)]` matches the same character, but does not end the rule with a parenthesis.
        Some(start) => Some([sign, start, b"[)]"].concat()),
        None => Some([sign, pattern].concat()),
    }
}

/// The narrower of two patterns. `None` unless one clearly matches all names that the other matches.
fn narrower<'p>(first: &'p [u8], second: &'p [u8]) -> Option<&'p [u8]> {
    let covers = |wide: &[u8], narrow| {
        wide == narrow || Pattern::parse(wide).is_ok_and(|wide| wide.covers(narrow))
    };
    covers(second, first).then_some(first).or_else(|| covers(first, second).then_some(second))
}

/// The rules for the commands that both lists allow.
fn common_commands(own: &[&[u8]], limit: &[&[u8]]) -> Vec<Rule> {
    // If one list begins with `+@all`, the result is the other list followed by the removals of the
    // first. Unlike a list of single commands, this also covers the commands of modules, which the
    // table does not have.
    let begins_with_all = |rules: &[&[u8]]| {
        rules.first().is_some_and(|first| *first == b"+@all")
            && !rules.contains(&&b"nocommands"[..])
    };
    let (base, removed) = if begins_with_all(limit) {
        (own, limit)
    } else if begins_with_all(own) {
        (limit, own)
    } else {
        (&[][..], &[][..])
    };
    let removed = removed.iter().filter(|rule| rule.starts_with(b"-"));
    let mut rules = Vec::from_iter(base.iter().chain(removed).copied());
    // Commands of modules that both name, and that no later rule can have removed.
    let is_named = |rules: &[&[u8]], rule: &[u8]| {
        rules
            .iter()
            .rev()
            .take_while(|later| !later.starts_with(b"-") && **later != b"nocommands")
            .any(|one| *one == rule)
    };
    let is_unlimited = limit == [b"+@all"];
    rules.extend(own.iter().filter(|rule| {
        !is_unlimited && rule.starts_with(b"+") && is_named(own, rule) && is_named(limit, rule)
    }));
    // Add each remaining command of the table that both lists allow.
    let [so_far, own, limit] = [&rules[..], own, limit].map(|rules| {
        let mut selector = Selector::default();
        // A rule that is not understood names no command of the table.
        rules.iter().for_each(|rule| _ = selector.apply(rule));
        selector
    });
    let missing = Catalog::get().commands().filter(|(_, id)| {
        own.has_command(*id) && limit.has_command(*id) && !so_far.has_command(*id)
    });
    rules.into_iter().map(Vec::from).chain(missing.map(|(name, _)| [b"+", name].concat())).collect()
}
