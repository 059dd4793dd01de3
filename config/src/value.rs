//! Converts values between their sources and the fields of a [`Table`].
//!
//! The type of the setting selects the parser, so a value may be in quotes or not, in every source.
//! Errors describe the expected value with an example,
//! and never quote a secret.

use std::path::PathBuf;
use std::time::Duration;

use crate::backend_url::BackendUrlError;
use crate::choices::{Choice, CoordinatorName, StoreName, UnknownChoice};
use crate::secret::Secret;
use crate::state_path::StatePath;
use crate::table::{Field, Table, keys};
use crate::typed_addr::addr_items;
use crate::types::Servers;
use crate::units::{
    duration_text, parse_count, parse_duration, parse_duration_in, parse_size, size_text,
};
use crate::users::{HASH_PREFIX, Users};
use crate::words::{list_items, parse_switch, unquoted};

/// The advice for a setting of a dashboard in the file of a proxy.
pub(crate) const FOR_DASHBOARDS: &str =
    "For the file of a dashboard, use `keyway dashboard --config` or `keyway check --dashboard`";

/// Why a value does not fit its setting. The text follows the name of the setting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    /// The value has another type. `found` names that type, or quotes an untyped word.
    #[error("must be {expected}, not {found}")]
    WrongType { expected: String, found: String },
    /// The parser of counts, sizes, durations or booleans has refused the value with this text.
    #[error("{0}")]
    Syntax(String),
    #[error("cannot be `{0}`: it is too large")]
    TooLarge(String),
    #[error("cannot be used: user {position} {reason}")]
    User { position: usize, reason: &'static str },
    #[error("cannot be used: server {position}: {reason}")]
    Server { position: usize, reason: BackendUrlError },
    #[error(transparent)]
    Choice(#[from] UnknownChoice),
    /// A proxy refuses the value, but a dashboard would accept it.
    #[error("{0}. {FOR_DASHBOARDS}")]
    OnlyForDashboards(Box<Self>),
    #[error("cannot be `{0}`: use `tcp4`, `tcp6` or `tcp`, and set `unix_socket`")]
    UnixProtocol(String),
}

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
    pub(crate) fn store(&self, config: &mut C, given: &Given<'_>) -> Result<(), ValueError> {
        match self {
            Self::Text(field) | Self::Url(field) => *field(config) = name(given)?.to_owned(),
            Self::List(field) => *field(config) = joined(given)?,
            Self::Secret(field) => *field(config) = Secret::new(text(given)?),
            Self::Count(field) => *field(config) = count(given)?,
            Self::Microseconds(field) => *field(config) = microseconds(given)?,
            Self::Milliseconds(field) => {
                *field(config) = multiple(given, Duration::from_millis(1))?;
            }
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
            Self::ServerFailures(field) => *field(config) = choice(given)?,
            Self::CrossSlotTransactions(field) => *field(config) = choice(given)?,
            Self::Topology(field) => *field(config) = choice(given)?,
            Self::ClusterReads(field) => *field(config) = choice(given)?,
            Self::Compression(field) => *field(config) = choice(given)?,
            Self::CoordinatorName(field) => *field(config) = coordinator_name(given)?,
            Self::StoreName(field) => *field(config) = choice(given)?,
            Self::EarlyFailover(field) => *field(config) = choice(given)?,
            Self::FailoverMode(field) => *field(config) = choice(given)?,
            Self::CoordinatorLoss(field) => *field(config) = choice(given)?,
            Self::ClientCertificates(field) => *field(config) = choice(given)?,
            Self::KeyNames(field) => *field(config) = choice(given)?,
        }
        Ok(())
    }

    /// Formats the value of the field.
    pub(crate) fn show(&self, config: &mut C) -> Shown {
        match self {
            Self::Text(field) | Self::List(field) => Shown::Text(field(config).clone()),
            Self::Url(field) => Shown::Url(field(config).clone()),
            Self::Secret(_) => Shown::Secret,
            Self::Count(field) | Self::Milliseconds(field) => Shown::Count(*field(config)),
            Self::Microseconds(field) => Shown::Integer(*field(config)),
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
            Self::ServerFailures(field) => Shown::Text(field(config).to_string()),
            Self::CrossSlotTransactions(field) => Shown::Text(field(config).to_string()),
            Self::Topology(field) => Shown::Text(field(config).to_string()),
            Self::ClusterReads(field) => Shown::Text(field(config).to_string()),
            Self::Compression(field) => Shown::Text(field(config).to_string()),
            Self::CoordinatorName(field) => Shown::Text(field(config).to_string()),
            Self::StoreName(field) => Shown::Text(field(config).to_string()),
            Self::EarlyFailover(field) => Shown::Text(field(config).to_string()),
            Self::FailoverMode(field) => Shown::Text(field(config).to_string()),
            Self::CoordinatorLoss(field) => Shown::Text(field(config).to_string()),
            Self::ClientCertificates(field) => Shown::Text(field(config).to_string()),
            Self::KeyNames(field) => Shown::Text(field(config).to_string()),
        }
    }

    /// Whether the value is a string in a TOML file.
    pub(crate) fn is_text(&self) -> bool {
        !matches!(
            self,
            Self::Count(_)
                | Self::Microseconds(_)
                | Self::Milliseconds(_)
                | Self::Switch(_)
                | Self::Servers(_)
                | Self::Users(_)
        )
    }

    /// Whether the value may contain a password or a token.
    pub(crate) fn may_be_secret(&self) -> bool {
        matches!(self, Self::Secret(_) | Self::Users(_) | Self::Servers(_) | Self::Url(_))
    }

    /// Whether an empty text is a value.
    pub(crate) fn may_be_empty(&self) -> bool {
        matches!(self.kind(), "string" | "secret" | "list")
    }

    /// The name of the type in docs/reference/settings.md.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Text(_)
            | Self::List(_)
            | Self::Url(_)
            | Self::FilePath(_)
            | Self::StatePath(_) => "string",
            Self::Secret(_) => "secret",
            Self::Count(_) | Self::Microseconds(_) | Self::Milliseconds(_) => "integer",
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
            | Self::ServerFailures(_)
            | Self::CrossSlotTransactions(_)
            | Self::Topology(_)
            | Self::ClusterReads(_)
            | Self::Compression(_)
            | Self::CoordinatorName(_)
            | Self::StoreName(_)
            | Self::EarlyFailover(_)
            | Self::FailoverMode(_)
            | Self::ClientCertificates(_)
            | Self::KeyNames(_)
            | Self::CoordinatorLoss(_) => "enum",
        }
    }
}

/// Whether any setting contains a password or a token.
pub(crate) fn has_secrets<C: Table>(config: &C) -> bool {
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
    fn refused(&self, expected: &str) -> ValueError {
        let found = match self {
            Self::Word(word) => &format!("`{word}`"),
            Self::Text(_) => "a string",
            Self::Number(_) => "a number",
            Self::Switch(_) => "a boolean",
            Self::Texts(_) => "a list",
            Self::Other(kind) => *kind,
        };
        ValueError::WrongType { expected: expected.to_owned(), found: found.to_owned() }
    }
}

pub(crate) fn text<'a>(given: &Given<'a>) -> Result<&'a str, ValueError> {
    match given {
        Given::Word(text) | Given::Text(text) => Ok(text),
        Given::Number(_) | Given::Switch(_) | Given::Texts(_) | Given::Other(_) => {
            Err(given.refused("a string in quotes like \"name\""))
        }
    }
}

/// A text that may be a number without quotes.
fn name<'a>(given: &Given<'a>) -> Result<&'a str, ValueError> {
    if let Given::Number(number) = given { Ok(number) } else { text(given) }
}

/// The text of a value that is not a list.
fn scalar<'a>(given: &Given<'a>, expected: &str) -> Result<&'a str, ValueError> {
    match given {
        Given::Word(text) | Given::Text(text) | Given::Number(text) => Ok(text),
        Given::Switch(_) | Given::Texts(_) | Given::Other(_) => Err(given.refused(expected)),
    }
}

fn count(given: &Given<'_>) -> Result<usize, ValueError> {
    parse_count(scalar(given, "a non-negative integer like 16")?).map_err(ValueError::Syntax)
}

/// A duration as a multiple of `unit`, which is also the unit of a number.
fn multiple<T: TryFrom<u128>>(given: &Given<'_>, unit: Duration) -> Result<T, ValueError> {
    let text = scalar(given, "an integer or a duration like \"10ms\"")?;
    parse_count(text).or_else(|_| {
        // The count is rounded up, so that a short duration does not become 0, which has a meaning
        // of its own.
        let duration = parse_duration_in(text, unit).map_err(ValueError::Syntax)?;
        let count = duration.as_nanos().div_ceil(unit.as_nanos());
        T::try_from(count).map_err(|_| ValueError::TooLarge(text.to_owned()))
    })
}

/// A number of microseconds. A negative one is read first, because the parsers of counts and
/// durations refuse a sign.
fn microseconds(given: &Given<'_>) -> Result<i64, ValueError> {
    let negative = name(given).ok().and_then(|text| unquoted(text).parse().ok());
    let negative = negative.filter(|number| *number < 0);
    negative.map_or_else(|| multiple(given, Duration::from_micros(1)), Ok)
}

fn size(given: &Given<'_>) -> Result<usize, ValueError> {
    parse_size(scalar(given, "a size like \"64mb\"")?).map_err(ValueError::Syntax)
}

fn period(given: &Given<'_>) -> Result<Duration, ValueError> {
    parse_duration(scalar(given, "a duration like \"30s\"")?).map_err(ValueError::Syntax)
}

fn switch(given: &Given<'_>) -> Result<bool, ValueError> {
    if let Given::Switch(switch) = given {
        return Ok(*switch);
    }
    parse_switch(scalar(given, "true or false")?).map_err(ValueError::Syntax)
}

fn joined(given: &Given<'_>) -> Result<String, ValueError> {
    if let Given::Texts(texts) = given {
        Ok(texts.join(","))
    } else {
        text(given).map(str::to_owned)
    }
}

/// Errors identify a user by its position, because the text contains a password.
fn users(given: &Given<'_>) -> Result<Users, ValueError> {
    let mut texts: Vec<String> = Vec::new();
    for text in list(given, list_items, "[\"alice:operator:password\"]")? {
        // Commas also separate the parameters of a hash, so the list has split it. A piece without
        // a colon is no user, and is joined to the hash before it.
        match texts.last_mut().filter(|last| last.contains(HASH_PREFIX) && !text.contains(':')) {
            Some(last) => last.extend([",", text]),
            None => texts.push(text.to_owned()),
        }
    }
    let read = |(index, text): (usize, String)| {
        text.parse().map_err(|reason| ValueError::User { position: index + 1, reason })
    };
    texts.into_iter().enumerate().map(read).collect()
}

/// Errors identify a server by its position, because its URL may contain a password.
fn servers(given: &Given<'_>) -> Result<Servers, ValueError> {
    let texts = list(given, addr_items, "[\"10.0.0.1:6379\"]")?;
    let read = |(index, text): (usize, &str)| {
        text.parse().map_err(|reason| ValueError::Server { position: index + 1, reason })
    };
    texts.into_iter().enumerate().map(read).collect()
}

/// The strings of a list, or the `items` of a single string.
fn list<'a, I: Iterator<Item = &'a str>>(
    given: &Given<'a>,
    items: impl FnOnce(&'a str) -> I,
    example: &str,
) -> Result<Vec<&'a str>, ValueError> {
    match given {
        Given::Word(text) | Given::Text(text) => Ok(items(text).collect()),
        Given::Texts(texts) => Ok(texts.clone()),
        Given::Number(_) | Given::Switch(_) | Given::Other(_) => {
            Err(given.refused(&format!("a list of strings like {example}")))
        }
    }
}

fn choice<C: Choice>(given: &Given<'_>) -> Result<C, ValueError> {
    match given {
        Given::Switch(switch) => Ok(C::parse(&switch.to_string())?),
        _ => Ok(C::parse(name(given)?)?),
    }
}

fn coordinator_name(given: &Given<'_>) -> Result<CoordinatorName, ValueError> {
    choice(given).map_err(|error| match choice::<StoreName>(given) {
        Ok(_) => ValueError::OnlyForDashboards(Box::new(error)),
        Err(_) => error,
    })
}

fn proto_type<C: Choice>(given: &Given<'_>) -> Result<C, ValueError> {
    match text(given)? {
        word @ ("unix" | "unixpacket") => Err(ValueError::UnixProtocol(word.to_owned())),
        _ => choice(given),
    }
}
