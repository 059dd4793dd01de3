//! The page of a dashboard: the static files of `web/dashboard_page`, and common ones of `web/page`.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use config::UserRole;

use super::access::role_of;
use super::{DashboardAdmin, explanations};
use crate::shared::page::{File, JAVASCRIPT, answer_with, live_page_file, wants_html};
use crate::shared::reply;

const INDEX: File = File {
    name: "dashboard.html",
    content_type: "text/html; charset=utf-8",
    content: include_str!("../../dashboard_page/dashboard.html"),
};

/// The attribute of [`INDEX`] that shows the buttons which change the product.
const MAY_CHANGE: &str = " data-may-change";

macro_rules! script {
    ($name:literal) => {
        File {
            name: $name,
            content_type: JAVASCRIPT,
            content: include_str!(concat!("../../dashboard_page/", $name)),
        }
    };
}

const FILES: [File; 25] = [
    File {
        name: "dashboard.css",
        content_type: "text/css; charset=utf-8",
        content: include_str!("../../dashboard_page/dashboard.css"),
    },
    script!("actions.js"),
    script!("activity.js"),
    script!("capacity.js"),
    script!("clients.js"),
    script!("connect.js"),
    script!("dashboard.js"),
    script!("dialog.js"),
    script!("events.js"),
    script!("group_dialogs.js"),
    script!("groups.js"),
    script!("lookup.js"),
    script!("machines.js"),
    script!("memory.js"),
    script!("notices.js"),
    script!("import.js"),
    script!("backups.js"),
    script!("overview.js"),
    script!("placement.js"),
    script!("product.js"),
    script!("ranges.js"),
    script!("safety.js"),
    script!("texts.js"),
    script!("trends.js"),
    script!("views.js"),
];

/// `/`: the page for browsers. Other clients are redirected to `/topom`, as by Codis.
pub(super) async fn root(request: HttpRequest, admin: Data<DashboardAdmin>) -> HttpResponse {
    if !wants_html(&request) {
        return reply::found("/topom");
    }
    let page = answer_with(&INDEX);
    if role_of(&request, &admin) != Some(UserRole::Viewer) {
        return page;
    }
    // A viewer gets the page without the buttons. `access.rs` refuses its changes in any case.
    page.set_body(INDEX.content.replacen(MAY_CHANGE, "", 1)).map_into_boxed_body()
}

/// `/page/{file}`.
pub(super) async fn file(request: HttpRequest) -> HttpResponse {
    let name = request.match_info().get("file").unwrap_or_default();
    if name == explanations::NAME {
        return answer_with(&explanations::file());
    }
    let found = FILES.iter().find(|file| file.name == name).or_else(|| live_page_file(name));
    found.map_or_else(reply::not_found, answer_with)
}
