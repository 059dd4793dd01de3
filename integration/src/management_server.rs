//! A management server with the service discovery of Samaritan. Like Sash, it sends everything after a
//! subscription, and then only changes.
//!
//! ```text
//!  start() --> running --stop()--> stopped --restart()--> running, same port, current services
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc::{Sender, channel};
use tokio::sync::watch;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use self::generated::discovery_service_server::{DiscoveryService, DiscoveryServiceServer};
use self::wire::{
    Address, Config, ConfigResponse, DependencyRequest, DependencyResponse, Endpoint,
    EndpointResponse, Listener, Service, Subscription,
};

#[expect(missing_docs, reason = "the names are those of the protocol")]
// A link to the file of `discovery`.
pub mod wire;

#[allow(unreachable_pub, clippy::all, clippy::str_to_string, reason = "generated code")]
mod generated {
    use super::wire;

    tonic::include_proto!("api.DiscoveryService");
}

/// Responses that wait for a client.
const RESPONSES_WAITING_MAX: usize = 16;

/// The settings and the ports of the servers of all services.
type Services = BTreeMap<String, (Config, BTreeSet<u16>)>;

type Responses<T> = ReceiverStream<Result<T, Status>>;

/// See the module.
#[derive(Debug)]
pub struct FakeManagementServer {
    addr: SocketAddr,
    services: watch::Sender<Services>,
    runtime: Option<Runtime>,
}

/// Settings of a service for Redis with this port for clients.
#[must_use]
pub fn redis(port: u16) -> Config {
    let listener = Some(Listener { address: Some(local(port)), connection_limit: 0 });
    Config { listener, protocol: 3, ..Config::default() }
}

fn local(port: u16) -> Address {
    Address { ip: Ipv4Addr::LOCALHOST.to_string(), port: port.into() }
}

impl FakeManagementServer {
    /// Starts a server without services.
    ///
    /// # Panics
    /// When there is no free port.
    #[must_use]
    pub fn start() -> Self {
        let addr = (Ipv4Addr::LOCALHOST, crate::ports::free_port()).into();
        let mut server = Self { addr, services: watch::Sender::default(), runtime: None };
        server.restart();
        server
    }

    /// Its address.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Adds or changes a service. `servers`: the ports of its servers.
    pub fn set(&self, name: &str, config: Config, servers: impl IntoIterator<Item = u16>) {
        let service = (config, servers.into_iter().collect());
        self.services.send_modify(|services| {
            services.insert(name.to_owned(), service);
        });
    }

    /// Removes a service.
    pub fn remove(&self, name: &str) {
        self.services.send_modify(|services| {
            services.remove(name);
        });
    }

    /// Closes all connections and the port.
    pub fn stop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }

    /// Starts again after [`Self::stop`].
    ///
    /// # Panics
    /// When the port is in use.
    pub fn restart(&mut self) {
        self.stop();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("start a runtime");
        let listener = runtime.block_on(TcpListener::bind(self.addr)).expect("bind a socket");
        self.addr = listener.local_addr().expect("an address");
        let service = DiscoveryServiceServer::new(Discovery(self.services.subscribe()));
        let incoming = TcpListenerStream::new(listener);
        runtime.spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
        self.runtime = Some(runtime);
    }
}

impl Drop for FakeManagementServer {
    fn drop(&mut self) {
        self.stop();
    }
}

struct Discovery(watch::Receiver<Services>);

impl Discovery {
    /// Sends responses whenever the services or the subscriptions change. Like a server in Go, it sends the
    /// headers only after the first subscription.
    async fn subscribe<T: Send + 'static>(
        &self,
        mut requests: Streaming<Subscription>,
        mut responses: impl FnMut(&Services, &BTreeSet<String>) -> Vec<T> + Send + 'static,
    ) -> Result<Response<Responses<T>>, Status> {
        let (sender, receiver) = channel(RESPONSES_WAITING_MAX);
        let mut services = self.0.clone();
        let mut names = BTreeSet::new();
        let Some(first) = requests.message().await? else {
            return Err(Status::cancelled("no subscription"));
        };
        names.extend(first.svc_names_subscribe);
        tokio::spawn(async move {
            loop {
                let new = responses(&services.borrow_and_update(), &names);
                if !send(&sender, new).await {
                    return;
                }
                tokio::select! {
                    Ok(()) = services.changed() => {}
                    request = requests.message() => {
                        let Ok(Some(request)) = request else { return };
                        names.retain(|name| !request.svc_names_unsubscribe.contains(name));
                        names.extend(request.svc_names_subscribe);
                    }
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// Returns false if the client has disconnected.
async fn send<T>(sender: &Sender<Result<T, Status>>, responses: Vec<T>) -> bool {
    for response in responses {
        if sender.send(Ok(response)).await.is_err() {
            return false;
        }
    }
    true
}

#[tonic::async_trait]
impl DiscoveryService for Discovery {
    type StreamDependenciesStream = Responses<DependencyResponse>;
    type StreamSvcConfigsStream = Responses<ConfigResponse>;
    type StreamSvcEndpointsStream = Responses<EndpointResponse>;

    async fn stream_dependencies(
        &self,
        request: Request<DependencyRequest>,
    ) -> Result<Response<Self::StreamDependenciesStream>, Status> {
        let instance = request.into_inner().instance.unwrap_or_default();
        if instance.id.is_empty() || instance.belong.is_empty() {
            return Err(Status::invalid_argument("`id` and `belong` are required"));
        }
        let (sender, receiver) = channel(RESPONSES_WAITING_MAX);
        let mut services = self.0.clone();
        tokio::spawn(async move {
            let mut known = BTreeSet::new();
            loop {
                let current: BTreeSet<String> =
                    services.borrow_and_update().keys().cloned().collect();
                let missing = |left: &BTreeSet<String>, right: &BTreeSet<String>| {
                    left.difference(right).map(|name| Service { name: name.clone() }).collect()
                };
                let (added, removed) = (missing(&current, &known), missing(&known, &current));
                known = current;
                let is_sent = send(&sender, vec![DependencyResponse { added, removed }]).await;
                if !is_sent || services.changed().await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn stream_svc_configs(
        &self,
        request: Request<Streaming<Subscription>>,
    ) -> Result<Response<Self::StreamSvcConfigsStream>, Status> {
        let mut sent: BTreeMap<String, Config> = BTreeMap::new();
        let responses = move |services: &Services, names: &BTreeSet<String>| {
            sent.retain(|name, _| names.contains(name));
            let mut responses = Vec::new();
            for (name, (config, _)) in services.iter().filter(|(name, _)| names.contains(*name)) {
                if sent.insert(name.clone(), config.clone()).as_ref() != Some(config) {
                    let updated = [(name.clone(), config.clone())].into();
                    responses.push(ConfigResponse { updated });
                }
            }
            responses
        };
        self.subscribe(request.into_inner(), responses).await
    }

    async fn stream_svc_endpoints(
        &self,
        request: Request<Streaming<Subscription>>,
    ) -> Result<Response<Self::StreamSvcEndpointsStream>, Status> {
        let mut sent: BTreeMap<String, BTreeSet<u16>> = BTreeMap::new();
        let responses = move |services: &Services, names: &BTreeSet<String>| {
            sent.retain(|name, _| names.contains(name));
            let mut responses = Vec::new();
            for (name, (_, ports)) in services.iter().filter(|(name, _)| names.contains(*name)) {
                let old = sent.insert(name.clone(), ports.clone());
                if old.as_ref() != Some(ports) {
                    let old = old.unwrap_or_default();
                    let missing = |left: &BTreeSet<u16>, right: &BTreeSet<u16>| {
                        left.difference(right)
                            .map(|port| Endpoint { address: Some(local(*port)), r#type: 0 })
                            .collect()
                    };
                    responses.push(EndpointResponse {
                        svc_name: name.clone(),
                        added: missing(ports, &old),
                        removed: missing(&old, ports),
                    });
                }
            }
            responses
        };
        self.subscribe(request.into_inner(), responses).await
    }
}
