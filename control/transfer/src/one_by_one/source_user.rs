//! Lets a target refuse the keys of a source that has been replaced by its replica.
//!
//! A source that hangs executes a `MIGRATE` when it continues, however late that is. Keys that clients have deleted
//! in the meantime would reappear. Only the target can prevent this. So every source logs in as its own ACL user, and
//! only the user of the current source has permissions. See ADR 12.
//!
//! A target must receive keys from one source at a time.

use net::migrate::{SOURCE_USER_PREFIX, source_user};
use resp::value::Value;
use routing::BackendAddr;

use crate::checks::migrate_command;
use crate::error::TransferError;
use crate::server::{CredentialsOf, ServerConn, ServerError};

/// The user of a source on a target.
pub struct SourceUser {
    /// The server that sends keys.
    pub source: BackendAddr,
    /// The server that has the user.
    pub target: BackendAddr,
    /// Returns the credentials of a server.
    pub credentials_of: CredentialsOf,
}

impl SourceUser {
    /// Like [`Self::admit`], for servers that may not support it.
    ///
    /// # Errors
    /// [`TransferError::Unfit`] if a server is too old or does not permit `ACL`. Otherwise, a server does not answer.
    pub async fn create(&self) -> Result<(), TransferError> {
        let user = source_user(&self.source, &(self.credentials_of)(&self.target));
        let mut source = self.connect(&self.source).await?;
        if let Some(text) = migrate_command::refusal(&mut source, &self.target, &user).await? {
            return Err(TransferError::Unfit { text });
        }
        self.admit().await
    }

    /// Afterwards the target accepts the keys of this source, and refuses those of all earlier ones.
    ///
    /// # Errors
    /// [`TransferError::Unfit`] if the target does not permit `ACL`. Otherwise, it does not answer.
    pub async fn admit(&self) -> Result<(), TransferError> {
        self.set_permissions().await.map_err(|error| match &error {
            ServerError::Refused { reply, .. } if !reply.starts_with("BUSY") => {
                TransferError::Unfit { text: error.to_string() }
            }
            _ => error.into(),
        })
    }

    /// Deletes the user, when the source has no more keys to send.
    ///
    /// # Errors
    /// The target does not answer or refuses the request.
    pub async fn delete(&self) -> Result<(), TransferError> {
        let mut target = self.connect(&self.target).await?;
        target.expect(&[b"ACL", b"DELUSER", self.name().as_bytes()]).await?;
        Ok(())
    }

    async fn set_permissions(&self) -> Result<(), ServerError> {
        let name = self.name();
        let mut target = self.connect(&self.target).await?;
        let users = target.expect(&[b"ACL", b"USERS"]).await?;
        let users = users.as_array().unwrap_or_default().iter().filter_map(Value::as_str);
        // Earlier users must still be able to log in: after a failed AUTH, their keys would arrive as the
        // default user.
        for earlier in users.filter(|user| user.starts_with(SOURCE_USER_PREFIX) && *user != name) {
            target.expect(&[b"ACL", b"SETUSER", earlier.as_bytes(), b"-@all"]).await?;
        }
        let password = match (self.credentials_of)(&self.target).password.expose() {
            "" => "nopass".to_owned(),
            password => format!(">{password}"),
        };
        let request =
            ["ACL", "SETUSER", &name, "reset", "on", &password, "~*", "+select", "+restore"];
        target.expect(&request.map(str::as_bytes)).await.map(drop)
    }

    fn name(&self) -> String {
        source_user(&self.source, &(self.credentials_of)(&self.target)).user
    }

    async fn connect(&self, addr: &BackendAddr) -> Result<ServerConn, ServerError> {
        ServerConn::connect(addr, &(self.credentials_of)(addr), None).await
    }
}
