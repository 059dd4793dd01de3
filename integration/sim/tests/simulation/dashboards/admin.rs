//! The admin APIs of the proxies, as far as dashboards use them, and the network in between.
//!
//! Requests can be lost, executed without a response, or delayed for a long time. Checks that a proxy accepts no
//! update of an older leader after one of a newer leader.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actors::server_state::expected_primaries::Expectation;
use admin_api::auth::proxy_xauth;
use admin_api::client::{CUT_OFF_HEADER, UPDATE_HEADER};
use admin_api::http::{HttpError, Response};
use admin_api::lease::{GRANTS_PATH, GrantReport, LeaseForm};
use admin_api::liveness::{LIVENESS_PATH, LivenessReport};
use admin_api::primaries::PrimariesForm;
use admin_api::sim::{AdminRequest, PendingResponse};
use admin_api::stats::Stats;
use admin_api::{Model, SlotForm, UpdateOrder, slots};
use config::Secret;
use dashboard::{GrantLease, QueryGrant};
use discovery::lease::LeaseTerms;
use routing::KeySpace;
use serde::Serialize;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::partial::Port;
use super::process::{Dashboard, FIRST, Lost};
use super::{Course, Defect, LATE_MS_MAX, PASSWORD, PRODUCT, Scenario, Site};
use crate::proxy::running;
use crate::world::pause;

/// The status of a refused request.
const REFUSED: u16 = 800;

/// What a proxy knows about its dashboards. It ends with the process.
#[derive(Default)]
pub(super) struct Front {
    order: RefCell<UpdateOrder>,
    /// The newest leader that has sent an update.
    newest: Cell<u64>,
    lives: Cell<u64>,
}

/// The address of the admin API of a proxy.
pub(super) fn admin_addr(index: usize) -> String {
    format!("10.1.1.{}:11080", index + 1)
}

/// The address of a dashboard.
pub(super) fn dashboard_addr(index: usize) -> String {
    format!("10.1.2.{}:18080", index + 1)
}

/// The token of a proxy.
pub(super) fn token(index: usize) -> String {
    format!("p{index}")
}

/// Sends a request of the running dashboard or proxy.
pub(super) fn send(site: &Rc<Site>, request: AdminRequest) -> PendingResponse {
    let (answer, answered) = oneshot::channel();
    if request.path == GRANTS_PATH {
        site.stage.world.spawn(Rc::clone(site).carry_grant(running(), request, answer));
    } else {
        // Renewals are repeated all the time, and are no step of an operation.
        if request.method == "PUT" && !request.path.starts_with("/api/proxy/primaries/") {
            site.note_step(running() - FIRST);
        }
        site.stage.world.spawn(Rc::clone(site).carry(running() - FIRST, request, answer));
    }
    let refused = || HttpError::Connect("connection refused".to_owned());
    Box::pin(async move { answered.await.map_err(|_| refused()) })
}

impl Site {
    /// Carries a request to a proxy and returns the response. A request that has left its sender is executed even if
    /// the sender stops.
    async fn carry(
        self: Rc<Self>,
        from: usize,
        request: AdminRequest,
        answer: oneshot::Sender<Response>,
    ) {
        let (world, proxies) = (&self.stage.world, &self.stage.proxies);
        world.delay().await;
        if self.dashboards[from].has_lost(Lost::All) {
            // No packet arrives.
            return pause(LATE_MS_MAX).await;
        }
        if let Some(response) = self.respond_as_dashboard(from, &request).await {
            let _ = answer.send(response);
            return;
        }
        let index = (0..proxies.len()).find(|index| admin_addr(*index) == request.addr);
        let Some(index) = index.filter(|index| proxies[*index].is_started()) else { return };
        if !self.reaches_proxy(from, index) {
            return pause(LATE_MS_MAX).await;
        }
        let lives = proxies[index].lives();
        let random = &world.random;
        let has_faults = self.has_faults.get();
        let is_lost = has_faults && random.percent(2);
        let is_unheard = has_faults && random.percent(2);
        let name =
            format!("dashboard {from} to proxy {index}: {} {}", request.method, request.path);
        if has_faults && random.percent(self.course.late_messages()) {
            let ms = random.below(LATE_MS_MAX);
            world.event(format_args!("{name}: delayed by {ms} ms"));
            pause(ms).await;
        }
        // The connection ends with the process.
        if is_lost || !proxies[index].is_started() || proxies[index].lives() != lives {
            world.event(format_args!("{name}: lost"));
            return;
        }
        let response = self.respond(index, &request).await;
        if request.method != "GET" || response.status != 200 {
            let text = String::from_utf8_lossy(&response.body).into_owned();
            world.event(format_args!("{name}: {} {text}, lost: {is_unheard}", response.status));
        }
        world.delay().await;
        let is_cut = !self.reaches_proxy(from, index);
        if is_unheard || is_cut {
            return pause(LATE_MS_MAX).await;
        }
        let _ = answer.send(response);
    }

    /// Carries a request about a grant from a process to a dashboard.
    async fn carry_grant(
        self: Rc<Self>,
        from: usize,
        request: AdminRequest,
        answer: oneshot::Sender<Response>,
    ) {
        let world = &self.stage.world;
        let to = (0..self.dashboards.len()).find(|to| dashboard_addr(*to) == request.addr).unwrap();
        let travel = async || {
            world.delay().await;
            if self.has_faults.get() && world.random.percent(4) {
                pause(world.random.below(LATE_MS_MAX / 10)).await;
            }
            let is_connected = match from.checked_sub(FIRST) {
                Some(other) => self.are_connected(other, to),
                None => self.reaches_proxy(to, from) || self.outage.is_bridge(from, to),
            };
            if !is_connected {
                pause(LATE_MS_MAX).await;
            }
            is_connected
        };
        if !travel().await {
            return;
        }
        let Some(actor) = self.dashboards[to].actor() else { return };
        let token = request.query.strip_prefix("proxy=").unwrap().to_owned();
        let response = if request.method == "PUT" {
            let Ok(true) = actor.send(GrantLease(token)).await else { return };
            world.event(format_args!("dashboard {to} extends the lease of proxy {from}"));
            json(&"OK")
        } else {
            let Ok(unused_for) = actor.send(QueryGrant(token)).await else { return };
            json(&GrantReport { unused_for_ms: unused_for.as_millis().try_into().unwrap() })
        };
        if travel().await {
            let _ = answer.send(response);
        }
    }

    fn are_connected(&self, one: usize, other: usize) -> bool {
        let is_cut = |index: usize| {
            self.dashboards[index].has_lost(Lost::All) || self.outage.is_separated(index)
        };
        !is_cut(one)
            && !is_cut(other)
            && !self.firewall.drops(FIRST + one, Port::Process(FIRST + other))
    }

    async fn respond(&self, index: usize, request: &AdminRequest) -> Response {
        let proxy = &self.stage.proxies[index];
        let path = request.path.trim_start_matches("/api/proxy/");
        let (name, xauth) = path.split_once('/').unwrap_or((path, ""));
        if name == "model" {
            return json(&model(index));
        }
        if path.starts_with("/keyway/") || name == "placement" {
            return Response { status: 404, body: Vec::new().into() };
        }
        let expected = proxy_xauth(PRODUCT, &Secret::new(PASSWORD), &token(index));
        if xauth != expected.expose() {
            return refused("invalid xauth");
        }
        match name {
            "xping" | "sentinels" | "drain" => json(&"OK"),
            "start" => {
                proxy.go_online();
                json(&"OK")
            }
            "shutdown" => {
                proxy.crash();
                json(&"OK")
            }
            "liveness" => json(&self.liveness(index, request).await),
            "lease" if index == 0 && self.course == Course::Fixed(Scenario::UnleasedProxy) => {
                Response { status: 404, body: Vec::new().into() }
            }
            "lease" => {
                let form: Option<LeaseForm> = serde_json::from_slice(&request.body).unwrap();
                let terms = form.map(|form| LeaseTerms::of_form(&form).unwrap());
                match self.defect {
                    Some(Defect::IgnoredLease) => json(&"OK"),
                    _ => proxy
                        .set_lease(terms)
                        .await
                        .map_or_else(|error| refused(&error), |()| json(&"OK")),
                }
            }
            "primaries" => {
                proxy.expect_primaries(expectation(request));
                json(&"OK")
            }
            "stats" => json(&Stats {
                online: proxy.is_online(),
                registration: self.registration(index),
                ..Stats::default()
            }),
            "slots" => match proxy.slots().await {
                Some(table) => {
                    let slots = table.assignments();
                    json(&slots.map(|(id, slot)| SlotForm::new(id, slot)).collect::<Vec<_>>())
                }
                None => refused("closed"),
            },
            "fillslots" => {
                match self.fill_if_current(index, request, self.fill(index, request)).await {
                    Ok(()) => json(&"OK"),
                    Err(error) => refused(&error),
                }
            }
            _ => panic!("unexpected request: {request:?}"),
        }
    }

    /// The response of another dashboard; `None`: the request is not for one that runs.
    async fn respond_as_dashboard(&self, from: usize, request: &AdminRequest) -> Option<Response> {
        let is_addressed = |dashboard: &&Rc<Dashboard>| {
            request.addr == dashboard_addr(dashboard.index) && request.path == LIVENESS_PATH
        };
        let dashboard = self.dashboards.iter().find(is_addressed)?;
        if !dashboard.responds() || !self.are_connected(from, dashboard.index) {
            pause(LATE_MS_MAX).await;
        }
        Some(json(&self.liveness(FIRST + dashboard.index, request).await))
    }

    /// The servers that do not answer a process.
    async fn liveness(&self, process: usize, request: &AdminRequest) -> LivenessReport {
        // Addresses need no escapes except for the separators.
        let servers = request.query.replace("%3A", ":").replace("%2C", ",");
        let servers = servers.trim_end_matches("&admin=true");
        let servers = servers.strip_prefix("servers=").expect("the query begins with them");
        // A question without servers only shows that the route exists.
        let servers = servers.split(',').filter(|addr| !addr.is_empty());
        let mut silent: BTreeMap<String, String> =
            servers.map(|addr| (addr.to_owned(), "silent".to_owned())).collect();
        if self.defect == Some(Defect::SingleObserver) {
            return LivenessReport { silent, refused: BTreeSet::new() };
        }
        for _ in 0..10 {
            silent.retain(|addr, _| !self.answers(addr, process));
            if silent.keys().all(|addr| self.refuses(addr, process)) {
                break;
            }
            pause(100).await;
        }
        let refused = silent.keys().filter(|addr| self.refuses(addr, process)).cloned().collect();
        LivenessReport { silent, refused }
    }

    /// Whether the machine of a server, or a firewall, refuses the connections of a process.
    fn refuses(&self, addr: &str, process: usize) -> bool {
        self.network.server(addr).is_some_and(|server| match self.reaches(process, server.index) {
            true => server.is_stopped(),
            false => self.firewall.rejects.get(),
        })
    }

    /// Whether a server, a dashboard, or the admin API of a proxy answers a process.
    fn answers(&self, addr: &str, process: usize) -> bool {
        if let Some(server) = self.network.server(addr) {
            return server.answers() && self.reaches(process, server.index);
        }
        let as_dashboard = process.checked_sub(FIRST);
        if let Some(to) = self.dashboards.iter().find(|one| dashboard_addr(one.index) == addr) {
            let is_connected = match as_dashboard {
                Some(from) => self.are_connected(from, to.index),
                None => self.reaches_proxy(to.index, process),
            };
            return to.responds()
                && is_connected
                && !self.firewall.drops(process, Port::Process(FIRST + to.index));
        }
        let mut proxies = self.stage.proxies.iter();
        let proxy = proxies.find(|one| admin_addr(one.index) == addr).expect("a known address");
        proxy.is_started()
            && match as_dashboard {
                Some(from) => self.reaches_proxy(from, proxy.index),
                None => {
                    self.is_isolated(process) == self.is_isolated(proxy.index)
                        && !self.firewall.drops(process, Port::Process(proxy.index))
                }
            }
    }

    fn reaches_proxy(&self, dashboard: usize, proxy: usize) -> bool {
        !self.dashboards[dashboard].has_lost(Lost::Proxies)
            && !self.is_isolated(proxy)
            && !self.firewall.drops(FIRST + dashboard, Port::Process(proxy))
    }

    /// Updates slots like the real admin server.
    async fn fill(&self, index: usize, request: &AdminRequest) -> Result<(), String> {
        let (front, proxy) = (&self.fronts[index], &self.stage.proxies[index]);
        if front.lives.replace(proxy.lives()) != proxy.lives() {
            front.order.take();
            front.newest.take();
        }
        let header = |name: &str| {
            let header = request.headers.iter().find(|(known, _)| known == name);
            header.map(|(_, value)| value.as_str())
        };
        let (body, sets) = admin_api::durability::split(&request.body);
        let forms = slots::parse_request("body", body, KeySpace::Codis);
        let forms = forms.map_err(|error| error.to_string())?;
        let changes = slots::assignments(&forms, KeySpace::Codis);
        let mut changes = changes.map_err(|error| error.to_string())?;
        let number = header(UPDATE_HEADER).expect("dashboards number their updates");
        if self.defect != Some(Defect::UnnumberedUpdates) {
            front.order.borrow().note(number).map_err(|error| error.to_string())?;
        }
        let epoch: u64 = number.split('-').next().unwrap().parse().unwrap();
        if epoch < front.newest.replace(front.newest.get().max(epoch)) {
            let what = format_args!("proxy {index} accepts an update of an older leader");
            self.stage.world.violate("updates", what);
        }
        if self.defect == Some(Defect::UnlockedSlots) {
            changes.retain(|(_, slot)| !slot.is_locked);
        }
        proxy.set_in_sync(&sets);
        let cut_off_after = header(CUT_OFF_HEADER).map(|ms| ms.parse().unwrap());
        proxy.try_fill(changes, cut_off_after.map(Duration::from_millis)).await
    }
}

fn model(index: usize) -> Model {
    Model {
        token: token(index),
        start_time: String::new(),
        admin_addr: admin_addr(index),
        proto_type: "tcp4".to_owned(),
        proxy_addr: format!("10.1.1.{}:19000", index + 1),
        jodis_path: String::new(),
        product_name: PRODUCT.to_owned(),
        pid: 1,
        pwd: String::new(),
        sys: String::new(),
        hostname: String::new(),
        datacenter: String::new(),
    }
}

fn json(body: &impl Serialize) -> Response {
    Response { status: 200, body: serde_json::to_vec(body).unwrap().into() }
}

fn refused(cause: &str) -> Response {
    let body = serde_json::json!({ "Cause": cause }).to_string();
    Response { status: REFUSED, body: body.into_bytes().into() }
}

fn expectation(request: &AdminRequest) -> Expectation {
    let form: PrimariesForm = serde_json::from_slice(&request.body).unwrap();
    assert!(form.valid_for_ms >= 20_000, "it outlasts an election");
    let (run_ids, holds_ms) = (form.run_ids.into_iter(), form.holds_ms.into_iter());
    Expectation {
        run_ids: run_ids.map(|(addr, id)| (addr.parse().unwrap(), id)).collect(),
        holds_ms: holds_ms.map(|(addr, ms)| (addr.parse().unwrap(), ms)).collect(),
        number: form.number,
        until: Instant::now() + Duration::from_millis(form.valid_for_ms),
    }
}
