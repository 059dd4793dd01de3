//! The HTTP API of a dashboard. Errors name the dashboard.
//!
//! Bounds: [`CONNECT_TIMEOUT`] and [`RESPONSE_TIMEOUT`] for each dashboard; [`ELECTION_TIME`].

use std::time::Duration;

use admin_api::auth::THROTTLED_TEXT;
use admin_api::client::{ApiError, successful};
use admin_api::http::url_of;
use admin_api::http::{HttpClient, HttpError, Method, Response, send};
use admin_api::moves::{SCRIPTS_ADVICE, SCRIPTS_RISK};
use admin_api::product::{ProductReport, WARNING_PREFIX, WARNING_SECONDS};
use anyhow::{Context as _, Result};
use dashboard::Order;
use routing::BackendAddr;
use tokio::time::{Instant, sleep};

use crate::admin::error::RequestError;
use crate::commands::slots::{Accepted, confirming, warn};

/// The status of requests without a valid user.
const STATUS_UNAUTHORIZED: u16 = 401;

/// The words with which the JSON parser of a dashboard refuses an order that its version lacks.
const UNKNOWN_ORDER: &str = "unknown variant";

const SIGN_IN: &str = "sign in with KEYWAY_LOGIN=USER:PASSWORD";
const NO_DASHBOARD: &str = "this command needs a dashboard, see --dashboard and docs/setups.md";

/// The timeout for name lookup and connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for a response. An order waits for proxies.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the dashboards may be without a leader after the leader has shut down cleanly.
const ELECTION_TIME: Duration = Duration::from_secs(5);

/// A client for the HTTP API of a dashboard.
pub(crate) struct Client<'a> {
    http: HttpClient,
    pub(super) addr: &'a BackendAddr,
    /// Further dashboards of the product. They get the requests that do not reach the first one.
    others: &'a [BackendAddr],
    /// The login, as `user:password`.
    login: Option<&'a str>,
    /// The flag that confirms a risk for keys, and whether it is given.
    confirmation: Option<(&'static str, bool)>,
}

impl<'a> Client<'a> {
    pub(crate) fn new(addr: &'a BackendAddr, login: Option<&'a str>) -> Self {
        Self {
            http: HttpClient::new(CONNECT_TIMEOUT),
            addr,
            others: &[],
            login,
            confirmation: None,
        }
    }

    pub(crate) fn with_others(self, others: &'a [BackendAddr]) -> Self {
        Self { others, ..self }
    }

    pub(crate) fn with_confirmation(self, confirmation: Option<(&'static str, bool)>) -> Self {
        Self { confirmation, ..self }
    }

    pub(crate) async fn product(&self) -> Result<ProductReport> {
        let body = self.request(Method::GET, "/api/keyway/product", &[], Vec::new()).await?;
        admin_api::from_json(&body).with_context(|| format!("read the response of {}", self.addr))
    }

    /// Like [`Self::product`], for a command that outlasts a change of the leader, during which
    /// dashboards refuse requests.
    pub(super) async fn next_product(&self) -> Result<ProductReport> {
        let deadline = Instant::now() + ELECTION_TIME;
        loop {
            match self.product().await {
                Err(error)
                    if Instant::now() < deadline
                        && RequestError::refusal_of(&error).is_some()
                        && !matches!(error.downcast_ref(), Some(RequestError::Unauthorized(_))) =>
                {
                    sleep(ELECTION_TIME / 20).await;
                }
                result => return result,
            }
        }
    }

    /// Sends an order and returns the response.
    pub(crate) async fn order(&self, order: &Order) -> Result<String> {
        let body = order.to_request().context("write the request")?;
        let is_confirmed = self.confirmation.is_some_and(|(_, is_given)| is_given);
        let query: &[_] = if is_confirmed { &[("confirm", "true")] } else { &[] };
        self.request(Method::POST, "/api/keyway/orders", query, body).await
    }

    /// Sends an order that may have warnings, or start migrations. With `is_confirmed`, it also
    /// applies if clients use scripts.
    pub(super) async fn migration_order(
        &self,
        order: &Order,
        is_confirmed: bool,
    ) -> Result<String> {
        let send = async |accepted: Accepted| {
            let mut order = order.clone();
            if let Some(allow) = order.allowed_mut() {
                allow.scripts = accepted.scripts;
            }
            self.order(&order).await.map_err(|error| {
                let text = RequestError::refusal_of(&error).unwrap_or_default();
                // `rebalance` starts with `--yes`, so it has another flag for a loss of data.
                match self.confirmation {
                    Some((flag, false)) if text.contains(SCRIPTS_RISK) => RequestError::Refused(
                        text.replace(SCRIPTS_ADVICE, &SCRIPTS_ADVICE.replace("--yes", flag)),
                    )
                    .into(),
                    _ => error,
                }
            })
        };
        let response = confirming(is_confirmed, send).await?;
        let checks_servers = matches!(
            order,
            Order::Promote { .. }
                | Order::AddServer { .. }
                | Order::AddReplica { .. }
                | Order::AddServers { .. }
                | Order::SetDurability { .. }
        );
        // `allowed_mut` returns `Some` exactly for the orders that can start migrations.
        if checks_servers || order.clone().allowed_mut().is_some() {
            self.show_warning().await;
        }
        Ok(response)
    }

    /// Sends an order whose result is a text.
    pub(super) async fn text_of(&self, order: &Order) -> Result<String> {
        let body = self.migration_order(order, false).await?;
        admin_api::from_json(&body).with_context(|| format!("read the response of {}", self.addr))
    }

    /// Shows the warnings about the order that was just accepted. The order runs even if the events cannot be
    /// read, so that error is ignored.
    async fn show_warning(&self) {
        let events = self.product().await.map(|product| product.events).unwrap_or_default();
        let Some(newest) = events.first() else { return };
        let recent = events
            .iter()
            .take_while(|event| newest.time.saturating_sub(event.time) <= WARNING_SECONDS);
        recent.filter_map(|event| event.action.strip_prefix(WARNING_PREFIX)).for_each(warn);
    }

    /// Sends a request to the first dashboard, and to the next one as long as the error is
    /// [`RequestError::Failed`]. Returns the body of the response.
    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<String> {
        let mut result =
            self.request_at(self.addr, method.clone(), path, query, body.clone()).await;
        for addr in self.others.iter().filter(|addr| *addr != self.addr) {
            if let Err(error) = &result
                && matches!(error.downcast_ref(), Some(RequestError::Failed(_)))
            {
                result = self.request_at(addr, method.clone(), path, query, body.clone()).await;
            }
        }
        result
    }

    async fn request_at(
        &self,
        addr: &BackendAddr,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<String> {
        let is_change = method != Method::GET;
        let request = self.http.request(method, &url_of(addr, path));
        let mut request = request.query(&query).context("write the request")?;
        if let Some(login) = self.login {
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            request = request.basic_auth(user, password);
        }
        let response = send(request, body, RESPONSE_TIMEOUT).await.map_err(Into::into);
        let [is_unconfirmed, is_busy] = ["Confirm", "Busy"]
            .map(|mark| response.as_ref().is_ok_and(|response| has_mark(response, mark)));
        let flag = if is_unconfirmed { self.confirmation.map(|(flag, _)| flag) } else { None };
        let is_throttled = response.as_ref().is_ok_and(|response| {
            response.body.trim_ascii_end().ends_with(THROTTLED_TEXT.as_bytes())
        });
        let has_hash = self.login.is_some_and(|login| login.contains(config::HASH_PREFIX));
        let body = response.and_then(successful).map_err(|error| {
            let text = match (&error, flag) {
                (ApiError::Status(STATUS_UNAUTHORIZED), _) if is_throttled => {
                    format!("{addr}: 401, {THROTTLED_TEXT}")
                }
                (ApiError::Status(STATUS_UNAUTHORIZED), _) if has_hash => {
                    format!("{addr}: 401, a hash is no password: {SIGN_IN}")
                }
                (ApiError::Status(STATUS_UNAUTHORIZED), _) => {
                    format!("{addr}: 401, {SIGN_IN}")
                }
                (ApiError::Http(HttpError::Connect(_)), _) => {
                    format!("{addr}: {error}; {NO_DASHBOARD}")
                }
                (_, Some(flag)) => {
                    format!("{addr}: {error}. To accept this, repeat the command with {flag}")
                }
                (_, None) => format!("{addr}: {error}"),
            };
            if is_unconfirmed {
                RequestError::Unconfirmed(text)
            } else if is_busy || text.ends_with(dashboard::product::LATER) {
                // The text is checked as well, because the field `Busy` is missing in refusals of
                // 0.3.0, and in those for offline slots.
                RequestError::Busy(text)
            } else if matches!(error, ApiError::Status(STATUS_UNAUTHORIZED)) {
                RequestError::Unauthorized(text)
            } else if error.is_refusal() && text.contains(UNKNOWN_ORDER) {
                RequestError::UnknownOrder(text)
            } else {
                RequestError::new(&error, text, is_change)
            }
        })?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }
}

/// Whether a field of a refusal is true.
fn has_mark(response: &Response, field: &str) -> bool {
    let body = serde_json::from_slice::<serde_json::Value>(&response.body);
    body.is_ok_and(|body| body.get(field).is_some_and(|mark| mark == true))
}
