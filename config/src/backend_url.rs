//! Parses the Redis servers of the settings and the command line: an address or a `redis://` URL.
//!
//! ```text
//! 127.0.0.1:6379          redis://10.0.0.1            redis://:password@10.0.0.1:6379/2
//! [::1]:6379              redis://10.0.0.1:6379/2     redis://user:p%40ss@redis-1.internal
//! ```
//!
//! User and password are percent-decoded. Errors only quote the part after the `@`, because the
//! input may contain a password.

use thiserror::Error;

use crate::addr::{self, AddrError};
use crate::secret::Secret;
use crate::settings::Config;
use crate::typed_addr::Peer;
use crate::words::unquoted;

const PORT_DEFAULT: u16 = 6379;

/// A Redis server with its credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackendUrl {
    /// The server as `host:port`, an IPv6 host in brackets. With TLS, `rediss://host:port`. Or the path of a Unix socket.
    pub addr: String,
    /// The ACL user; `None` for the default user.
    pub user: Option<String>,
    /// The password; empty for no authentication.
    pub password: Secret,
    /// The initial database of new sessions.
    pub database: u32,
}

/// An invalid server.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BackendUrlError {
    /// Invalid address.
    #[error(transparent)]
    Address(#[from] AddrError),
    /// Invalid address in a URL. Not quoted, because a URL without `@` may contain a password here.
    #[error("this is not a Redis URL, use `redis://[user:password@]host[:port][/database]`")]
    UrlAddress,
    /// Another URL scheme.
    #[error("`{scheme}://` is not supported, use `redis://`, `rediss://` or `host:port`")]
    Scheme {
        /// The scheme.
        scheme: String,
    },
    /// Invalid percent-encoding before the `@`.
    #[error("invalid encoding in user or password, write special characters as %XX: `%40` for `@`")]
    Credentials,
    /// A user without a password.
    #[error(
        "a user name requires a password: `redis://user:password@host:port`, or without a user \
         `redis://:password@host:port`"
    )]
    UserWithoutPassword,
    /// A user or password outside a `redis://` URL.
    #[error("user and password require a URL: `redis://user:password@host:port`")]
    CredentialsWithoutScheme,
    /// Invalid database after the `/`.
    #[error("`{text}` is not a database, use a number: `redis://host:port/0`")]
    Database {
        /// The input.
        text: String,
    },
    /// The URL has a query or a fragment.
    #[error("options (`?...`, `#...`) are not supported after the address")]
    Options,
    /// The servers use different databases.
    #[error(
        "all servers must use the same database, \
         `{first}` uses {first_database}, `{other}` uses {other_database}"
    )]
    DatabasesDiffer {
        /// The address of the first server.
        first: String,
        /// The database of the first server.
        first_database: u32,
        /// The address of a server with another database.
        other: String,
        /// The database of the other server.
        other_database: u32,
    },
    /// A server is given twice.
    #[error("`{addr}` is given twice")]
    Duplicate {
        /// The address of the server.
        addr: String,
    },
    /// The database is not below `backend_number_databases`.
    #[error(
        "database {database} does not exist, `backend_number_databases` is {databases}: \
         use a lower number or increase the setting"
    )]
    NoSuchDatabase {
        /// The requested database.
        database: u32,
        /// The number of databases.
        databases: usize,
    },
}

impl std::str::FromStr for BackendUrl {
    type Err = BackendUrlError;

    fn from_str(text: &str) -> Result<Self, BackendUrlError> {
        let text = unquoted(text);
        match text.split_once("://") {
            None if text.contains('@') => Err(BackendUrlError::CredentialsWithoutScheme),
            None | Some(("unix", _)) => Ok(Self {
                addr: Peer::server(text)?,
                user: None,
                password: Secret::default(),
                database: 0,
            }),
            Some((scheme, rest)) if Peer::SERVER.has_scheme(scheme) => from_url_rest(rest),
            Some((scheme, rest)) if Peer::SERVER.has_tls_scheme(scheme) => {
                let mut url = from_url_rest(rest)?;
                url.addr.insert_str(0, addr::TLS_SCHEME);
                Ok(url)
            }
            // The error quotes the scheme. With other characters than letters and digits, the text
            // may be part of a password, so it gets an error that quotes nothing.
            Some((scheme, _)) if scheme.bytes().all(|b| b.is_ascii_alphanumeric()) => {
                Err(BackendUrlError::Scheme { scheme: scheme.to_owned() })
            }
            Some(_) => Err(BackendUrlError::CredentialsWithoutScheme),
        }
    }
}

impl Config {
    /// Checks the servers of a proxy together and returns the initial database of new sessions.
    ///
    /// # Errors
    /// When a server is given twice, when the servers use different databases, or when the database
    /// is not below [`Config::backend_number_databases`].
    pub fn check_backends(&self, backends: &[BackendUrl]) -> Result<u32, BackendUrlError> {
        let Some(first) = backends.first() else {
            return Ok(0);
        };
        let mut seen = std::collections::BTreeSet::new();
        for other in backends {
            if !seen.insert(&other.addr) {
                return Err(BackendUrlError::Duplicate { addr: other.addr.clone() });
            }
            if other.database != first.database {
                return Err(BackendUrlError::DatabasesDiffer {
                    first: first.addr.clone(),
                    first_database: first.database,
                    other: other.addr.clone(),
                    other_database: other.database,
                });
            }
        }
        let is_known = usize::try_from(first.database)
            .is_ok_and(|database| database < self.backend_number_databases);
        if is_known {
            Ok(first.database)
        } else {
            Err(BackendUrlError::NoSuchDatabase {
                database: first.database,
                databases: self.backend_number_databases,
            })
        }
    }
}

/// Parses the part after `redis://`.
fn from_url_rest(rest: &str) -> Result<BackendUrl, BackendUrlError> {
    // Split at the last `@`: an unencoded password may contain more of them, and errors quote the
    // address.
    let (credentials, place) = match rest.rsplit_once('@') {
        Some((credentials, place)) => (Some(credentials), place),
        None => (None, rest),
    };
    if place.contains(['?', '#']) {
        return Err(BackendUrlError::Options);
    }
    let (host_port, database) = place.split_once('/').unwrap_or((place, ""));
    let (user, password) = credentials.map_or(Ok((None, Secret::default())), read_credentials)?;
    Ok(BackendUrl {
        addr: addr::with_default_port(host_port, PORT_DEFAULT)
            .map_err(|_| BackendUrlError::UrlAddress)?,
        user,
        password,
        database: read_database(database)?,
    })
}

fn read_credentials(text: &str) -> Result<(Option<String>, Secret), BackendUrlError> {
    let (user, password) = text.split_once(':').ok_or(BackendUrlError::UserWithoutPassword)?;
    let user = percent_decode(user).ok_or(BackendUrlError::Credentials)?;
    let password = percent_decode(password).ok_or(BackendUrlError::Credentials)?;
    if !user.is_empty() && password.is_empty() {
        return Err(BackendUrlError::UserWithoutPassword);
    }
    Ok((Some(user).filter(|user| !user.is_empty()), Secret::new(password)))
}

fn read_database(text: &str) -> Result<u32, BackendUrlError> {
    let refused = || BackendUrlError::Database { text: routing::quotable(text).into() };
    match text {
        "" => Ok(0),
        _ if text.bytes().all(|b| b.is_ascii_digit()) => text.parse().map_err(|_| refused()),
        _ => Err(refused()),
    }
}

/// Decodes `%XX`. Returns `None` for an invalid escape or invalid UTF-8.
fn percent_decode(text: &str) -> Option<String> {
    let mut bytes = text.bytes();
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        decoded.push(if byte == b'%' {
            let high = char::from(bytes.next()?).to_digit(16)?;
            let low = char::from(bytes.next()?).to_digit(16)?;
            u8::try_from(high * 16 + low).ok()?
        } else {
            byte
        });
    }
    String::from_utf8(decoded).ok()
}

#[cfg(test)]
mod tests;
