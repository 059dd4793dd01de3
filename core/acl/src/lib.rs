//! The ACL rules of Redis, evaluated without a server.
//!
//! ```text
//! acl_file ─► UserFile ─┐
//!                       ├─► AclUser: passwords, and AclPermissions ─► check(request): allowed, or a Denial
//! ACL GETUSER ─► rules ─┘
//! ```
//!
//! A rule that is not fully understood is an error, so nothing is allowed by a guess. `integration/tests/clients/acl_rules.rs`
//! compares the decisions with those of real servers.
//!
//! This crate uses no I/O and no clock.

mod catalog;
mod common;
mod file;
mod password;
mod permissions;
mod selector;

pub use common::common_selectors;
pub use file::{AclUser, UserFile};
pub use password::{PasswordHash, Passwords};
pub use permissions::{AclPermissions, Denial, UserScope};

#[cfg(test)]
mod tests;
