//! Fixtures for the black-box tests: real servers, the keyway binary, and raw clients.
//!
//! * [`wait`]: deadlines, and waiting for a condition with [`wait_until`].
//! * [`time_limits`]: requests that must succeed although a test has shortened a time limit.
//! * [`process`]: a child process that is killed at the end of the test.
//! * [`redis_server`]: a real `redis-server`.
//! * [`power`]: what a power failure leaves of its files.
//! * [`redis_cluster`]: a real Redis Cluster.
//! * [`sentinel`]: a real Redis Sentinel.
//! * [`proxy`]: the `keyway` binary, its log, and checks at its end.
//! * [`raw_client`]: a TCP client for raw requests and replies.
//! * [`certificates`]: a private authority for TLS.
//! * [`dashboard`]: `keyway dashboard`.
//! * [`admin`]: a client for the admin API.
//! * [`browser`]: a headless Chromium.
//! * [`fake_server`]: a scripted Redis server, for commands that an unmodified one does not
//!   support.
//! * [`groups`]: two groups of servers with a proxy, used by most tests.
//! * [`moves`]: servers, proxies and data for slot migrations with the mover of Keyway.
//! * [`method`]: how slots move in a test.
//! * [`history`]: records the replies of clients and checks that they are consistent.
//! * [`workload`]: clients that create such histories.
//! * [`counter`]: a client that writes all the time, and records what was acknowledged.
//! * [`frameworks`]: job queues and other applications, which are [`programs`] in other languages.
//! * [`zookeeper`]: a real ZooKeeper, an ensemble of three, and a client.
//! * [`old_dashboard`]: a dashboard of Codis 1.9, Codis 2.0 or RebornDB.
//! * [`product`]: such a product with two groups.
//! * [`etcd`]: a real etcd.
//! * [`management_server`]: a server with the service discovery of Samaritan.
//! * [`network`]: three machines with a firewall between them.
//! * [`gate`]: a TCP proxy that can delay data or close connections.
//! * [`http_receiver`]: a scripted HTTP server for requests of the proxy.
//! * [`log`], [`ports`], [`random`], [`reply`], [`value`]: helpers for these fixtures.
//!
//! The tests are in `tests/`. Each has its own servers, so all of them can run in parallel. A
//! fixture fails the test with a panic that contains the expected condition and the last state. If
//! `redis-server` or `keyway` is missing, the test also fails, and the message explains how to
//! install it.

#![expect(clippy::panic, reason = "a fixture fails its test by panicking")]

pub mod admin;
pub mod browser;
pub mod certificates;
pub mod counter;
pub mod dashboard;
pub mod disk;
pub mod etcd;
pub mod fake_server;
pub mod frameworks;
pub mod gate;
pub mod groups;
pub mod hand_over;
pub mod http_receiver;
pub mod log;
pub mod management_server;
pub mod method;
pub mod moves;
pub mod network;
pub mod old_dashboard;
pub mod ports;
pub mod power;
pub mod process;
pub mod product;
pub mod programs;
pub mod proxy;
pub mod random;
pub mod raw_client;
pub mod redis_cluster;
pub mod redis_server;
pub mod reply;
pub mod sentinel;
pub mod time_limits;
pub mod value;
pub mod wait;
pub mod workload;
pub mod zookeeper;

pub use admin::AdminClient;
pub use browser::Browser;
pub use certificates::{Authority, PemFiles};
pub use dashboard::KeywayDashboard;
pub use etcd::Etcd;
pub use fake_server::FakeServer;
pub use gate::Gate;
pub use groups::TwoGroups;
pub use history;
pub use management_server::FakeManagementServer;
pub use old_dashboard::OldDashboard;
pub use product::TestProduct;
pub use proxy::KeywayProxy;
pub use raw_client::RawClient;
pub use redis_server::RedisServer;
pub use sentinel::Sentinel;
pub use wait::{DEADLINE, Deadline, wait_until};
pub use zookeeper::{Ensemble, ZooKeeper, ZooKeeperClient};
