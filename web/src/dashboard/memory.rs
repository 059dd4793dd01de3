//! `GET /api/keyway/memory`: the last measurement of what fills the memory, or `null`. This request does not
//! start a measurement.

use actix_web::HttpRequest;
use actix_web::web::{Data, Query};
use admin_api::memory::MemoryReport;
use config::KeyNames;
use dashboard::{Measured, QueryMemory};
use serde::Deserialize;

use super::DashboardAdmin;
use super::leader::pass_on;
use super::questions::ask;
use crate::proxy::key_names::replaced;
use crate::shared::reply;
use crate::shared::reply::Response;

/// The group whose sums are wanted. Without one, the sums are those of all groups.
#[derive(Deserialize)]
pub(super) struct Selection {
    group: Option<u16>,
}

/// Serves `GET /api/keyway/memory`: the last measurement of what fills the memory, or `null`.
pub(super) async fn page(
    request: HttpRequest,
    admin: Data<DashboardAdmin>,
    selection: Query<Selection>,
) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    let measured = ask(&admin, QueryMemory(selection.group)).await?;
    Ok(reply::compact_json(&measured.map(|measured| with_names_hidden(&admin, measured))))
}

/// Replaces the names that the proxies would not show to this reader.
fn with_names_hidden(admin: &DashboardAdmin, (mut report, names): Measured) -> MemoryReport {
    let (names, reason) = match names {
        _ if !admin.shows_keys() => (
            KeyNames::Hide,
            "the proxies have a password, and the dashboard has no users".to_owned(),
        ),
        None => (KeyNames::Hide, "the setting `key_names` of a proxy is unknown".to_owned()),
        Some(KeyNames::Show) => return report,
        Some(names) => (names, format!("`key_names` is `{names}`")),
    };
    let password = admin.secrets.key_hash_password();
    let key_names = report.usage.largest.iter_mut().map(|key| &mut key.name);
    let prefix_names = report.usage.prefixes.iter_mut().map(|prefix| &mut prefix.name);
    for name in key_names.chain(prefix_names.filter(|name| !name.is_empty())) {
        *name = replaced(names, password, name.as_bytes()).unwrap_or_default();
    }
    MemoryReport { hidden_because: Some(reason), ..report }
}
