//! A connection to a Redis server, for the requests that migrate slots.
//!
//! It adds to [`RedisClient`] the selected database, a time limit for each request, and errors that name
//! the server. After a request has failed it is unknown whether the server has executed it, or will: drop
//! the connection, and call [`ServerConn::fence`] on a new one before relying on the server's state.
//!
//! | file               | content                                           |
//! |--------------------|---------------------------------------------------|
//! | `census.rs`        | counts the keys of each slot                      |
//! | `command_calls.rs` | whether the server has executed a command         |
//! | `look.rs`          | searches servers for keys                         |
//! | `modules.rs`       | the modules of the server, and its search indexes |
//! | `monitor.rs`       | watches the server with MONITOR for a moment      |
//! | `scan.rs`          | finds the keys of slots with SCAN                 |
//!
//! Bounds: [`CONNECT_TIMEOUT`] for the handshake, a limit for each request, [`REPLY_BYTES_MAX`] for a
//! reply.

pub(crate) mod census;
pub(crate) mod command_calls;
mod keyspace;
pub(crate) mod look;
pub(crate) mod modules;
pub(crate) mod monitor;
pub(crate) mod scan;

use std::rc::Rc;
use std::time::Duration;

use net::Connector;
use net::client::{command_name, within};
use net::socket::Socket;
use net::{ClientError, Credentials, RedisClient};
use resp::value::Value;
use routing::BackendAddr;
use thiserror::Error;

use crate::copy::choice::is_temporary;

/// The limit for connecting and authenticating.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit for a request that is cheap for the server.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The limit for the `DUMP` of a key with some gigabytes.
const DUMP_TIMEOUT: Duration = Duration::from_secs(60);

/// The limit for a reply, above the size of every reply that the mover expects.
const REPLY_BYTES_MAX: usize = 256 << 20;

/// Returns the credentials of a server.
pub type CredentialsOf = Rc<dyn Fn(&BackendAddr) -> Credentials>;

/// Why a request to a server failed.
#[derive(Clone, Debug, Error)]
pub(crate) enum ServerError {
    /// No connection, so the request was not sent.
    #[error("{addr}: cannot be reached: {reason}")]
    Unreachable { addr: BackendAddr, reason: String },
    /// No reply. The server may have executed the request, or may still execute it.
    #[error("{addr}: `{command}`: {reason}")]
    Lost { addr: BackendAddr, command: String, reason: String },
    /// The server replied with an error.
    #[error("{addr}: `{command}` is answered by `{reply}`")]
    Refused { addr: BackendAddr, command: String, reply: String },
    /// The reply has an unexpected type.
    #[error("{addr}: `{command}` is answered by something unexpected")]
    Odd { addr: BackendAddr, command: &'static str },
    /// The replication connection, on which the server sends its data, has failed.
    #[error("{addr}: `SYNC`: {reason}")]
    Unlinked { addr: BackendAddr, reason: String },
    /// The replication stream of the server is no longer the one that a copy follows.
    #[error("{0} has restarted, or another server has taken over from it")]
    Replaced(BackendAddr),
    /// The servers do not meet a condition. The text says what to do.
    #[error("{0}")]
    Unfit(String),
}

/// Where the password of a server belongs.
const PASSWORD_ADVICE: &str = "correct the password or the user. Keyway logs in with \
    `server_password` (without `serve`: `product_auth`) and `product_user`. A proxy can also \
    have the server in `servers`, as `redis://USER:PASSWORD@HOST:PORT`; such a password is \
    for this server only. Change the settings of all proxies, and restart them";

impl ServerError {
    /// Whether the server or the network has a fault that may end by itself.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Lost { .. } | Self::Unlinked { .. } => true,
            Self::Refused { reply, .. } => is_temporary(reply),
            _ => false,
        }
    }

    /// The error, and what to do about it.
    pub(crate) fn with_advice(&self) -> String {
        let advice = match self {
            Self::Unfit(text) => return text.clone(),
            Self::Replaced(_) => return self.to_string(),
            Self::Unlinked { .. } => {
                "the log of this server may have the cause, such as its \
                 `client-output-buffer-limit replica`"
            }
            Self::Unreachable { .. } => "start this server, or check its address and the network",
            Self::Lost { .. } => {
                "check whether this server is overloaded, then try again. A server with TLS \
                 needs `rediss://`"
            }
            Self::Odd { .. } => "check whether this is a Redis or Valkey server",
            Self::Refused { reply, .. } => {
                let has = |codes: &[&str]| codes.iter().any(|code| reply.contains(code));
                if has(&["AUTH", "WRONGPASS"]) {
                    PASSWORD_ADVICE
                } else if has(&["DB index"]) {
                    "raise `databases` of the server that receives the keys"
                } else if has(&["NOPERM"]) {
                    "permit this command to the user"
                } else if has(&["READONLY"]) {
                    "it is a replica: use the primary"
                } else if has(&["OOM"]) {
                    "give the server that receives the keys more memory"
                } else if has(&["IOERR"]) {
                    "check whether this server reaches the target"
                } else if has(&["LOADING", "BUSY"]) {
                    "try again later"
                } else {
                    "correct the cause, then try again"
                }
            }
        };
        format!("{self}; {advice}")
    }
}

/// A connection to one Redis server, for the requests of a transfer.
pub(crate) struct ServerConn {
    addr: BackendAddr,
    client: RedisClient,
    /// The selected database.
    database: u32,
    /// A request has failed, so its reply may still arrive.
    is_broken: bool,
}

impl ServerConn {
    /// Connects and authenticates. [`Self::fence`] finds the connection by its name.
    pub(crate) async fn connect(
        addr: &BackendAddr,
        credentials: &Credentials,
        name: Option<&str>,
    ) -> Result<Self, ServerError> {
        let connected = async {
            let keepalive = Duration::ZERO;
            let mut client = Connector::new(addr)
                .with_credentials(credentials)
                .with_keepalive(keepalive)
                .connect(REPLY_BYTES_MAX)
                .await?;
            if let Some(name) = name {
                client.execute(&[b"CLIENT", b"SETNAME", name.as_bytes()]).await?;
            }
            Ok(client)
        };
        let addr = addr.clone();
        match within(CONNECT_TIMEOUT, connected).await {
            Ok(client) => Ok(Self { addr, client, database: 0, is_broken: false }),
            Err(ClientError::Refused { command, reply }) => {
                Err(ServerError::Refused { addr, command, reply })
            }
            Err(error) => Err(ServerError::Unreachable { addr, reason: error.to_string() }),
        }
    }

    /// The server's address.
    pub(crate) fn addr(&self) -> &BackendAddr {
        &self.addr
    }

    /// Sends a request that must succeed.
    pub(crate) async fn expect(&mut self, request: &[&[u8]]) -> Result<Value, ServerError> {
        let answer = self.ask(request, ANSWER_TIMEOUT).await?;
        match answer.as_error() {
            Some(reply) => Err(self.refused(request, reply)),
            None => Ok(answer),
        }
    }

    /// The error for an error reply.
    pub(crate) fn refused(&self, request: &[&[u8]], reply: &str) -> ServerError {
        let addr = self.addr.clone();
        let reply = reply.to_owned();
        ServerError::Refused { addr, command: command_name(request), reply }
    }

    /// The error for a reply of an unexpected type.
    pub(crate) fn odd(&self, command: &'static str) -> ServerError {
        ServerError::Odd { addr: self.addr.clone(), command }
    }

    /// Sends a request and returns the reply, which may be an error reply.
    pub(crate) async fn ask(
        &mut self,
        request: &[&[u8]],
        limit: Duration,
    ) -> Result<Value, ServerError> {
        let answer = within(limit, self.client.request(request)).await;
        answer.map_err(|error| self.lost(command_name(request), &error))
    }

    /// Sends several requests at once and returns the replies in the same order.
    pub(crate) async fn ask_all(
        &mut self,
        questions: &Questions,
    ) -> Result<Vec<Value>, ServerError> {
        self.post(questions).await?;
        self.replies(questions.command, questions.count).await
    }

    /// Sends several requests. [`Self::replies`] must follow.
    pub(crate) async fn post(&mut self, questions: &Questions) -> Result<(), ServerError> {
        let sent = within(ANSWER_TIMEOUT, self.client.send(&questions.bytes)).await;
        sent.map_err(|error| self.lost(questions.command.to_owned(), &error))
    }

    /// Reads `count` replies. `command` names their requests in errors.
    pub(crate) async fn replies(
        &mut self,
        command: &str,
        count: usize,
    ) -> Result<Vec<Value>, ServerError> {
        let client = &mut self.client;
        let read = async {
            let mut answers = Vec::with_capacity(count);
            while answers.len() < count {
                answers.push(client.read_reply().await?);
            }
            Ok(answers)
        };
        let answers = within(ANSWER_TIMEOUT, read).await;
        answers.map_err(|error| self.lost(command.to_owned(), &error))
    }

    fn lost(&mut self, command: String, error: &ClientError) -> ServerError {
        self.is_broken = true;
        ServerError::Lost { addr: self.addr.clone(), command, reason: error.to_string() }
    }

    /// The selected database.
    pub(crate) fn database(&self) -> u32 {
        self.database
    }

    /// Selects a database, unless it is selected already.
    pub(crate) async fn select(&mut self, database: u32) -> Result<(), ServerError> {
        if self.database != database {
            self.expect(&[b"SELECT", database.to_string().as_bytes()]).await?;
            self.database = database;
        }
        Ok(())
    }

    /// Adds a SELECT to `questions`, unless the database is selected by then. Returns whether it has added
    /// one. If the server refuses the SELECT, drop the connection.
    pub(crate) fn select_in(&mut self, questions: &mut Questions, database: u32) -> bool {
        let is_other = std::mem::replace(&mut self.database, database) != database;
        if is_other {
            questions.push(&[b"SELECT", database.to_string().as_bytes()]);
        }
        is_other
    }

    /// Deletes keys of the selected database.
    pub(crate) async fn delete(&mut self, keys: &[Vec<u8>]) -> Result<(), ServerError> {
        let request = |command| -> Vec<&[u8]> {
            std::iter::once(command).chain(keys.iter().map(Vec::as_slice)).collect()
        };
        if !keys.is_empty()
            && self.ask(&request(b"UNLINK"), ANSWER_TIMEOUT).await?.as_error().is_some()
        {
            // UNLINK needs Redis 4.0, so DEL is tried after an error.
            self.expect(&request(b"DEL")).await?;
        }
        Ok(())
    }

    /// Whether the connection can take a request: it is open, and no earlier request has failed.
    pub(crate) fn is_idle(&mut self) -> bool {
        !self.is_broken && self.client.is_idle()
    }

    /// The client, for a connection that also receives messages.
    pub(crate) fn into_client(self) -> RedisClient {
        self.client
    }

    /// The socket, for a connection that does not consist of requests and replies.
    pub(crate) fn into_socket(self) -> Socket {
        self.client.into_socket()
    }

    /// Sends a request whose reply must be text. `command` names it in errors.
    pub(crate) async fn expect_text(
        &mut self,
        command: &'static str,
        request: &[&[u8]],
    ) -> Result<String, ServerError> {
        let answer = self.expect(request).await?;
        let text = answer.as_bytes().ok_or_else(|| self.odd(command))?;
        Ok(String::from_utf8_lossy(text).into_owned())
    }

    /// Returns a section of `INFO`.
    pub(crate) async fn info(&mut self, section: &'static str) -> Result<String, ServerError> {
        self.expect_text("INFO", &[b"INFO", section.as_bytes()]).await
    }

    /// Returns the text of `CLIENT LIST`.
    pub(crate) async fn client_list(&mut self) -> Result<String, ServerError> {
        self.expect_text("CLIENT LIST", &[b"CLIENT", b"LIST"]).await
    }

    /// The length of a key as `MIGRATE` sends it. `None` if the key does not exist, or `DUMP` is refused.
    pub(crate) async fn dump_length(self, key: &[u8]) -> Result<Option<u64>, ServerError> {
        let Self { addr, client, .. } = self;
        let length = within(DUMP_TIMEOUT, client.reply_length(&[b"DUMP", key])).await;
        let command = "DUMP".to_owned();
        length.map_err(|error| ServerError::Lost { addr, command, reason: error.to_string() })
    }

    /// Ends all other connections with this name. Afterwards the server has either executed their
    /// requests or never will.
    ///
    /// Closing those connections on our side is not enough: a server that was frozen reads the requests
    /// that it has received before it notices that the connection is closed.
    pub(crate) async fn fence(&mut self, name: &str) -> Result<(), ServerError> {
        self.fence_if(|other| other == name).await
    }

    /// Like [`Self::fence`], for all other connections whose name `matches` accepts.
    pub(crate) async fn fence_if(
        &mut self,
        matches: impl Fn(&str) -> bool,
    ) -> Result<(), ServerError> {
        let own = self.expect(&[b"CLIENT", b"GETNAME"]).await?;
        let list = self.client_list().await?;
        for client in list.lines() {
            let field = |key: &str| client.split(' ').find_map(|field| field.strip_prefix(key));
            if field("name=").is_none_or(|name| !matches(name) || Some(name) == own.as_str()) {
                continue;
            }
            let Some(addr) = field("addr=") else { continue };
            let request: &[&[u8]] = &[b"CLIENT", b"KILL", addr.as_bytes()];
            let answer = self.ask(request, ANSWER_TIMEOUT).await?;
            // The connection may have ended in the meantime.
            if let Some(reply) = answer.as_error().filter(|reply| !reply.contains("No such client"))
            {
                return Err(self.refused(request, reply));
            }
        }
        Ok(())
    }
}

/// Requests that are sent together.
pub(crate) struct Questions {
    command: &'static str,
    bytes: Vec<u8>,
    count: usize,
}

impl Questions {
    /// An empty batch. `command` names it in errors.
    pub(crate) fn new(command: &'static str) -> Self {
        Self { command, bytes: Vec::new(), count: 0 }
    }

    /// Adds a request.
    pub(crate) fn push(&mut self, request: &[&[u8]]) {
        resp::encode::request(&mut self.bytes, request);
        self.count += 1;
    }

    /// Adds a request that is encoded already.
    pub(crate) fn push_encoded(&mut self, request: &[u8]) {
        self.bytes.extend_from_slice(request);
        self.count += 1;
    }

    /// A copy of these requests, enclosed in MULTI and EXEC.
    pub(crate) fn in_transaction(&self) -> Self {
        let mut all = Self::new(self.command);
        all.push(&[b"MULTI"]);
        all.bytes.extend_from_slice(&self.bytes);
        all.count += self.count;
        all.push(&[b"EXEC"]);
        all
    }

    /// The number of the requests.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// The size of the encoded requests.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }
}
