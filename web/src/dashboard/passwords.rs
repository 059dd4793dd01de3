//! Checks the passwords of the users of a dashboard, which may be Argon2 hashes.
//!
//! Bounds: one hash is computed at a time, on another thread. The hash of a correct password is only computed
//! once, because browsers send the password with every request.

use std::cell::RefCell;
use std::collections::BTreeMap;

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _};
use config::User;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;

/// Returns the hash of a password for the setting `users`.
///
/// # Errors
/// The system provides no random numbers.
pub fn hash_password(password: &str) -> Result<String, String> {
    Argon2::default()
        .hash_password(password.as_bytes())
        .map(|hash| hash.to_string())
        .map_err(|error| error.to_string())
}

/// Checks that all hashes are complete.
///
/// # Errors
/// A hash is damaged. The text names the first such user.
pub fn check_hashes(users: &[User]) -> Result<(), String> {
    let is_valid = |user: &User| {
        PasswordHash::new(user.password.expose()).is_ok_and(|parsed| parsed.hash.is_some())
    };
    match users.iter().find(|user| user.has_hash() && !is_valid(user)) {
        Some(user) => Err(format!(
            "`users`: the hash of `{}` is damaged: make one with `keyway hash-password`",
            user.name
        )),
        None => Ok(()),
    }
}

/// Checks the passwords of users, computes one hash at a time, and remembers the correct ones.
pub(super) struct Passwords {
    /// By user: a fast digest of its hash and its password.
    verified: RefCell<BTreeMap<String, Vec<u8>>>,
    /// Lets only one request compute a hash at a time.
    turn: Semaphore,
}

impl Passwords {
    pub(super) fn new() -> Self {
        Self { verified: RefCell::default(), turn: Semaphore::new(1) }
    }

    /// Whether a password is that of the user with this name. `may_try` is asked before each hash.
    pub(super) async fn is_valid(
        &self,
        users: &[User],
        name: &str,
        password: &str,
        may_try: impl Fn() -> bool,
    ) -> bool {
        let user = users.iter().find(|user| user.name == name);
        // For an unknown name, the hash of another user is computed, and the result is discarded.
        // Otherwise the time of the response would reveal which names exist.
        let Some(hashed) = user
            .or_else(|| users.iter().find(|user| user.has_hash()))
            .filter(|user| user.has_hash())
        else {
            return user.is_some_and(|user| user.password.matches(password.as_bytes()));
        };
        let hash = hashed.password.expose().to_owned();
        let password = password.to_owned();
        let digest = Sha256::new().chain_update(&hash).chain_update(&password).finalize().to_vec();
        let is_known = || self.verified.borrow().get(name) == Some(&digest);
        if is_known() {
            return true;
        }
        let _turn = self.turn.acquire().await;
        // While this request has waited, another one may have verified the same password, or used
        // up the attempts of this address.
        if is_known() || !may_try() {
            return is_known();
        }
        let verify = move || {
            PasswordHash::new(&hash).is_ok_and(|hash| {
                Argon2::default().verify_password(password.as_bytes(), &hash).is_ok()
            })
        };
        let is_valid =
            actix_rt::task::spawn_blocking(verify).await.unwrap_or(false) && user.is_some();
        if is_valid {
            self.verified.borrow_mut().insert(name.to_owned(), digest);
        }
        is_valid
    }
}
