//! Sends all proxies the run ids of the primaries that they may use, and for which of them requests wait during an outage.
//!
//! A proxy sends no requests to a primary with another run id, until this leader has accepted the new process or has
//! replaced it. The expectation ends without renewal, so that proxies use every server while all dashboards are lost.
//!
//! Bounds: one request per proxy for each change and each [`RENEWAL_PERIOD`], for at most two seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use admin_api::primaries::PrimariesForm;
use coordinator::codis3::Proxy;
use tokio::time::{Instant, timeout_at};

use crate::clients::proxies::ProxyError;
use crate::control::Control;
use crate::control::histories::expected_primaries;
use crate::operations::failover::Failover;

const RENEWAL_PERIOD: Duration = Duration::from_secs(2);

/// How often the leader checks which primaries have a successor.
const SUCCESSOR_PERIOD: Duration = Duration::from_millis(500);

/// An expectation lasts for so much longer than the session of a leader that has crashed: the next leader
/// renews it.
const ELECTION_TIME: Duration = Duration::from_secs(5);

/// The least time for which an expectation is valid, even with a short session: the next leader may be slow,
/// or its coordinator may have an election.
const VALID_MIN: Duration = Duration::from_secs(20);

/// Sends changes and renewals until the task is aborted.
pub(crate) async fn run(control: Rc<Control>, failover: Rc<Failover>) {
    let mut sent = BTreeMap::new();
    let mut renewal = Instant::now();
    let mut check = Instant::now();
    loop {
        let changed = control.changed.notified();
        let expected = expected_primaries(&control);
        let mut is_renewal_due = Instant::now() >= renewal;
        if Instant::now() >= check {
            check = Instant::now() + SUCCESSOR_PERIOD;
            let holds = !expected.is_empty() && !control.settings.failover.hold.is_zero();
            let replaceable =
                if holds { failover.replaceable_primaries() } else { BTreeSet::new() };
            // `replace` returns the old set, so a changed set makes the renewal due at once.
            is_renewal_due |=
                control.replaceable.replace(replaceable) != *control.replaceable.borrow();
        }
        if is_renewal_due {
            renewal = Instant::now() + RENEWAL_PERIOD;
        }
        if control.may_act() && (expected != sent || (is_renewal_due && !expected.is_empty())) {
            let form = Rc::new(form(&control, expected.clone()));
            let proxies = control.all_proxies();
            for proxy in proxies {
                let client = Rc::clone(&control.proxies);
                let form = Rc::clone(&form);
                control.spawn(async move { drop(client.expect_primaries(&proxy, &form).await) });
            }
            sent = expected;
        }
        let _ = timeout_at(renewal.min(check), changed).await;
    }
}

/// Sends the expectation to a proxy that is about to start.
pub(crate) async fn send_first(control: &Control, proxy: &Proxy) -> Result<(), ProxyError> {
    let expected = expected_primaries(control);
    if expected.is_empty() {
        return Ok(());
    }
    control.proxies.expect_primaries(proxy, &form(control, expected)).await
}

fn form(control: &Control, run_ids: BTreeMap<String, String>) -> PrimariesForm {
    let valid_for = VALID_MIN.max(control.settings.timeouts.session * 3 / 2 + ELECTION_TIME);
    let valid_for_ms = u64::try_from(valid_for.as_millis()).unwrap_or(u64::MAX);
    let addrs = last_addrs(control, &run_ids);
    let hold_ms = u64::try_from(control.settings.failover.hold.as_millis()).unwrap_or_default();
    let holds_ms =
        control.replaceable.borrow().iter().map(|addr| (addr.clone(), hold_ms)).collect();
    PrimariesForm { run_ids, addrs, holds_ms, number: control.next_update(), valid_for_ms }
}

/// The addresses that proxies may use while the name server fails: those of the expected primaries, and of all other
/// servers that answer. A proxy that cannot reach a replica reports that, and the replica then leaves its in-sync set.
fn last_addrs(
    control: &Control,
    primaries: &BTreeMap<String, String>,
) -> BTreeMap<String, SocketAddr> {
    let answers = control.servers.last();
    let answering =
        answers.iter().filter(|(_, answer)| answer.state.is_some()).map(|(server, _)| server);
    primaries
        .keys()
        .chain(answering)
        .filter_map(|server| Some((server.clone(), net::names::last_addr(server)?)))
        .collect()
}
