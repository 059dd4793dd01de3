//! How commands that concern the connection behave in each dialect.
//!
//! The error texts of the dialects are in `client_error::text`, the commands that they refuse in
//! `command::Dialect`. docs/reference/dialects.md describes all differences in one table.

use command::Dialect;

/// What PING does with an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PingArgument {
    /// Returns the argument; more than one is an error.
    Message,
    /// Sends the PING to the backend with this address.
    Backend,
    /// Returns an error.
    Refused,
    /// Ignores all arguments.
    Ignored,
}

/// What a failed AUTH does in addition to returning an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailedAuth {
    /// Nothing: an authenticated client remains authenticated.
    ChangesNothing,
    /// An authenticated client is no longer authenticated.
    EndsAuthentication,
    /// The connection is closed.
    ClosesConnection,
}

/// How the proxy answers the requests of a client that has not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unauthenticated {
    /// Invalid requests get the error that describes them, all others NOAUTH.
    InvalidRequestsFirst,
    /// All requests get NOAUTH.
    AlwaysNoAuth,
    /// All requests, QUIT included, get NOAUTH, and the connection is closed.
    Closed,
}

/// What SELECT does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Databases {
    /// Changes the database.
    Many,
    /// Accepts database 0 only.
    One,
    /// Succeeds with every argument and changes nothing.
    Ignored,
}

/// The rules of one dialect.
#[derive(Debug)]
pub(super) struct DialectRules {
    pub(super) ping: PingArgument,
    pub(super) databases: Databases,
    /// Whether AUTH accepts a user name.
    pub(super) has_users: bool,
    /// Whether every AUTH succeeds if no password is configured.
    pub(super) accepts_auth_without_password: bool,
    pub(super) failed_auth: FailedAuth,
    pub(super) unauthenticated: Unauthenticated,
}

const REDIS: DialectRules = DialectRules {
    ping: PingArgument::Message,
    databases: Databases::Many,
    has_users: true,
    accepts_auth_without_password: false,
    failed_auth: FailedAuth::ChangesNothing,
    unauthenticated: Unauthenticated::InvalidRequestsFirst,
};

const CODIS3: DialectRules = DialectRules {
    ping: PingArgument::Backend,
    databases: Databases::Many,
    has_users: false,
    accepts_auth_without_password: false,
    failed_auth: FailedAuth::EndsAuthentication,
    unauthenticated: Unauthenticated::InvalidRequestsFirst,
};

const CODIS2: DialectRules = DialectRules {
    ping: PingArgument::Refused,
    databases: Databases::One,
    has_users: false,
    accepts_auth_without_password: false,
    failed_auth: FailedAuth::EndsAuthentication,
    unauthenticated: Unauthenticated::AlwaysNoAuth,
};

/// Codis 1.9 has no client passwords. If one is configured, it is required as in Codis 2.0.
const CODIS1: DialectRules = DialectRules {
    ping: PingArgument::Ignored,
    databases: Databases::Ignored,
    accepts_auth_without_password: true,
    ..CODIS2
};

const REBORN: DialectRules = DialectRules {
    ping: PingArgument::Ignored,
    databases: Databases::Ignored,
    has_users: false,
    accepts_auth_without_password: false,
    failed_auth: FailedAuth::ClosesConnection,
    unauthenticated: Unauthenticated::Closed,
};

/// Samaritan has neither databases nor client passwords.
const SAMARITAN: DialectRules = DialectRules { ping: PingArgument::Ignored, ..REDIS };

impl DialectRules {
    pub(super) const fn of(dialect: Dialect) -> &'static Self {
        match dialect {
            Dialect::Redis => &REDIS,
            Dialect::Codis3 => &CODIS3,
            Dialect::Codis2 => &CODIS2,
            Dialect::Codis1 => &CODIS1,
            Dialect::Reborn => &REBORN,
            Dialect::Samaritan => &SAMARITAN,
        }
    }
}
