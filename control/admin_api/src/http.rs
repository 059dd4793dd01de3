//! The HTTP client for proxies, dashboards and the receivers of metrics.
//!
//! HTTP/1.1 with persistent connections, and with TLS if the process has `admin_tls`. Redirects are not followed: a request may contain a
//! password, which no other machine may receive. Errors contain no URL, because URLs may contain an
//! xauth.
//!
//! Bounds: the timeout of a request covers name lookup, connection and the whole response; a response
//! has at most [`RESPONSE_BYTES_MAX`] bytes.

use std::net::SocketAddrV6;
use std::time::Duration;

pub use awc::ClientRequest;
use awc::error::{ConnectError, SendRequestError};
pub use awc::http::Method;
use awc::http::header::HOST;
use awc::{Client, Connector};
use bytes::Bytes;
use net::tls::{Tls, TlsClient, stand_in_name};
use thiserror::Error;
use tokio::time::timeout;

/// The largest response that is read.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The most characters of a response that are logged.
const EXCERPT_CHARS_MAX: usize = 200;

/// A response with any status.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status.
    pub status: u16,
    /// The body.
    pub body: Bytes,
}

/// The reason why there is no response.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HttpError {
    /// The host name has no address.
    #[error("the host name cannot be resolved: {0}")]
    Resolve(String),
    /// No connection could be established.
    #[error("cannot be reached: {0}")]
    Connect(String),
    /// The response was not complete in time.
    #[error("no response within {}", config::duration_text(*.0))]
    Timeout(Duration),
    /// The connection failed, or the response is not HTTP.
    #[error("no valid response: {0}")]
    Response(String),
}

impl HttpError {
    /// Whether the server may have received the request, and so may have executed it.
    #[must_use]
    pub fn may_have_arrived(&self) -> bool {
        !matches!(self, Self::Resolve(_) | Self::Connect(_))
    }
}

/// An HTTP/1.1 client that keeps its connections and follows no redirects. It cannot be sent to
/// another thread.
#[derive(Clone)]
pub struct HttpClient(Client);

impl HttpClient {
    /// A client without connections.
    #[must_use]
    pub fn new(connect_timeout: Duration) -> Self {
        Self::with_tls(connect_timeout, &Tls::installed().admin)
    }

    /// A client for the admin API of this process.
    #[must_use]
    pub fn for_itself(connect_timeout: Duration) -> Self {
        Self::with_tls(connect_timeout, &Tls::installed().admin.for_itself())
    }

    fn with_tls(connect_timeout: Duration, tls: &TlsClient) -> Self {
        let mut connector = Connector::new().timeout(connect_timeout);
        if tls.is_enabled() {
            connector = connector.rustls_0_23(tls.config());
        }
        // `send` has its own timeout.
        let client = Client::builder().connector(connector).disable_redirects().disable_timeout();
        Self(client.finish())
    }

    /// A request for [`send`].
    #[must_use]
    pub fn request(&self, method: Method, url: &str) -> ClientRequest {
        let Some((addr, path)) = tls_over_ipv6(url) else { return self.0.request(method, url) };
        // The HTTP library takes the name for TLS from the URL, and refuses an IPv6 address there.
        // So the URL gets a made-up name that encodes the address. That name is never resolved,
        // because `address` gives the real one.
        let stand_in = format!("https://{}:{}{path}", stand_in_name(*addr.ip()), addr.port());
        self.0
            .request(method, stand_in)
            .address(addr.into())
            .insert_header((HOST, addr.to_string()))
    }
}

/// The address and the path of a URL such as `https://[::1]:18080/metrics`.
fn tls_over_ipv6(url: &str) -> Option<(SocketAddrV6, &str)> {
    let rest = url.strip_prefix("https://")?;
    let (addr, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    Some((addr.parse().ok()?, path))
}

/// The URL of a path on a proxy or a dashboard.
pub fn url_of(addr: impl std::fmt::Display, path: impl std::fmt::Display) -> String {
    let scheme = if Tls::installed().admin.is_enabled() { "https" } else { "http" };
    format!("{scheme}://{addr}{path}")
}

/// Sends a request and reads the response.
///
/// # Errors
/// There is no complete response within `limit`.
pub async fn send(
    request: ClientRequest,
    body: Vec<u8>,
    limit: Duration,
) -> Result<Response, HttpError> {
    #[cfg(feature = "sim")]
    if let Some(answer) = crate::sim::send(&request, &body) {
        return timeout(limit, answer).await.unwrap_or(Err(HttpError::Timeout(limit)));
    }
    let exchange = async {
        let mut response = request.send_body(body).await.map_err(HttpError::from)?;
        let body = response.body().limit(RESPONSE_BYTES_MAX).await;
        let body = body.map_err(|error| HttpError::Response(error.to_string()))?;
        Ok(Response { status: response.status().as_u16(), body })
    };
    timeout(limit, exchange).await.unwrap_or(Err(HttpError::Timeout(limit)))
}

impl From<SendRequestError> for HttpError {
    fn from(error: SendRequestError) -> Self {
        match error {
            SendRequestError::Connect(ConnectError::Io(error)) => {
                // rustls has this prefix for our reasons to refuse a certificate.
                Self::Connect(error.to_string().replace("unexpected error: ", ""))
            }
            SendRequestError::Connect(ConnectError::Resolver(error)) => {
                Self::Resolve(error.to_string())
            }
            SendRequestError::Connect(ConnectError::Timeout) => {
                Self::Connect("connection timed out".to_owned())
            }
            // Despite its name, the library reports this error after it has sent the request. So it
            // must not become `Connect`, which promises that the server has received nothing.
            SendRequestError::Connect(ConnectError::Disconnected) => {
                Self::Response("the connection was closed".to_owned())
            }
            SendRequestError::Connect(error) => Self::Connect(error.to_string()),
            error => Self::Response(error.to_string()),
        }
    }
}

/// The beginning of a received text in one line, for logs and errors.
#[must_use]
pub fn excerpt(text: &str) -> String {
    one_line(text, EXCERPT_CHARS_MAX)
}

/// The first characters of a text, without control characters.
pub(crate) fn one_line(text: &str, chars_max: usize) -> String {
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    text.trim().chars().take(chars_max).map(printable).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_has_one_line_and_a_limited_length() {
        assert_eq!(excerpt("one\ntwo\u{1b}[0m\n"), "one two [0m");
        assert_eq!(excerpt(&"ä".repeat(1000)), "ä".repeat(EXCERPT_CHARS_MAX));
    }

    #[test]
    fn a_request_may_have_arrived_before_its_connection_was_closed() {
        let error = SendRequestError::Connect(ConnectError::Disconnected);
        assert!(matches!(error.into(), HttpError::Response(_)));
    }

    #[test]
    fn connection_errors_contain_the_reason() {
        let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let error = SendRequestError::Connect(ConnectError::Io(refused));
        assert_eq!(HttpError::from(error).to_string(), "cannot be reached: connection refused");
        let missing = std::io::Error::other("no such name");
        let error = SendRequestError::Connect(ConnectError::Resolver(missing.into()));
        let expected = "the host name cannot be resolved: no such name";
        assert_eq!(HttpError::from(error).to_string(), expected);
    }
}
