//! The requests to Sentinels, and the one that identifies a server.
//!
//! The proxy connects to Sentinels with `sentinel_auth`, because the product's password is
//! that of the servers. The callers set the time limits.

use config::Config;
use net::Connector;
use net::client::info_field;
use net::{ClientError, Credentials, RedisClient};
use routing::BackendAddr;

use super::core::{self, Description};

/// The maximum size of a reply. The description of a primary has about 1 KB.
const REPLY_BYTES_MAX: usize = 8 << 20;

/// The channel on which Sentinels announce new primaries.
const CHANNEL: &[u8] = b"+switch-master";

/// A subscription to a Sentinel's announcements.
pub(super) struct Subscription(RedisClient);

impl Subscription {
    /// Connects and subscribes. TCP keepalive detects a Sentinel that is no longer reachable.
    pub(super) async fn open(sentinel: &BackendAddr, config: &Config) -> Result<Self, ClientError> {
        let mut client = connect(sentinel, config).await?;
        client.execute(&[b"SUBSCRIBE", CHANNEL]).await?;
        Ok(Self(client))
    }

    /// Waits until a group of the product has a new primary.
    pub(super) async fn next_switch(&mut self, product: &str) -> Result<(), ClientError> {
        while !core::is_switch(&self.0.read_reply().await?, product) {}
        Ok(())
    }
}

/// Returns the primaries of the product as one Sentinel describes them.
pub(super) async fn descriptions(
    sentinel: &BackendAddr,
    config: &Config,
) -> Result<Vec<Description>, ClientError> {
    let mut client = connect(sentinel, config).await?;
    let reply = client.execute(&[b"SENTINEL", b"masters"]).await?;
    // A reply that is not a list describes no primary.
    Ok(core::descriptions(&reply, &config.product_name).unwrap_or_default())
}

/// Returns the `run_id` of a server, which differs for each process.
pub(super) async fn run_id(
    server: &BackendAddr,
    credentials: &Credentials,
) -> Result<String, ClientError> {
    let mut client =
        Connector::new(server).with_credentials(credentials).connect(REPLY_BYTES_MAX).await?;
    let info = client.info("server").await?;
    Ok(info_field(&info, "run_id").unwrap_or_default().to_owned())
}

async fn connect(sentinel: &BackendAddr, config: &Config) -> Result<RedisClient, ClientError> {
    let credentials =
        Credentials { user: config.sentinel_user.clone(), password: config.sentinel_auth.clone() };
    Connector::new(sentinel)
        .with_credentials(&credentials)
        .with_keepalive(config.backend_keepalive_period)
        .connect(REPLY_BYTES_MAX)
        .await
}
