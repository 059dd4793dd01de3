//! `keyway admin apply`: changes the product until it has the groups of a file.
//!
//! The plan is computed again from the current product before each step, so the command keeps no
//! state. Its orders never confirm a risk, so the dashboard refuses each one that could lose keys.
//!
//! Bounds: [`SYNC_TIMEOUT`] for replicas. Migrations take their time, and their problems are shown.

mod places;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use admin_api::moves::SCRIPTS_ADVICE;
use admin_api::product::{FlawReport, ProductReport, ServerReport};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dashboard::{Allowed, Order};
use routing::BackendAddr;
use serde::Deserialize;

use self::plan::{Change, Plan, Wanted};
use super::progress::{self, Step};
use super::{Client, ensure};
use crate::admin::error::RequestError;
use crate::cli::{ApplyArgs, settings, values};
use crate::commands::slots::{show, warn};
use crate::process::output::Failure;

const SYNC_TIMEOUT: Duration = Duration::from_secs(3600);

/// How long a wait for replicas hides problems. A replica that restarts passes through several problems,
/// which need no operator.
const SYNC_PATIENCE: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    groups: Vec<Vec<String>>,
}

/// The groups of a file, as the options limit them.
async fn read_wanted(dashboard: &Client<'_>, args: &ApplyArgs) -> Result<Wanted> {
    let file = &args.file;
    let within = args.within.clone();
    let mut groups = read(file).with_context(|| format!("`{}`", file.display()))?;
    ensure!(
        !groups.is_empty() || within.is_some(),
        "`{}`: `groups` needs at least one group",
        file.display()
    );
    if args.no_add {
        let report = dashboard.next_product().await?;
        groups.retain_mut(|servers| {
            servers.retain(|addr| report.group_of(addr.as_str()).is_some());
            !servers.is_empty()
        });
    }
    Ok(Wanted { groups, within, has_primaries: args.primaries })
}

pub(super) async fn run(dashboard: &Client<'_>, args: &ApplyArgs, is_json: bool) -> Result<String> {
    let wanted = &read_wanted(dashboard, args).await?;
    let is_confirmed = args.yes;
    let report = dashboard.next_product().await?;
    let first = Plan::of(&report, wanted)?;
    let lines = Vec::from_iter(first.changes.iter().map(|change| first.line(&report, change)));
    let warnings = check_servers(dashboard, &first).await?;
    let mut done = Vec::new();
    // With `--yes`: plan again, execute the first step, and repeat until the plan is empty. A step
    // that is planned a fourth time does not last, so the loop gives up.
    while is_confirmed
        && let report = dashboard.next_product().await?
        && let plan = Plan::of(&report, wanted)?
        && let Some(change) = plan.changes.first()
    {
        ensure!(
            done.iter().filter(|earlier| *earlier == change).count() < 3,
            "something else changes the product, and undoes this step: {change}"
        );
        show(&format!("{}\n", plan.line(&report, change)));
        execute(dashboard, &report, &plan, change)
            .await
            .map_err(|error| with_confirming_commands(error, &plan.confirmations(&report, change)))
            .with_context(|| change.to_string())?;
        done.push(change.clone());
    }
    if args.wait {
        wait_for_servers(dashboard, |_, server| wanted.lists(&server.addr)).await?;
        let report = dashboard.next_product().await?;
        for primary in report.groups.iter().filter_map(|group| group.servers.first()) {
            if let Some(error) = &primary.error
                && wanted.lists(&primary.addr)
            {
                bail!("the primary {} does not answer: {error}", primary.addr);
            }
        }
    }
    let matches_file = is_confirmed || lines.is_empty();
    Ok(if is_json {
        serde_json::json!({"plan": lines, "warnings": warnings, "matches": matches_file})
            .to_string()
    } else if matches_file {
        format!("{}: the product matches the file", dashboard.addr)
    } else {
        lines.join("\n") + "\n\nto make these changes, repeat the command with --yes"
    })
}

/// Refuses a plan with a step that would fail or lose keys. Shows the other flaws of the servers, and returns them.
async fn check_servers(dashboard: &Client<'_>, plan: &Plan<'_>) -> Result<Vec<String>> {
    if plan.changes.is_empty() {
        return Ok(Vec::new());
    }
    let groups =
        plan.settled.iter().map(|group| group.iter().map(ToString::to_string).collect()).collect();
    let flaws: Vec<FlawReport> = match dashboard.order(&Order::CheckServers { groups }).await {
        Ok(body) => admin_api::from_json(&body).context("read the flaws of the servers")?,
        // A dashboard of 0.3.0 does not know this order, and a user who may only read cannot send
        // it. The plan goes on, because the dashboard still checks each step.
        Err(error) => {
            let text = format!("it is unknown whether the servers are fit: {error:#}");
            warn(&text);
            return Ok(vec![text]);
        }
    };
    let is_promoted = |addr: &str| {
        plan.changes.iter().any(|change| matches!(change, Change::Promote(_, new) if new == addr))
    };
    let (fatal, others): (Vec<_>, Vec<_>) = flaws
        .into_iter()
        .partition(|flaw| flaw.is_unusable || (flaw.is_loss && is_promoted(&flaw.addr)));
    others.iter().for_each(|flaw| warn(&flaw.text));
    let with_advice = |flaw: FlawReport| {
        if !flaw.is_loss {
            return flaw.text;
        }
        format!(
            "{}. To accept this, let it be a replica, run `keyway admin promote {} --force`, and \
             then repeat `apply`",
            flaw.text, flaw.addr
        )
    };
    ensure!(
        fatal.is_empty(),
        "nothing was changed: {}",
        Vec::from_iter(fatal.into_iter().map(with_advice)).join("; ")
    );
    Ok(others.into_iter().map(|flaw| flaw.text).collect())
}

/// If a step was refused only for lack of a confirmation, adds to the error the commands that execute the
/// step with a confirmation.
fn with_confirming_commands(error: anyhow::Error, commands: &[String]) -> anyhow::Error {
    let risk = match error.downcast_ref() {
        _ if commands.is_empty() => return error,
        Some(RequestError::Unconfirmed(text)) => text,
        Some(RequestError::Refused(text)) if text.ends_with(SCRIPTS_ADVICE) => {
            text.rsplit_once(". ").map_or(text.as_str(), |(risk, _)| risk)
        }
        _ => return error,
    };
    let lines = commands.join("` and `keyway admin ");
    RequestError::Refused(format!(
        "{risk}. To accept this, run `keyway admin {lines}`, and then repeat `apply`"
    ))
    .into()
}

fn read(path: &Path) -> Result<Vec<Vec<BackendAddr>>> {
    let text = if path == Path::new("-") {
        settings::read_from("-", std::io::stdin())
    } else {
        settings::read(path)
    };
    let text = text.map_err(|failure| match failure {
        Failure::Other(error) | Failure::Settings(error) => error,
        Failure::Usage(_) | Failure::Status(_) => anyhow!("cannot be read"),
    })?;
    let File { groups } = toml::from_str(&text).map_err(|error| invalid(&text, &error))?;
    let mut seen = BTreeSet::new();
    ensure!(!groups.iter().any(Vec::is_empty), "each group needs at least one server");
    let mut server = |text: &String| {
        let addr = values::server(text).map_err(anyhow::Error::msg)?;
        ensure!(seen.insert(addr.clone()), "{addr} is listed twice");
        Ok(addr)
    };
    groups.iter().map(|group| group.iter().map(&mut server).collect()).collect()
}

/// The error for an invalid file. The parser's own text would quote the line and its strings, which may be
/// URLs with passwords.
fn invalid(text: &str, error: &toml::de::Error) -> anyhow::Error {
    let start = error.span().map_or(0, |span| span.start);
    let line = 1 + text.bytes().take(start).filter(|byte| *byte == b'\n').count();
    // The message is cut before its first quoted string.
    let cause = error.message().split(" \"").next().unwrap_or_default();
    anyhow!(r#"line {line}: {cause}. The form is: groups = [["primary:6379", "replica:6379"]]"#)
}

async fn execute(
    dashboard: &Client<'_>,
    report: &ProductReport,
    plan: &Plan<'_>,
    change: &Change,
) -> Result<()> {
    let send = async |order| dashboard.migration_order(&order, false).await.map(drop);
    let allow = Allowed::default();
    match change.clone() {
        Change::KeepGroup(group) => send(Order::CancelDrain { group }).await,
        Change::AddGroup(_) | Change::AddReplica(..) => {
            ensure::run(dashboard, &plan.settled).await.map(drop)
        }
        Change::AwaitMigrations => progress::wait_arrived(dashboard, &BTreeMap::new()).await,
        Change::Spread(_) => {
            let moves = plan.moves(report);
            send(Order::Migrate {
                options: None,
                slots: moves.clone().into_iter().collect(),
                allow,
            })
            .await?;
            progress::wait_arrived(dashboard, &moves).await
        }
        Change::RemoveGroup(group) => {
            send(Order::DrainGroup { group, allow }).await?;
            progress::wait_drained(dashboard, group).await
        }
        Change::MoveReplica(group, addr, mate) => {
            wait_synchronized(dashboard, plan, group).await?;
            let target = report.group_of(&mate).context("its new group has just been removed")?.id;
            let mut servers = report.groups.iter().flat_map(|group| &group.servers);
            let moved = servers.find(|server| server.addr == addr);
            let datacenter = moved.map(|server| server.datacenter.clone());
            send(Order::RemoveServer { group, addr: addr.clone() }).await?;
            send(Order::AddReplica {
                group: target,
                addr: addr.clone(),
                datacenter: datacenter.unwrap_or_default(),
            })
            .await?;
            wait_synchronized(dashboard, plan, target).await?;
            // ORDER: reads are only enabled now, because until now the replica has had the keys of its old
            // group.
            if moved.is_some_and(|server| server.serves_reads) {
                send(Order::SetReplicaReads {
                    group: Some(target),
                    addr: Some(addr),
                    is_enabled: true,
                })
                .await?;
            }
            Ok(())
        }
        Change::Promote(group, addr) => {
            wait_synchronized(dashboard, plan, group).await?;
            // The `replica-priority` of a new replica is only known now. If it is 0, the new plan
            // may prefer another server, and this step is dropped.
            if !plan.renewed(&dashboard.next_product().await?)?.changes.contains(change) {
                return Ok(());
            }
            send(Order::Promote { group, addr }).await
        }
        Change::RemoveServer(group, addr) => {
            wait_synchronized(dashboard, plan, group).await?;
            send(Order::RemoveServer { group, addr }).await
        }
    }
}

/// Waits until the listed replicas of a group have its keys. The group must not lose a server before that.
async fn wait_synchronized(dashboard: &Client<'_>, plan: &Plan<'_>, id: u16) -> Result<()> {
    let is_awaited = |group, server: &ServerReport| group == id && plan.lists(id, &server.addr);
    wait_for_servers(dashboard, is_awaited).await
}

/// Waits until the replicas that `is_awaited` selects have the keys of their primaries, and none is about to
/// stop.
async fn wait_for_servers(
    dashboard: &Client<'_>,
    is_awaited: impl Fn(u16, &ServerReport) -> bool,
) -> Result<()> {
    let step = |report: &ProductReport| {
        for group in &report.groups {
            for server in
                group.servers.iter().skip(1).filter(|replica| is_awaited(group.id, replica))
            {
                let event = if server.is_in_maintenance {
                    "has restarted after its maintenance"
                } else if !report.is_synchronized(server) {
                    "has the keys of its primary"
                } else {
                    continue;
                };
                return Ok(Step::Running(format!("waiting until {} {event}", server.addr)));
            }
        }
        Ok(Step::Ended(()))
    };
    tokio::time::timeout(SYNC_TIMEOUT, progress::follow_patiently(dashboard, SYNC_PATIENCE, step))
        .await
        .context("a replica has not caught up")?
}
