//! The part of the REST API that failover programs use: groups, proxies, promotions, replicas and fences.
//!
//! As in the originals, an error has the status 500 and a plain text.

use std::sync::Arc;

use super::forms::{ProxyForm, ServerForm, group_json};
use super::{Failure, Flavour, OldDashboard};
use crate::http_receiver::{HttpReceiver, HttpRequest};

impl OldDashboard {
    /// Serves the API on a free port.
    #[must_use]
    pub fn serve(self: &Arc<Self>) -> HttpReceiver {
        let dashboard = Arc::clone(self);
        HttpReceiver::start(0, move |request| {
            dashboard.respond(request).unwrap_or_else(|failure| (500, failure.to_string()))
        })
    }

    fn respond(&self, request: &HttpRequest) -> Result<(u16, String), Failure> {
        let list = |items: Vec<String>| Ok((200, format!("[{}]", items.join(","))));
        let server = || ServerForm::parse(&request.body).map_err(Failure::Refused);
        let path: Vec<&str> = request.path.trim_start_matches("/api/").split('/').collect();
        match (request.method.as_str(), path.as_slice()) {
            ("GET", ["server_groups"]) => {
                let names = self.client.children(&self.path("servers"));
                let ids = names.iter().filter_map(|name| name.strip_prefix("group_")?.parse().ok());
                return list(ids.map(|id| group_json(id, &self.servers(id))).collect());
            }
            ("GET", ["proxy", "list"]) => {
                return list(self.proxies().iter().map(ProxyForm::json).collect());
            }
            // The group of a promotion is in the body, that of a new server in the path.
            ("POST", ["server_group", _, "promote"]) => {
                self.promote(server()?.group_id, parse(&server()?.addr)?)?;
            }
            ("PUT", ["server_group", id, "addServer"]) => {
                self.add_server(parse(id)?, parse(&server()?.addr)?, &server()?.kind)?;
            }
            ("GET", ["remove_fence"])
                if matches!(self.flavour, Flavour::Codis20 | Flavour::Reborn) =>
            {
                self.remove_fences();
            }
            _ => return Ok((404, "404 page not found".to_owned())),
        }
        Ok((200, r#"{"msg":"OK","ret":0}"#.to_owned()))
    }
}

fn parse<T: std::str::FromStr>(text: &str) -> Result<T, Failure> {
    text.parse().map_err(|_| Failure::Refused(format!("invalid value `{text}`")))
}
