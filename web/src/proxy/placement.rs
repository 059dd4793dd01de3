//! Routes for placement rules, and the rules in slot updates.

use actix_web::web::Payload;
use actix_web::{HttpRequest, web};
use actors::topology::{FillSlots, SetRules};
use admin_api::placement::{KNOWS_RULES_HEADER, PlacementReport, PlacementRequest, UsedKeys};
use config::CrossSlotTransactions;
use mover::{ChangeRules, PlanRules, SuggestRules};
use routing::KeySpace;
use routing::placement::{KeyLink, KeyUsage, Placement, RuleSet, UseKind};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::proxy::admin::{Admin, not_filled};
use crate::proxy::commands::{FILL_TIMEOUT, accept, accept_for_slots};
use crate::proxy::moves::{check_own_slots, mover, refused};
use crate::shared::body::read_json;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::{check_fleet_proof, check_xauth};

type AdminData = web::Data<Admin>;

const TOO_SLOW: &str = "timed out because of slow servers or proxies: see `placement list`";

/// `GET placement`: the rules, and the keys that clients use together.
pub(crate) async fn report(request: HttpRequest, admin: AdminData) -> Response {
    check_xauth(&request, &admin)?;
    let setting = admin.shared.settings.config.cross_slot_transactions;
    let usage = admin.shared.key_usage();
    let example = |link: &KeyLink| UsedKeys {
        command: link.command.clone(),
        database: link.database(),
        keys: link.example.to_vec(),
        calls: link.calls,
        can_split: link.kind == UseKind::Splittable,
    };
    Ok(reply::compact_json(&PlacementReport {
        placement: admin.shared.placement.rules(),
        uses: separated_links(&admin, &usage).into_iter().map(example).collect(),
        usage: Some(usage),
        knows_joins: true,
        splits_transactions: setting == CrossSlotTransactions::Split,
    }))
}

/// The recorded uses whose keys can be in several slots.
fn separated_links<'u>(admin: &Admin, usage: &'u KeyUsage) -> Vec<&'u KeyLink> {
    let placement = Placement::new(KeySpace::Codis, &admin.shared.placement.rules().rules);
    usage.links.iter().filter(|link| link.is_apart(&placement)).collect()
}

/// `PUT placement`: a step of the change that a proxy runs. This step does not look at the keys.
pub(crate) async fn set(request: HttpRequest, admin: AdminData, body: Payload) -> Response {
    let rules = accept_and_parse(&request, &admin, body, "placement").await?;
    let set = admin
        .topology
        .send(SetRules { rules, is_from_dashboard: false, next_fill: None })
        .timeout(FILL_TIMEOUT);
    set.await.map_err(|_| Refusal::unfinished(TOO_SLOW))?.map_err(|error| not_filled(&error))?;
    Ok(reply::ok())
}

/// `POST placement/change`: changes the rules of this proxy and others, and returns them.
pub(crate) async fn change(request: HttpRequest, admin: AdminData, body: Payload) -> Response {
    let form: PlacementRequest =
        accept_and_parse(&request, &admin, body, "placement/change").await?;
    check_fleet_proof(&request, &admin, &form.proxies)?;
    let changed = mover(&admin)?.send(ChangeRules(form)).timeout(FILL_TIMEOUT).await;
    Ok(reply::json(&changed.map_err(|_| Refusal::unfinished(TOO_SLOW))?.map_err(refused)?))
}

/// `POST placement/plan`: what a change of the rules would do.
pub(crate) async fn plan(request: HttpRequest, admin: AdminData, body: Payload) -> Response {
    let form: PlacementRequest = accept_and_parse(&request, &admin, body, "placement/plan").await?;
    check_fleet_proof(&request, &admin, &form.proxies)?;
    let plan = mover(&admin)?.send(PlanRules(form)).timeout(FILL_TIMEOUT).await;
    Ok(reply::json(&plan.map_err(|_| Refusal::new(TOO_SLOW))?.map_err(refused)?))
}

/// `POST placement/suggest`: what the clients of this proxy and others need.
pub(crate) async fn suggest(request: HttpRequest, admin: AdminData, body: Payload) -> Response {
    let form: PlacementRequest =
        accept_and_parse(&request, &admin, body, "placement/suggest").await?;
    check_fleet_proof(&request, &admin, &form.proxies)?;
    let advice = mover(&admin)?.send(SuggestRules(form)).timeout(FILL_TIMEOUT).await;
    Ok(reply::json(&advice.map_err(|_| Refusal::new(TOO_SLOW))?.map_err(refused)?))
}

/// `PUT placement/dismiss`: removes records of this proxy, and returns their number.
pub(crate) async fn dismiss(request: HttpRequest, admin: AdminData, body: Payload) -> Response {
    accept(&request, &admin, "placement/dismiss")?;
    let dismissal = read_json(&request, body).await?;
    Ok(reply::json(&admin.workers.dismiss(dismissal).await))
}

/// `PUT placement/vouches`: takes over the later decisions about the scripts for which operators vouch.
pub(crate) async fn vouch(request: HttpRequest, admin: AdminData, body: Payload) -> Response {
    accept(&request, &admin, "placement/vouches")?;
    admin.shared.merge_vouches(&read_json(&request, body).await?);
    Ok(reply::ok())
}

/// Checks that the caller may send a request about rules, and that this proxy manages its own
/// slots. Returns the parsed body.
async fn accept_and_parse<T: DeserializeOwned + Serialize>(
    request: &HttpRequest,
    admin: &Admin,
    body: Payload,
    command: &'static str,
) -> Result<T, Refusal> {
    if admin.shared.commands.key_space() == KeySpace::Cluster {
        check_xauth(request, admin)?;
        return Err(Refusal::new(
            "a Redis Cluster places its keys itself, so it cannot have rules",
        ));
    }
    accept_for_slots(request, admin, command)?;
    check_own_slots(admin)?;
    read_json(request, body).await
}

/// Refuses slots from a program that does not know the rules of this proxy. It would compute other
/// slots for keys, and so migrate the wrong ones.
pub(crate) fn check_sender(request: &HttpRequest, admin: &Admin) -> Result<(), Refusal> {
    let rules = admin.shared.placement.rules();
    let known_level = request.headers().get(KNOWS_RULES_HEADER);
    // A sender with the header knows plain rules. Only the value 2 says that it knows joins.
    let sender_knows_rules = known_level.is_some_and(|level| level == "2" || !rules.has_joins());
    if rules.is_empty() || sender_knows_rules {
        return Ok(());
    }
    Err(Refusal::new(
        "this proxy has placement rules, and the sender of the slots does not know them: use a \
         current Keyway",
    ))
}

/// Sets the rules of a dashboard, in the order of its updates. Returns whether the call had to wait for the
/// topology actor.
pub(crate) async fn follow(
    rules: Option<&RuleSet>,
    next_fill: Option<&FillSlots>,
    admin: &Admin,
) -> Result<bool, Refusal> {
    // `request` notes the rules, and returns true if they are in effect already.
    let Some(rules) = rules.filter(|rules| !admin.shared.placement.request(rules)) else {
        return Ok(false);
    };
    let set = admin.topology.send(SetRules {
        rules: rules.clone(),
        is_from_dashboard: true,
        next_fill: next_fill.cloned(),
    });
    let set = set.timeout(FILL_TIMEOUT).await.map_err(|_| Refusal::unfinished(TOO_SLOW))?;
    set.map_err(|error| not_filled(&error))?;
    Ok(true)
}
