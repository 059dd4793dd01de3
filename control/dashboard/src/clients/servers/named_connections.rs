//! Closes the connections of one proxy on a server.
//!
//! Bounds: [`ANSWER_TIMEOUT`] for the list, and again for closing.

use net::client::within;
use net::{ClientError, RedisClient};

use super::{ANSWER_TIMEOUT, Servers};

/// The ids of the connections with a name, in a reply to CLIENT LIST.
fn ids_of(clients: &[u8], name: &str) -> Vec<String> {
    let id_of = |line: &str| {
        let field = |key| line.split(' ').find_map(|word| word.strip_prefix(key));
        if field("name=")? == name { field("id=").map(str::to_owned) } else { None }
    };
    String::from_utf8_lossy(clients).lines().filter_map(id_of).collect()
}

impl Servers {
    /// Closes all connections with this name.
    pub(crate) async fn close_connections(
        &self,
        addr: &str,
        name: &str,
    ) -> Result<(), ClientError> {
        let close = async |client: &mut RedisClient| {
            let list = within(ANSWER_TIMEOUT, client.execute(&[b"CLIENT", b"LIST"])).await?;
            for id in ids_of(list.as_bytes().unwrap_or_default(), name) {
                client.execute(&[b"CLIENT", b"KILL", b"ID", id.as_bytes()]).await?;
            }
            Ok(())
        };
        within(2 * ANSWER_TIMEOUT, self.talk(addr, close)).await
    }
}
