//! Who may use the dashboard.
//!
//! | setting `users` | access                                                                          |
//! |-----------------|---------------------------------------------------------------------------------|
//! | empty           | everyone who can connect                                                        |
//! | some            | signed-in users; viewers may only read                                          |
//!
//! Browsers and `keyway admin` sign in with HTTP basic authentication. These requests need no user:
//!
//! * health checks, and the model, which proxies read before they register;
//! * the registration of proxies, which prove that they have the password of the product. Anyone else could take the
//!   place of a proxy and receive its xauth;
//! * the questions of the leading dashboard, which prove the same;
//! * with `codis_tools`, the API of Codis: its tools cannot sign in.

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{AUTHORIZATION, HeaderName, WWW_AUTHENTICATE};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse, web};
use admin_api::auth::{PROOF_HEADER, fleet_proof};
use admin_api::liveness::LIVENESS_PATH;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use config::{User, UserRole};

use super::DashboardAdmin;
use crate::reply::Refusal;
use crate::security::{guess, header, log_refusal};

const OPEN_PATHS: [&str; 4] = ["/healthz", "/readyz", "/api/topom/model", LIVENESS_PATH];
const REGISTRATION: [&str; 2] = ["/api/topom/proxy/online/", "/api/topom/proxy/offline/"];
const CODIS_API: [&str; 2] = ["/api/topom/", "/topom/"];
const CODIS_OVERVIEW: &str = "/topom";

/// The name of the user who has signed in.
#[derive(Clone)]
pub(super) struct SignedIn(pub(super) String);

/// Refuses requests without a user, and changes by viewers.
///
/// # Errors
/// Those of the request itself.
pub(super) async fn check(
    request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<BoxBody>, actix_web::Error> {
    let http = request.request();
    if let Some(admin) = http.app_data::<web::Data<DashboardAdmin>>().cloned() {
        match permission(http, &admin) {
            Ok(Some(name)) => {
                http.extensions_mut().insert(SignedIn(name));
            }
            Ok(None) => {}
            Err(response) => return Ok(request.into_response(*response)),
        }
    }
    next.call(request).await.map(ServiceResponse::map_into_boxed_body)
}

/// The name of the user; `None` if none is needed.
fn permission(
    request: &HttpRequest,
    admin: &DashboardAdmin,
) -> Result<Option<String>, Box<HttpResponse>> {
    let path = request.path();
    let is_open = admin.users.is_empty()
        || OPEN_PATHS.contains(&path)
        || is_registration(request, admin)
        || (admin.has_codis_tools && is_codis_api(path));
    if is_open {
        return Ok(None);
    }
    let user =
        credentials(request).and_then(|(name, password)| find(request, admin, &name, &password));
    let Some(user) = user else {
        log_refusal(request, &admin.log, "sign-in", &Refusal::new("wrong user or password"));
        let text = "401 sign in with the name and the password of a user\n";
        let challenge = (WWW_AUTHENTICATE, "Basic realm=\"Keyway\", charset=\"UTF-8\"");
        let response =
            HttpResponse::build(StatusCode::UNAUTHORIZED).insert_header(challenge).body(text);
        return Err(Box::new(response));
    };
    let is_reading = matches!(*request.method(), Method::GET | Method::HEAD);
    if user.role == UserRole::Viewer && !is_reading {
        let text = format!("the user `{}` may only read", user.name);
        return Err(Box::new(actix_web::ResponseError::error_response(&Refusal::new(text))));
    }
    Ok(Some(user.name.clone()))
}

/// Whether a path belongs to the API of Codis.
fn is_codis_api(path: &str) -> bool {
    path == CODIS_OVERVIEW || CODIS_API.iter().any(|prefix| path.starts_with(prefix))
}

/// Whether a proxy with the password of the product registers or signs off.
fn is_registration(request: &HttpRequest, admin: &DashboardAdmin) -> bool {
    let rest = REGISTRATION.iter().find_map(|prefix| request.path().strip_prefix(prefix));
    let Some(rest) = rest else { return false };
    let addr = rest.rsplit('/').next().unwrap_or_default().to_owned();
    let proof = fleet_proof(&admin.model.product_name, &admin.proxy_password, &[addr]);
    let given = header(request, HeaderName::from_static(PROOF_HEADER)).unwrap_or_default();
    guess(request, || proof.matches(given.as_bytes())) == Some(true)
}

/// Wrong passwords are limited for each address.
fn find<'a>(
    request: &HttpRequest,
    admin: &'a DashboardAdmin,
    name: &str,
    password: &str,
) -> Option<&'a User> {
    let user = admin.users.iter().find(|user| user.name == name);
    let is_right = || user.is_some_and(|user| user.password.matches(password.as_bytes()));
    user.filter(|_| guess(request, is_right) == Some(true))
}

/// The name and the password of basic authentication.
fn credentials(request: &HttpRequest) -> Option<(String, String)> {
    let (scheme, encoded) = header(request, AUTHORIZATION)?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}
