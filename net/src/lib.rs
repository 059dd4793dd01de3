//! Connections: sockets, the client for Redis servers, and the delays between retries.
//!
//! | module     | what it does                                                                    |
//! |------------|---------------------------------------------------------------------------------|
//! | [`socket`] | hides the kind of a connection                                                   |
//! | [`acceptor`] | accepts the connections of clients                                            |
//! | [`tls`]    | certificates and handshakes                                                     |
//! | [`files`]  | replaces files atomically                                                       |
//! | [`state_file`] | the state directory of a proxy                                              |
//! | [`watched`] | files that are read again when they change                                     |
//! | [`proxy_header`] | the PROXY protocol of load balancers                                      |
//! | [`client`] | sends requests to one server and reads the replies                              |
//! | [`names`]  | the addresses of servers while the name server is silent                        |
//! | [`pipe`]   | passes large values between sockets without copying them                        |
//! | [`migrate`] | the arguments of `MIGRATE`                                                     |
//! | [`probe`]  | reads the version and the role of a server                                      |
//! | [`replica_buffer`] | how many changes a server keeps during a snapshot                        |
//! | [`liveness`] | which servers answer                                                         |
//! | [`sample`] | reads some keys of a server                                                     |
//! | [`script_users`] | the users that proxies create on servers, and their removal                |
//! | [`sentinel`] | how Sentinels describe the primaries that they monitor                        |
//! | [`backoff`] | the delays between attempts to connect                                         |
//! | [`spawn`]  | starts a task on this thread                                                    |
//!
//! Backend connections, Sentinels, the probe at start and the mover all use a [`Connector`].
//! A backend connection then takes over the socket, because it pipelines the requests of many
//! sessions.

pub mod acceptor;
pub mod backoff;
pub mod client;
mod connector;
pub mod files;
pub mod liveness;
#[cfg(feature = "sim")]
pub mod memory;
pub mod migrate;
pub mod names;
pub mod pipe;
pub mod probe;
pub mod proxy_header;
pub mod replica_buffer;
pub mod sample;
pub mod script_users;
pub mod sentinel;
pub mod socket;
pub mod state_file;
mod task;
pub mod tls;
pub mod watched;

pub use backoff::Backoff;
pub use client::{ClientError, Credentials, RedisClient};
pub use connector::Connector;
pub use socket::Socket;
pub use task::{boxed, spawn};
