//! A client for the admin API of one proxy.
//!
//! ```text
//! client                              proxy
//!   GET /api/proxy/model         ->     its token
//!   GET /api/proxy/slots/{xauth} ->     the xauth is computed from token and password
//! ```
//!
//! Bounds: [`READ_TIMEOUT`] for a GET; [`WRITE_TIMEOUT`] for other requests.

use std::time::Duration;

use bytes::Bytes;
use config::Secret;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::auth::{PROOF_HEADER, dashboard_xauth, fleet_proof, proxy_xauth};
use crate::generation::{Announcement, GENERATION_HEADER};
use crate::http::url_of;
use crate::http::{ClientRequest, HttpClient, HttpError, Method, Response, one_line, send};
use crate::model::Model;

/// The timeout of requests that change nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of other requests. Longer than a proxy takes to update slots.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The header with the number of a slot update, `EPOCH-SEQUENCE`. A proxy refuses updates that arrive after newer
/// ones.
pub const UPDATE_HEADER: &str = "keyway-update";

/// The header with the time in milliseconds after which a slot update closes connections with requests in flight.
pub const CUT_OFF_HEADER: &str = "keyway-cut-off";

/// The header with the time in milliseconds after which a slot update stops waiting for requests in flight,
/// fails, and changes nothing.
pub const GIVE_UP_HEADER: &str = "keyway-give-up";

const STATUS_OK: u16 = 200;

/// The status of a refused request. The body contains the cause.
const STATUS_REFUSED: u16 = 800;

/// The most characters of the cause of a refusal. Keyway's causes end with advice, so the limit is
/// higher than the length of any of them, and the advice is never cut off.
const CAUSE_CHARS_MAX: usize = 4000;

/// The reason why a request to a proxy or a dashboard failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ApiError {
    /// The server refused the request and changed nothing.
    #[error("request refused: {0}")]
    Refused(String),
    /// The request has failed after it had begun. It may have had its effect, or a part of it.
    #[error("{0}")]
    Unfinished(String),
    /// The server does not have this API.
    #[error("unexpected HTTP status {0}")]
    Status(u16),
    /// The body is not what the API promises.
    #[error("unexpected response")]
    Body,
    /// There is no response. The request may have had its effect.
    #[error(transparent)]
    Http(#[from] HttpError),
}

impl ApiError {
    /// Whether the server has answered, and has changed nothing.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Status(400..500))
    }
}

/// The body of a refusal.
#[derive(Deserialize)]
struct Refusal {
    #[serde(rename = "Cause")]
    cause: String,
    #[serde(rename = "Unfinished", default)]
    is_unfinished: bool,
}

/// The body of a successful response.
///
/// # Errors
/// The status is not 200.
pub fn successful(response: Response) -> Result<Bytes, ApiError> {
    match response.status {
        STATUS_OK => Ok(response.body),
        STATUS_REFUSED => {
            let refusal: Option<Refusal> = serde_json::from_slice(&response.body).ok();
            let body = || String::from_utf8_lossy(&response.body).into_owned();
            let is_unfinished = refusal.as_ref().is_some_and(|refusal| refusal.is_unfinished);
            let cause = refusal.map_or_else(body, |refusal| refusal.cause);
            let cause = one_line(&cause, CAUSE_CHARS_MAX);
            Err(if is_unfinished { ApiError::Unfinished(cause) } else { ApiError::Refused(cause) })
        }
        400 if response.body.starts_with(b"this port requires HTTPS") => Err(ApiError::Refused(
            "this port requires HTTPS: add --cacert or --tls, or set `admin_tls`".to_owned(),
        )),
        status => Err(ApiError::Status(status)),
    }
}

/// Parses the JSON of a body.
///
/// # Errors
/// The body is not JSON of the expected form.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(|_| ApiError::Body)
}

/// A client without a password: for the model only.
#[derive(Clone)]
pub struct ProxyClient {
    http: HttpClient,
    addr: String,
}

impl ProxyClient {
    /// A client for the proxy with this admin address.
    #[must_use]
    pub fn new(http: HttpClient, addr: &str) -> Self {
        Self { http, addr: addr.to_owned() }
    }

    /// The JSON of the proxy's [`Model`].
    ///
    /// # Errors
    /// The request failed.
    pub async fn model(&self) -> Result<Bytes, ApiError> {
        let request = self.request(Method::GET, "/api/proxy/model");
        successful(send(request, Vec::new(), READ_TIMEOUT).await?)
    }

    /// Computes the xauth of the proxy. `product_name` defaults to the proxy's own.
    ///
    /// # Errors
    /// The model cannot be read.
    pub async fn authenticate(
        self,
        product_name: Option<&str>,
        password: &Secret,
    ) -> Result<AuthenticatedClient, ApiError> {
        let model: Model = parse(&self.model().await?)?;
        if model.token.is_empty() {
            return Err(ApiError::Body);
        }
        let product_name = product_name.unwrap_or(&model.product_name).to_owned();
        let xauth = proxy_xauth(&product_name, password, &model.token);
        Ok(self.with_xauth(xauth, &product_name, password))
    }

    /// A client for a proxy whose xauth is known.
    #[must_use]
    pub fn with_xauth(
        self,
        xauth: Secret,
        product_name: &str,
        password: &Secret,
    ) -> AuthenticatedClient {
        let product_name = product_name.to_owned();
        let password = password.clone();
        AuthenticatedClient { client: self, xauth, product_name, password }
    }

    fn request(&self, method: Method, path: &str) -> ClientRequest {
        self.http.request(method, &url_of(&self.addr, path))
    }
}

/// A client for all requests. In paths, which start below `/api/proxy/`, it replaces `{xauth}`.
#[derive(Clone)]
pub struct AuthenticatedClient {
    client: ProxyClient,
    xauth: Secret,
    product_name: String,
    password: Secret,
}

impl AuthenticatedClient {
    /// Sends a GET request.
    ///
    /// # Errors
    /// The request failed.
    pub async fn get(&self, path: &str) -> Result<Bytes, ApiError> {
        let request = self.request(Method::GET, path);
        successful(send(request, Vec::new(), READ_TIMEOUT).await?)
    }

    /// Sends a GET request with a query.
    ///
    /// # Errors
    /// The request failed.
    pub async fn ask(&self, path: &str, query: &impl Serialize) -> Result<Bytes, ApiError> {
        let request = self.request(Method::GET, path).query(query).map_err(|_| ApiError::Body)?;
        successful(send(request, Vec::new(), READ_TIMEOUT).await?)
    }

    /// Sends a PUT request.
    ///
    /// # Errors
    /// The request failed.
    pub async fn put(&self, path: &str, body: Vec<u8>) -> Result<Bytes, ApiError> {
        successful(send(self.request(Method::PUT, path), body, WRITE_TIMEOUT).await?)
    }

    /// Fills slots with a numbered update. The two limits end the proxy's wait for requests in flight: after
    /// `cut_off_after` it closes their connections, because their server hangs, and after `give_up_after` the
    /// update fails.
    ///
    /// # Errors
    /// The request failed.
    pub async fn fill_in_order(
        &self,
        body: Vec<u8>,
        (epoch, sequence): (u64, u64),
        announcement: &Announcement,
        [cut_off_after, give_up_after]: [Option<Duration>; 2],
    ) -> Result<Bytes, ApiError> {
        let announcement = serde_json::to_string(announcement).map_err(|_| ApiError::Body)?;
        let request = self.request(Method::PUT, "fillslots/{xauth}");
        let request = request.insert_header((GENERATION_HEADER, announcement));
        let mut request = request.insert_header((UPDATE_HEADER, format!("{epoch}-{sequence}")));
        for (name, limit) in [(CUT_OFF_HEADER, cut_off_after), (GIVE_UP_HEADER, give_up_after)] {
            if let Some(limit) = limit {
                request = request.insert_header((name, limit.as_millis().to_string()));
            }
        }
        successful(send(request, body, WRITE_TIMEOUT).await?)
    }

    /// Sends a request whose body names other proxies.
    ///
    /// # Errors
    /// The request failed.
    pub async fn send_with_proof(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        proxies: &[String],
    ) -> Result<Bytes, ApiError> {
        let proof = fleet_proof(&self.product_name, &self.password, proxies);
        let request = self.request(method, path).insert_header((PROOF_HEADER, proof.expose()));
        successful(send(request, body, WRITE_TIMEOUT).await?)
    }

    /// Reads a page outside `/api/proxy/`. A codis-proxy does not have all of them.
    ///
    /// # Errors
    /// The request failed.
    pub async fn page(&self, path: &str, query: &[(&str, &str)]) -> Result<Bytes, ApiError> {
        let request = self.client.request(Method::GET, path);
        let request = request.query(&query).map_err(|_| ApiError::Body)?;
        let request = request.bearer_auth(self.xauth.expose());
        successful(send(request, Vec::new(), READ_TIMEOUT).await?)
    }

    fn request(&self, method: Method, path: &str) -> ClientRequest {
        let path = path.replace("{xauth}", self.xauth.expose());
        self.client
            .request(method, &format!("/api/proxy/{path}"))
            // The value 2 says that this program knows placement rules, including joins.
            .insert_header((crate::placement::KNOWS_RULES_HEADER, "2"))
    }
}

/// Notifies a dashboard of Keyway that the proxy with this admin address has ended its last request.
///
/// # Errors
/// The proxy may still be registered.
pub async fn sign_off(
    dashboard: &str,
    product_name: &str,
    admin_addr: &str,
    password: &Secret,
) -> Result<(), ApiError> {
    let xauth = dashboard_xauth(product_name);
    let url =
        url_of(dashboard, format!("/api/topom/proxy/offline/{}/{admin_addr}", xauth.expose()));
    let proof = fleet_proof(product_name, password, &[admin_addr.to_owned()]);
    let request = HttpClient::new(READ_TIMEOUT).request(Method::PUT, &url);
    let request = request.insert_header((PROOF_HEADER, proof.expose()));
    successful(send(request, Vec::new(), WRITE_TIMEOUT).await?).map(drop)
}

#[cfg(test)]
mod tests;
