//! `keyway admin slots move` and related commands.
//!
//! The proxy runs the move. `--wait` only polls its progress, so it can be interrupted.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use admin_api::moves::{
    KEY_LOSS_ADVICE, MoveOptions, MoveReport, MoveRequest, MoverReport, OTHER_CLIENTS_ADVICE,
    SCRIPTS_ADVICE,
};
use admin_api::product::ProductReport;
use admin_api::readiness::{READINESS_PATH, ReadinessReport};
use anyhow::{Context as _, Result, anyhow, bail};
use serde::Deserialize;
use tokio::time::sleep;

use crate::admin::client::Proxy;
use crate::admin::error::RequestError;
use crate::admin::text::printable;
use crate::admin::{moves, tables};
use crate::cli::{AdminArgs, MoveArgs, SlotsCommand};
use crate::process::output;
use crate::process::output::Failure;

/// The interval at which `--wait` polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum number of consecutive failed polls: two minutes, enough for a restart of the proxy.
pub(super) const FAILED_POLLS_MAX: u32 = 240;

/// Without a terminal, every tenth poll prints a line.
const POLLS_PER_LINE: u32 = 10;

/// The exit status of a move that has left keys on its source, or whose target evicted keys.
pub(super) const STATUS_INCOMPLETE: u8 = 3;

/// The exit status of a move that was cancelled, or adopted by another proxy.
pub(super) const STATUS_CANCELLED: u8 = 4;

/// Runs a command.
pub(crate) async fn run(
    proxy: &Proxy,
    args: &AdminArgs,
    command: &SlotsCommand,
) -> Result<(), Failure> {
    let has_colours = output::has_colours();
    let addr = proxy.addr();
    match command {
        SlotsCommand::Move(move_args) => return start(proxy, args, move_args).await,
        SlotsCommand::Status { id: None } => {
            let body = proxy.get(MOVES).await?;
            print(&if args.json { body } else { moves::table(&parse(&body)?, has_colours) })?;
        }
        SlotsCommand::Status { id: Some(id) } => {
            let report = find(proxy, *id).await?;
            let json = serde_json::to_string(&report).context("write the report")?;
            print(&if args.json { json } else { moves::details(&report, has_colours) })?;
        }
        SlotsCommand::Pause { id } => control(proxy, args, *id, "pause").await?,
        SlotsCommand::Resume { id, allow_eviction } => {
            control(proxy, args, *id, if *allow_eviction { "allow-eviction" } else { "resume" })
                .await?;
        }
        SlotsCommand::Cancel { id } => control(proxy, args, *id, "cancel").await?,
        SlotsCommand::Adopt => {
            let others = others(args);
            let body = serde_json::json!({ "proxies": others }).to_string();
            let response = proxy.post("slots/adopt/{xauth}", body.into_bytes(), &others).await?;
            let text = format!("{addr}: continuing the lost moves, see `slots status`");
            print(if args.json { &response } else { &text })?;
        }
        SlotsCommand::Forget { lost } => {
            let response = proxy.put(&format!("slots/forget/{lost}/{{xauth}}"), Vec::new()).await?;
            let text = format!("{addr}: no longer waiting for {lost}");
            print(if args.json { &response } else { &text })?;
        }
    }
    Ok(())
}

/// The path of the report about moves.
const MOVES: &str = "slots/moves/{xauth}";

pub(super) fn print(text: &str) -> Result<()> {
    let end = if text.ends_with('\n') { "" } else { "\n" };
    Ok(output::print(format!("{text}{end}").as_bytes())?)
}

fn parse(body: &str) -> Result<Vec<MoveReport>> {
    let report: MoverReport = admin_api::from_json(body).context("read the report about moves")?;
    Ok(report.moves)
}

/// The dashboard of Keyway that assigns the slots of a proxy. A codis-proxy has no such report.
pub(super) async fn dashboard_of(proxy: &Proxy) -> Option<String> {
    admin_api::from_json::<MoverReport>(&proxy.get(MOVES).await.ok()?).ok()?.dashboard
}

/// Prints the fields of a product together with those of the moves of its proxy. Scripts for earlier releases read either.
pub(super) async fn print_with_product(
    proxy: Option<&Proxy>,
    product: &ProductReport,
) -> Result<()> {
    let mut fields = match proxy {
        Some(proxy) => {
            admin_api::from_json(&proxy.get(MOVES).await?).context("read the report about moves")?
        }
        None => serde_json::Map::new(),
    };
    if let serde_json::Value::Object(product) = serde_json::to_value(product)? {
        fields.extend(product);
    }
    print(&serde_json::to_string(&fields)?)
}

async fn find(proxy: &Proxy, id: u64) -> Result<MoveReport> {
    let moves = parse(&proxy.get(MOVES).await?)?;
    let found = moves.into_iter().find(|report| report.id == id);
    found.with_context(|| format!("{}: no move {id}", proxy.addr()))
}

/// Pauses, resumes or cancels a move.
async fn control(proxy: &Proxy, args: &AdminArgs, id: Option<u64>, action: &str) -> Result<()> {
    if dashboard_of(proxy).await.is_some() {
        bail!("a dashboard runs the moves of {}, and they have no ids: leave it out", proxy.addr());
    }
    let id = match id {
        Some(id) => id,
        None => only_open(&parse(&proxy.get(MOVES).await?)?, proxy.addr())?,
    };
    let path = format!("slots/move/{id}/{action}/{{xauth}}");
    let response = proxy.put(&path, Vec::new()).await?;
    if args.json {
        return print(&response);
    }
    print(&match action {
        "pause" => format!("move {id} paused; its slots are still served"),
        "resume" | "allow-eviction" => format!("move {id} resumed"),
        _ => format!("move {id} is being cancelled, see `slots status {id}`"),
    })
}

/// The id of the only unfinished move.
fn only_open(moves: &[MoveReport], addr: &str) -> Result<u64> {
    let open = moves.iter().filter(|report| report.ended_at.is_none());
    let ids: Vec<u64> = open.map(|report| report.id).collect();
    match ids.as_slice() {
        [id] => Ok(*id),
        [] => bail!("{addr}: no unfinished move"),
        several => bail!("{addr}: several unfinished moves, choose one of {several:?}"),
    }
}

/// The response to a request for a move.
#[derive(Deserialize)]
struct Started {
    id: u64,
}

/// Fails if the move would put slots on a second server while clients use commands that need a single server.
async fn check_readiness(proxy: &Proxy, others: &[String], args: &MoveArgs) -> Result<()> {
    // Older proxies have no such report.
    let Ok(body) = proxy.page(READINESS_PATH, &[]).await else { return Ok(()) };
    let mut report: ReadinessReport =
        admin_api::from_json(&body).context("read the report about commands")?;
    // Scripts are left out here, because the mover checks them for all proxies.
    report.commands.retain(|command| !command.is_script);
    let leaves_only_server = report.only_server.is_some_and(|server| server != args.to.to_string());
    if !leaves_only_server || report.commands.is_empty() {
        return Ok(());
    }
    show(&tables::readiness_table(&report.commands, io::stderr().is_terminal()));
    if args.yes {
        return Ok(());
    }
    let advice = super::placement::Owner::Proxy(proxy, others.to_vec()).advice().await;
    if let Ok(advice) = &advice {
        show(&super::placement::offer(advice, io::stderr().is_terminal()));
    }
    bail!(
        "these commands will fail, because their keys will be on several servers: add placement \
         rules (docs/clients/frameworks.md), or add --yes to move the slots anyway"
    )
}

async fn start(proxy: &Proxy, args: &AdminArgs, move_args: &MoveArgs) -> Result<(), Failure> {
    let others = others(args);
    check_readiness(proxy, &others, move_args).await?;
    let send = async |accepted: Accepted| {
        let mut request = request(move_args, others.clone());
        request.options.allow_scripts = accepted.scripts;
        request.options.allow_key_loss = accepted.key_loss;
        request.options.allow_other_clients = accepted.other_clients;
        let body = serde_json::to_vec(&request).context("write the body")?;
        proxy.post("slots/move/{xauth}", body, &others).await
    };
    let response = confirming(move_args.yes, send).await?;
    let started: Started = admin_api::from_json(&response)
        .with_context(|| format!("{}: the response has no id of the move", proxy.addr()))?;
    let id = started.id;
    // The move runs, even if its report cannot be read.
    if let Some(warning) = find(proxy, id).await.ok().and_then(|report| report.warning) {
        warn(&warning);
    }
    if move_args.wait {
        return wait(proxy, args, id).await;
    }
    let text = format!("move {id} started, see `slots status {id}`");
    Ok(print(if args.json { &response } else { &text })?)
}

/// The risks of a migration that `--yes` accepts.
#[derive(Clone, Copy, Default)]
pub(super) struct Accepted {
    pub(super) scripts: bool,
    key_loss: bool,
    other_clients: bool,
}

/// Sends a request for a migration. If it is refused because of a risk that the user has confirmed, shows the reason and
/// sends it again with this risk accepted. So versions without such a check never get its option.
pub(super) async fn confirming(
    is_confirmed: bool,
    send: impl AsyncFn(Accepted) -> Result<String>,
) -> Result<String> {
    let mut accepted = Accepted::default();
    loop {
        let error = match send(accepted).await {
            Err(error) if is_confirmed => error,
            result => return result,
        };
        let Some(text) = RequestError::refusal_of(&error) else { return Err(error) };
        let risks = [
            (SCRIPTS_ADVICE, &mut accepted.scripts),
            (KEY_LOSS_ADVICE, &mut accepted.key_loss),
            (OTHER_CLIENTS_ADVICE, &mut accepted.other_clients),
        ];
        let mut new = risks.into_iter().filter(|(_, is_accepted)| !**is_accepted);
        let found = new.find_map(|(advice, flag)| Some((text.split_once(advice)?.0, flag)));
        let Some((reason, is_accepted)) = found else { return Err(error) };
        warn(reason);
        *is_accepted = true;
    }
}

/// Shows a warning, which may be the text of a refusal.
pub(super) fn warn(text: &str) {
    let reason = text.split_once("request refused: ").map_or(text, |(_, reason)| reason);
    show(&format!("warning: {}\n", printable(reason.trim_end())));
}

/// The other proxies that take part in a move.
pub(super) fn others(args: &AdminArgs) -> Vec<String> {
    args.proxy.iter().skip(1).map(ToString::to_string).collect()
}

fn request(args: &MoveArgs, proxies: Vec<String>) -> MoveRequest {
    MoveRequest {
        slots: args.slots.clone(),
        to: args.to.to_string(),
        group: args.group,
        proxies,
        options: options(args),
        adopts: None,
    }
}

pub(super) fn options(args: &MoveArgs) -> MoveOptions {
    MoveOptions {
        slots_at_once: args.slots_at_once,
        concurrency: args.concurrency,
        keys_per_second: args.keys_per_second,
        bytes_per_second: args.bytes_per_second,
        batch_time_ms: args.batch_time,
        batch_keys_max: args.batch_keys,
        batch_bytes_max: args.batch_bytes,
        big_key_bytes: args.big_key_bytes,
        max_key_bytes: args.max_key_bytes,
        verify: args.verify,
        method: args.method,
        stray: args.stray,
        allow_eviction: args.allow_eviction,
        allow_scripts: false,
        allow_broken_scripts: args.allow_broken_scripts,
        allow_key_loss: false,
        allow_other_clients: false,
    }
}

/// Waits for the end of a move. The progress goes to standard error, the result to standard output.
async fn wait(proxy: &Proxy, args: &AdminArgs, id: u64) -> Result<(), Failure> {
    let is_terminal = io::stderr().is_terminal();
    let mut failed = 0;
    let mut polls = 0_u32;
    let mut last_state = String::new();
    let ended = loop {
        match find(proxy, id).await {
            Ok(report) => {
                failed = 0;
                let prints_line =
                    polls.is_multiple_of(POLLS_PER_LINE) || report.state != last_state;
                if is_terminal {
                    // The escape sequence erases the line, so each bar replaces the previous one.
                    show(&format!("\r\x1b[K{}", moves::bar(&report)));
                } else if prints_line && !args.json {
                    show(&format!("{}\n", moves::line(&report)));
                }
                if report.ended_at.is_some() {
                    break report;
                }
                last_state = report.state.into_owned();
            }
            Err(error) if failed >= FAILED_POLLS_MAX => {
                let text = format!("cannot read the progress, the move may still run: {error:#}");
                return Err(Failure::Other(anyhow!(text)));
            }
            Err(_) => failed += 1,
        }
        polls = polls.wrapping_add(1);
        sleep(POLL_INTERVAL).await;
    };
    if is_terminal {
        show("\r\x1b[K");
    }
    if args.json {
        print(&serde_json::to_string(&ended).context("write the report")?)?;
    } else {
        let has_colours = output::has_colours();
        print(&moves::details(&ended, has_colours))?;
    }
    match &*ended.state {
        "incomplete" => Err(Failure::Status(STATUS_INCOMPLETE)),
        "cancelled" | "adopted" => Err(Failure::Status(STATUS_CANCELLED)),
        _ if ended.comparison.evicted > 0 && !ended.options.allow_eviction => {
            Err(Failure::Status(STATUS_INCOMPLETE))
        }
        _ => Ok(()),
    }
}

pub(super) fn show(text: &str) {
    let mut stderr = io::stderr().lock();
    // Standard error may be closed; the move continues.
    let _ = stderr.write_all(text.as_bytes()).and_then(|()| stderr.flush());
}
