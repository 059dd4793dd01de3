//! The users in a file with the format of the `aclfile` of Redis: `user NAME RULE...` on each line.
//!
//! Errors never quote a word that may be a password.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::password::Passwords;
use crate::permissions::AclPermissions;

/// A user of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclUser {
    /// Who can log in.
    pub passwords: Passwords,
    /// What it may do.
    pub permissions: AclPermissions,
    /// The same as arguments of `ACL SETUSER`.
    pub rules: Vec<Vec<u8>>,
}

impl AclUser {
    fn apply(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        match &rule.to_ascii_lowercase()[..] {
            b"reset" => *self = Self::default(),
            b"clearselectors" => {
                self.permissions.apply(rule)?;
                self.rules.retain(|rule| !rule.starts_with(b"("));
            }
            // The servers check payloads as for the user of the proxy.
            b"sanitize-payload" | b"skip-sanitize-payload" => {}
            _ if self.passwords.apply(rule)? => {}
            _ => {
                self.permissions.apply(rule)?;
                // On a server, a selector starts with the channels of `acl-pubsub-default`.
                self.rules.push(match rule {
                    [b'(', rest @ ..] => [b"(resetchannels ", rest.trim_ascii_start()].concat(),
                    _ => rule.to_vec(),
                });
            }
        }
        Ok(())
    }

    fn parse<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Result<Self, String> {
        let (mut user, mut number) = (Self::default(), 0);
        while let Some(word) = words.next() {
            number += 1;
            if word == b"#" {
                return Err("a comment needs a line of its own".to_owned());
            }
            let mut rule = word.to_vec();
            while rule.starts_with(b"(") && !rule.ends_with(b")") {
                rule.push(b' ');
                rule.extend(
                    words
                        .next()
                        .ok_or_else(|| format!("rule {number}: the selector has no `)`"))?,
                );
            }
            user.apply(&rule).map_err(|error| match rule.first() {
                Some(b'+' | b'-' | b'~' | b'%' | b'&') => {
                    format!("`{}`: {error}", rule.escape_ascii())
                }
                _ => format!("rule {number}: {error}"),
            })?;
        }
        Ok(user)
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct UserFile(BTreeMap<String, Arc<AclUser>>);

impl UserFile {
    /// Parses a file. Lines that begin with `#` are comments.
    ///
    /// # Errors
    /// The first invalid line, with its number.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let mut users = BTreeMap::new();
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
                    "remove the quotes: unlike in redis.conf, they would be part of names, passwords and patterns",
                ));
            }
            let user = AclUser::parse(words).map_err(|error| invalid(&error))?;
            if users.insert(name.to_owned(), Arc::new(user)).is_some() {
                return Err(invalid(&format!("there is another user `{name}`")));
            }
        }
        Ok(Self(users))
    }

    /// Whether it has no user.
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
