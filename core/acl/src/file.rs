//! The users in a file with the format of the `aclfile` of Redis: `user NAME RULE...` on each line.
//!
//! Errors never quote a word that may be a password.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::password::Passwords;
use crate::permissions::AclPermissions;

/// A user of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclUser {
    /// Who can log in.
    pub passwords: Passwords,
    /// What the user may do.
    pub permissions: AclPermissions,
    /// The rules of this user, as arguments of `ACL SETUSER`.
    pub rules: Vec<Vec<u8>>,
}

/// Why the rules of a user are invalid. Rules are counted from 1.
#[derive(Debug)]
enum RuleError {
    /// A comment follows the rules on their line.
    Comment,
    /// A rule that may contain a password, so only its number is shown.
    Numbered { number: usize, reason: &'static str },
    /// A rule for commands, keys or channels, which is safe to quote.
    Quoted { rule: Vec<u8>, reason: &'static str },
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Comment => f.write_str("a comment needs a line of its own"),
            Self::Numbered { number, reason } => write!(f, "rule {number}: {reason}"),
            Self::Quoted { rule, reason } => write!(f, "`{}`: {reason}", rule.escape_ascii()),
        }
    }
}

impl AclUser {
    fn apply(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        match &rule.to_ascii_lowercase()[..] {
            b"reset" => *self = Self::default(),
            b"clearselectors" => {
                self.permissions.apply(rule)?;
                self.rules.retain(|rule| !rule.starts_with(b"("));
            }
            // Accepted and ignored: servers check payloads by the rules of the proxy's own user.
            b"sanitize-payload" | b"skip-sanitize-payload" => {}
            _ if self.passwords.apply(rule)? => {}
            _ => {
                self.permissions.apply(rule)?;
                // On a server, a selector starts with the channels of `acl-pubsub-default`, which
                // may be all. Here it starts with none, so `resetchannels` makes both agree.
                self.rules.push(match rule {
                    [b'(', rest @ ..] => [b"(resetchannels ", rest.trim_ascii_start()].concat(),
                    _ => rule.to_vec(),
                });
            }
        }
        Ok(())
    }

    fn parse<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Result<Self, RuleError> {
        let mut user = Self::default();
        let mut number = 0;
        while let Some(word) = words.next() {
            number += 1;
            if word == b"#" {
                return Err(RuleError::Comment);
            }
            let mut rule = word.to_vec();
            while rule.starts_with(b"(") && !rule.ends_with(b")") {
                let Some(next) = words.next() else {
                    return Err(RuleError::Numbered { number, reason: "the selector has no `)`" });
                };
                rule.push(b' ');
                rule.extend(next);
            }
            user.apply(&rule).map_err(|reason| match rule.first() {
                Some(b'+' | b'-' | b'~' | b'%' | b'&') => RuleError::Quoted { rule, reason },
                _ => RuleError::Numbered { number, reason },
            })?;
        }
        Ok(user)
    }
}

/// The users of an ACL file, by name.
#[derive(Clone, Debug, Default)]
pub struct UserFile(BTreeMap<String, Arc<AclUser>>);

impl UserFile {
    /// Parses a file. Lines that begin with `#` are comments.
    ///
    /// # Errors
    /// The first invalid line, with its number.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let mut users = BTreeMap::new();
        // Some editors begin a file with a byte order mark.
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        let lines = text
            .split(|byte| *byte == b'\n')
            .flat_map(|line| line.trim_ascii_end().split(|byte| *byte == b'\r'));
        for (index, line) in lines.enumerate() {
            let invalid = |error: &str| format!("line {}: {error}", index + 1);
            let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            let name = match (words.next(), words.next().map(str::from_utf8)) {
                (None | Some([b'#', ..]), _) => continue,
                (Some(b"user"), Some(Ok(name))) if !name.contains(char::is_control) => name,
                _ => return Err(invalid("it must begin with `user` and a name in UTF-8")),
            };
            if name.starts_with(['"', '\'']) && name.trim_matches(['"', '\'']) == "default" {
                return Err(invalid(
                    "remove the quotes: unlike in redis.conf, they would be part of names, \
                     passwords and patterns",
                ));
            }
            let user = AclUser::parse(words).map_err(|error| invalid(&error.to_string()))?;
            if users.insert(name.to_owned(), Arc::new(user)).is_some() {
                return Err(invalid(&format!("there is another user `{name}`")));
            }
        }
        Ok(Self(users))
    }

    /// Whether the file has no user.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The user with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Arc<AclUser>> {
        self.0.get(name)
    }
}
