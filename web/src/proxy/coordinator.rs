//! `/keyway/coordinator`: the state of the session with the coordinator, also for `/readyz` and commands.
//!
//! With `topology = "codis3"`, a proxy has a coordinator only if it registers for Jodis clients. With other
//! topologies the slots come from the coordinator, and the admin API cannot change them.

use std::time::SystemTime;

use actix_web::{HttpRequest, web};
use admin_api::times::rfc3339;
use config::Topology;
use discovery::coordination::{ActionReport, Alarm, Contact, CoordinatorReport, MembershipState};
use serde::Serialize;

use crate::proxy::admin::Admin;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::{may_read, unauthorized};

/// The response of `/keyway/coordinator`.
#[derive(Serialize)]
struct Page {
    topology: String,
    coordinator: Option<CoordinatorForm>,
}

/// The JSON of a report. Totals count from the start of the process.
#[derive(Debug, Serialize)]
pub(crate) struct CoordinatorForm {
    kind: String,
    addrs: String,
    contact: &'static str,
    session_since: Option<String>,
    session_age_seconds: Option<u64>,
    sessions_total: u64,
    membership: &'static str,
    node: Option<String>,
    last_action: Option<ActionForm>,
    actions_answered_total: u64,
    actions_waiting: usize,
    alarms: Vec<AlarmForm>,
    alarm_count: usize,
}

#[derive(Debug, Serialize)]
struct ActionForm {
    sequence: String,
    #[serde(rename = "type")]
    kind: &'static str,
    seen: String,
    answered_after_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
struct AlarmForm {
    text: String,
    since: String,
}

impl CoordinatorForm {
    pub(crate) fn of(report: CoordinatorReport, now: SystemTime) -> Self {
        Self {
            session_age_seconds: session_age_seconds(&report, now),
            kind: report.kind.to_string(),
            addrs: report.addrs,
            contact: report.contact.as_str(),
            session_since: report.session_since.map(rfc3339),
            sessions_total: report.sessions,
            membership: report.membership.as_str(),
            node: report.node,
            last_action: report.last_action.map(ActionForm::of),
            actions_answered_total: report.actions_answered,
            actions_waiting: report.actions_waiting,
            alarms: report.alarms.into_iter().map(AlarmForm::of).collect(),
            alarm_count: report.alarm_count,
        }
    }
}

impl ActionForm {
    fn of(action: ActionReport) -> Self {
        let answered_after = action.answered_after;
        Self {
            sequence: action.sequence,
            kind: action.kind,
            seen: rfc3339(action.seen),
            answered_after_ms: answered_after
                .map(|after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX)),
        }
    }
}

impl AlarmForm {
    fn of(alarm: Alarm) -> Self {
        Self { text: alarm.text, since: rfc3339(alarm.since) }
    }
}

/// The age of the session; 0 if the clock was set back.
pub(crate) fn session_age_seconds(report: &CoordinatorReport, now: SystemTime) -> Option<u64> {
    let since = report.session_since?;
    Some(now.duration_since(since).unwrap_or_default().as_secs())
}

/// `/keyway/coordinator`.
pub(crate) async fn page(request: HttpRequest, admin: web::Data<Admin>) -> Response {
    if !may_read(&request, &admin) {
        return Ok(unauthorized());
    }
    let coordinator = report(&admin).map(|report| CoordinatorForm::of(report, SystemTime::now()));
    Ok(reply::json(&Page { topology: topology(&admin).to_string(), coordinator }))
}

/// The status of the proxy in its coordinator; `None` if it has none.
pub(crate) fn report(admin: &Admin) -> Option<CoordinatorReport> {
    admin.coordinator.as_ref().map(|status| status.report())
}

/// The source of the slot table.
pub(crate) fn topology(admin: &Admin) -> Topology {
    admin.shared.settings.config.topology
}

/// Refuses slot updates if the slots come from a coordinator. Such an update would only change this
/// proxy, which would then use other servers than the other proxies.
pub(crate) fn check_source_of_slots(admin: &Admin) -> Result<(), Refusal> {
    let topology = topology(admin);
    if !topology.is_in_coordinator() {
        return Ok(());
    }
    let text = format!(
        "the slots of this proxy come from its coordinator (topology = `{topology}`): use the \
         dashboard of the product"
    );
    Err(Refusal::new(text))
}

/// The reason why a registered proxy cannot serve clients; `None` if it can serve them.
pub(crate) fn why_not_serving(
    report: &CoordinatorReport,
    has_served: bool,
) -> Option<&'static str> {
    match (report.membership, has_served) {
        (MembershipState::Online, _) => None,
        (MembershipState::Leaving, _) => Some("the proxy is leaving the product"),
        (MembershipState::Waiting, false) => Some("the dashboard has not put the proxy online yet"),
        (MembershipState::Waiting, true) => {
            Some("the dashboard has put the proxy offline: requests wait")
        }
        (MembershipState::Unregistered, false) => Some("the proxy is not registered yet"),
        (MembershipState::Unregistered, true) => Some(
            "the session with the coordinator has expired: requests wait until the proxy has \
             registered again",
        ),
    }
}

/// Whether the connection to the coordinator works.
pub(crate) fn is_connected(report: &CoordinatorReport) -> bool {
    report.contact == Contact::Connected
}

#[cfg(test)]
pub(crate) mod tests;
