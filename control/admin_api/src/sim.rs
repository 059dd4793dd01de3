//! HTTP in memory, for the simulation (`integration/sim/`). This module exists only with the feature `sim`, which no release
//! of the proxy has.

use std::cell::RefCell;
use std::pin::Pin;

use awc::ClientRequest;

use crate::http::{HttpError, Response};

/// A request.
#[derive(Clone, Debug)]
pub struct AdminRequest {
    /// The method, in upper case.
    pub method: String,
    /// The address of the server.
    pub addr: String,
    /// The path, without a query.
    pub path: String,
    /// The query.
    pub query: String,
    /// The headers, with their names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

/// A response that has not arrived yet.
pub type PendingResponse = Pin<Box<dyn Future<Output = Result<Response, HttpError>>>>;

/// Sends requests.
pub type Network = Box<dyn Fn(AdminRequest) -> PendingResponse>;

thread_local! {
    static NETWORK: RefCell<Option<Network>> = const { RefCell::new(None) };
}

/// Sets the network of this thread; `None` restores TCP.
pub fn set_network(network: Option<Network>) {
    NETWORK.with(|current| current.replace(network));
}

/// Sends a request, if this thread runs a simulation.
pub(crate) fn send(request: &ClientRequest, body: &[u8]) -> Option<PendingResponse> {
    NETWORK.with(|network| {
        let network = network.borrow();
        let uri = request.get_uri();
        let header =
            |(name, value): (&awc::http::header::HeaderName, &awc::http::header::HeaderValue)| {
                (name.as_str().to_owned(), value.to_str().unwrap_or_default().to_owned())
            };
        Some(network.as_ref()?(AdminRequest {
            method: request.get_method().to_string(),
            addr: uri.authority().map(ToString::to_string).unwrap_or_default(),
            path: uri.path().to_owned(),
            query: uri.query().unwrap_or_default().to_owned(),
            headers: request.headers().iter().map(header).collect(),
            body: body.to_vec(),
        }))
    })
}
