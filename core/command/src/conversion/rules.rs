//! The types of replies in RESP3, by command.
//!
//! The table contains every command that servers execute and whose reply differs in RESP3 by more than
//! nulls. The types are those of Redis 7.0 and of newer commands, which a test compares with servers
//! (`integration/tests/matrix/resp3.rs`).

use crate::Args;
use crate::CommandTable;
use crate::conversion::ReplyShape;
use crate::conversion::ReplyShape::Boolean;
use crate::conversion::ReplyShape::Double;
use crate::conversion::ReplyShape::Each;
use crate::conversion::ReplyShape::FromThird;
use crate::conversion::ReplyShape::Last;
use crate::conversion::ReplyShape::Map;
use crate::conversion::ReplyShape::MapOf;
use crate::conversion::ReplyShape::MapOfPairs;
use crate::conversion::ReplyShape::MapOfTriples;
use crate::conversion::ReplyShape::Pairs;
use crate::conversion::ReplyShape::Same;
use crate::conversion::ReplyShape::Set;
use crate::conversion::ReplyShape::Text;

/// Which requests for a command have a reply with the shape of the rule.
#[derive(Clone, Copy, Debug)]
enum Condition {
    Always,
    /// The number of arguments, including the name, is within this range.
    Args(usize, usize),
    /// This option occurs at or after this argument.
    Option(usize, &'static str),
    /// Both options occur at or after this argument.
    Options(usize, &'static str, &'static str),
    /// This option follows the keys, whose number is this argument.
    OptionAfterKeys(usize, &'static str),
}

use Condition::Always;
use Condition::Args as Count;
use Condition::Option as With;
use Condition::OptionAfterKeys as WithAfterKeys;

/// A member and its score.
const SCORED: ReplyShape = Last(&Double);

/// The names of members with their longitude and latitude, if requested.
const PLACES: ReplyShape = Each(&Last(&Each(&Double)));

/// `XINFO STREAM key FULL`: the last value has the groups, whose last value has the consumers.
const FULL_STREAM: ReplyShape = Map(&Each(&Map(&Each(&Map(&Same)))));

/// `FUNCTION LIST`: the last value of a library has its functions, whose last value has the flags.
const LIBRARIES: ReplyShape = Each(&Map(&Each(&Map(&Set))));

#[rustfmt::skip] // One row per line.
const RULES: &[(&str, Condition, ReplyShape)] = &[
    ("hgetall config|get", Always, Map(&Same)),
    ("lcs", Always, Map(&Same)),
    ("hrandfield", With(3, "WITHVALUES"), Pairs(&Same)),
    ("smembers sinter sunion sdiff spop", Always, Set),
    ("zscore zincrby zadd", Always, Double),
    ("zmscore", Always, Each(&Double)),
    ("zrange zrevrange zrangebyscore zrevrangebyscore", With(4, "WITHSCORES"), Pairs(&Double)),
    ("zrandmember", With(3, "WITHSCORES"), Pairs(&Double)),
    ("zunion zinter zdiff", WithAfterKeys(1, "WITHSCORES"), Pairs(&Double)),
    ("zrank zrevrank", Count(4, 4), SCORED),
    ("zpopmin zpopmax", Count(2, 2), SCORED),
    ("zpopmin zpopmax", Count(3, 3), Pairs(&Double)),
    ("bzpopmin bzpopmax", Always, SCORED),
    ("zmpop bzmpop", Always, Last(&Each(&SCORED))),
    ("geopos", Always, Each(&Each(&Double))),
    ("georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch", Always, PLACES),
    ("xread xreadgroup", Always, MapOfPairs),
    ("xinfo|groups xinfo|consumers module|list", Always, Each(&Map(&Same))),
    ("xinfo|stream", Count(3, 3), Map(&Same)),
    ("xinfo|stream", With(3, "FULL"), FULL_STREAM),
    ("increx", Always, Each(&Double)),
    ("arinfo vinfo", Always, MapOf(&Double)),
    ("vadd vismember vrem vsetattr", Always, Boolean),
    ("vemb", With(3, "RAW"), FromThird(&Double)),
    ("vemb", Always, Each(&Double)),
    ("vlinks", With(3, "WITHSCORES"), Each(&MapOf(&Double))),
    ("vsim", Condition::Options(4, "WITHSCORES", "WITHATTRIBS"), MapOfTriples),
    ("vsim", With(4, "WITHSCORES"), MapOf(&Double)),
    ("vsim", With(4, "WITHATTRIBS"), Map(&Same)),
    ("function|list", Always, LIBRARIES),
    ("function|stats", Always, Map(&Map(&Map(&Same)))),
    ("info lolwut", Always, Text),
];

impl CommandTable {
    /// The shape in RESP3 of the reply to a request. The first rule that applies wins, so the rows
    /// of a command have the more specific conditions first.
    #[must_use]
    pub fn reply_shape(&self, args: &Args<'_>) -> &'static ReplyShape {
        let Ok(command) = self.resolve(args) else {
            return &Same;
        };
        let is_named = |names: &str| names.split(' ').any(|name| name == command.name());
        let rule =
            RULES.iter().find(|(names, condition, _)| is_named(names) && condition.holds(args));
        rule.map_or(&Same, |(_, _, shape)| shape)
    }
}

impl Condition {
    fn holds(self, args: &Args<'_>) -> bool {
        let has_option =
            |start, option| (start..args.len()).any(|index| args.is_word(index, option));
        match self {
            Self::Always => true,
            Self::Args(least, most) => (least..=most).contains(&args.len()),
            Self::Option(start, option) => has_option(start, option),
            Self::Options(start, one, other) => has_option(start, one) && has_option(start, other),
            Self::OptionAfterKeys(count, option) => {
                let keys = args.get(count).and_then(|text| std::str::from_utf8(text).ok());
                let keys = keys.and_then(|text| text.parse::<usize>().ok());
                keys.is_some_and(|keys| has_option(keys.saturating_add(count + 1), option))
            }
        }
    }
}

/// The shapes of all rules.
#[cfg(test)]
pub(super) fn shapes() -> impl Iterator<Item = &'static ReplyShape> {
    RULES.iter().map(|(_, _, shape)| shape)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_names_known_commands() {
        let table = CommandTable::load().unwrap();
        for name in RULES.iter().flat_map(|(names, ..)| names.split(' ')) {
            assert!(table.lookup_full(name.as_bytes()).is_some(), "{name}");
        }
    }
}
