//! `POST /api/keyway/orders`: requests of the page and of `keyway admin`.

use actix_web::web::{self, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dashboard::{Execute, Order, OrderResult};
use serde_json::json;

use super::leader::{pass_on, user};
use super::{DashboardAdmin, ORDER_TIMEOUT, refused, unanswered};
use crate::shared::audit;
use crate::shared::body::{invalid, read};
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};

/// Executes an [`Order`] in JSON.
pub(super) async fn execute(
    request: HttpRequest,
    admin: web::Data<DashboardAdmin>,
    body: Payload,
) -> Response {
    let body = read(&request, body).await?;
    // A leader of a newer version may know more orders. So an order that does not parse is still
    // passed on, and the error only counts if this dashboard has to execute it.
    let order = parse(&request, &body);
    if let Some(response) = pass_on(&request, &admin, body.to_vec()).await? {
        return Ok(response);
    }
    run(&request, &admin, order?).await
}

/// Parses an order, and notes it for the audit log.
pub(super) fn parse(request: &HttpRequest, body: &[u8]) -> Result<Order, Refusal> {
    let order = serde_json::from_slice(body).map_err(|error| invalid("invalid request", &error))?;
    audit::note_parsed(request, &order);
    Ok(order)
}

/// Executes an order and returns its response.
pub(super) async fn run(request: &HttpRequest, admin: &DashboardAdmin, order: Order) -> Response {
    let is_confirmed = request.query_string().split('&').any(|pair| pair == "confirm=true");
    let execute = Execute { order, user: user(request), is_confirmed };
    let answer = admin.dashboard.send(execute).timeout(ORDER_TIMEOUT).await;
    let late = |_| unanswered("the request takes long");
    Ok(response(answer.map_err(late)?.map_err(|error| refused(&error))?))
}

fn response(answer: OrderResult) -> HttpResponse {
    match answer {
        OrderResult::Done => reply::ok(),
        OrderResult::Text(text) => reply::json(&text),
        OrderResult::RulePlan(plan) => reply::json(&plan),
        OrderResult::Flaws(flaws) => reply::json(&flaws),
        OrderResult::Layout(layout) => reply::json(&layout),
        OrderResult::Reachable(keys) => reply::json(&keys),
        OrderResult::Moment(moment) => reply::json(&moment),
        OrderResult::Hold(hold) => reply::json(&hold),
        OrderResult::Facts(facts) => reply::json(&facts),
        OrderResult::Advice(advice) => reply::json(&advice),
        OrderResult::Plan(plan) => {
            let plan = plan.into_iter().map(|(slot, group)| (slot.to_string(), json!(group)));
            reply::json(&plan.collect::<serde_json::Map<_, _>>())
        }
    }
}
