//! Access control.
//!
//! | route                         | access                                                         |
//! |-------------------------------|----------------------------------------------------------------|
//! | routes with an xauth          | callers that have `admin_auth` or `product_auth`               |
//! | names of keys, and requests   | with `admin_auth` or `admin_read_token`, callers that send the |
//! |                               | token, a password or the xauth in `Authorization`              |
//! | other routes                  | with `admin_read_token`, callers that send such a secret       |
//! | setloglevel                   | like other routes, because its tools have no password          |
//! | model, healthz, readyz        | all clients: dashboards and supervisors have no token yet      |
//!
//! Web pages of other sites have no access, see [`crate::shared::foreign_pages`].
//!
//! Responses and log lines contain neither secrets nor URLs, which may contain an xauth.

use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use actix_web::http::StatusCode;
use actix_web::http::header::{AUTHORIZATION, HeaderName, WWW_AUTHENTICATE};
use actix_web::{HttpRequest, HttpResponse, web};
use admin_api::auth::{PROOF_HEADER, fleet_proof, proxy_xauth};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use slog::{Logger, info, warn};

use crate::proxy::admin::Admin;
use crate::shared::audit;
use crate::shared::reply;
use crate::shared::reply::Refusal;
use crate::shared::server::ConnectionState;
use crate::shared::throttle::{LineLimit, Throttle};

/// The value of a header; `?` if it is not text.
pub(crate) fn header(request: &HttpRequest, name: HeaderName) -> Option<&str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or("?"))
}

/// Checks the xauth and logs refusals.
pub(crate) fn check_xauth(request: &HttpRequest, admin: &Admin) -> Result<(), Refusal> {
    let checked = verify_xauth(request, admin);
    if let Err(refusal) = &checked {
        log_refusal(request, &admin.log, "GET", refusal);
    }
    checked
}

/// Whether a proxy that shuts down accepts a request: the updates of its dashboard until its last reply has left, and the
/// queries also while it signs off.
fn is_needed_to_stop(request: &HttpRequest, admin: &Admin) -> bool {
    let registration = &admin.registration;
    if request.method().is_safe() {
        return registration.is_finishing() || registration.has_ended();
    }
    // The part after `/api/proxy/`. The leading slash makes an empty first part.
    let route = request.path().split('/').nth(3);
    registration.is_finishing() && matches!(route, Some("fillslots" | "primaries" | "lease"))
}

/// Checks the xauth.
pub(crate) fn verify_xauth(request: &HttpRequest, admin: &Admin) -> Result<(), Refusal> {
    if admin.shared.lifecycle.is_closed() && !is_needed_to_stop(request, admin) {
        return Err(Refusal::new("use of closed proxy"));
    }
    let given = match request.match_info().get("xauth") {
        None | Some("") => {
            return Err(Refusal::new("missing xauth, please check product name & auth"));
        }
        Some(given) => given,
    };
    match guess(request, || is_xauth(admin, given)) {
        Some(true) => {
            trust(request);
            Ok(())
        }
        Some(false) if is_for_empty_password(admin, given) => Err(Refusal::new(format!(
            "invalid xauth, please check product name & auth: it was computed from an empty \
             password, but this proxy has `{}`",
            config::setting_names().admin_password
        ))),
        Some(false) => Err(Refusal::new("invalid xauth, please check product name & auth")),
        None => Err(Refusal::new(
            "too many wrong passwords from this address: try again in some seconds",
        )),
    }
}

/// Checks the proof of the password in a request that names other proxies.
pub(crate) fn check_fleet_proof(
    request: &HttpRequest,
    admin: &Admin,
    proxies: &[String],
) -> Result<(), Refusal> {
    let config = &admin.shared.settings.config;
    if proxies.is_empty() || config.is_admin_open() {
        return Ok(());
    }
    let given = header(request, HeaderName::from_static(PROOF_HEADER)).unwrap_or_default();
    let is_proof =
        |password| fleet_proof(&config.product_name, password, proxies).matches(given.as_bytes());
    if guess(request, || config.admin_passwords().into_iter().any(is_proof)) == Some(true) {
        return Ok(());
    }
    Err(Refusal::new(
        "a request that names other proxies needs the header `Keyway-Proof`, which is computed \
         from the password: use `keyway admin slots move`, or see docs/reference/admin-api.md",
    ))
}

fn is_xauth(admin: &Admin, given: &str) -> bool {
    // All xauths are compared, so the time does not show which one matches.
    admin.identity.xauths.iter().filter(|xauth| xauth.matches(given.as_bytes())).count() > 0
}

/// Whether an xauth was computed from an empty password although `admin_auth` is set, as a codis-dashboard
/// without `product_auth` does.
fn is_for_empty_password(admin: &Admin, given: &str) -> bool {
    let model = &admin.identity.model;
    let no_password = config::Secret::default();
    !admin.shared.settings.config.admin_auth.is_empty()
        && proxy_xauth(&model.product_name, &no_password, &model.token).matches(given.as_bytes())
}

/// Compares a secret with rate limiting. `None` after too many wrong secrets from the same address.
pub(crate) fn guess(request: &HttpRequest, is_right: impl FnOnce() -> bool) -> Option<bool> {
    let is_right = may_guess(request).then(is_right);
    note_guess(request, is_right);
    is_right
}

/// Whether a secret of this request may be compared.
pub(crate) fn may_guess(request: &HttpRequest) -> bool {
    let connection = request.conn_data::<Rc<ConnectionState>>();
    connection.is_some_and(|connection| connection.is_trusted.get())
        || throttle(request).is_none_or(|throttle| throttle.may_guess(ip_of(request)))
}

/// Records whether a secret was right. `None`: it was not compared.
pub(crate) fn note_guess(request: &HttpRequest, is_right: Option<bool>) {
    audit::note(request, |notes| {
        notes.is_verified = is_right == Some(true);
        notes.has_wrong_secret |= !notes.is_verified;
    });
    if let (Some(false), Some(throttle)) = (is_right, throttle(request)) {
        throttle.note_wrong(ip_of(request));
    }
}

fn ip_of(request: &HttpRequest) -> IpAddr {
    request.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.ip())
}

/// Exempts a connection from the rate limit, because its client has sent a valid xauth.
fn trust(request: &HttpRequest) {
    audit::note(request, |notes| "admin".clone_into(&mut notes.user));
    if let Some(connection) = request.conn_data::<Rc<ConnectionState>>() {
        connection.is_trusted.set(true);
    }
}

fn throttle(request: &HttpRequest) -> Option<&Throttle> {
    request.app_data::<web::Data<Throttle>>().map(|throttle| throttle.get_ref())
}

/// Whether the caller may read counters, settings and slots.
pub(crate) fn may_read(request: &HttpRequest, admin: &Admin) -> bool {
    admin.shared.settings.config.admin_read_token.is_empty() || is_reader(request, admin)
}

/// Whether the caller may also see the names of keys, single requests and their clients.
pub(crate) fn may_see_keys(request: &HttpRequest, admin: &Admin) -> bool {
    !admin.shared.settings.config.protects_key_names() || is_reader(request, admin)
}

/// Whether the request has the read token, a password or an xauth: as a bearer token, or as the password of a login.
fn is_reader(request: &HttpRequest, admin: &Admin) -> bool {
    let bearer = authorization(request, "bearer").map(str::to_owned);
    let Some(given) = bearer.or_else(|| Some(credentials(request)?.1)) else { return false };
    let config = &admin.shared.settings.config;
    let secrets = config.reader_secrets().into_iter();
    let matching = secrets.filter(|secret| !secret.is_empty() && secret.matches(given.as_bytes()));
    guess(request, || matching.count() > 0 || is_xauth(admin, &given)) == Some(true)
}

/// The rest of the header `Authorization`, if it has this scheme.
pub(crate) fn authorization<'r>(request: &'r HttpRequest, scheme: &str) -> Option<&'r str> {
    let (given, rest) = header(request, AUTHORIZATION)?.split_once(' ')?;
    given.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}

/// The name and the password of basic authentication.
pub(crate) fn credentials(request: &HttpRequest) -> Option<(String, String)> {
    let text =
        String::from_utf8(BASE64_STANDARD.decode(authorization(request, "basic")?).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// The response for readers without a token.
pub(crate) fn unauthorized() -> HttpResponse {
    let text = "401 this route needs the header `Authorization: Bearer <admin_read_token>`; \
                the admin password is also accepted as the token\n";
    let mut response = reply::text(StatusCode::UNAUTHORIZED, text);
    let challenge = actix_web::http::header::HeaderValue::from_static("Bearer");
    response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    response
}

/// Logs an accepted command.
pub(crate) fn log_command(request: &HttpRequest, log: &Logger, command: &str) {
    if throttle(request).is_none_or(|throttle| may_log(throttle.commands(), log)) {
        info!(log, "admin request accepted"; "request" => command, "from" => caller(request));
    }
}

/// Logs a refused request, with rate limiting.
pub(crate) fn log_refusal(request: &HttpRequest, log: &Logger, what: &str, reason: &Refusal) {
    if throttle(request).is_none_or(|throttle| may_log(throttle.refusals(), log)) {
        info!(log, "admin request refused"; "request" => what, "from" => caller(request),
            "reason" => %reason);
    }
}

fn may_log(limit: &LineLimit, log: &Logger) -> bool {
    let omitted = limit.admit();
    if let Some(lines @ 1..) = omitted {
        warn!(log, "too many admin requests, some were not logged"; "requests" => lines);
    }
    omitted.is_some()
}

/// The address of the caller, and the address that an HTTP proxy has forwarded.
fn caller(request: &HttpRequest) -> String {
    let peer = request.peer_addr().map_or_else(String::new, |peer| peer.to_string());
    let forwarded_for = ["x-real-ip", "x-forwarded-for"].into_iter().find_map(|name| {
        // Only the last address of a list was written by the nearest HTTP proxy.
        let value = header(request, HeaderName::from_static(name))?;
        value.rsplit(',').next()?.trim().parse::<IpAddr>().ok()
    });
    match forwarded_for {
        Some(addr) => format!("{peer} for {addr}"),
        None => peer,
    }
}
