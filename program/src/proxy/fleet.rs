//! Connects the mover to the proxies of the product, this proxy included, through their admin APIs.
//!
//! All proxies of a product share a password: `product_auth`, or `admin_auth` if that is set. Before each
//! request the client reads the token of the other proxy, because it changes with the proxy's addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use admin_api::client::{ApiError, AuthenticatedClient, ProxyClient, parse};
use admin_api::http::{HttpClient, Method};
use admin_api::moves::{Included, LockForm};
use admin_api::placement::{NO_RULES, PLACEMENT_PATH, PlacementReport};
use admin_api::readiness::ReadinessReport;
use admin_api::{SlotForm, SlotSet, slots};
use config::{Config, Secret};
use mover::{Asked, ControlError, Fleet, MoverState, ProxyControl};
use routing::placement::RuleSet;
use routing::slot_lock::{LockOrder, LockState};
use serde::Deserialize;
use tokio::time::timeout;
use web::Identity;

use crate::start::slots::KEY_SPACE;

/// The timeout for a connection to a proxy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for the renewal of a lease.
const RENEW_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason for a refusal if a proxy answers 404, and so does not know the path of a request.
const TOO_OLD: &str = "it runs an earlier version of Keyway, or Codis, and cannot take part in \
    the moves of this version: upgrade it first";

/// The proxies of the product, as the mover reaches them through their admin APIs. It cannot be
/// sent to another thread.
pub(crate) struct AdminFleet {
    http: HttpClient,
    product: Rc<Product>,
    own: Rc<HttpProxy>,
    own_addr: String,
}

/// What all proxies of a product share.
struct Product {
    name: String,
    password: Secret,
}

struct HttpProxy {
    client: ProxyClient,
    name: String,
    /// The xauth, which authenticates requests to the admin API. `None`: it is computed from the
    /// proxy's token before each request.
    xauth: Option<Secret>,
    product: Rc<Product>,
}

impl AdminFleet {
    /// The fleet of this proxy, whose admin server listens on `admin`.
    pub(crate) fn new(config: &Config, identity: &Identity, admin: SocketAddr) -> Self {
        let http = HttpClient::new(CONNECT_TIMEOUT);
        let password = config.admin_passwords().first().copied().cloned().unwrap_or_default();
        let product = Rc::new(Product { name: config.product_name.clone(), password });
        let own = HttpProxy {
            client: ProxyClient::new(
                HttpClient::for_itself(CONNECT_TIMEOUT),
                &reachable(admin).to_string(),
            ),
            name: "this proxy".to_owned(),
            xauth: identity.xauth().cloned(),
            product: Rc::clone(&product),
        };
        Self { http, product, own: Rc::new(own), own_addr: identity.model.admin_addr.clone() }
    }
}

/// The address at which this machine reaches its own listener.
fn reachable(listener: SocketAddr) -> SocketAddr {
    let ip = match listener.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listener.port())
}

impl Fleet for AdminFleet {
    fn own(&self) -> Rc<dyn ProxyControl> {
        Rc::clone(&self.own) as Rc<dyn ProxyControl>
    }

    fn own_addr(&self) -> String {
        self.own_addr.clone()
    }

    fn proxy(&self, addr: &str) -> Rc<dyn ProxyControl> {
        Rc::new(HttpProxy {
            client: ProxyClient::new(self.http.clone(), addr),
            name: format!("proxy {addr}"),
            xauth: None,
            product: Rc::clone(&self.product),
        })
    }
}

/// The part of the response about moves that the mover needs.
#[derive(Deserialize)]
struct MovesForm {
    has_state_dir: bool,
    moving: SlotSet,
    #[serde(default)]
    adopted: Vec<String>,
    #[serde(default)]
    lock_sequence: u64,
}

impl HttpProxy {
    async fn authenticated(&self) -> Result<AuthenticatedClient, ApiError> {
        let Product { name, password } = &*self.product;
        let client = self.client.clone();
        match &self.xauth {
            Some(xauth) => Ok(client.with_xauth(xauth.clone(), name, password)),
            None => client.authenticate(Some(name), password).await,
        }
    }
}

/// Distinguishes refused requests from those that may have had an effect.
fn control_error(error: ApiError) -> ControlError {
    match error {
        ApiError::Refused(cause) => ControlError::Refused(cause),
        ApiError::Status(404) => ControlError::Refused(TOO_OLD.to_owned()),
        _ if error.is_refusal() => ControlError::Refused(error.to_string()),
        _ => ControlError::Failed(error.to_string()),
    }
}

fn json(value: &impl serde::Serialize) -> Result<Vec<u8>, ControlError> {
    serde_json::to_vec(value).map_err(|error| ControlError::Refused(error.to_string()))
}

impl ProxyControl for HttpProxy {
    fn name(&self) -> &str {
        &self.name
    }

    fn fill(&self, slots: Vec<SlotForm>) -> Asked<'_, ()> {
        Box::pin(async move {
            let body = json(&slots)?;
            let client = self.authenticated().await.map_err(control_error)?;
            client.put("fillslots/{xauth}", body).await.map(drop).map_err(control_error)
        })
    }

    fn change_lock(&self, order: LockOrder, lock: LockForm) -> Asked<'_, LockState> {
        Box::pin(async move {
            let body = json(&lock)?;
            let path = format!("slots/lock/{}/{{xauth}}", order.name());
            let client = self.authenticated().await.map_err(control_error)?;
            let sent = client.send_with_proof(Method::PUT, &path, body, &lock.participants);
            let name: String = parse(&sent.await.map_err(control_error)?).map_err(control_error)?;
            let unknown = || ControlError::Failed(format!("unknown lock state `{name}`"));
            LockState::of_name(&name).ok_or_else(unknown)
        })
    }

    fn renew_lock(&self, id: String) -> Asked<'_, ()> {
        Box::pin(async move {
            let renewed = async {
                let client = self.authenticated().await?;
                client.put(&format!("slots/lease/{id}/{{xauth}}"), Vec::new()).await.map(drop)
            };
            let late = |_| ControlError::Failed(format!("no response within {RENEW_TIMEOUT:?}"));
            timeout(RENEW_TIMEOUT, renewed).await.map_err(late)?.map_err(control_error)
        })
    }

    fn include(&self, addr: &str) -> Asked<'_, Included> {
        let addr = addr.to_owned();
        Box::pin(async move {
            let path = format!("slots/include/{addr}/{{xauth}}");
            let client = self.authenticated().await.map_err(control_error)?;
            let proxies = [addr];
            let sent = client.send_with_proof(Method::PUT, &path, Vec::new(), &proxies).await;
            parse(&sent.map_err(control_error)?).map_err(control_error)
        })
    }

    fn slots(&self) -> Asked<'_, Vec<SlotForm>> {
        Box::pin(async move {
            let client = self.authenticated().await.map_err(control_error)?;
            let body = client.get("slots/{xauth}").await.map_err(control_error)?;
            slots::parse_request("slots", &body, KEY_SPACE)
                .map_err(|error| ControlError::Failed(error.to_string()))
        })
    }

    fn readiness(&self) -> Asked<'_, ReadinessReport> {
        Box::pin(async move {
            let client = self.authenticated().await.map_err(control_error)?;
            ReadinessReport::read(&client).await.map_err(control_error)
        })
    }

    fn placement(&self) -> Asked<'_, PlacementReport> {
        Box::pin(async move {
            let client = self.authenticated().await.map_err(control_error)?;
            client.get(PLACEMENT_PATH).await.and_then(|body| parse(&body)).map_err(|error| {
                match error {
                    ApiError::Status(404) => ControlError::Refused(NO_RULES.to_owned()),
                    error => control_error(error),
                }
            })
        })
    }

    fn set_placement(&self, rules: RuleSet) -> Asked<'_, ()> {
        Box::pin(async move {
            let client = self.authenticated().await.map_err(control_error)?;
            client.put(PLACEMENT_PATH, json(&rules)?).await.map(drop).map_err(control_error)
        })
    }

    fn mover(&self) -> Asked<'_, MoverState> {
        Box::pin(async move {
            let client = self.authenticated().await.map_err(control_error)?;
            let body = client.get("slots/moves/{xauth}").await.map_err(|error| match error {
                ApiError::Status(404) => {
                    let text = "it does not support slot migrations by other proxies";
                    ControlError::Refused(text.to_owned())
                }
                error => control_error(error),
            })?;
            let MovesForm { has_state_dir, moving, adopted, lock_sequence } =
                parse(&body).map_err(control_error)?;
            Ok(MoverState { keeps_slots: has_state_dir, moving, adopted, lock_sequence })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A gateway in front of a proxy can answer 504 after the proxy has made the change.
    #[test]
    fn only_a_client_error_counts_as_a_refusal() {
        assert!(matches!(control_error(ApiError::Status(403)), ControlError::Refused(_)));
        assert!(matches!(control_error(ApiError::Status(504)), ControlError::Failed(_)));
    }

    #[test]
    fn an_unspecified_address_is_reached_on_the_loopback() {
        let check = |listener: &str, expected: &str| {
            assert_eq!(reachable(listener.parse().unwrap()).to_string(), expected);
        };
        check("0.0.0.0:1", "127.0.0.1:1");
        check("[::]:1", "[::1]:1");
        check("10.0.0.7:1", "10.0.0.7:1");
    }
}
