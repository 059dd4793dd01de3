//! `keyway admin keys usage`: lets the leader measure the keys, and shows its progress and its result.

use std::time::Duration;

use admin_api::http::Method;
use admin_api::memory::{MEMORY_PATH, MemoryReport};
use anyhow::{Context as _, Result, bail};
use dashboard::Order;
use tokio::time::{Instant, sleep};

use super::Client;
use super::report::PROGRESS_PERIOD;
use crate::admin::memory;
use crate::cli::UsageArgs;
use crate::commands::slots::show;
use crate::process::output;
use crate::proxy::Signals;

/// The first pause between polls. The pauses grow up to [`PROGRESS_PERIOD`].
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// Runs the command, and returns its output.
pub(super) async fn run(dashboard: &Client<'_>, args: &UsageArgs, is_json: bool) -> Result<String> {
    let report = if args.last {
        read(dashboard, args)
            .await?
            .context("this leader has not measured the keys: run the command without --last")?
    } else {
        measure(dashboard, args).await?
    };
    let text = if is_json {
        serde_json::to_string(&report)? + "\n"
    } else {
        memory::tables(&report, args.group, output::has_colours())
    };
    let mut groups =
        report.groups.iter().filter(|group| args.group.is_none_or(|id| id == group.id));
    if let Some((id, error)) = groups.find_map(|group| Some((group.id, group.error.as_ref()?))) {
        output::print(text.as_bytes())?;
        bail!("the result is incomplete, because group {id} could not be read: {error}");
    }
    Ok(text)
}

async fn measure(dashboard: &Client<'_>, args: &UsageArgs) -> Result<MemoryReport> {
    if let Some(id) = args.group {
        let groups = dashboard.product().await?.groups;
        anyhow::ensure!(groups.iter().any(|group| group.id == id), "the product has no group {id}");
    }
    let mut signals = Signals::new()?;
    // The response is the start time of the measurement, which identifies it in later reports.
    let started = dashboard
        .text_of(&Order::MeasureKeys { keys_per_second: Some(args.keys_per_second) })
        .await?;
    let begun = Instant::now();
    let mut pause = FIRST_PAUSE;
    loop {
        tokio::select! {
            // A signal only stops the measurement. The loop goes on, and returns the partial
            // result.
            _ = signals.next() => drop(dashboard.order(&Order::StopMeasuring).await?),
            () = sleep(pause) => pause = PROGRESS_PERIOD.min(pause * 2),
        }
        let report =
            read(dashboard, args).await?.filter(|report| report.started_ms.to_string() == started);
        let report = report.context(
            "the measurement has ended, because the leader has changed or another one has begun: \
             repeat the command",
        )?;
        if !report.is_running {
            return Ok(report);
        }
        if begun.elapsed() > PROGRESS_PERIOD / 2 {
            show(&memory::progress(&report));
        }
    }
}

async fn read(dashboard: &Client<'_>, args: &UsageArgs) -> Result<Option<MemoryReport>> {
    let group = args.group.map(|id| id.to_string());
    let query = Vec::from_iter(group.as_deref().map(|id| ("group", id)));
    let body = dashboard.request(Method::GET, MEMORY_PATH, &query, Vec::new()).await?;
    admin_api::from_json(&body).with_context(|| format!("read the response of {}", dashboard.addr))
}
