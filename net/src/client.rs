//! A client for one Redis server: it sends requests and reads the replies.
//!
//! A request that failed may or may not have been executed, and its reply may still arrive. Drop the
//! client after every error except [`ClientError::Refused`].
//!
//! The methods have no deadline of their own: a caller puts a whole conversation under one deadline
//! with [`within`].
//!
//! Bounds: a reply has at most as many bytes as the client's limit.

use std::io;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use config::Secret;
use resp::reply::{ReplyFramer, ReplyScan};
use resp::value::Value;
use thiserror::Error;
use tokio::io::{AsyncRead as _, AsyncReadExt as _, AsyncWriteExt as _, ReadBuf};
use tokio::time::timeout;

use crate::socket::Socket;

/// The user name and the password of a server, or of the proxy itself.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// The ACL user; empty for the default user.
    pub user: String,
    /// The password; empty if none is needed.
    pub password: Secret,
}

impl Credentials {
    /// The user name to send or to compare with.
    #[must_use]
    pub fn user_or_default(&self) -> &str {
        if self.user.is_empty() { "default" } else { &self.user }
    }
}

/// Why a request to a server failed.
#[derive(Debug, Error)]
pub enum ClientError {
    /// The deadline has passed.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// The connection cannot be opened or was lost.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The server closed the connection.
    #[error("the server closed the connection")]
    Closed,
    /// The server answered with an error.
    #[error("answered `{command}` with `{reply}`")]
    Refused {
        /// The name of the command.
        command: String,
        /// The error, without its `-`.
        reply: String,
    },
    /// The server does not have the data of its primary.
    #[error("cannot serve reads as a replica: {0}")]
    NoData(&'static str),
    /// The server is another process than the expected one.
    #[error("it has restarted, and the dashboard has not accepted it as the primary")]
    Restarted,
    /// The reply is not valid RESP.
    #[error("does not speak the redis protocol: {0}")]
    Protocol(#[from] resp::ReplyError),
    /// The reply is larger than the client's limit.
    #[error("the reply is larger than {0} bytes")]
    ReplyTooLarge(usize),
}

impl ClientError {
    /// Whether no process listens at the address, or a firewall says so.
    #[must_use]
    pub fn is_connection_refused(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == std::io::ErrorKind::ConnectionRefused)
    }

    /// Whether the server has refused the connection because of its `maxclients`.
    #[must_use]
    pub fn is_server_full(&self) -> bool {
        let Self::Refused { reply, .. } = self else { return false };
        reply.starts_with("ERR max number of clients")
    }

    /// Whether the server has closed a new connection before its TLS handshake. It does that at
    /// its `maxclients`, but also if it crashes at that moment.
    #[must_use]
    pub fn may_be_server_full(&self) -> bool {
        let Self::Io(error) = self else { return false };
        error.get_ref().is_some_and(|cause| cause.is::<crate::tls::EarlyClose>())
    }

    /// Whether the server refuses the credentials, or requires a password and received none.
    #[must_use]
    pub fn is_password_refused(&self) -> bool {
        match self {
            Self::Refused { command, reply } => command == "AUTH" || reply.starts_with("NOAUTH"),
            _ => false,
        }
    }
}

/// Puts a conversation with a server under one deadline.
///
/// # Errors
/// The conversation fails, or exceeds the limit ([`ClientError::Timeout`]).
pub async fn within<T>(
    limit: Duration,
    conversation: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    timeout(limit, conversation).await.unwrap_or(Err(ClientError::Timeout(limit)))
}

/// The size of the buffer for one read. It grows when fewer than `READ_BYTES_MIN` bytes are free.
const READ_BYTES: usize = 8 * 1024;
const READ_BYTES_MIN: usize = 512;

/// A connection to one Redis server. Drop it after every error except [`ClientError::Refused`]:
/// a late reply would be taken for the reply to the next request.
#[derive(Debug)]
pub struct RedisClient {
    io: Socket,
    unread: BytesMut,
    framer: ReplyFramer,
    /// How many bytes of `unread` the framer has seen.
    scanned: usize,
    reply_bytes_max: usize,
}

impl RedisClient {
    pub(crate) fn new(io: Socket, reply_bytes_max: usize) -> Self {
        Self {
            io,
            unread: BytesMut::new(),
            framer: ReplyFramer::default(),
            scanned: 0,
            reply_bytes_max,
        }
    }

    pub(crate) async fn authenticate(
        &mut self,
        credentials: &Credentials,
    ) -> Result<(), ClientError> {
        let password = credentials.password.expose().as_bytes();
        match credentials.user.as_bytes() {
            _ if password.is_empty() => Ok(()),
            b"" => self.execute(&[b"AUTH", password]).await.map(drop),
            user => self.execute(&[b"AUTH", user, password]).await.map(drop),
        }
    }

    /// Sends a request and returns the reply, which may be an error reply.
    ///
    /// # Errors
    /// The connection fails.
    pub async fn request(&mut self, request: &[&[u8]]) -> Result<Value, ClientError> {
        let mut bytes = Vec::new();
        resp::encode::request(&mut bytes, request);
        self.send(&bytes).await?;
        self.read_reply().await
    }

    /// Sends a request that must succeed.
    ///
    /// # Errors
    /// The server answers with an error, or the connection fails.
    pub async fn execute(&mut self, request: &[&[u8]]) -> Result<Value, ClientError> {
        let value = self.request(request).await?;
        match value.as_error() {
            Some(reply) => Err(ClientError::Refused {
                command: command_name(request),
                reply: reply.to_owned(),
            }),
            None => Ok(value),
        }
    }

    /// Returns a section of `INFO`; [`info_field`] finds the fields.
    ///
    /// # Errors
    /// The server answers with an error, or the connection fails.
    pub async fn info(&mut self, section: &str) -> Result<String, ClientError> {
        let reply = self.execute(&[b"INFO", section.as_bytes()]).await?;
        Ok(String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into_owned())
    }

    /// Sends encoded requests. The caller reads one reply for each.
    ///
    /// # Errors
    /// The connection fails.
    pub async fn send(&mut self, requests: &[u8]) -> Result<(), ClientError> {
        Ok(self.io.write_all(requests).await?)
    }

    /// Closes the sending side. Replies can still be read.
    ///
    /// # Errors
    /// The connection fails.
    pub async fn close_write(&mut self) -> Result<(), ClientError> {
        Ok(self.io.shutdown().await?)
    }

    /// Reads the next reply, or the next message of a subscription.
    ///
    /// # Errors
    /// The connection fails, or the reply is invalid or too large.
    pub async fn read_reply(&mut self) -> Result<Value, ClientError> {
        let reply = self.read_encoded().await?;
        let (value, _) = Value::decode(&reply)?.ok_or(resp::ReplyError::Incomplete)?;
        Ok(value)
    }

    /// Reads the next reply and returns its bytes.
    ///
    /// # Errors
    /// As for [`Self::read_reply`].
    pub async fn read_encoded(&mut self) -> Result<Bytes, ClientError> {
        loop {
            let new = self.unread.get(self.scanned..).unwrap_or_default();
            match self.framer.scan(new)? {
                ReplyScan::Complete { len } => {
                    let reply = self.unread.split_to(self.scanned + len).freeze();
                    self.scanned = 0;
                    return Ok(reply);
                }
                ReplyScan::Partial { len, .. } => self.scanned += len,
            }
            if self.unread.len() > self.reply_bytes_max {
                return Err(ClientError::ReplyTooLarge(self.reply_bytes_max));
            }
            if self.unread.capacity() - self.unread.len() < READ_BYTES_MIN {
                self.unread.reserve(READ_BYTES);
            }
            if self.io.read_buf(&mut self.unread).await? == 0 {
                return Err(ClientError::Closed);
            }
        }
    }

    /// Sends a request and returns the length of the string in its reply, without reading the string. `None` for other
    /// replies.
    ///
    /// # Errors
    /// The connection fails.
    pub async fn reply_length(mut self, request: &[&[u8]]) -> Result<Option<u64>, ClientError> {
        let mut bytes = Vec::new();
        resp::encode::request(&mut bytes, request);
        self.send(&bytes).await?;
        while !self.unread.contains(&b'\n') && self.unread.len() < READ_BYTES_MIN {
            if self.io.read_buf(&mut self.unread).await? == 0 {
                return Err(ClientError::Closed);
            }
        }
        let start = String::from_utf8_lossy(&self.unread);
        Ok(start.lines().next().and_then(|line| line.strip_prefix('$')?.parse().ok()))
    }

    /// Sets the limit for the bytes of a reply.
    #[must_use]
    pub fn with_reply_limit(self, reply_bytes_max: usize) -> Self {
        Self { reply_bytes_max, ..self }
    }

    /// Whether the connection is open and the server has sent nothing.
    #[must_use]
    pub fn is_idle(&mut self) -> bool {
        // One read that does not wait. If it returns anything, the connection is closed or has an
        // unexpected reply, so the lost byte does not matter.
        let mut byte = [0];
        let mut context = Context::from_waker(Waker::noop());
        let read = Pin::new(&mut self.io).poll_read(&mut context, &mut ReadBuf::new(&mut byte));
        self.unread.is_empty() && read.is_pending()
    }

    /// The socket, for a connection that pipelines requests itself. There must be no pending reply.
    #[must_use]
    pub fn into_socket(self) -> Socket {
        self.io
    }
}

/// The name of a command for error messages. Its arguments are left out, because they may contain a
/// password.
#[must_use]
pub fn command_name(request: &[&[u8]]) -> String {
    String::from_utf8_lossy(request.first().copied().unwrap_or_default()).into_owned()
}

/// The value of a field in the text of `INFO`.
#[must_use]
pub fn info_field<'i>(info: &'i str, name: &str) -> Option<&'i str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// Whether the text of `INFO` has a section. Without the section, a missing line means nothing.
#[must_use]
pub fn has_info_section(info: &str, name: &str) -> bool {
    info.lines()
        .filter_map(|line| line.strip_prefix("# "))
        .any(|title| title.trim().eq_ignore_ascii_case(name))
}

/// The field of `INFO` that a Keyway proxy has and a server does not.
pub const PROXY_FIELD: &str = "keyway_version";

/// Separates a real time without a primary from the time since 1970, which old replicas report if
/// they never had a connection. It is about 32 years.
const LOST_SECONDS_MAX: i64 = 1_000_000_000;

/// Checks that a server can serve the reads of a replica. `info` is the text of `INFO replication`.
///
/// A replica that has lost its primary can serve reads, with older data. A replica that was restarted cannot
/// serve them until it has synchronized.
///
/// # Errors
/// [`ClientError::NoData`].
pub fn check_replica(info: &str) -> Result<(), ClientError> {
    if info_field(info, "role") == Some("master") {
        return Err(ClientError::NoData("it has the role of a primary"));
    }
    // If the replica never had a connection, this is -1, or the time since 1970 in old versions.
    let lost_for = info_field(info, "master_link_down_since_seconds").map(str::parse::<i64>);
    let has_synchronized = lost_for
        .is_none_or(|parsed| parsed.is_ok_and(|seconds| (0..LOST_SECONDS_MAX).contains(&seconds)));
    if has_synchronized {
        return Ok(());
    }
    Err(ClientError::NoData("it has not synchronized with its primary yet"))
}

#[cfg(test)]
mod tests;
