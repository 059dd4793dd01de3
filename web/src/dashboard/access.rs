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
//! * the questions of the leading dashboard, which also prove that they have that password;
//! * the metrics, with `admin_read_token`;
//! * with `codis_tools`, the API of Codis: its tools cannot sign in.

use std::time::Duration;

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{AUTHORIZATION, HeaderName, WWW_AUTHENTICATE};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse, web};
use admin_api::auth::{PROOF_HEADER, THROTTLED_TEXT, fleet_proof};
use admin_api::liveness::LIVENESS_PATH;
use config::{Secret, User, UserRole};
use tokio::time::sleep;

use super::DashboardAdmin;
use super::passwords::Passwords;
use crate::shared::audit;
use crate::shared::body::read;
use crate::shared::reply::Refusal;
use crate::shared::security::{
    authorization, credentials, guess, header, log_refusal, may_guess, note_guess,
};

const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(250);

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
/// The handler of the request fails.
pub(super) async fn check(
    mut request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<BoxBody>, actix_web::Error> {
    let admin = request.app_data::<web::Data<DashboardAdmin>>().cloned();
    if let Some(admin) = admin.filter(|admin| !needs_no_user(request.request(), admin)) {
        let Some(user) = signed_in(request.request(), &admin).await else {
            // Browsers and `keyway admin` first ask without a login. Such a request is not an attempt to sign
            // in.
            if request.headers().contains_key(AUTHORIZATION) {
                let refusal = Refusal::new("wrong user or password");
                log_refusal(request.request(), &admin.log, "sign-in", &refusal);
            }
            let text = if may_guess(request.request()) {
                "401 sign in with the name and the password of a user\n".to_owned()
            } else {
                format!("401 {THROTTLED_TEXT}\n")
            };
            let challenge = (WWW_AUTHENTICATE, "Basic realm=\"Keyway\", charset=\"UTF-8\"");
            let response =
                HttpResponse::build(StatusCode::UNAUTHORIZED).insert_header(challenge).body(text);
            return Ok(request.into_response(response));
        };
        if user.role == UserRole::Viewer && !matches!(*request.method(), Method::GET | Method::HEAD)
        {
            let refusal = Refusal::new(format!("the user `{}` may only read", user.name));
            log_refusal(request.request(), &admin.log, "change", &refusal);
            // Parsing the order notes it for the audit log, which then shows what the viewer has
            // requested. The result is not needed.
            let body = request.extract::<web::Payload>().await?;
            let body = read(request.request(), body).await;
            let _ = body.and_then(|body| super::orders::parse(request.request(), &body));
            return Ok(request.error_response(refusal));
        }
        request.extensions_mut().insert(SignedIn(user.name.clone()));
    }
    next.call(request).await.map(ServiceResponse::map_into_boxed_body)
}

/// The role of the user who has signed in. `None`: nobody has signed in.
pub(super) fn role_of(request: &HttpRequest, admin: &DashboardAdmin) -> Option<UserRole> {
    let extensions = request.extensions();
    let SignedIn(name) = extensions.get()?;
    admin.users.iter().find(|user| user.name == *name).map(|user| user.role)
}

/// Whether a request needs no user.
fn needs_no_user(request: &HttpRequest, admin: &DashboardAdmin) -> bool {
    let path = request.path();
    admin.users.is_empty()
        || OPEN_PATHS.contains(&path)
        || is_registration(request, admin)
        || is_scrape(request, admin)
        || (admin.has_codis_tools && is_codis_api(path))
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
    let addrs = [addr];
    let proof = |password: &Secret| fleet_proof(&admin.model.product_name, password, &addrs);
    let given = header(request, HeaderName::from_static(PROOF_HEADER)).unwrap_or_default();
    guess(request, || admin.secrets.is_proxy_proof(given, proof)) == Some(true)
}

/// Whether Prometheus reads the metrics with its token.
fn is_scrape(request: &HttpRequest, admin: &DashboardAdmin) -> bool {
    let Some(token) = authorization(request, "bearer") else { return false };
    request.path() == "/metrics"
        && guess(request, || admin.secrets.is_read_token(token)) == Some(true)
}

/// The user whose name and password the request has sent. Wrong passwords are limited for each address, and
/// answered late.
async fn signed_in<'a>(request: &HttpRequest, admin: &'a DashboardAdmin) -> Option<&'a User> {
    let (name, password) = credentials(request)?;
    audit::note(request, |notes| notes.user.clone_from(&name));
    let passwords = match request.app_data::<web::Data<Passwords>>() {
        Some(passwords) if may_guess(request) => passwords,
        _ => {
            note_guess(request, None);
            return None;
        }
    };
    let user = admin.users.iter().find(|user| user.name == name);
    let is_valid = user.is_some_and(|user| admin.secrets.is_second_login(user, &password))
        || passwords.is_valid(&admin.users, &name, &password, || may_guess(request)).await;
    note_guess(request, Some(is_valid));
    if !is_valid {
        sleep(WRONG_PASSWORD_DELAY).await;
    }
    if is_valid { user } else { None }
}
