//! The reasons why a request to a proxy failed.

use std::time::Duration;

use admin_api::client::ApiError;
use admin_api::placement::NO_RULES;
use coordinator::codis3::Proxy;
use thiserror::Error;

/// Why a request to a proxy failed. The text does not name the proxy.
#[derive(Debug, Error)]
pub(crate) enum ProxyError {
    /// The proxy has not responded within this time. The request may have had its effect.
    #[error("no response within {}", config::duration_text(*.0))]
    Late(Duration),
    /// The proxy has not sent its slots, its groups or the load of its clients in time.
    #[error("no response in time")]
    LateRead,
    /// An update was not sent, because the proxy has not confirmed the one before it.
    #[error("no response to the last update")]
    Busy,
    /// The proxy has not confirmed an update, and its lease was revoked instead.
    #[error("no response")]
    Revoked,
    /// The proxy does not have the route for placement rules.
    #[error("{NO_RULES}")]
    NoRules,
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The request could not be encoded, and was not sent.
    #[error(transparent)]
    Encoding(#[from] serde_json::Error),
}

impl ProxyError {
    /// Adds the address of the proxy that has failed.
    pub(super) fn at(self, proxy: &Proxy) -> NamedProxyError {
        NamedProxyError { addr: proxy.admin_addr.clone(), error: self }
    }
}

/// A failed request, with the admin address of its proxy.
#[derive(Debug, Error)]
#[error("the proxy {addr}: {error}")]
pub(crate) struct NamedProxyError {
    addr: String,
    error: ProxyError,
}

/// Why an address has no proxy that this dashboard can manage.
#[derive(Debug, Error)]
pub(crate) enum FindError {
    #[error("the proxy at {addr}: {error}")]
    NoModel { addr: String, error: ApiError },
    #[error("{addr} is not the admin address of a proxy")]
    NoProxy { addr: String },
    #[error(
        "the proxy at {addr} belongs to the product `{found}`, this dashboard manages `{managed}`"
    )]
    OtherProduct { addr: String, found: String, managed: String },
    /// The first request that needs the password has failed.
    #[error(
        "the proxy at {addr}: {error}; do both have the same `{}`?",
        config::setting_names().shared_password
    )]
    NoAccess { addr: String, error: ApiError },
}
