//! Requests to a dashboard of Codis: put this proxy online.
//!
//! ```text
//! proxy                                   dashboard
//!   GET /api/topom/model              ->
//!       <- the name of its product
//!   PUT /api/topom/proxy/online/X/A   ->
//!       <- model, xping, fillslots, start, sentinels (requests to the admin API of this proxy, A)
//!       <- 200
//! ```
//!
//! X is the xauth of dashboards, which contains no password. The dashboard sends its requests before it
//! responds, so the admin server of this proxy must already run.

use std::time::Duration;

use config::Secret;
use serde::Deserialize;
use thiserror::Error;

use crate::auth::{PROOF_HEADER, dashboard_xauth, fleet_proof};
use crate::client::{ApiError, parse, successful};
use crate::http::url_of;
use crate::http::{HttpClient, Method, excerpt, send};

/// The timeout for a connection to a dashboard.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for requests that the dashboard answers at once.
const MODEL_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for putting a proxy online: the dashboard's own timeout for a proxy.
const ONLINE_TIMEOUT: Duration = Duration::from_secs(60);

const STATUS_OK: u16 = 200;

/// The reason why a dashboard did not put the proxy online.
#[derive(Debug, Error)]
pub enum OnlineError {
    /// The dashboard manages another product. Retrying is useless.
    #[error(
        "the dashboard at `{dashboard}` manages product `{theirs}`, this proxy belongs to `{ours}`"
    )]
    OtherProduct {
        /// The address of the dashboard.
        dashboard: String,
        /// Its product.
        theirs: String,
        /// The product of this proxy.
        ours: String,
    },
    /// The request failed. A retry may succeed.
    #[error("the dashboard at `{dashboard}`: {error}")]
    Failed {
        /// The address of the dashboard.
        dashboard: String,
        /// The reason.
        error: ApiError,
    },
}

/// The description of a dashboard.
#[derive(Deserialize)]
struct DashboardModel {
    product_name: String,
}

/// Makes a dashboard put the proxy with this admin address online. The password proves that the proxy belongs to the
/// product, for a dashboard with users.
///
/// # Errors
/// The proxy is not online.
pub async fn bring_online(
    dashboard: &str,
    product_name: &str,
    admin_addr: &str,
    password: &Secret,
) -> Result<(), OnlineError> {
    let failed = |error| OnlineError::Failed { dashboard: dashboard.to_owned(), error };
    let http = HttpClient::new(CONNECT_TIMEOUT);
    let request = http.request(Method::GET, &url_of(dashboard, "/api/topom/model"));
    let response = send(request, Vec::new(), MODEL_TIMEOUT).await;
    let body = response.map_err(ApiError::from).and_then(successful).map_err(failed)?;
    let model: DashboardModel = parse(&body).map_err(failed)?;
    if model.product_name != product_name {
        return Err(OnlineError::OtherProduct {
            dashboard: dashboard.to_owned(),
            theirs: excerpt(&model.product_name),
            ours: product_name.to_owned(),
        });
    }
    let xauth = dashboard_xauth(product_name);
    let path = format!("/api/topom/proxy/online/{}/{admin_addr}", xauth.expose());
    let request = http.request(Method::PUT, &url_of(dashboard, path));
    let proof = fleet_proof(product_name, password, &[admin_addr.to_owned()]);
    let request = request.insert_header((PROOF_HEADER, proof.expose()));
    let response = send(request, Vec::new(), ONLINE_TIMEOUT).await;
    response.map_err(ApiError::from).and_then(successful).map_err(failed).map(drop)
}

/// Requests the dashboard of Codis 2.0 to put the proxy in `body` online.
///
/// # Errors
/// The dashboard did not accept the request.
pub async fn request_online(dashboard: &str, body: Vec<u8>) -> Result<(), OnlineError> {
    let failed = |error| OnlineError::Failed { dashboard: dashboard.to_owned(), error };
    let http = HttpClient::new(CONNECT_TIMEOUT);
    let request = http.request(Method::POST, &url_of(dashboard, "/api/proxy"));
    let response =
        send(request, body, MODEL_TIMEOUT).await.map_err(|error| failed(error.into()))?;
    if response.status == STATUS_OK {
        return Ok(());
    }
    // Unlike newer dashboards, that of Codis 2.0 refuses with plain text, and uses other statuses.
    let text = excerpt(&String::from_utf8_lossy(&response.body));
    Err(failed(ApiError::Refused(format!("status {}: {text}", response.status))))
}
