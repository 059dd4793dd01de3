//! Sets `repl-diskless-sync-delay` to 0 for the moment of a backup.
//!
//! The delay protects the replicas of a primary that restarts empty, so a 0 must neither stay nor reach a file.
//!
//! Invariants: D-18 before a backup changes the `repl-diskless-sync-delay` of a server, the old value is
//! stored. Every leader restores that value, also before a CONFIG REWRITE.

use std::sync::Arc;

use futures_util::future::join_all;
use net::client::within;
use net::{ClientError, RedisClient};
use tokio::sync::OwnedMutexGuard;

use super::settings::setting;
use super::{ANSWER_TIMEOUT, Servers};

const NAME: &str = "repl-diskless-sync-delay";

/// The delay of a server whose role cannot change meanwhile. Its changes use one connection, so they keep their order.
pub(crate) struct SyncDelay {
    client: RedisClient,
    seconds: u64,
    _changing: OwnedMutexGuard<()>,
}

impl SyncDelay {
    /// Sets the delay to 0. The old value must have been stored before.
    pub(crate) async fn remove(&mut self) -> Result<(), ClientError> {
        set(&mut self.client, 0).await
    }

    /// Tries to set the old delay again. [`Servers::restore_delays`] checks the result.
    pub(crate) async fn restore(mut self) {
        let _ = within(ANSWER_TIMEOUT, set(&mut self.client, self.seconds)).await;
    }
}

impl Servers {
    /// Checks that the delay of a server can change, and notes that it has to be restored. `None` if the
    /// server has no delay.
    pub(crate) async fn prepare_sync_delay(
        &self,
        addr: &str,
    ) -> Result<Option<SyncDelay>, ClientError> {
        within(ANSWER_TIMEOUT, async {
            let changing =
                self.contact(addr, |contact| Arc::clone(&contact.changing)).lock_owned().await;
            let mut client = self.connect(addr).await?;
            self.restore_delay(addr, &mut client).await?;
            let seconds = setting(&mut client, NAME).await?.and_then(|text| text.parse().ok());
            let Some(seconds) = seconds.filter(|seconds| *seconds > 0) else { return Ok(None) };
            // Setting the current value changes nothing, but proves that CONFIG SET is permitted.
            set(&mut client, seconds).await?;
            self.owed_delays.borrow_mut().insert(addr.to_owned(), seconds);
            Ok(Some(SyncDelay { client, seconds, _changing: changing }))
        })
        .await
    }

    /// Gives the servers that answer their delays, unless a backup is using them.
    pub(crate) async fn restore_delays(&self) {
        let restore = async |addr: String| {
            let changing = self.contact(&addr, |contact| Arc::clone(&contact.changing));
            let Ok(_changing) = changing.try_lock() else { return };
            let restored = self.talk(&addr, async |client| self.restore_delay(&addr, client).await);
            // After an error, the delay is still owed.
            let _ = within(ANSWER_TIMEOUT, restored).await;
        };
        let owed = Vec::from_iter(self.owed_delays.borrow().keys().cloned());
        join_all(owed.into_iter().map(restore)).await;
    }

    /// Restores the owed delay of a server if its delay is still 0. Any other value comes from an operator or
    /// from a restart, and stays.
    pub(super) async fn restore_delay(
        &self,
        addr: &str,
        client: &mut RedisClient,
    ) -> Result<(), ClientError> {
        let Some(seconds) = self.owed_delays.borrow().get(addr).copied() else { return Ok(()) };
        let reply = client.request(&[b"CONFIG", b"GET", NAME.as_bytes()]).await?;
        match reply.as_array() {
            Some([_, value]) if value.as_str() == Some("0") => set(client, seconds).await?,
            Some(_) => {}
            // A server that refuses CONFIG GET refuses CONFIG REWRITE, too, so the 0 cannot reach
            // its file. That is no error, but the delay stays owed.
            None => return Ok(()),
        }
        self.owed_delays.borrow_mut().remove(addr);
        self.expire_settings(addr);
        Ok(())
    }
}

async fn set(client: &mut RedisClient, seconds: u64) -> Result<(), ClientError> {
    client
        .execute(&[b"CONFIG", b"SET", NAME.as_bytes(), seconds.to_string().as_bytes()])
        .await
        .map(drop)
}
