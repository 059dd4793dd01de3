//! Finds the databases of a server that have keys.
//!
//! Some servers and managed services omit the section Keyspace of INFO. Taking that for an empty server would copy and
//! compare nothing, so such a server is asked for the size of each database.
//!
//! Bounds: [`PROBED_MAX`] databases.

use net::probe::{Database, databases};

use super::{ANSWER_TIMEOUT, ServerConn, ServerError};

const PROBED_MAX: u32 = 256;

impl ServerConn {
    /// Returns the databases that contain keys, with their sizes.
    pub(crate) async fn keyspace(&mut self) -> Result<Vec<Database>, ServerError> {
        if let Some(listed) = databases(&self.info("keyspace").await?) {
            return Ok(listed);
        }
        let selected = self.database();
        let probed = self.probe_databases().await?;
        self.select(selected).await?;
        Ok(probed)
    }

    /// Returns the numbers of the databases that contain keys.
    pub(crate) async fn databases(&mut self) -> Result<Vec<u32>, ServerError> {
        Ok(self.keyspace().await?.iter().map(|database| database.index).collect())
    }

    /// Returns the number of keys in all databases.
    pub(crate) async fn key_count(&mut self) -> Result<u64, ServerError> {
        Ok(self.keyspace().await?.iter().map(|database| database.keys).fold(0, u64::saturating_add))
    }

    async fn probe_databases(&mut self) -> Result<Vec<Database>, ServerError> {
        let mut found = Vec::new();
        for index in 0..=PROBED_MAX {
            match self.select(index).await {
                Ok(()) => {}
                // `ERR` means that the server has no further database. A NOPERM reply would not
                // prove that.
                Err(ServerError::Refused { reply, .. }) if reply.starts_with("ERR") => {
                    return Ok(found);
                }
                Err(error) if error.is_outage() => return Err(error),
                Err(_) => return Err(self.unknown_keyspace("refuses SELECT")),
            }
            let size = self.ask(&[b"DBSIZE"], ANSWER_TIMEOUT).await?;
            let Some(keys) = size.as_integer() else {
                return Err(self.unknown_keyspace("refuses DBSIZE"));
            };
            if keys > 0 {
                found.push(Database { index, keys: keys.unsigned_abs(), expiring: None });
            }
        }
        Err(self.unknown_keyspace(&format!("has more than {PROBED_MAX} databases")))
    }

    fn unknown_keyspace(&self, reason: &str) -> ServerError {
        ServerError::Unfit(format!(
            "it is unknown which databases of {} have keys: its INFO has no section Keyspace, \
             and it {reason}. Permit SELECT and DBSIZE, or give a snapshot of it to `keys load`",
            self.addr()
        ))
    }
}
