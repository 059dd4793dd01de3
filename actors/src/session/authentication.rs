//! Client passwords, and the limits for clients that have not authenticated.

use command::{Args, LocalCommand, Plan, Planned};
use net::Credentials;
use resp::ProtocolError;
use resp::request::RequestLimits;
use subtle::ConstantTimeEq as _;

use super::dialect_rules::{DialectRules, Unauthenticated};
use crate::worker::Settings;

/// The most arguments in a request of an unauthenticated client, as in Redis.
const UNAUTHENTICATED_ELEMENTS_MAX: usize = 10;

/// The longest argument in a request of an unauthenticated client, as in Redis.
const UNAUTHENTICATED_BULK_BYTES_MAX: usize = 16 * 1024;

/// The limits for request framing, which are lower until the client has authenticated.
pub(super) fn request_limits(settings: &Settings, is_authenticated: bool) -> RequestLimits {
    let limits = settings.request_limits();
    if is_authenticated {
        return limits;
    }
    RequestLimits {
        elements_max: limits.elements_max.min(UNAUTHENTICATED_ELEMENTS_MAX),
        bulk_bytes_max: limits.bulk_bytes_max.min(UNAUTHENTICATED_BULK_BYTES_MAX),
        ..limits
    }
}

/// The text of a framing error. For an unauthenticated client it names the lower limits.
pub(super) fn protocol_error_text(error: &ProtocolError, is_authenticated: bool) -> String {
    match error {
        ProtocolError::InvalidMultibulkLength if !is_authenticated => {
            "ERR Protocol error: unauthenticated multibulk length".to_owned()
        }
        ProtocolError::InvalidBulkLength if !is_authenticated => {
            "ERR Protocol error: unauthenticated bulk length".to_owned()
        }
        other => format!("ERR {other}"),
    }
}

/// Whether a request requires authentication.
pub(super) fn is_required(planned: &Planned<'_>, rules: &DialectRules) -> bool {
    use LocalCommand::{Auth, Hello, Quit, Reset};
    match &planned.plan {
        Plan::Local(Auth | Hello) => false,
        Plan::Local(Quit | Reset) => rules.unauthenticated == Unauthenticated::Closed,
        Plan::Reject(rejection) => {
            rules.unauthenticated != Unauthenticated::InvalidRequestsFirst
                || !rejection.precedes_auth()
        }
        _ => true,
    }
}

/// Whether a request is a line of HTTP that a web page can make a browser send to any port.
pub(super) fn is_http(args: &Args<'_>) -> bool {
    let name = args.get(0).unwrap_or_default();
    name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"HOST:")
}

/// Whether a user name and a password are the configured ones.
pub(super) fn is_valid(credentials: &Credentials, user: &[u8], password: &[u8]) -> bool {
    let is_user = bool::from(credentials.user_or_default().as_bytes().ct_eq(user));
    let is_password = credentials.password.is_empty() || credentials.password.matches(password);
    // Both are compared in any case, so the time does not show which one is wrong.
    is_user & is_password
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(user: &str, password: &str, given: (&str, &str), expected: bool) {
        let credentials =
            Credentials { user: user.to_owned(), password: config::Secret::new(password) };
        let valid = is_valid(&credentials, given.0.as_bytes(), given.1.as_bytes());
        assert_eq!(valid, expected, "{user}:{password} given {given:?}");
    }

    #[test]
    fn the_configured_user_and_password_are_valid() {
        check("", "secret", ("default", "secret"), true);
        check("app", "secret", ("app", "secret"), true);
        check("", "", ("default", "anything"), true);
    }

    #[test]
    fn other_users_and_passwords_are_invalid() {
        check("", "secret", ("default", "secre"), false);
        check("", "secret", ("default", "secret1"), false);
        check("", "secret", ("default", ""), false);
        check("", "secret", ("other", "secret"), false);
        check("app", "secret", ("default", "secret"), false);
        check("", "", ("other", ""), false);
    }
}
