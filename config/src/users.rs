//! The users of a dashboard: `name:role:password`.

use std::str::FromStr;

use crate::secret::Secret;

/// The beginning of a hashed password.
pub const HASH_PREFIX: &str = "$argon2";

/// What a user may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserRole {
    /// See everything.
    Viewer,
    /// See everything, and change the product.
    Operator,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The name, which the event log contains.
    pub name: String,
    /// The role.
    pub role: UserRole,
    /// The password. It may contain colons.
    pub password: Secret,
}

impl User {
    /// Whether `password` is an Argon2 hash.
    #[must_use]
    pub fn has_hash(&self) -> bool {
        self.password.expose().starts_with(HASH_PREFIX)
    }
}

/// The users of a dashboard.
pub type Users = Vec<User>;

impl FromStr for User {
    type Err = &'static str;

    /// Errors do not quote the text, because it contains a password.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.splitn(3, ':');
        let name = parts.next();
        let role = parts.next();
        let password = parts.next();
        let role = match role {
            Some("viewer") => UserRole::Viewer,
            Some("operator") => UserRole::Operator,
            _ => {
                return Err(
                    "must have the form `name:viewer:password` or `name:operator:password`",
                );
            }
        };
        match (name, password) {
            (Some(name), Some(password)) if is_name(name) && !password.is_empty() => {
                Ok(Self { name: name.to_owned(), role, password: Secret::new(password) })
            }
            _ => Err("needs a name (letters, digits, `.`, `_`, `-`, `@`) and a password: \
                 `name:operator:password`"),
        }
    }
}

/// Whether a user can have this name. Quotes and brackets are refused, because they come from a list that is
/// written as in a file.
fn is_name(name: &str) -> bool {
    let is_valid = |c: char| c.is_alphanumeric() || matches!(c, '.' | '_' | '-' | '@');
    !name.is_empty() && name.chars().all(is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_has_a_role_and_a_password_that_is_not_shown() {
        let user: User = "alice:operator:a:b".parse().unwrap();
        assert_eq!(
            (&*user.name, user.role, user.password.expose()),
            ("alice", UserRole::Operator, "a:b")
        );
        assert!(!format!("{user:?}").contains("a:b"));
        for wrong in [
            "alice",
            "alice:admin:x",
            ":viewer:x",
            "[\"al:viewer:x\"",
            "alice:viewer:",
            "alice:viewer",
        ] {
            assert!(wrong.parse::<User>().is_err(), "{wrong}");
        }
    }
}
