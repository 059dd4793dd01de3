//! `GET /metrics`: the state of the product for Prometheus.
//!
//! Only the leader reports that state. Requests are not passed on to the leader: Prometheus reads all
//! dashboards, and would count the product several times.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use actix_web::web::Data;
use dashboard::{DashboardRole, QueryOverview};

use super::report::report;
use super::{ACTOR_TIMEOUT, DashboardAdmin};
use crate::metrics::CONTENT_TYPE;
use crate::metrics::product::{Leadership, render};
use crate::metrics::security::SecurityView;
use crate::shared::reply::{Refusal, Response};

/// Serves `GET /metrics` of a dashboard. Only the leader reports the state of the product.
pub(super) async fn page(admin: Data<DashboardAdmin>) -> Response {
    let role = admin.dashboard.send(QueryOverview).timeout(ACTOR_TIMEOUT).await;
    let security = SecurityView::now(&admin.files, admin.audit.as_deref());
    let text = match role.map_err(|_| Refusal::new("the dashboard did not respond in time"))? {
        DashboardRole::Leading(overview) => {
            let model = &admin.model;
            let report = report(&overview, &model.product_name, &model.admin_addr);
            let leadership = Leadership { epoch: overview.epoch, requests: overview.requests };
            render(&model.product_name, Some((&report, leadership)), &security)
        }
        DashboardRole::Following(_) | DashboardRole::Searching(..) => {
            render(&admin.model.product_name, None, &security)
        }
    };
    Ok(HttpResponse::build(StatusCode::OK).content_type(CONTENT_TYPE).body(text))
}
