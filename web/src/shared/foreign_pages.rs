//! Refuses requests from web pages of other sites, even if they come from the browser of an operator.
//!
//! * `Host` must be a name of this server ([`crate::shared::hosts`]), except for [`OPEN_PATHS`]: these contain no
//!   secrets, and monitoring systems use various names;
//! * requests that change something must not come from a page of another origin. For GET requests this is
//!   not necessary: browsers do not pass the response to the page.

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::{HOST, HeaderName, ORIGIN, USER_AGENT};
use actix_web::middleware::Next;
use actix_web::{HttpRequest, web};
use admin_api::http::excerpt;
use slog::Logger;

use crate::shared::hosts::HostNames;
use crate::shared::reply::Refusal;
use crate::shared::security::{header, log_refusal};

/// Paths that are served under every host name, as are the files of the live page.
const OPEN_PATHS: [&str; 4] = ["/", "/healthz", "/readyz", "/metrics"];

/// The path of the files of the live page.
const PAGE_FILES: &str = "/page/";

/// The only GET route that changes something.
const SET_LOG_LEVEL: &str = "/setloglevel";

/// The path of routes with an xauth. Here, even GET requests of other sites are refused: a page
/// could send wrong xauths until the address of the operator is throttled.
const API: &str = "/api/proxy/";

/// The beginning of the query of all requests of codis-fe.
const CODIS_FE_QUERY: &str = "forward=";

/// Browsers send this header only to loopback addresses and over TLS.
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The prefix of the user agent of all browsers.
const BROWSER: &str = "Mozilla/";

/// The host names of a server, and its log.
pub(crate) struct OwnSite {
    pub(crate) hosts: HostNames,
    pub(crate) log: Logger,
}

/// Refuses requests from web pages of other sites.
///
/// # Errors
/// The request is refused.
pub(crate) async fn refuse_foreign_pages(
    request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<impl MessageBody>, actix_web::Error> {
    let http = request.request();
    if let Some(site) = http.app_data::<web::Data<OwnSite>>()
        && let Err(refusal) =
            check_host(http, &site.hosts).and_then(|()| check_origin(http, &site.hosts))
    {
        log_refusal(http, &site.log, "foreign page", &refusal);
        return Err(refusal.into());
    }
    next.call(request).await
}

/// Checks the `Host` header, except for paths that are served under every name.
fn check_host(request: &HttpRequest, hosts: &HostNames) -> Result<(), Refusal> {
    let path = request.path();
    if OPEN_PATHS.contains(&path) || path.starts_with(PAGE_FILES) {
        return Ok(());
    }
    check_host_name(request, hosts)
}

/// Checks the `Host` header.
pub(crate) fn check_host_name(request: &HttpRequest, hosts: &HostNames) -> Result<(), Refusal> {
    let Some(host) = header(request, HOST).filter(|host| !hosts.accepts(host)) else {
        return Ok(());
    };
    // codis-fe passes the name on under which it was opened. Any page can add the query of codis-fe, so the
    // query proves nothing, and only selects the advice.
    let advice = if request.query_string().starts_with(CODIS_FE_QUERY) {
        "open codis-fe by its IP address, or add its name to the dashboard's setting"
    } else {
        "use the address of the server, or add the name to its setting"
    };
    Err(Refusal::new(format!("unknown host name `{}`: {advice} `admin_hosts`", excerpt(host))))
}

/// Refuses requests from pages of another origin, unless they change nothing.
fn check_origin(request: &HttpRequest, hosts: &HostNames) -> Result<(), Refusal> {
    let is_get = matches!(*request.method(), Method::GET | Method::HEAD);
    if is_get && request.path() != SET_LOG_LEVEL && !request.path().starts_with(API) {
        return Ok(());
    }
    let origin = header(request, ORIGIN);
    let is_foreign = match (origin, header(request, SEC_FETCH_SITE)) {
        (Some(origin), _) if hosts.allows_origin(origin) => false,
        (_, Some(site)) if !matches!(site, "same-origin" | "none") => true,
        (Some(origin), _) => {
            let authority = origin.split_once("://").map(|(_, authority)| authority);
            authority.is_none() || authority != header(request, HOST)
        }
        (None, Some(_)) => false,
        // With a GET without TLS, browsers send neither header, except to the loopback. An image in
        // any page then looks like a URL that the user has typed, so both are refused.
        (None, None) => {
            is_get && header(request, USER_AGENT).is_some_and(|agent| agent.starts_with(BROWSER))
        }
    };
    if !is_foreign {
        return Ok(());
    }
    Err(Refusal::new(format!(
        "requests from web pages of `{}` are refused: use curl or `keyway admin`; if the page \
         belongs to your tools, add its host name to the setting `admin_hosts`",
        origin.map_or_else(|| "other sites".to_owned(), excerpt)
    )))
}
