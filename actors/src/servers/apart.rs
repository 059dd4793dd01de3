//! Requests on new connections, one per server.
//!
//! WAIT blocks its connection. A server that runs a script executes SCRIPT KILL, but not on a connection
//! with earlier requests.
//!
//! Bounds: one connection per server and command. It is closed after the reply, or when the client
//! disconnects.

use bytes::Bytes;
use net::ClientError;
use routing::BackendAddr;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::conversation::Conversation;
use super::dedicated::open_conn;
use super::{Servers, failed};
use crate::backend_conn::ConnMode;
use crate::message::client_error::RequestFailure;

impl Servers {
    /// Sends requests to some servers at the same time, each on a new connection. Returns the encoded
    /// replies to the last request, or the first error, in the order of the servers.
    pub(crate) async fn ask_apart(
        &self,
        servers: &[BackendAddr],
        conversation: &Conversation,
    ) -> Vec<Result<Bytes, RequestFailure>> {
        let mut running = JoinSet::new();
        for (index, addr) in servers.iter().enumerate() {
            let asker = self.clone();
            let addr = addr.clone();
            let conversation = conversation.clone();
            running.spawn_local(async move { (index, asker.talk(&addr, &conversation).await) });
        }
        let mut replies = vec![Err(RequestFailure::NoReply); servers.len()];
        while let Some(finished) = running.join_next().await {
            if let Ok((index, reply)) = finished
                && let Some(place) = replies.get_mut(index)
            {
                *place = reply;
            }
        }
        replies
    }

    async fn talk(
        &self,
        addr: &BackendAddr,
        conversation: &Conversation,
    ) -> Result<Bytes, RequestFailure> {
        // A server that runs a script may accept the connection late. Database 0 needs no SELECT, which
        // it would refuse.
        let mode = ConnMode { protocol: conversation.protocol, ..ConnMode::own(0) };
        let mut conn = open_conn(&self.worker, addr, mode, self.reply_timeout()).await?;
        let answered = async {
            conn.client.send(&conversation.requests).await?;
            for _ in 1..conversation.requests_len {
                let reply = conn.client.read_encoded().await?;
                if resp::reply::is_error(&reply) {
                    return Ok(reply);
                }
            }
            conn.client.read_encoded().await
        };
        let answer = match conversation.limit {
            Some(limit) => {
                timeout(limit, answered).await.unwrap_or(Err(ClientError::Timeout(limit)))
            }
            None => answered.await,
        };
        answer.map_err(|error| failed(&error))
    }
}
