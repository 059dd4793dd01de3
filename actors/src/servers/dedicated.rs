//! Connections to servers that belong to one client for some time.
//!
//! Transactions with WATCH and blocking commands change the state of their connection, so they cannot
//! use the shared ones. A connection that is clean after its last request returns to the pool of the
//! worker; any other one is closed.
//!
//! Bounds: at most one connection per client.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use command::Protocol;
use net::ClientError;
use net::client::within;
use resp::value::Value;
use routing::BackendAddr;

use crate::backend_conn::{BackendRole, ConnMode, Target, connect};
use crate::client_error::RequestFailure;
use crate::idle_conns::{ConnKey, OpenConn};
use crate::router::reservations::{Recall, Reservation};
use crate::worker::Worker;

const CLIENT_ID: &[u8] = b"*2\r\n$6\r\nCLIENT\r\n$2\r\nID\r\n";

/// A connection for one client. Dropping it closes the connection, which ends a blocking command and
/// discards a transaction.
pub(crate) struct DedicatedConn {
    worker: Rc<Worker>,
    key: ConnKey,
    conn: OpenConn,
    /// Kept as long as requests may be in flight.
    pub(crate) reservation: Reservation,
}

impl DedicatedConn {
    pub(super) async fn open(
        worker: &Rc<Worker>,
        reservation: Reservation,
        mode: ConnMode,
    ) -> Result<Self, RequestFailure> {
        let addr = reservation.server().clone();
        let key = (addr.clone(), mode);
        let worker = Rc::clone(worker);
        if let Some(conn) = worker.idle_conns.take(&key) {
            return Ok(Self { worker, key, conn, reservation });
        }
        let limit = worker.settings.config.backend_connect_timeout;
        let conn = open_conn(&worker, &addr, mode, limit).await?;
        Ok(Self { worker, key, conn, reservation })
    }

    /// Sends encoded requests. The caller reads one reply for each. Fails if the server is given up.
    pub(crate) async fn send(&mut self, requests: &[u8]) -> Result<(), ClientError> {
        let dropped = self.reservation.recalled(Recall::Drop);
        tokio::select! {
            sent = self.conn.client.send(requests) => sent,
            _ = dropped => Err(ClientError::Closed),
        }
    }

    /// Reads the next reply, encoded. The caller sets the time limit. Fails if the server is given up.
    pub(crate) async fn read(&mut self) -> Result<Bytes, ClientError> {
        let dropped = self.reservation.recalled(Recall::Drop);
        tokio::select! {
            reply = self.conn.client.read_encoded() => reply,
            _ = dropped => Err(ClientError::Closed),
        }
    }

    /// The id of the connection on the server, for CLIENT UNBLOCK; `None` before Redis 5. The caller sets
    /// the time limit. Only the first call needs a request.
    pub(crate) async fn id(&mut self) -> Result<Option<i64>, ClientError> {
        if let Some(id) = self.conn.id {
            return Ok(id);
        }
        self.send(CLIENT_ID).await?;
        let id = match Value::decode(&self.read().await?) {
            Ok(Some((Value::Integer(id), _))) => Some(id),
            _ => None,
        };
        self.conn.id = Some(id);
        Ok(id)
    }

    /// Selects the database and the protocol version, if the client has changed them.
    pub(crate) async fn change_mode(&mut self, mode: ConnMode) -> Result<(), ClientError> {
        let old = std::mem::replace(&mut self.key.1, mode);
        if old.database != mode.database {
            let database = mode.database.to_string();
            self.conn.client.execute(&[b"SELECT", database.as_bytes()]).await?;
        }
        if old.protocol != mode.protocol {
            let is_resp3 = mode.protocol == Protocol::Resp3;
            let version: &[u8] = if is_resp3 { b"3" } else { b"2" };
            let answer = self.conn.client.request(&[b"HELLO", version]).await?;
            self.conn.is_converting = is_resp3 && answer.as_error().is_some();
        }
        Ok(())
    }

    /// A request of the client has selected another database.
    pub(crate) fn note_database(&mut self, database: u16) {
        self.key.1.database = database;
    }

    /// Whether the server refuses RESP3, although the client uses it. The replies to requests must be
    /// converted.
    pub(crate) fn is_converting(&self) -> bool {
        self.conn.is_converting
    }

    /// Returns the connection to the pool. Only for a connection without a transaction, without watched
    /// keys and without pending replies.
    pub(crate) fn release(self) {
        self.worker.idle_conns.put(self.key, self.conn);
    }
}

/// Opens a connection to a server within a time limit.
pub(super) async fn open_conn(
    worker: &Worker,
    addr: &BackendAddr,
    mode: ConnMode,
    limit: Duration,
) -> Result<OpenConn, RequestFailure> {
    let config = &worker.settings.config;
    let credentials = worker.settings.credentials_of(addr);
    let target = Target { addr: addr.clone(), role: BackendRole::Primary, mode };
    let opened = connect::open(&target, credentials, config.backend_keepalive_period);
    match within(limit, opened).await {
        Ok((client, is_converting)) => {
            let client = client.with_reply_limit(config.session_output_bytes_max);
            Ok(OpenConn { client, is_converting, id: None })
        }
        Err(error) => {
            slog::warn!(worker.log, "cannot open a connection for one client";
                "backend" => %addr, "error" => %error);
            Err(if connect::is_script_running(&error) {
                RequestFailure::ScriptRunning
            } else {
                RequestFailure::BackendDown
            })
        }
    }
}
