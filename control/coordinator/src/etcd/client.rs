//! A gRPC client for etcd, with only the calls that this crate uses.
//!
//! `members.rs` chooses the server. A server without a leader refuses calls. When the token of the
//! user has expired, the client logs in again and repeats the call: etcd has not executed it.
//!
//! Bounds: a response has at most 4 MB, the default of `tonic`. The caller limits the time of a call.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use net::tls::Tls;
use prost::Message;
use tokio::sync::Mutex;
use tokio::sync::mpsc;
use tokio::sync::watch;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tonic::Request;
use tonic::Status;
use tonic::Streaming;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::transport::ClientTlsConfig;
use tonic::transport::Endpoint;
use tonic::transport::Identity;
use tonic_prost::ProstCodec;

use super::members::Members;
use super::messages::AuthenticateRequest;
use super::messages::AuthenticateResponse;
use super::messages::LeaseGrantRequest;
use super::messages::LeaseRequest;
use super::messages::LeaseResponse;
use super::messages::TxnRequest;
use super::messages::TxnResponse;
use super::messages::WatchCreateRequest;
use super::messages::WatchRequest;
use super::messages::WatchResponse;
use crate::Timeouts;

/// The error of etcd for an unknown or expired token. Before version 3.5 it can have any code.
pub(super) const INVALID_TOKEN: &str = "invalid auth token";

/// The error of etcd for all writes after it has reached its quota.
pub(super) const NO_SPACE: &str = "database space exceeded";
/// etcd closes a connection that pings more often than every five seconds, or without an open stream.
const PING_PERIOD: Duration = Duration::from_secs(6);

const TXN: &str = "/etcdserverpb.KV/Txn";

type Token = Option<AsciiMetadataValue>;

/// A gRPC client for the members of an etcd cluster. Clones share the connections.
#[derive(Clone)]
pub(super) struct Client {
    members: Arc<Members>,
    user: Option<Arc<User>>,
}

struct User {
    /// Locked during a login, so that calls with the same expired token cause only one login.
    login: Mutex<AuthenticateRequest>,
    token: watch::Sender<Token>,
}

/// The responses to a request in a stream. The stream ends when this is dropped.
pub(super) struct Responses<Q, R> {
    _requests: mpsc::Sender<Q>,
    responses: Streaming<R>,
}

impl<Q, R> Responses<Q, R> {
    pub(super) async fn next(&mut self) -> Result<R, Status> {
        self.responses.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))
    }
}

impl Client {
    /// Logs in if there are credentials. Otherwise the first call connects.
    pub(super) async fn connect(
        addrs: &str,
        credentials: Option<&str>,
        timeouts: Timeouts,
    ) -> Result<Self, Status> {
        let endpoints = addrs.split(',').map(|addr| endpoint(addr.trim(), timeouts));
        let endpoints: Vec<Endpoint> = endpoints.collect::<Result<_, _>>()?;
        let user = credentials.map(|text| {
            let (name, password) = text.split_once(':').unwrap_or((text, ""));
            let login = AuthenticateRequest { name: name.into(), password: password.into() };
            Arc::new(User { login: Mutex::new(login), token: watch::Sender::default() })
        });
        let members =
            Arc::new(Members::new(endpoints.iter().map(Endpoint::connect_lazy).collect()));
        let client = Self { members, user };
        if let Some(user) = &client.user {
            client.log_in(user, None).await?;
        }
        Ok(client)
    }

    /// A transaction that changes nothing.
    pub(super) async fn read(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.call(TXN, request).await
    }

    /// A transaction that must only be executed once. It only goes to the current member, which the preceding
    /// read has found to work.
    pub(super) async fn write(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        let channel = self.members.current()?;
        self.with_token(|token| send(channel.clone(), TXN, request.clone(), token)).await
    }

    /// See [`Members::changes`].
    pub(super) fn member_changes(&self) -> watch::Receiver<usize> {
        self.members.changes()
    }

    pub(super) async fn grant_lease(&self, ttl: i64) -> Result<LeaseResponse, Status> {
        self.call("/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { ttl }).await
    }

    pub(super) async fn revoke_lease(&self, id: i64) -> Result<LeaseResponse, Status> {
        self.call("/etcdserverpb.Lease/LeaseRevoke", LeaseRequest { id }).await
    }

    pub(super) async fn keep_lease(&self, id: i64) -> Result<LeaseResponse, Status> {
        self.with_token(|token| {
            self.members.any(move |channel| {
                let opened = open(
                    channel,
                    "/etcdserverpb.Lease/LeaseKeepAlive",
                    LeaseRequest { id },
                    token.clone(),
                );
                async move { opened.await?.next().await }
            })
        })
        .await
    }

    pub(super) async fn watch(
        &self,
        create: WatchCreateRequest,
    ) -> Result<Responses<WatchRequest, WatchResponse>, Status> {
        let request = WatchRequest { create: Some(create) };
        let channel = self.members.current()?;
        self.with_token(|token| {
            open(channel.clone(), "/etcdserverpb.Watch/Watch", request.clone(), token)
        })
        .await
    }

    async fn call<Q, R>(&self, path: &'static str, request: Q) -> Result<R, Status>
    where
        Q: Message + Clone + 'static,
        R: Message + Default + 'static,
    {
        self.with_token(|token| self.send_to_any(path, request.clone(), token)).await
    }

    /// Runs a call with the current token, and once more if that has expired.
    async fn with_token<T, F>(&self, call: impl Fn(Token) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let Some(user) = &self.user else { return call(None).await };
        let token = user.token.borrow().clone();
        match call(token.clone()).await {
            Err(error) if is_expired(&error) => {}
            result => return result,
        }
        call(self.log_in(user, token).await?).await
    }

    /// Returns a token to replace the expired one. Logs in, unless another call has already done so.
    async fn log_in(&self, user: &User, expired: Token) -> Result<Token, Status> {
        let login = user.login.lock().await;
        if *user.token.borrow() == expired {
            let answer =
                self.send_to_any("/etcdserverpb.Auth/Authenticate", login.clone(), None).await;
            user.token.send_replace(match answer {
                Ok(AuthenticateResponse { token }) => {
                    Some(token.parse().map_err(|_| Status::internal("the token is not text"))?)
                }
                // This is not an error, so that credentials can be distributed before etcd requires them.
                Err(error) if error.message().contains("authentication is not enabled") => None,
                Err(error) => return Err(error),
            });
        }
        Ok(user.token.borrow().clone())
    }

    async fn send_to_any<Q, R>(
        &self,
        path: &'static str,
        message: Q,
        token: Token,
    ) -> Result<R, Status>
    where
        Q: Message + Clone + 'static,
        R: Message + Default + 'static,
    {
        self.members.any(move |channel| send(channel, path, message.clone(), token.clone())).await
    }
}

async fn send<Q, R>(
    channel: Channel,
    path: &'static str,
    message: Q,
    token: Token,
) -> Result<R, Status>
where
    Q: Message + 'static,
    R: Message + Default + 'static,
{
    let path = PathAndQuery::from_static(path);
    let codec = ProstCodec::default();
    Ok(ready(channel).await?.unary(request(message, token), path, codec).await?.into_inner())
}

/// Opens a stream with one request. The stream of requests stays open, because a gRPC proxy of etcd would end
/// the responses as soon as the requests end.
async fn open<Q, R>(
    channel: Channel,
    path: &'static str,
    message: Q,
    token: Token,
) -> Result<Responses<Q, R>, Status>
where
    Q: Message + 'static,
    R: Message + Default + 'static,
{
    let (requests, receiver) = mpsc::channel(1);
    // This cannot fail: the channel is new, and has room for one message.
    let _ = requests.try_send(message);
    let request = request(ReceiverStream::new(receiver), token);
    let path = PathAndQuery::from_static(path);
    let codec = ProstCodec::default();
    let responses = ready(channel).await?.streaming(request, path, codec).await?.into_inner();
    Ok(Responses { _requests: requests, responses })
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    Ok(grpc)
}

/// The settings for a server: `host:port`, or a URL.
fn endpoint(addr: &str, timeouts: Timeouts) -> Result<Endpoint, Status> {
    let tls = &Tls::installed().coordinator;
    let has_tls = tls.is_enabled() || addr.starts_with("https://");
    let place = addr.split_once("://").map_or(addr, |(_, place)| place);
    let url = format!("{}://{place}", if has_tls { "https" } else { "http" });
    let invalid = |_| Status::invalid_argument(format!("`{addr}` is not `host:port`"));
    let mut endpoint = Endpoint::from_shared(url).map_err(invalid)?;
    if has_tls {
        // The library would take the brackets of an IPv6 address for a part of the name.
        let host = endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']']);
        let mut config = ClientTlsConfig::new().timeout(timeouts.connect).domain_name(host);
        if let Some((cert, key)) = tls.identity_pem() {
            config = config.identity(Identity::from_pem(cert, key));
        }
        let configured = endpoint.tls_config_with_verifier(config, Arc::new(tls.clone()));
        endpoint = configured.map_err(|error| Status::from_error(error.into()))?;
    }
    // A ping without an answer closes the connection, so that a broken network is noticed.
    Ok(endpoint
        .connect_timeout(timeouts.connect)
        .http2_keep_alive_interval(PING_PERIOD)
        .keep_alive_timeout(timeouts.session / 3))
}

fn request<T>(message: T, token: Token) -> Request<T> {
    let mut request = Request::new(message);
    // With this header, a member without a leader refuses the call instead of letting it wait.
    request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
    if let Some(token) = token {
        request.metadata_mut().insert("token", token);
    }
    request
}

fn is_expired(error: &Status) -> bool {
    // etcd sends the second text after a change of the users, and the third after authentication was enabled.
    let texts = [INVALID_TOKEN, "revision of auth store is old", "user name is empty"];
    error.code() == Code::Unauthenticated || texts.iter().any(|text| error.message().contains(text))
}

/// The text of an error, with its root cause.
pub(super) fn cause(error: &Status) -> String {
    match std::iter::successors(error.source(), |&cause| cause.source()).last() {
        Some(first) => format!("{}: {first}", error.message()),
        None if error.message().contains(NO_SPACE) => format!(
            "{NO_SPACE}: run `etcdctl compact`, `etcdctl defrag` and `etcdctl alarm disarm`"
        ),
        None => error.message().to_owned(),
    }
}
