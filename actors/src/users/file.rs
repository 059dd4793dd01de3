//! The users of `acl_file`.
//!
//! The user `default` of this file replaces the user of the proxy, which may do everything. No change of the
//! file may bring the user of the proxy back.

use std::sync::Arc;

use acl::UserFile;
use config::Config;
use net::watched::{Expiring, Watched};

/// The parsed content of `acl_file`.
#[derive(Debug)]
pub struct AclFile(pub(crate) UserFile);

impl Expiring for AclFile {}

impl AclFile {
    /// Whether the file has rules for clients that do not log in.
    #[must_use]
    pub fn has_default_user(&self) -> bool {
        self.0.get("default").is_some()
    }

    /// Reads the file of the settings, if there is one.
    ///
    /// # Errors
    /// The file cannot be read, is invalid, or contradicts `session_auth`.
    pub fn watch(config: &Config) -> Result<Option<Arc<Watched<Self>>>, String> {
        let has_password = !config.session_auth.is_empty();
        let own = Some(config.session_user.clone())
            .filter(|user| !user.is_empty())
            .unwrap_or_else(|| "default".to_owned());
        let setting = config::setting_names().client_password;
        let parse = move |files: &[Vec<u8>], old: Option<&Self>| {
            let new = UserFile::parse(&files.concat())?;
            match (has_password, old.and_then(|old| old.0.get(&own)), new.get(&own)) {
                (true, _, Some(_)) => Err(format!(
                    "`{setting}` is the password of the user `{own}`: remove one of them"
                )),
                (false, Some(_), None) => {
                    Err("without the user `default`, every client could do everything".to_owned())
                }
                (false, ..) if new.is_empty() => Err(format!(
                    "it has no user, so every client could do everything: add `user default off`, \
                     or set `{setting}`"
                )),
                _ => Ok(Self(new)),
            }
        };
        config.acl_file.as_deref().map(|path| Watched::load("acl_file", &[path], parse)).transpose()
    }
}
