//! Routes for the tools of Codis 1.9, Codis 2.0 and RebornDB: statistics and the log level.
//!
//! The dashboards read `router.ops` every second; Codis' dashboard crashes if it is not a number. There are
//! two forms of `router`:
//!
//! ```text
//! codis1, reborn   {"ops": 9, "connections": 1, "GET": 4, "FillSlot": 1, "Migrate": 0, "0-5ms": 9, ...}
//! codis2           {"ops": 9, "cmds": [{"cmd": "GET", ...}], "info": {...}, "build": {...}}
//! ```
//!
//! With `topology = "codis3"` these routes return 404, as in Codis 3. The tools send no token, so they have
//! no access if `admin_read_token` is set.

use std::collections::BTreeMap;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, HttpResponse, web};
use actors::stats::latency::{RequestClass, Snapshot};
use actors::topology::QuerySlots;
use actors::worker::CommandCounts;
use admin_api::stats::ProcessUsage;
use config::Topology;
use discovery::codis1_membership::advertised;
use discovery::coordination::MembershipState;
use serde::Serialize;

use crate::proxy::admin::{ACTOR_TIMEOUT, Admin, no_response};
use crate::proxy::coordinator;
use crate::proxy::queries::{COMPILED, VERSION};
use crate::proxy::usage::process_usage;
use crate::proxy::view;
use crate::proxy::view::Command;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::{log_command, may_read, unauthorized};

/// The names of latency ranges and their upper bounds in microseconds.
const LATENCY_RANGES: [(&str, u64); 8] = [
    ("0-5ms", 5_000),
    ("5-10ms", 10_000),
    ("10-50ms", 50_000),
    ("50-200ms", 200_000),
    ("200-1000ms", 1_000_000),
    ("1000-5000ms", 5_000_000),
    ("5000-10000ms", 10_000_000),
    ("10000ms+", u64::MAX),
];

/// The response of `/debug/vars`.
#[derive(Serialize)]
struct Vars {
    /// Only the name of the program: its arguments may contain passwords.
    cmdline: Vec<String>,
    memstats: Memory,
    /// The number of queued events, as a string; always 0.
    evtbus: &'static str,
    #[serde(rename = "startAt")]
    start_at: String,
    router: Router,
}

/// The memory of the process, with the names of a Go runtime.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Memory {
    alloc: u64,
    sys: u64,
    heap_alloc: u64,
    heap_sys: u64,
    heap_inuse: u64,
}

impl Memory {
    fn of(usage: &ProcessUsage) -> Self {
        let alloc = usage.vm_rss;
        let sys = usage.vm_size;
        Self { alloc, sys, heap_alloc: alloc, heap_sys: sys, heap_inuse: alloc }
    }
}

/// Statistics of requests.
#[derive(Serialize)]
#[serde(untagged)]
enum Router {
    Counters(BTreeMap<String, u64>),
    Commands { ops: u64, cmds: Vec<CommandForm>, info: Box<ProxyForm>, build: Build },
}

#[derive(Serialize)]
struct CommandForm {
    cmd: String,
    calls: u64,
    usecs: u64,
    usecs_percall: u64,
}

#[derive(Serialize)]
struct Build {
    version: &'static str,
    compile: &'static str,
}

/// The proxy, as in its node in the coordinator.
#[derive(Serialize)]
struct ProxyForm {
    id: String,
    addr: String,
    last_event: &'static str,
    last_event_ts: i64,
    state: &'static str,
    description: &'static str,
    debug_var_addr: String,
    pid: u32,
    start_at: String,
}

/// The counters for Codis 1.9 and RebornDB.
struct Counters {
    ops: u64,
    connections: u64,
    commands: BTreeMap<String, CommandCounts>,
    fills: u64,
    key_moves: u64,
    latency: Snapshot,
}

impl Counters {
    fn by_name(self) -> BTreeMap<String, u64> {
        let ranges = ranges(&self.latency);
        let calls = self.commands.into_iter().map(|(name, counts)| (name, counts.calls));
        let own = [
            ("ops", self.ops),
            ("connections", self.connections),
            ("FillSlot", self.fills),
            ("Migrate", self.key_moves),
        ];
        let own = own.into_iter().chain(ranges).map(|(name, count)| (name.to_owned(), count));
        calls.chain(own).collect()
    }
}

/// `/debug/vars`.
pub(crate) async fn page(request: HttpRequest, admin: web::Data<Admin>) -> Response {
    let topology = coordinator::topology(&admin);
    if !topology.is_in_coordinator() {
        return Ok(reply::not_found());
    }
    if !may_read(&request, &admin) {
        return Ok(unauthorized());
    }
    let router = match topology {
        Topology::Codis2 => router_of_commands(&admin).await?,
        Topology::Codis1 | Topology::Codis3 | Topology::Reborn => {
            Router::Counters(counters(&admin).await?.by_name())
        }
    };
    let program = std::env::args_os().next().unwrap_or_default();
    Ok(reply::json(&Vars {
        cmdline: vec![program.to_string_lossy().into_owned()],
        memstats: Memory::of(&process_usage().unwrap_or_default()),
        evtbus: "0",
        start_at: admin.identity.model.start_time.clone(),
        router,
    }))
}

/// `/setloglevel?level=debug`, whatever the method.
pub(crate) async fn set_log_level(
    request: HttpRequest,
    admin: web::Data<Admin>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    if !coordinator::topology(&admin).is_in_coordinator() {
        return reply::not_found();
    }
    if !may_read(&request, &admin) {
        return unauthorized();
    }
    let Some(level) = query.get("level").and_then(|word| word.parse().ok()) else {
        let text = "the level must be `debug`, `info`, `warn`, `error` or `none`: \
                    /setloglevel?level=info\n";
        return reply::text(StatusCode::BAD_REQUEST, text);
    };
    log_command(&request, &admin.log, "setloglevel");
    (admin.set_log_level)(level);
    HttpResponse::Ok().finish()
}

async fn counters(admin: &Admin) -> Result<Counters, Refusal> {
    let table =
        admin.topology.send(QuerySlots).timeout(ACTOR_TIMEOUT).await.map_err(no_response)?;
    let shared = &admin.shared;
    let by_class = RequestClass::ALL.map(|class| view::latency(&admin.shared, class));
    Ok(Counters {
        ops: shared.sum(|counters| counters.requests_total.value()),
        connections: shared.clients() as u64,
        commands: by_first_word(view::commands(admin)),
        fills: table.epoch(),
        key_moves: shared.sum(|counters| counters.key_moves_total.value()),
        latency: view::sum(by_class.iter()),
    })
}

async fn router_of_commands(admin: &Admin) -> Result<Router, Refusal> {
    let commands = by_first_word(view::commands(admin));
    let cmds = commands.into_iter().map(|(cmd, counts)| CommandForm {
        cmd,
        calls: counts.calls,
        usecs: counts.latency_us,
        usecs_percall: counts.latency_us.checked_div(counts.calls).unwrap_or(0),
    });
    Ok(Router::Commands {
        ops: admin.shared.sum(|counters| counters.requests_total.value()),
        cmds: cmds.collect(),
        info: Box::new(info_of(admin)),
        build: Build { version: VERSION, compile: COMPILED },
    })
}

fn info_of(admin: &Admin) -> ProxyForm {
    let report = coordinator::report(admin);
    let is_online = report.is_some_and(|report| report.membership == MembershipState::Online);
    let config = &admin.shared.settings.config;
    let model = &admin.identity.model;
    let addr = |given: &str, configured: &str, port: u16| {
        advertised(config.topology, given, configured, port, &model.hostname)
    };
    ProxyForm {
        id: config.proxy_id.clone(),
        addr: addr(&config.host_proxy, config.listen_addr(), admin.shared.listen.port()),
        last_event: "",
        last_event_ts: 0,
        state: if is_online { "online" } else { "offline" },
        description: "",
        debug_var_addr: addr(&config.host_admin, &config.admin_addr, admin.identity.listen.port()),
        pid: model.pid,
        start_at: model.start_time.clone(),
    }
}

/// The counts by the first word of the command, in upper case.
fn by_first_word(commands: Vec<Command>) -> BTreeMap<String, CommandCounts> {
    let mut sums = BTreeMap::<String, CommandCounts>::new();
    for Command { name, counts } in commands {
        // A subcommand has a name such as `client|list`.
        let word = name.split('|').next().unwrap_or_default().to_ascii_uppercase();
        sums.entry(word).or_default().add(counts);
    }
    sums
}

/// The number of requests in each range. The bins of the histogram do not end at these bounds, so a
/// request that is up to 25 % faster than a bound may be counted in the next range.
fn ranges(latency: &Snapshot) -> Vec<(&'static str, u64)> {
    let up_to = |bound_us: u64| {
        let within = latency.cumulative().take_while(|(upper_us, _)| *upper_us <= bound_us);
        within.last().map_or(0, |(_, count)| count)
    };
    let mut before = 0;
    let counts = LATENCY_RANGES.map(|(name, bound_us)| {
        let seen = if bound_us == u64::MAX { latency.count() } else { up_to(bound_us) };
        (name, seen - std::mem::replace(&mut before, seen))
    });
    counts.into()
}

#[cfg(test)]
mod tests;
