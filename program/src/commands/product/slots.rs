//! `keyway admin slots` for proxies whose slots a dashboard assigns.
//!
//! The dashboard runs the migrations. `--wait` only polls their progress, so it can be interrupted.

use admin_api::SlotSet;
use admin_api::moves::{LARGE_KEYS_ADVICE, MoveOptions};
use admin_api::problems::ProblemKind;
use admin_api::product::{GroupReport, ProductReport};
use anyhow::{Context as _, Result, bail};
use dashboard::Order;
use routing::SlotId;
use serde_json::json;

use super::{Client, progress};
use crate::admin::product;
use crate::cli::{MoveArgs, SlotsCommand};
use crate::commands::slots::{STATUS_CANCELLED, STATUS_INCOMPLETE, options, print, show, warn};
use crate::process::output;
use crate::process::output::Failure;

/// Runs a command that a dashboard can execute.
pub(crate) async fn run(
    dashboard: Client<'_>,
    command: Option<&SlotsCommand>,
    is_json: bool,
) -> Result<(), Failure> {
    let report = dashboard.product().await?;
    let (order, result) = match command {
        Some(SlotsCommand::Move(args)) => return start(dashboard, report, args, is_json).await,
        Some(SlotsCommand::Pause { .. }) => (
            Order::PauseMigrations { is_paused: true },
            "all migrations are paused; their slots are still served",
        ),
        Some(SlotsCommand::Resume { allow_eviction, .. }) => {
            if *allow_eviction {
                dashboard.order(&Order::AllowEviction).await?;
            }
            (Order::PauseMigrations { is_paused: false }, "the migrations continue")
        }
        Some(SlotsCommand::Cancel { .. }) => {
            let slots: Vec<u16> = report.moving_slots().iter().map(SlotId::number).collect();
            if slots.is_empty() {
                return Err(anyhow::anyhow!("{}: no slot migrates", dashboard.addr).into());
            }
            (Order::CancelMigrations { slots }, "all migrations are being cancelled")
        }
        _ if is_json => return Ok(print(&serde_json::to_string(&report)?)?),
        Some(_) => return Ok(print(&product::migration_status(&report, output::has_colours()))?),
        None => return Ok(print(&product::groups(&report, output::has_colours()))?),
    };
    let body = dashboard.order(&order).await?;
    Ok(print(&if is_json { body } else { format!("{}: {result}", dashboard.addr) })?)
}

async fn start(
    dashboard: Client<'_>,
    mut report: ProductReport,
    args: &MoveArgs,
    is_json: bool,
) -> Result<(), Failure> {
    let options =
        MoveOptions { allow_eviction: false, allow_broken_scripts: false, ..options(args) };
    options.check(routing::KeySpace::Codis).map_err(anyhow::Error::msg)?;
    // Dashboards of earlier versions refuse the field `options`, so it is only sent if it differs
    // from the default.
    let options = (options != MoveOptions::default()).then(|| Box::new(options));
    let dashboard = dashboard.with_confirmation(Some(("--yes", args.yes)));
    if target(&report, args)?.is_none() {
        add_target(&dashboard, &report, args).await?;
        report = dashboard.product().await?;
    }
    let group = target(&report, args)?.with_context(|| format!("no group has {}", args.to))?;
    // Slots that are leaving the group stay in the order, so that the dashboard refuses them.
    let moving = report.moving_slots();
    let is_leaving = |slot| {
        moving.contains(slot)
            && !report
                .migrations
                .iter()
                .any(|migration| migration.target == group.id && migration.slots.contains(slot))
    };
    let id = group.id;
    let new = args.slots.iter().filter(|slot| !group.slots.contains(*slot) || is_leaving(*slot));
    let slots: Vec<(u16, u16)> = new.map(|slot| (slot.number(), id)).collect();
    let mut state = if slots.is_empty() { "done" } else { "queued" };
    if !slots.is_empty() {
        let allow = super::orders::allowed(args.allow_eviction, args.allow_broken_scripts);
        dashboard.migration_order(&Order::Migrate { slots, allow, options }, args.yes).await?;
    }
    if args.wait {
        state = wait(&dashboard, &args.slots, id, &report).await?;
    }
    let addr = dashboard.addr;
    let slots = &args.slots;
    let line = if is_json {
        json!({"dashboard": addr.as_str(), "group": id, "slots": slots, "state": state}).to_string()
    } else {
        let hint = if state == "queued" { ", see `slots status`" } else { "" };
        format!("{addr}: migrate slots {slots} to group {id}: {state}{hint}")
    };
    print(&line)?;
    match state {
        "cancelled" => Err(Failure::Status(STATUS_CANCELLED)),
        "incomplete" => Err(Failure::Status(STATUS_INCOMPLETE)),
        _ => Ok(()),
    }
}

/// The group whose primary is the target. `None`: the product does not have this server.
fn target<'r>(report: &'r ProductReport, args: &MoveArgs) -> Result<Option<&'r GroupReport>> {
    let to = args.to.as_str();
    let Some(group) = report.group_of(to) else { return Ok(None) };
    if let Some(primary) = group.servers.first().filter(|primary| primary.addr != to) {
        bail!("{to} is a replica in group {}: name its primary {}", group.id, primary.addr);
    }
    if args.group.is_some_and(|given| given != u32::from(group.id)) {
        bail!("{to} belongs to group {}: leave out --group", group.id);
    }
    Ok(Some(group))
}

async fn add_target(dashboard: &Client<'_>, report: &ProductReport, args: &MoveArgs) -> Result<()> {
    let addr = args.to.to_string();
    if let Some(group) = args.group {
        let group = u16::try_from(group).context("the number of the group is too large")?;
        match report.groups.iter().find(|one| one.id == group).map(|one| one.servers.first()) {
            Some(Some(other)) => bail!("group {group} has the primary {}", other.addr),
            Some(None) => {}
            None => drop(dashboard.order(&Order::CreateGroup { group }).await?),
        }
        dashboard.order(&Order::AddServer { group, addr, datacenter: String::new() }).await?;
    } else {
        dashboard.order(&Order::AddServers { addrs: vec![addr] }).await?;
    }
    show(&format!("{} was added to the product as a new group\n", args.to));
    Ok(())
}

/// Waits until none of the slots migrates. Returns the state of the move.
async fn wait(
    dashboard: &Client<'_>,
    slots: &SlotSet,
    id: u16,
    before: &ProductReport,
) -> Result<&'static str> {
    let step = |report: &ProductReport| {
        let own = report.groups.iter().find(|group| group.id == id).map(|group| &group.slots);
        let arrived =
            slots.iter().filter(|slot| own.is_some_and(|own| own.contains(*slot))).count();
        let errors = report
            .migrations
            .iter()
            .filter(|migration| migration.target == id)
            .filter_map(|migration| migration.error.as_ref());
        if let Some(error) = errors.into_iter().find(|error| error.ends_with(LARGE_KEYS_ADVICE)) {
            warn(error);
            return Ok(progress::Step::Ended("incomplete"));
        }
        let moving = report.moving_slots();
        if slots.iter().any(|slot| moving.contains(slot)) {
            return Ok(progress::Step::Running(format!("{arrived} of {} slots", slots.len())));
        }
        if arrived < slots.len() {
            return Ok(progress::Step::Ended("cancelled"));
        }
        let new = report.details.iter().filter(|problem| !before.details.contains(problem));
        let left = new.filter(|problem| {
            problem.kind == ProblemKind::Leftovers || problem.kind == ProblemKind::KeptKeys
        });
        let count = left.inspect(|problem| warn(&problem.text)).count();
        Ok(progress::Step::Ended(if count > 0 { "incomplete" } else { "done" }))
    };
    progress::follow(dashboard, step).await
}
