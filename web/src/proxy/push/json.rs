//! Posts the response of `/proxy` to a URL, without slots and commands.
//!
//! The receiver must respond with status 200.

use std::time::Duration;

use admin_api::http::{HttpClient, Method, send};
use admin_api::stats::Stats;

use super::PushError;
use crate::proxy::admin::Admin;
use crate::proxy::queries::{COMPILED, VERSION};
use crate::proxy::stats::Overview;

const CONTENT_TYPE: &str = "application/json";

/// A URL that receives a JSON document for each report.
pub(super) struct Json {
    http: HttpClient,
    url: String,
}

impl Json {
    pub(super) fn new(http: HttpClient, url: &str) -> Self {
        Self { http, url: url.to_owned() }
    }

    pub(super) async fn send(
        &self,
        admin: &Admin,
        stats: Stats,
        limit: Duration,
    ) -> Result<(), PushError> {
        let overview = Overview {
            version: VERSION,
            compile: COMPILED,
            config: admin.shared.settings.config.to_public_json(),
            model: &admin.identity.model,
            stats,
            slots: None,
        };
        let body = serde_json::to_vec(&overview).map_err(PushError::Json)?;
        let request = self.http.request(Method::POST, &self.url).content_type(CONTENT_TYPE);
        let response = send(request, body, limit).await.map_err(PushError::Http)?;
        match response.status {
            200 => Ok(()),
            status => Err(PushError::Status(status)),
        }
    }
}
