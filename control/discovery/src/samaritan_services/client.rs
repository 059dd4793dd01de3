//! The connection to the management server.
//!
//! All three streams use one connection. When one of them ends, all are opened again, after a delay. Servers that
//! only send headers with their first response are normal, so opening a stream has no time limit; a lost machine
//! is detected by TCP. Pings of HTTP/2 are not used: servers in Go close connections with too many of them.
//!
//! Bounds: [`UPDATES_WAITING_MAX`] responses of at most [`MESSAGE_BYTES_MAX`], then the server has to wait.
//! [`SUBSCRIPTIONS_WAITING_MAX`] requests; a server that does not read them is disconnected.

use std::error::Error;
use std::time::Duration;

use net::Backoff;
use prost::Message;
use slog::{Logger, debug, info, warn};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use super::messages::wire::{
    ConfigResponse, DependencyRequest, DependencyResponse, EndpointResponse, Instance, Subscription,
};
use super::view::View;
use super::{ManagementServer, Services};

/// The streams: the services that an instance proxies, their settings, and their servers.
const DEPENDENCIES: &str = "/api.DiscoveryService/StreamDependencies";
const CONFIGS: &str = "/api.DiscoveryService/StreamSvcConfigs";
const ENDPOINTS: &str = "/api.DiscoveryService/StreamSvcEndpoints";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The TCP keepalive: the idle time before the first probe, the interval between probes, and the
/// number of unanswered probes after which the connection counts as lost.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(30), Duration::from_secs(5), 3);

/// The shortest and the longest delay before the next attempt to connect.
const DELAYS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));

/// After a connection of this duration, the delays start over.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// A server may send its services in several responses. Services that it has not named are removed this long
/// after its first response.
const COMPLETE_AFTER: Duration = Duration::from_secs(2);

/// How long the server may take to name services without a warning.
const NAMES_TIMEOUT: Duration = Duration::from_secs(10);

const MESSAGE_BYTES_MAX: usize = 4 << 20;
const UPDATES_WAITING_MAX: usize = 8;
const SUBSCRIPTIONS_WAITING_MAX: usize = 64;

/// A response of one of the streams.
enum Update {
    Dependencies(DependencyResponse),
    Configs(ConfigResponse),
    Endpoints(EndpointResponse),
}

/// How much the server has sent since the connection began.
#[derive(Clone, Copy)]
enum Progress {
    /// The server has named no services. At this time, a warning is logged.
    Silent(Instant),
    /// The server has named some services. At this time, the services that it has not named are removed.
    Partial(Instant),
    Complete,
}

/// Why there is no connection to the management server.
#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error("{}", first_cause(.0))]
    Connect(#[from] tonic::transport::Error),
    #[error("{}: {}", .0.code(), .0.message())]
    Stream(Status),
    #[error("the server has closed the stream")]
    Closed,
    #[error("the server does not read subscriptions")]
    NotReading,
}

struct Client {
    view: View,
    services: watch::Sender<Services>,
    /// Whether the lost connection has been logged.
    is_loss_logged: bool,
    log: Logger,
}

pub(super) async fn follow(
    server: ManagementServer,
    view: View,
    services: watch::Sender<Services>,
    log: Logger,
) {
    let mut client = Client { view, services, is_loss_logged: false, log };
    let mut backoff = Backoff::new(DELAYS.0, DELAYS.1);
    loop {
        let started = Instant::now();
        if let Err(error) = client.connect(&server).await {
            client.report_lost(&server, &error.to_string());
        }
        if started.elapsed() >= STABLE_AFTER {
            backoff.reset();
        }
        sleep(backoff.next_delay()).await;
    }
}

impl Client {
    /// Connects and applies all updates, until the connection is lost. Returns the reason.
    async fn connect(&mut self, server: &ManagementServer) -> Result<(), ConnectionError> {
        let (idle, interval, retries) = KEEPALIVE;
        let endpoint = Endpoint::from_shared(format!("http://{}", server.endpoint))?;
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_keepalive(Some(idle))
            .tcp_keepalive_interval(Some(interval))
            .tcp_keepalive_retries(Some(retries));
        let channel = endpoint.connect().await?;
        let client = Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        self.view.begin();
        let mut streams = Streams::open(&client, server);
        let mut progress = Progress::Silent(Instant::now() + NAMES_TIMEOUT);
        loop {
            let next = async {
                match progress {
                    Progress::Silent(at) | Progress::Partial(at) => sleep_until(at).await,
                    Progress::Complete => std::future::pending().await,
                }
            };
            tokio::select! {
                Some(update) = streams.updates.recv() => {
                    let was_silent = matches!(progress, Progress::Silent(_));
                    if was_silent && matches!(update, Update::Dependencies(_)) {
                        info!(
                            self.log,
                            "connected to the management server";
                            "server" => &server.endpoint
                        );
                        self.is_loss_logged = false;
                        progress = Progress::Partial(Instant::now() + COMPLETE_AFTER);
                    }
                    self.apply(update, &streams)?;
                }
                Some(ended) = streams.tasks.join_next() => {
                    return Err(match ended {
                        Ok(Err(status)) => ConnectionError::Stream(status),
                        Ok(Ok(())) | Err(_) => ConnectionError::Closed,
                    });
                }
                () = next => progress = self.advance(progress, server),
            }
            let services = self.view.services();
            self.services.send_if_modified(|current| {
                let is_changed = *current != services;
                *current = services;
                is_changed
            });
        }
    }

    /// Acts when the deadline of `progress` has passed: logs a warning, or removes the services that were not
    /// named.
    fn advance(&mut self, progress: Progress, server: &ManagementServer) -> Progress {
        if matches!(progress, Progress::Silent(_)) {
            warn!(
                self.log,
                "the management server sends no services, so all stay as they are: check \
                 `instance.belong`";
                "server" => &server.endpoint, "belong" => &server.belong
            );
        } else {
            self.view.retire();
        }
        Progress::Complete
    }

    fn apply(&mut self, update: Update, streams: &Streams) -> Result<(), ConnectionError> {
        match update {
            Update::Dependencies(response) => {
                let (subscription, ignored) = self.view.depend(response);
                if !ignored.is_empty() {
                    warn!(
                        self.log,
                        "services ignored: there are too many, or their names are empty or too \
                         long";
                        "services" => ignored.len()
                    );
                }
                return streams.subscribe(subscription);
            }
            Update::Configs(response) => {
                for (name, config) in &response.updated {
                    if let Err(error) = self.view.configure(name, config) {
                        warn!(self.log, "invalid settings of a service ignored"; "service" => name,
                            "error" => %error);
                    }
                }
            }
            Update::Endpoints(response) => {
                if let Err(error) = self.view.move_to(&response) {
                    warn!(
                        self.log,
                        "invalid server of a service ignored";
                        "service" => response.svc_name, "error" => %error
                    );
                }
            }
        }
        Ok(())
    }

    /// Logs a warning once until the next connection.
    fn report_lost(&mut self, server: &ManagementServer, error: &str) {
        if std::mem::replace(&mut self.is_loss_logged, true) {
            debug!(self.log, "still not connected to the management server"; "error" => error);
        } else {
            warn!(
                self.log,
                "not connected to the management server, retrying: all services stay as they \
                 are";
                "server" => &server.endpoint, "error" => error
            );
        }
    }
}

/// The open streams.
struct Streams {
    tasks: JoinSet<Result<(), Status>>,
    updates: Receiver<Update>,
    configs: Sender<Subscription>,
    endpoints: Sender<Subscription>,
}

impl Streams {
    fn open(client: &Grpc<Channel>, server: &ManagementServer) -> Self {
        let (sender, updates) = channel(UPDATES_WAITING_MAX);
        let (configs, config_requests) = channel(SUBSCRIPTIONS_WAITING_MAX);
        let (endpoints, endpoint_requests) = channel(SUBSCRIPTIONS_WAITING_MAX);
        let ManagementServer { id, version, belong, .. } = server.clone();
        let request = DependencyRequest { instance: Some(Instance { id, version, belong }) };
        let mut tasks = JoinSet::new();
        let requests = tokio_stream::once(request);
        tasks.spawn(receive(
            client.clone(),
            DEPENDENCIES,
            requests,
            sender.clone(),
            Update::Dependencies,
        ));
        let requests = ReceiverStream::new(config_requests);
        tasks.spawn(receive(client.clone(), CONFIGS, requests, sender.clone(), Update::Configs));
        let requests = ReceiverStream::new(endpoint_requests);
        tasks.spawn(receive(client.clone(), ENDPOINTS, requests, sender, Update::Endpoints));
        Self { tasks, updates, configs, endpoints }
    }

    fn subscribe(&self, subscription: Subscription) -> Result<(), ConnectionError> {
        if subscription == Subscription::default() {
            return Ok(());
        }
        let sent = self.configs.try_send(subscription.clone());
        sent.and_then(|()| self.endpoints.try_send(subscription))
            .map_err(|_| ConnectionError::NotReading)
    }
}

/// Opens a stream, and passes its responses on until its end.
async fn receive<Q: Message + 'static, T: Message + Default + 'static>(
    mut client: Grpc<Channel>,
    path: &'static str,
    requests: impl Stream<Item = Q> + Send + 'static,
    updates: Sender<Update>,
    update: fn(T) -> Update,
) -> Result<(), Status> {
    client.ready().await.map_err(|error| Status::unavailable(first_cause(&error)))?;
    let path = PathAndQuery::from_static(path);
    let codec = ProstCodec::default();
    let mut stream = client.streaming(Request::new(requests), path, codec).await?.into_inner();
    while let Some(message) = stream.message().await? {
        if updates.send(update(message)).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// The first cause of an error. The errors that wrap it only say that the connection has failed.
fn first_cause(error: &dyn Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
