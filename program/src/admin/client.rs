//! The admin API of one proxy. Errors name the proxy.
//!
//! Bounds: [`CONNECT_TIMEOUT`] to connect, and the timeouts of [`admin_api::client`].

use crate::admin::error::RequestError;
use std::time::Duration;

use admin_api::client::{ApiError, AuthenticatedClient, ProxyClient};
use admin_api::http::{HttpClient, Method};
use anyhow::Result;
use bytes::Bytes;
use config::Secret;

/// The timeout for name lookup and connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A proxy before authentication.
pub(crate) struct Client {
    client: ProxyClient,
    addr: String,
}

impl Client {
    /// A client for the proxy with this admin address.
    pub(crate) fn new(addr: &str) -> Self {
        let client = ProxyClient::new(HttpClient::new(CONNECT_TIMEOUT), addr);
        Self { client, addr: addr.to_owned() }
    }

    /// The model of the proxy as JSON.
    pub(crate) async fn model(&self) -> Result<String> {
        text(&self.addr, self.client.model().await)
    }

    /// Computes the xauth. The name of the product defaults to the proxy's own.
    pub(crate) async fn authenticate(
        self,
        product_name: Option<&str>,
        password: &Secret,
    ) -> Result<Proxy> {
        let client = self.client.authenticate(product_name, password).await;
        let client = client.map_err(|error| failure(&self.addr, &error, false))?;
        Ok(Proxy { client, addr: self.addr })
    }
}

/// A proxy that accepts requests. `{xauth}` in a path is replaced by the xauth.
pub(crate) struct Proxy {
    client: AuthenticatedClient,
    addr: String,
}

impl Proxy {
    /// The admin address.
    pub(crate) fn addr(&self) -> &str {
        &self.addr
    }

    /// Sends a GET request and returns the body.
    pub(crate) async fn get(&self, path: &str) -> Result<String> {
        text(&self.addr, self.client.get(path).await)
    }

    /// Sends a PUT request and returns the body.
    pub(crate) async fn put(&self, path: &str, body: Vec<u8>) -> Result<String> {
        outcome(&self.addr, self.client.put(path, body).await)
    }

    /// Sends a POST request that names other proxies, and returns the body.
    pub(crate) async fn post(
        &self,
        path: &str,
        body: Vec<u8>,
        proxies: &[String],
    ) -> Result<String> {
        let response = self.client.send_with_proof(Method::POST, path, body, proxies).await;
        outcome(&self.addr, response)
    }

    /// Reads a page outside `/api/proxy/`.
    pub(crate) async fn page(&self, path: &str, query: &[(&str, &str)]) -> Result<String> {
        text(&self.addr, self.client.page(path, query).await)
    }
}

fn text(addr: &str, body: Result<Bytes, ApiError>) -> Result<String> {
    let body = body.map_err(|error| failure(addr, &error, false))?;
    String::from_utf8(body.into()).map_err(|_| failure(addr, &ApiError::Body, false))
}

/// Like [`text`], for a request that changes something.
fn outcome(addr: &str, body: Result<Bytes, ApiError>) -> Result<String> {
    text(addr, Ok(body.map_err(|error| failure(addr, &error, true))?))
}

fn failure(addr: &str, error: &ApiError, is_change: bool) -> anyhow::Error {
    let text = match error {
        ApiError::Status(_) | ApiError::Body => {
            format!("{addr}: {error}; is this the admin address of a proxy?")
        }
        ApiError::Refused(cause) if cause.starts_with("invalid xauth") => {
            format!("{addr}: {error}; --config FILE reads both from the settings of the proxy")
        }
        ApiError::Refused(_) | ApiError::Unfinished(_) => format!("{addr}: {error}"),
        ApiError::Http(_) => {
            let text = error.to_string().replace("`tls_ca_file`", "--cacert");
            let hint =
                if text.contains("CertificateRequired") { "; add --cert and --key" } else { "" };
            format!("{addr}: {text}{hint}")
        }
    };
    RequestError::new(error, text, is_change).into()
}
