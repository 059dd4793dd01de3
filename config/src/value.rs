//! Converts values between their sources and the fields of a [`Table`].
//!
//! Values in a file have a type. Values from the environment and from flags are strings, which are
//! parsed according to the type of the setting. Errors describe the expected value with an example,
//! and never quote a secret.

use std::path::PathBuf;
use std::time::Duration;

use crate::choices::Choice;
use crate::secret::Secret;
use crate::settings::Servers;
use crate::state_path::StatePath;
use crate::table::{Field, Table, keys};
use crate::units::{duration_text, parse_duration, parse_size, size_text};
use crate::users::Users;

/// A value from a source.
pub(crate) enum Given<'a> {
    /// An untyped string from the environment, a flag or an `.ini` file.
    Word(&'a str),
    /// A string in a TOML file.
    Text(&'a str),
    /// A number in a TOML file, unparsed.
    Number(&'a str),
    /// A boolean in a TOML file.
    Switch(bool),
    /// A list of strings in a TOML file.
    Texts(Vec<&'a str>),
    /// Another type in a TOML file, which no setting accepts, with its name.
    Other(&'static str),
}

/// A value for display, with durations and sizes formatted by [`crate::units`].
pub(crate) enum Shown {
    /// A string, a duration or a size.
    Text(String),
    /// A non-negative integer.
    Count(usize),
    /// An integer.
    Integer(i64),
    /// A boolean.
    Switch(bool),
    /// A list of strings.
    Texts(Vec<String>),
    /// A URL whose query must not be displayed.
    Url(String),
    /// A string that must not be displayed.
    Secret,
    /// A list that contains secrets.
    Secrets,
}

impl<C> Field<C> {
    /// Parses a value and stores it in the field.
    pub(crate) fn store(&self, config: &mut C, given: &Given<'_>) -> Result<(), String> {
        match self {
            Self::Text(field) | Self::Url(field) => *field(config) = text(given)?.to_owned(),
            Self::Secret(field) => *field(config) = Secret::new(text(given)?),
            Self::Count(field) => *field(config) = count(given)?,
            Self::Integer(field) => *field(config) = integer(given)?,
            Self::ByteCount(field) => *field(config) = size(given)?,
            Self::Period(field) => *field(config) = period(given)?,
            Self::Switch(field) => *field(config) = switch(given)?,
            Self::FilePath(field) => {
                *field(config) =
                    Some(text(given)?).filter(|path| !path.is_empty()).map(PathBuf::from);
            }
            Self::StatePath(field) => *field(config) = StatePath::of_text(text(given)?),
            Self::Servers(field) => *field(config) = servers(given)?,
            Self::Users(field) => *field(config) = users(given)?,
            Self::ProtoType(field) => *field(config) = proto_type(given)?,
            Self::LogLevel(field) => *field(config) = choice(given)?,
            Self::LogFormat(field) => *field(config) = choice(given)?,
            Self::Compat(field) => *field(config) = choice(given)?,
            Self::MigrationMethod(field) => *field(config) = choice(given)?,
            Self::ReplicaReads(field) => *field(config) = choice(given)?,
            Self::CrossSlot(field) => *field(config) = choice(given)?,
            Self::Topology(field) => *field(config) = choice(given)?,
            Self::ClusterReads(field) => *field(config) = choice(given)?,
            Self::Compression(field) => *field(config) = choice(given)?,
            Self::CoordinatorName(field) => *field(config) = choice(given)?,
            Self::StoreName(field) => *field(config) = choice(given)?,
            Self::FailoverMode(field) => *field(config) = choice(given)?,
            Self::CoordinatorLoss(field) => *field(config) = choice(given)?,
        }
        Ok(())
    }

    /// Formats the value of the field.
    pub(crate) fn show(&self, config: &mut C) -> Shown {
        match self {
            Self::Text(field) => Shown::Text(field(config).clone()),
            Self::Url(field) => Shown::Url(field(config).clone()),
            Self::Secret(_) => Shown::Secret,
            Self::Count(field) => Shown::Count(*field(config)),
            Self::Integer(field) => Shown::Integer(*field(config)),
            Self::ByteCount(field) => Shown::Text(size_text(*field(config))),
            Self::Period(field) => Shown::Text(duration_text(*field(config))),
            Self::Switch(field) => Shown::Switch(*field(config)),
            Self::FilePath(field) => Shown::Text(
                field(config).as_ref().map_or_else(String::new, |path| path.display().to_string()),
            ),
            Self::StatePath(field) => Shown::Text(field(config).to_string()),
            // Without user and password.
            Self::Servers(field) => {
                Shown::Texts(field(config).iter().map(|server| server.addr.clone()).collect())
            }
            Self::Users(_) => Shown::Secrets,
            Self::ProtoType(field) => Shown::Text(field(config).to_string()),
            Self::LogLevel(field) => Shown::Text(field(config).to_string()),
            Self::LogFormat(field) => Shown::Text(field(config).to_string()),
            Self::Compat(field) => Shown::Text(field(config).to_string()),
            Self::MigrationMethod(field) => Shown::Text(field(config).to_string()),
            Self::ReplicaReads(field) => Shown::Text(field(config).to_string()),
            Self::CrossSlot(field) => Shown::Text(field(config).to_string()),
            Self::Topology(field) => Shown::Text(field(config).to_string()),
            Self::ClusterReads(field) => Shown::Text(field(config).to_string()),
            Self::Compression(field) => Shown::Text(field(config).to_string()),
            Self::CoordinatorName(field) => Shown::Text(field(config).to_string()),
            Self::StoreName(field) => Shown::Text(field(config).to_string()),
            Self::FailoverMode(field) => Shown::Text(field(config).to_string()),
            Self::CoordinatorLoss(field) => Shown::Text(field(config).to_string()),
        }
    }

    /// Whether the value is a string in a TOML file.
    pub(crate) fn is_text(&self) -> bool {
        !matches!(
            self,
            Self::Count(_) | Self::Integer(_) | Self::Switch(_) | Self::Servers(_) | Self::Users(_)
        )
    }

    /// The name of the type in docs/configuration.md.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Text(_) | Self::Url(_) | Self::FilePath(_) | Self::StatePath(_) => "string",
            Self::Secret(_) => "secret",
            Self::Count(_) | Self::Integer(_) => "integer",
            Self::ByteCount(_) => "size",
            Self::Period(_) => "duration",
            Self::Switch(_) => "boolean",
            Self::Servers(_) | Self::Users(_) => "list",
            Self::ProtoType(_)
            | Self::LogLevel(_)
            | Self::LogFormat(_)
            | Self::Compat(_)
            | Self::MigrationMethod(_)
            | Self::ReplicaReads(_)
            | Self::CrossSlot(_)
            | Self::Topology(_)
            | Self::ClusterReads(_)
            | Self::Compression(_)
            | Self::CoordinatorName(_)
            | Self::StoreName(_)
            | Self::FailoverMode(_)
            | Self::CoordinatorLoss(_) => "enum",
        }
    }
}

/// Whether any setting contains a password or a token.
#[must_use]
pub fn has_secrets<C: Table>(config: &C) -> bool {
    let mut config = config.clone();
    keys::<C>().any(|key| match key.field {
        Field::Secret(field) => !field(&mut config).is_empty(),
        Field::Users(field) => !field(&mut config).is_empty(),
        Field::Servers(field) => {
            field(&mut config).iter().any(|server| !server.password.is_empty())
        }
        _ => false,
    })
}

impl Given<'_> {
    fn refused(&self, expected: &str) -> String {
        let kind = match self {
            Self::Word(word) => return format!("must be {expected}, not `{word}`"),
            Self::Text(_) => "a string",
            Self::Number(_) => "a number",
            Self::Switch(_) => "a boolean",
            Self::Texts(_) => "a list",
            Self::Other(kind) => kind,
        };
        format!("must be {expected}, not {kind}")
    }
}

fn text<'a>(given: &Given<'a>) -> Result<&'a str, String> {
    match given {
        Given::Word(text) | Given::Text(text) => Ok(text),
        Given::Number(_) | Given::Switch(_) | Given::Texts(_) | Given::Other(_) => {
            Err(given.refused("a string in quotes like \"name\""))
        }
    }
}

fn count(given: &Given<'_>) -> Result<usize, String> {
    match given {
        Given::Word(number) | Given::Number(number) => number.parse().ok(),
        Given::Text(_) | Given::Switch(_) | Given::Texts(_) | Given::Other(_) => None,
    }
    .ok_or_else(|| match given {
        Given::Number(number) => format!("must be a non-negative integer, not `{number}`"),
        Given::Word(_) | Given::Text(_) | Given::Switch(_) | Given::Texts(_) | Given::Other(_) => {
            given.refused("a non-negative integer like 16")
        }
    })
}

fn integer(given: &Given<'_>) -> Result<i64, String> {
    match given {
        Given::Word(number) | Given::Number(number) => number.parse().ok(),
        Given::Text(_) | Given::Switch(_) | Given::Texts(_) | Given::Other(_) => None,
    }
    .ok_or_else(|| match given {
        Given::Number(number) => format!("must be an integer, not `{number}`"),
        Given::Word(_) | Given::Text(_) | Given::Switch(_) | Given::Texts(_) | Given::Other(_) => {
            given.refused("an integer like 10000 or -1")
        }
    })
}

fn size(given: &Given<'_>) -> Result<usize, String> {
    match given {
        Given::Word(text) | Given::Text(text) | Given::Number(text) => parse_size(text),
        Given::Switch(_) | Given::Texts(_) | Given::Other(_) => {
            Err(given.refused("a size like \"64mb\""))
        }
    }
}

fn period(given: &Given<'_>) -> Result<Duration, String> {
    match given {
        Given::Word(text) | Given::Text(text) | Given::Number(text) => parse_duration(text),
        Given::Switch(_) | Given::Texts(_) | Given::Other(_) => {
            Err(given.refused("a duration like \"30s\""))
        }
    }
}

fn switch(given: &Given<'_>) -> Result<bool, String> {
    match given {
        Given::Switch(switch) => Ok(*switch),
        Given::Word("true") => Ok(true),
        Given::Word("false") => Ok(false),
        Given::Word(_) | Given::Text(_) | Given::Number(_) | Given::Texts(_) | Given::Other(_) => {
            Err(given.refused("true or false"))
        }
    }
}

/// Errors identify a user by its position, because the text contains a password.
fn users(given: &Given<'_>) -> Result<Users, String> {
    let texts = list(given, "[\"alice:operator:password\"]")?;
    let read = |(index, text): (usize, &str)| {
        text.parse().map_err(|error| format!("cannot be used: user {} {error}", index + 1))
    };
    texts.into_iter().enumerate().map(read).collect()
}

/// Errors identify a server by its position, because its URL may contain a password.
fn servers(given: &Given<'_>) -> Result<Servers, String> {
    let texts = list(given, "[\"10.0.0.1:6379\"]")?;
    let read = |(index, text): (usize, &str)| {
        text.parse().map_err(|error| format!("cannot be used: server {}: {error}", index + 1))
    };
    texts.into_iter().enumerate().map(read).collect()
}

/// The strings of a list. Without a type, they are separated by commas or spaces.
fn list<'a>(given: &Given<'a>, example: &str) -> Result<Vec<&'a str>, String> {
    Ok(match given {
        Given::Word(word) => {
            word.split([',', ' ']).filter(|text| !text.is_empty()).collect::<Vec<_>>()
        }
        Given::Texts(texts) => texts.clone(),
        Given::Text(_) | Given::Number(_) | Given::Switch(_) | Given::Other(_) => {
            return Err(given.refused(&format!("a list of strings like {example}")));
        }
    })
}

fn choice<C: Choice>(given: &Given<'_>) -> Result<C, String> {
    let word = text(given)?;
    C::of_word(word).ok_or_else(|| format!("must be one of {}, not `{word}`", C::words()))
}

fn proto_type<C: Choice>(given: &Given<'_>) -> Result<C, String> {
    match text(given)? {
        word @ ("unix" | "unixpacket") => Err(format!(
            "cannot be `{word}`: Keyway listens on TCP only, use `tcp4`, `tcp6` or `tcp`"
        )),
        _ => choice(given),
    }
}
