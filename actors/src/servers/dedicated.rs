//! Connections to servers that belong to one client for some time.
//!
//! Transactions with WATCH and blocking commands change the state of their connection, so they cannot use the
//! shared ones. A connection that is clean after its last request returns to the pool of the worker; any
//! other one is closed. All idle connections to a server are closed when it has become a replica.
//!
//! Bounds: at most one connection per client.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use command::Protocol;
use net::client::within;
use net::{ClientError, Credentials, RedisClient};
use resp::value::Value;
use routing::BackendAddr;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::processes::{INFO_SERVER, is_host_name, run_id};
use super::{REDIRECTED_PAUSE, Servers};
use crate::backend_conn::{ASKING, BackendRole, ConnMode, DISCARDED, Redirection, Target, connect};
use crate::backend_conn::{demotions, gate};
use crate::client::blocked_clients::Unblock;
use crate::message::client_error::RequestFailure;
use crate::router::reservations::{Recall, Reservation};
use crate::server_state::gates::Unconfirmed;
use crate::server_state::idle_conns::{ConnKey, OpenConn};
use crate::worker::{Shared, Worker};

const CLIENT_ID: &[u8] = b"*2\r\n$6\r\nCLIENT\r\n$2\r\nID\r\n";

/// A request that has no effect, because no connection has this id.
const UNBLOCK_NONE: &[u8] = b"*3\r\n$6\r\nCLIENT\r\n$7\r\nUNBLOCK\r\n$1\r\n0\r\n";

/// A request that has no effect, but waits like a write while the server pauses writes, for example during a
/// failover. Redis 7 crashes if CLIENT UNBLOCK names a client that waits for the end of a pause.
const AFTER_PAUSE: &[u8] = b"*3\r\n$7\r\nEVALSHA\r\n$1\r\n0\r\n$1\r\n0\r\n";

/// The pause before the server is asked again to unblock a command that may not have arrived yet.
const UNBLOCK_PAUSE: Duration = Duration::from_millis(20);

/// How long a server may take to unblock a command after the lease of the slots has ended.
const LAST_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection for one client. Dropping it closes the connection, which ends a blocking command and
/// discards a transaction.
pub(crate) struct DedicatedConn {
    worker: Rc<Worker>,
    key: ConnKey,
    conn: OpenConn,
    /// The server has answered as a replica.
    is_demoted: bool,
    /// The connection may be logged in as this user instead of the proxy's own user.
    script_user: Option<Arc<Credentials>>,
    /// Kept as long as requests may be in flight.
    pub(crate) reservation: Reservation,
}

impl DedicatedConn {
    /// The error of a replica for a write.
    pub(crate) const READ_ONLY: &[u8] = b"-READONLY ";

    /// The error for a blocked command when its server becomes a replica.
    pub(crate) const DEMOTED: &[u8] = b"-UNBLOCKED force unblock";

    pub(super) async fn open(
        worker: &Rc<Worker>,
        reservation: Reservation,
        mode: ConnMode,
    ) -> Result<Self, RequestFailure> {
        let key = (reservation.server().clone(), mode);
        Self::open_to(Rc::clone(worker), key, reservation).await
    }

    async fn open_to(
        worker: Rc<Worker>,
        key: ConnKey,
        reservation: Reservation,
    ) -> Result<Self, RequestFailure> {
        // Another connection, also of another worker, may have found that the server has become a replica.
        let demotion = worker.shared.redirects.demotions.of(&key.0);
        let idle = std::iter::from_fn(|| worker.servers.idle_conns.take(&key))
            .find(|conn| !demotion.is_outdated(conn.opened));
        let conn = match idle {
            Some(conn) => conn,
            None if !worker.shared.places.has_free_descriptor() => {
                return Err(report_lack_of_files(&worker, &key.0));
            }
            // A failover waits for this reservation, so the handshake with a server that hangs ends
            // when the reservation is recalled.
            None => tokio::select! {
                biased;
                conn = open_in_turn(&worker, &key) => conn?,
                _ = reservation.recalled(Recall::Drop) => return Err(RequestFailure::BackendDown),
            },
        };
        Ok(Self { worker, key, conn, is_demoted: false, script_user: None, reservation })
    }

    /// The node of a Redis Cluster to which the reserved one has redirected a request or a transaction with ASK.
    pub(crate) fn importing_node(&self, reply: &[u8]) -> Option<BackendAddr> {
        let refusal = reply.strip_prefix(DISCARDED).or_else(|| reply.strip_prefix(b"-"))?;
        if !self.worker.servers.is_cluster || self.is_importing() {
            return None;
        }
        match Redirection::parse(
            &[b"-", refusal].concat(),
            *self.reservation.slots().first()?,
            &self.key.0,
        )? {
            Redirection::Ask(node) if self.worker.shared.redirects.nodes().contains(&node) => {
                Some(node)
            }
            _ => None,
        }
    }

    /// Releases this connection, and continues with one to the node that imports the reserved slot.
    pub(crate) async fn follow_ask(self, node: BackendAddr) -> Result<Self, RequestFailure> {
        let Self { worker, key, conn, reservation, script_user, .. } = self;
        let mode = key.1;
        if script_user.is_none() {
            worker.servers.idle_conns.put(key, conn);
        }
        Self::open_to(worker, (node, mode), reservation).await
    }

    /// Whether the server is a node that imports the reserved slot.
    pub(crate) fn is_importing(&self) -> bool {
        self.key.0 != *self.reservation.server()
    }

    /// Lets an importing node execute the next request or transaction. The caller sets the time limit.
    pub(crate) async fn send_asking(&mut self) -> Result<(), ClientError> {
        if self.is_importing() {
            self.send(ASKING).await?;
            self.read().await?;
        }
        Ok(())
    }

    /// Sends encoded requests. The caller reads one reply for each. Fails if the server is given up.
    pub(crate) async fn send(&mut self, requests: &[u8]) -> Result<(), ClientError> {
        let dropped = self.reservation.recalled(Recall::Drop);
        tokio::select! {
            biased;
            _ = dropped => Err(ClientError::Closed),
            sent = self.conn.client.send(requests) => sent,
        }
    }

    /// Reads the next reply, encoded. The caller sets the time limit. Fails if the server is given up.
    pub(crate) async fn read(&mut self) -> Result<Bytes, ClientError> {
        let dropped = self.reservation.recalled(Recall::Drop);
        let reply = tokio::select! {
            biased;
            reply = self.conn.client.read_encoded() => reply?,
            _ = dropped => return Err(ClientError::Closed),
        };
        if is_of_replica(&reply) {
            self.is_demoted = true;
            self.worker.servers.idle_conns.close_all(&self.key.0);
            demotions::note_reply(&self.worker, &self.key.0, &reply);
        }
        Ok(reply)
    }

    /// Fails if a write must not be sent.
    pub(crate) fn admit(&self, is_write: bool) -> Result<(), RequestFailure> {
        if is_write && self.worker.shared.in_sync.is_closed() {
            Err(RequestFailure::ReadOnly)
        } else if is_write && self.worker.shared.in_sync.refuses_writes(self.server()) {
            Err(RequestFailure::NoReplicas)
        } else {
            Ok(())
        }
    }

    /// If this is the reply to a write, waits until the in-sync replicas have the write. The future does not
    /// borrow the connection, whose reservation would delay slot updates.
    pub(crate) fn confirmation(
        &self,
        is_write: bool,
        reply: &[u8],
    ) -> impl Future<Output = Result<(), Unconfirmed>> + use<> {
        let has_effect =
            is_write && !matches!(reply, [b'-', ..] | b"*-1\r\n" | b"$-1\r\n" | b"_\r\n");
        let result = (has_effect && self.worker.shared.in_sync.is_on()).then(|| {
            let (sender, result) = oneshot::channel();
            gate::hold(
                &self.worker,
                self.server(),
                reply.len(),
                Box::new(|outcome| _ = sender.send(outcome)),
            );
            result
        });
        async {
            let Some(result) = result else { return Ok(()) };
            result.await.unwrap_or(Err(Unconfirmed::Other))
        }
    }

    pub(crate) fn server(&self) -> &BackendAddr {
        &self.key.0
    }

    /// Whether another server takes over, or would if this one were lost.
    pub(crate) fn has_successor(&self) -> bool {
        self.reservation.is_recalled()
            || self.worker.shared.expected_primaries.hold_ms_of(self.server()) > 0
    }

    /// The credentials with which the proxy connects to the server.
    pub(crate) fn own_credentials(&self) -> &Credentials {
        self.worker.settings.credentials_of(&self.key.0)
    }

    /// Sends a request, and returns its error. The caller sets the time limit.
    pub(crate) async fn error_of(
        &mut self,
        words: &[&[u8]],
    ) -> Result<Option<String>, ClientError> {
        let mut request = Vec::new();
        resp::encode::request(&mut request, words);
        self.send(&request).await?;
        let reply = self.read().await?;
        Ok(reply
            .strip_prefix(b"-")
            .map(|error| String::from_utf8_lossy(error.trim_ascii()).into_owned()))
    }

    /// The reply to ACL GETUSER in RESP2. The caller sets the time limit.
    pub(crate) async fn describe_user(&mut self, name: &str) -> Result<Bytes, ClientError> {
        let mode = self.key.1;
        let mut request = Vec::new();
        resp::encode::request(&mut request, &[b"ACL", b"GETUSER", name.as_bytes()]);
        self.change_mode(ConnMode { protocol: Protocol::Resp2, ..mode }).await?;
        self.send(&request).await?;
        let reply = self.read().await?;
        self.change_mode(mode).await?;
        Ok(reply)
    }

    /// The rules of the proxy's own user, and when they were read on this connection.
    pub(crate) fn own_rules(&mut self) -> &mut Option<(Instant, Vec<Vec<u8>>)> {
        &mut self.conn.own_rules
    }

    /// Changes the user of the connection, or returns the error of the server. The caller sets the time limit.
    pub(crate) async fn log_in_as(
        &mut self,
        user: &Arc<Credentials>,
    ) -> Result<Option<String>, ClientError> {
        self.script_user = Some(Arc::clone(user));
        self.error_of(&[b"AUTH", user.user.as_bytes(), user.password.expose().as_bytes()]).await
    }

    /// Returns to the user of the proxy, if that is necessary. After the replies to earlier requests, [`Self::read_log_out`] follows.
    pub(crate) async fn send_log_out(&mut self) {
        if self.script_user.is_some() {
            let own = self.own_credentials();
            let mut request = Vec::new();
            resp::encode::request(
                &mut request,
                &[b"AUTH", own.user_or_default().as_bytes(), own.password.expose().as_bytes()],
            );
            // Reading the replies finds the error, too.
            let _ = self.send(&request).await;
        }
    }

    pub(crate) async fn read_log_out(&mut self) {
        if self.script_user.is_some()
            && self.read().await.is_ok_and(|reply| reply.starts_with(b"+OK"))
        {
            self.script_user = None;
        }
    }

    /// The id of the connection on the server, for CLIENT UNBLOCK. `None` before Redis 5, and without the permission
    /// for this command. The caller sets the time limit. Only the first call needs requests.
    pub(crate) async fn id(&mut self) -> Result<Option<i64>, ClientError> {
        if let Some(id) = self.conn.id {
            return Ok(id);
        }
        self.send(&[CLIENT_ID, UNBLOCK_NONE].concat()).await?;
        let id = self.read().await?;
        let unblocked = self.read().await?;
        let id = match Value::decode(&id) {
            Ok(Some((Value::Integer(id), _))) if unblocked.starts_with(b":") => Some(id),
            _ => None,
        };
        if is_host_name(self.server()) && !self.is_importing() {
            self.send(INFO_SERVER).await?;
            self.conn.run_id = run_id(&self.read().await?);
        }
        self.conn.id = Some(id);
        Ok(id)
    }

    /// The host name and the run id of the server, after [`Self::id`].
    pub(crate) fn process(&self) -> Option<(BackendAddr, Box<str>)> {
        self.conn.run_id.clone().map(|run_id| (self.key.0.clone(), run_id))
    }

    /// Asks the server to unblock the command of this connection, and returns the reply to the command.
    pub(crate) async fn unblock(
        &mut self,
        servers: &Servers,
        id: i64,
        how: Unblock,
    ) -> Result<Bytes, ClientError> {
        let id = id.to_string();
        let mut request = AFTER_PAUSE.to_vec();
        resp::encode::request(&mut request, &[b"CLIENT", b"UNBLOCK", id.as_bytes(), how.word()]);
        let request = Bytes::from(request);
        let server = self.key.0.clone();
        let is_importing = self.is_importing();
        let asking = async {
            loop {
                if is_importing {
                    // A node without slots has no shared connection.
                    let limit = servers.reply_timeout();
                    let opened = open_conn(&servers.worker, &server, ConnMode::own(0), limit);
                    if let Ok(OpenConn { mut client, .. }) = opened.await
                        && client.send(&request).await.is_ok()
                    {
                        // The replies to `AFTER_PAUSE` and to CLIENT UNBLOCK.
                        for _ in 0..2 {
                            let _ = within(limit, client.read_encoded()).await;
                        }
                    }
                } else {
                    let mode = ConnMode::own(servers.mode.database);
                    servers.ask_in_mode(mode, std::slice::from_ref(&server), &request, 1).await;
                }
                sleep(UNBLOCK_PAUSE).await;
            }
        };
        let reply = async {
            // Without a lease, `read` would give the server up at once. But it may have taken an
            // element, which would then be lost, so the reply gets a last moment to arrive.
            if self.worker.shared.lease.is_over(self.worker.clock.now_us()) {
                return within(LAST_REPLY_TIMEOUT, self.conn.client.read_encoded()).await;
            }
            self.read().await
        };
        tokio::select! {
            reply = reply => reply,
            never = asking => never,
        }
    }

    /// Closes the sending side, and returns the reply to a command that the server has executed before. The
    /// server discards a command that is blocked or paused. The caller sets the time limit.
    pub(crate) async fn last_reply(&mut self) -> Option<Bytes> {
        // The reply may have arrived even if this fails.
        let _ = self.conn.client.close_write().await;
        self.read().await.ok()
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

    /// Notes that a request of the client has selected another database.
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
        if !self.is_demoted && self.script_user.is_none() {
            self.worker.servers.idle_conns.put(self.key, self.conn);
        }
    }
}

impl Servers {
    /// Waits for a moment in which the slots may get the new primary.
    pub(crate) async fn wait_for_new_primary(&self) {
        self.worker.shared.redirects.suspect();
        sleep(REDIRECTED_PAUSE).await;
    }
}

impl Shared {
    /// Whether all servers have at least this major version of Redis.
    pub(crate) fn is_redis_at_least(&self, major: u32) -> bool {
        let version = self.redis_version().split('.').next().and_then(|number| number.parse().ok());
        version.is_some_and(|version: u32| version >= major)
    }
}

/// Whether a reply shows that the server is a replica. The error of a script is within the reply to EXEC.
fn is_of_replica(reply: &[u8]) -> bool {
    // A shortcut: all these errors contain a `-`.
    if memchr::memchr(b'-', reply).is_none() {
        return false;
    }
    reply.starts_with(DedicatedConn::READ_ONLY)
        || reply.starts_with(DedicatedConn::DEMOTED)
        || reply.strip_prefix(DISCARDED).is_some_and(|error| error.starts_with(b"READONLY "))
        || memchr::memmem::find(reply, b"\n-READONLY ").is_some()
}

/// Reports that no file descriptor is left for a connection of one client. The last descriptors are reserved
/// for the shared connections and the admin API (INVARIANT Z-2).
fn report_lack_of_files(worker: &Worker, addr: &BackendAddr) -> RequestFailure {
    let cause = "the proxy has no open file left for a blocking command or a transaction: \
                 raise its limit of open files";
    if let Some(failures) = worker.servers.idle_conns.record_failure(addr) {
        slog::warn!(worker.log, "cannot open a connection for one client";
            "backend" => %addr, "error" => cause, "failures" => failures);
    }
    worker.shared.refusals.note(addr.to_string(), cause.to_owned(), worker.clock.now_ms());
    RequestFailure::BackendBusy
}

/// Fails if the server has no room for a connection. Otherwise its refusal would seem to be the reply to a request of the client.
async fn check_accepted(client: &mut RedisClient) -> Result<(), ClientError> {
    match client.execute(&[b"PING"]).await {
        Err(error) if error.is_server_full() || !matches!(error, ClientError::Refused { .. }) => {
            Err(error)
        }
        _ => Ok(()),
    }
}

/// Opens a connection for one client. With TLS, only a few are opened at a time.
async fn open_in_turn(worker: &Worker, (addr, mode): &ConnKey) -> Result<OpenConn, RequestFailure> {
    let limit = worker.settings.config.backend_connect_timeout;
    let opening = Box::pin(open_conn(worker, addr, *mode, limit));
    if net::socket::uses_tls(addr) {
        worker.servers.handshakes.in_turn(addr, opening).await
    } else {
        opening.await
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
    let target = Target { addr: addr.clone(), role: BackendRole::Primary, mode };
    let opened = Instant::now();
    let opening = async {
        let mut opened = connect::open(&target, &worker.shared).await?;
        // Without CLIENT SETNAME, the handshake may have read no reply, so a full server would go
        // unnoticed.
        if worker.shared.connection_name.is_refused_by(addr) {
            check_accepted(&mut opened.0).await?;
        }
        worker.shared.expected_primaries.check(addr, &mut opened.0).await?;
        Ok(opened)
    };
    match within(limit, opening).await {
        Ok((client, is_converting)) => {
            let client = client.with_reply_limit(config.session_output_bytes_max);
            Ok(OpenConn { client, opened, is_converting, id: None, run_id: None, own_rules: None })
        }
        Err(error) => {
            if let Some(failures) = worker.servers.idle_conns.record_failure(addr) {
                slog::warn!(worker.log, "cannot open a connection for one client";
                    "backend" => %addr, "error" => %error, "failures" => failures);
            }
            if error.is_server_full() {
                let now_ms = worker.clock.now_ms();
                worker.shared.refusals.note(addr.to_string(), error.to_string(), now_ms);
            }
            Err(if connect::is_script_running(&error) {
                RequestFailure::ScriptRunning
            } else {
                RequestFailure::BackendDown
            })
        }
    }
}
