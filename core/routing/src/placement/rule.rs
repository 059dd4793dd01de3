//! One placement rule, and its text: `[!]PATTERN[@DATABASE][=TAG]`.
//!
//! | text           | the keys that match                                              |
//! |----------------|------------------------------------------------------------------|
//! | `rq:*`         | lie together: their tag is the pattern without `*`, here `rq:`   |
//! | `stat:*=jobs`  | have the tag `jobs`                                              |
//! | `bull:{*}:*`   | have the part between the braces as their tag                    |
//! | `*@2`          | lie together; only keys of database 2 match                      |
//! | `!cache:*`     | are hashed as without rules                                      |
//!
//! `*` stands for any bytes, as few as possible. `\xNN` is a byte, and `\` before punctuation takes it literally.
//! `join.rs` has the rules that begin with `@join:`.
//!
//! Pure. Bounds: matching takes a time that is linear in the length of the key.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use memchr::memmem;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::join::{JOIN_PREFIX, Join};

/// The longest text of a rule.
pub(super) const TEXT_BYTES_MAX: usize = 512;

/// Bytes with a meaning in rules, or in the lists of settings.
const SPECIAL: &[u8] = br#"\*{}@=!,;"'[]"#;

/// An invalid rule, or an impossible change of rules.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct RuleError(String);

impl RuleError {
    pub(super) fn new(text: String) -> Self {
        Self(text)
    }
}

/// A position in a pattern: the number of a literal, and an offset in it.
type Mark = (usize, usize);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Tag {
    Fixed(Vec<u8>),
    Part(Mark, Mark),
    /// The key itself.
    Own,
}

/// Says which bytes are hashed for the keys that match a pattern. Its text is
/// `[!]PATTERN[@DATABASE][=TAG]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PlacementRule {
    /// The bytes before, between and after the stars. At least one.
    literals: Vec<Vec<u8>>,
    database: Option<u32>,
    tag: Tag,
    pub(super) join: Option<Box<Join>>,
}

impl PlacementRule {
    /// The bytes of a key that are hashed, if it matches. Channels have no database.
    /// The caller has compared the first `compared` bytes with the pattern, as far as both have them.
    #[inline(always)]
    pub(super) fn tag_of<'k>(
        &'k self,
        database: Option<u32>,
        key: &'k [u8],
        compared: usize,
    ) -> Option<&'k [u8]> {
        let (first, others) = self.literals.split_first()?;
        let beginning = key.get(..first.len())?;
        if (first.len() > compared && beginning != first)
            || (self.database.is_some() && self.database != database)
        {
            return None;
        }
        if !matches!(others, [last] if last.is_empty()) {
            return self.tag_after(first.len(), others, key);
        }
        // The usual pattern, whose only star is at its end.
        let at = |(literal, offset): Mark| if literal == 0 { offset } else { key.len() };
        match &self.tag {
            Tag::Fixed(tag) => Some(tag),
            Tag::Part(from, to) => key.get(at(*from)..at(*to)),
            Tag::Own => Some(key),
        }
    }

    /// The tag of a key that is known to match up to `position`, where the first star begins.
    #[inline(never)]
    fn tag_after<'k>(
        &'k self,
        mut position: usize,
        others: &[Vec<u8>],
        key: &'k [u8],
    ) -> Option<&'k [u8]> {
        let (from, to) =
            if let Tag::Part(from, to) = self.tag { (from, to) } else { ((0, 0), (0, 0)) };
        let mut part = from.1..to.1;
        for (index, literal) in (1..).zip(others) {
            let rest = key.get(position..)?;
            let is_last = index == others.len();
            position += if !is_last {
                find(rest, literal)?
            } else if literal.is_empty() {
                rest.len()
            } else {
                rest.strip_suffix(&literal[..])?.len()
            };
            part.start = if index == from.0 { position + from.1 } else { part.start };
            part.end = if index == to.0 { position + to.1 } else { part.end };
            position += literal.len();
        }
        match &self.tag {
            _ if position != key.len() => None,
            Tag::Fixed(tag) => Some(tag),
            Tag::Part(..) => key.get(part),
            Tag::Own => Some(key),
        }
    }

    /// Whether a key matches.
    #[must_use]
    pub fn matches(&self, database: u32, key: &[u8]) -> bool {
        self.tag_of(Some(database), key, 0).is_some()
    }

    /// The prefix of all matching keys. If the prefix is empty, also a byte that they all contain.
    pub(super) fn required_bytes(&self) -> (&[u8], Option<u8>) {
        let beginning = self.beginning();
        if !beginning.is_empty() {
            return (beginning, None);
        }
        (beginning, self.literals.iter().flatten().next().copied())
    }

    /// Whether a key with this beginning can match.
    pub(super) fn may_match_after(&self, database: u32, beginning: &[u8]) -> bool {
        self.database.is_none_or(|own| own == database)
            && self.literals.first().is_some_and(|literal| {
                beginning.starts_with(literal) || literal.starts_with(beginning)
            })
    }

    /// Whether all keys with this beginning match, and have the same tag unless it is their own.
    pub(super) fn is_decided_by(&self, database: u32, beginning: &[u8]) -> bool {
        let last = self.literals.len() - 1;
        let ends_with_star = last > 0 && self.literals.last().is_some_and(Vec::is_empty);
        ends_with_star
            && !matches!(self.tag, Tag::Part(_, to) if to.0 == last)
            && self.matches(database, beginning)
    }

    /// Whether the matching keys are hashed as without rules, as with `!PATTERN`.
    pub(super) fn is_exception(&self) -> bool {
        self.tag == Tag::Own
    }

    /// How wide the rule is: 2 if all keys match, 1 if all keys of one database do, else 0.
    pub(super) fn width(&self) -> u8 {
        let matches_all = self.literals.len() > 1 && self.literals.iter().all(Vec::is_empty);
        if matches_all { 1 + u8::from(self.database.is_none()) } else { 0 }
    }

    pub(super) fn database(&self) -> Option<u32> {
        self.database
    }

    /// The tag of all matching keys, if they have the same one.
    pub(super) fn fixed_tag(&self) -> Option<&[u8]> {
        if let Tag::Fixed(tag) = &self.tag { Some(tag) } else { None }
    }

    /// A rule that puts all matching keys into one slot. Its pattern has a star between each two literals.
    pub(super) fn together(literals: &[&[u8]]) -> Self {
        Self::exception(literals).with_tag(&literals.concat())
    }

    /// A rule whose keys have the part of the first star as their tag.
    pub(super) fn by_id(literals: &[&[u8]]) -> Self {
        let rule = Self::exception(literals);
        Self { tag: Tag::Part((0, rule.beginning().len()), (1, 0)), ..rule }
    }

    pub(super) fn exception(literals: &[&[u8]]) -> Self {
        Self {
            literals: literals.iter().map(|literal| literal.to_vec()).collect(),
            database: None,
            tag: Tag::Own,
            join: None,
        }
    }

    pub(super) fn of_database(database: u32) -> Self {
        let rule = Self { database: Some(database), ..Self::exception(&[b"", b""]) };
        Self { tag: Tag::Fixed(rule.default_tag()), ..rule }
    }

    /// The prefix of all matching keys.
    #[must_use]
    pub fn beginning(&self) -> &[u8] {
        self.literals.first().map_or(&[], Vec::as_slice)
    }

    /// The matching key that has `word` for each star.
    pub(super) fn example(&self, word: &[u8]) -> Vec<u8> {
        self.literals.join(word)
    }

    /// Whether this rule matches all keys of another rule.
    ///
    /// It tries one key of `other`, with a byte for each star that none of its own literals has.
    /// Only its own stars can match that byte, and they would match any other bytes there, too.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let foreign =
            (0..=u8::MAX).find(|byte| !self.literals.iter().any(|literal| literal.contains(byte)));
        foreign
            .is_some_and(|byte| self.tag_of(other.database, &other.example(&[byte]), 0).is_some())
    }

    pub(super) fn with_tag(self, tag: &[u8]) -> Self {
        Self { tag: Tag::Fixed(tag.to_vec()), ..self }
    }

    fn default_tag(&self) -> Vec<u8> {
        let mut tag = self.literals.concat();
        tag.extend(self.database.iter().flat_map(|database| format!("@{database}").into_bytes()));
        tag
    }
}

fn find(bytes: &[u8], literal: &[u8]) -> Option<usize> {
    match literal {
        [byte] => memchr::memchr(*byte, bytes),
        _ => memmem::find(bytes, literal),
    }
}

/// Bytes as they are written in a rule.
#[must_use]
pub fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        if byte.is_ascii_graphic() && !SPECIAL.contains(byte) {
            text.push(char::from(*byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// The bytes of a prefix that is written as in a rule.
///
/// # Errors
/// The text is empty, ends with `*`, or has an invalid escape.
pub fn unescaped(text: &str) -> Result<Vec<u8>, RuleError> {
    let tokens = tokens(text).and_then(|all| match all.last() {
        None => Err("it is empty"),
        Some((b'*', false)) => Err("write it without `*`"),
        Some(_) => Ok(all),
    });
    let invalid = |reason| {
        RuleError(format!("`{:.200}` is no prefix: {reason}", text.escape_debug().to_string()))
    };
    Ok(tokens.map_err(invalid)?.into_iter().map(|(byte, _)| byte).collect())
}

/// The bytes of a text, each with whether it is meant literally.
fn tokens(text: &str) -> Result<Vec<(u8, bool)>, &'static str> {
    let mut tokens = Vec::new();
    let mut rest = text.as_bytes();
    let digit =
        |byte: &u8| char::from(*byte).to_digit(16).and_then(|value| u8::try_from(value).ok());
    loop {
        let (token, later) = match rest {
            [] => return Ok(tokens),
            [b'\\', b'x', high, low, later @ ..]
                if let Some((high, low)) = digit(high).zip(digit(low)) =>
            {
                ((high * 16 + low, true), later)
            }
            [b'\\', byte, later @ ..] if byte.is_ascii_punctuation() => ((*byte, true), later),
            [b'\\', ..] => return Err("after `\\`, write `xNN` or punctuation"),
            [byte, ..] if *byte <= b' ' => {
                return Err("write spaces and control characters as `\\xNN`");
            }
            [byte, later @ ..] => ((*byte, false), later),
        };
        tokens.push(token);
        rest = later;
    }
}

/// The tokens before a sign, and the bytes after it.
fn split(tokens: &[(u8, bool)], sign: u8) -> (&[(u8, bool)], Option<Vec<u8>>) {
    let mut parts = tokens.splitn(2, |token| *token == (sign, false));
    let before = parts.next().unwrap_or_default();
    (before, parts.next().map(|after| after.iter().map(|(byte, _)| *byte).collect()))
}

fn parse(text: &str) -> Result<PlacementRule, &'static str> {
    let rest = text.strip_prefix(JOIN_PREFIX);
    let all = tokens(rest.unwrap_or(text))?;
    let mut parts = all.split(|token| rest.is_some() && *token == (b'!', false));
    let tokens = parts.next().unwrap_or_default();
    let spread =
        Vec::from_iter(parts.map(|part| Vec::from_iter(part.iter().map(|(byte, _)| *byte))));
    if spread.iter().any(Vec::is_empty) {
        return Err("after `!`, write the prefix that stays spread");
    }
    let exception = tokens.strip_prefix(&[(b'!', false)]);
    let (pattern, tag) = split(exception.unwrap_or(tokens), b'=');
    let (pattern, database) = split(pattern, b'@');
    let number = |digits: Vec<u8>| String::from_utf8(digits).ok()?.parse().ok();
    let wrong = "after `@`, write the number of a database, or write `\\@` for this character";
    let database = database.map(|digits| number(digits).ok_or(wrong)).transpose()?;
    let mut literals = Vec::new();
    let mut literal = Vec::new();
    let mut marks = Vec::new();
    for token in pattern {
        match token {
            (b'*', false) => literals.push(std::mem::take(&mut literal)),
            (brace @ (b'{' | b'}'), false) => marks.push((*brace, (literals.len(), literal.len()))),
            (byte, _) => literal.push(*byte),
        }
    }
    literals.push(literal);
    let mut rule = PlacementRule { literals, database, tag: Tag::Own, join: None };
    let mut tag = tag;
    if rest.is_some() {
        let before_part = if marks.is_empty() { None } else { tag.take() };
        rule.join = Some(Box::new(Join { before_part: before_part.unwrap_or_default(), spread }));
    }
    rule.tag = match (exception, tag, &marks[..]) {
        _ if pattern.is_empty() => return Err("it has no pattern; `*` matches all keys"),
        (Some(_), None, []) => Tag::Own,
        (None, Some(tag), []) => Tag::Fixed(tag),
        (None, None, []) => Tag::Fixed(rule.default_tag()),
        (None, None, [(b'{', from), (b'}', to)]) if from != to => Tag::Part(*from, *to),
        _ => {
            return Err(
                "use only one of `!`, `=TAG` and a part in braces; write `\\{` for a brace in a \
                 key",
            );
        }
    };
    Ok(rule)
}

impl FromStr for PlacementRule {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        let invalid =
            |reason| RuleError(format!("`{}` is no placement rule: {reason}", text.escape_debug()));
        let rule = parse(text).map_err(invalid)?;
        if rule.to_string().len() > TEXT_BYTES_MAX {
            return Err(RuleError(format!(
                "a placement rule has more than {TEXT_BYTES_MAX} bytes"
            )));
        }
        Ok(rule)
    }
}

impl fmt::Display for PlacementRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_join() { JOIN_PREFIX } else { "" })?;
        f.write_str(if self.is_exception() { "!" } else { "" })?;
        for (index, literal) in self.literals.iter().enumerate() {
            f.write_str(if index > 0 { "*" } else { "" })?;
            for offset in 0..=literal.len() {
                match self.tag {
                    Tag::Part(from, _) if from == (index, offset) => f.write_char('{')?,
                    Tag::Part(_, to) if to == (index, offset) => f.write_char('}')?,
                    _ => {}
                }
                f.write_str(&escaped(literal.get(offset..=offset).unwrap_or_default()))?;
            }
        }
        if let Some(database) = self.database {
            write!(f, "@{database}")?;
        }
        let before_part =
            self.join.as_ref().map(|join| &join.before_part[..]).filter(|bytes| !bytes.is_empty());
        if let Some(tag) = self.fixed_tag().filter(|tag| *tag != self.default_tag()).or(before_part)
        {
            write!(f, "={}", escaped(tag))?;
        }
        self.spread().iter().try_for_each(|prefix| write!(f, "!{}", escaped(prefix)))
    }
}

impl TryFrom<String> for PlacementRule {
    type Error = RuleError;

    fn try_from(text: String) -> Result<Self, RuleError> {
        text.parse()
    }
}

impl From<PlacementRule> for String {
    fn from(rule: PlacementRule) -> Self {
        rule.to_string()
    }
}
