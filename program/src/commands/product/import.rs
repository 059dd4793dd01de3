//! `keyway admin import`: orders for the dashboard, which runs the import. Waiting can be interrupted.

use admin_api::keys::{DuplicateRule, ImportCheck, ImportPhase, ImportReport, KeyComparison};
use admin_api::product::ProductReport;
use anyhow::{Context as _, Result, bail, ensure};
use dashboard::{Order, SourceUrl};

use super::Client;
use super::progress::{Step, follow};
use crate::admin::import::{progress, status};
use crate::admin::text::printable;
use crate::cli::{Duplicates, ImportCommand, settings};
use crate::commands::slots::warn;
use crate::process::output::{self, Failure};

/// Runs the command, and returns its output.
pub(super) async fn run(
    dashboard: &Client<'_>,
    command: &ImportCommand,
    is_json: bool,
) -> Result<String> {
    let answer = async |order| {
        admin_api::from_json::<String>(&dashboard.order(&order).await?).context("read the response")
    };
    let mut may_evict = false;
    if matches!(command, ImportCommand::Verify | ImportCommand::Finish { .. }) {
        let import = dashboard.product().await?.import;
        // After its copy, an import serves reads unless it may evict keys. So `serves_reads` tells
        // which kind it is.
        may_evict = import.as_ref().is_some_and(|import| !import.serves_reads);
        import.iter().flat_map(|import| &import.warnings).for_each(|text| warn(text));
    }
    let text = match command {
        ImportCommand::Start { sources, wait, duplicates, allow_eviction, .. } => {
            let duplicates = duplicates.map(rule_of);
            dashboard
                .order(&Order::StartImport {
                    sources: urls(sources)?,
                    duplicates,
                    allows_eviction: *allow_eviction,
                })
                .await?;
            if *wait {
                follow(dashboard, until_copied).await?;
            }
            return shown(&dashboard.product().await?, is_json);
        }
        ImportCommand::Status => return shown(&dashboard.product().await?, is_json),
        ImportCommand::Verify => {
            let check = wait_for(dashboard, &answer(Order::VerifyImport).await?)
                .await?
                .context("the import has ended")?;
            let comparison =
                check.comparison.with_context(|| printable(&check.refusal.unwrap_or_default()))?;
            if is_json && comparison.differing > 0 {
                output::print(format!("{}\n", serde_json::to_string(&comparison)?).as_bytes())?;
            }
            ensure!(
                comparison.differing == 0,
                "{}`import finish` will compare them again, and then copy all keys again",
                comparison_text(&comparison)
            );
            return Ok(if is_json {
                serde_json::to_string(&comparison)?
            } else {
                comparison_text(&comparison)
            });
        }
        ImportCommand::Finish { force: true } => {
            answer(Order::FinishImport { is_forced: true }).await?
        }
        ImportCommand::Finish { force: false } => {
            if let Some(check) =
                wait_for(dashboard, &answer(Order::FinishImport { is_forced: false }).await?)
                    .await?
            {
                let details = check.comparison.as_ref().map(comparison_text).unwrap_or_default();
                bail!(
                    "{details}the import is not finished: {}",
                    printable(&check.refusal.unwrap_or_default())
                );
            }
            dashboard
                .order(&Order::Resend { group: None })
                .await
                .context("the import is finished, but a proxy may still refuse writes")?;
            let keys = if may_evict { "the keys that it has not evicted" } else { "all keys" };
            format!("the import is finished: the product has {keys}, and accepts writes")
        }
        ImportCommand::Cancel { .. } => {
            dashboard.order(&Order::CancelImport).await?;
            "the import is cancelled: the product is empty, and accepts writes".to_owned()
        }
    };
    Ok(if is_json { serde_json::to_string(&text)? } else { text })
}

fn rule_of(rule: Duplicates) -> DuplicateRule {
    match rule {
        Duplicates::First => DuplicateRule::First,
        Duplicates::Drop => DuplicateRule::Drop,
    }
}

/// The URLs of the sources. `-` stands for those on standard input.
fn urls(given: &[String]) -> Result<Vec<SourceUrl>> {
    let mut urls = Vec::new();
    for url in given {
        match url.as_str() {
            "-" => match settings::read_from("standard input", std::io::stdin()) {
                Ok(text) => urls.extend(text.split_whitespace().map(SourceUrl::new)),
                Err(Failure::Other(error) | Failure::Settings(error)) => return Err(error),
                Err(_) => bail!("read standard input"),
            },
            _ => urls.push(SourceUrl::new(url)),
        }
    }
    Ok(urls)
}

fn shown(report: &ProductReport, is_json: bool) -> Result<String> {
    Ok(match &report.import {
        import if is_json => serde_json::to_string(import)?,
        Some(import) => status(import),
        None if report.is_import_finished => "no import runs; the last one is finished".to_owned(),
        None => "no import runs".to_owned(),
    })
}

fn until_copied(report: &ProductReport) -> Result<Step<()>> {
    match &report.import {
        None if report.is_import_finished => Ok(Step::Ended(())),
        None => bail!("the import was cancelled"),
        Some(ImportReport { is_stuck: true, error, .. }) => bail!(
            "{}. Correct the cause and repeat `import start`, or run `import cancel`",
            printable(error.as_deref().unwrap_or_default())
        ),
        Some(import) if !matches!(import.phase, ImportPhase::Connecting | ImportPhase::Copying) => {
            Ok(Step::Ended(()))
        }
        Some(import) => Ok(Step::Running(progress(import))),
    }
}

/// Waits for the result of the check with this id. Returns `None` if the import is finished.
async fn wait_for(dashboard: &Client<'_>, id: &str) -> Result<Option<ImportCheck>> {
    let step = |report: &ProductReport| match &report.import {
        None if report.is_import_finished => Ok(Step::Ended(None)),
        None => bail!("the import was cancelled"),
        Some(ImportReport { last_check: Some(check), .. }) if check.id == id => {
            Ok(Step::Ended(Some(check.clone())))
        }
        Some(import) if matches!(import.phase, ImportPhase::Verifying | ImportPhase::Finishing) => {
            Ok(Step::Running(progress(import)))
        }
        Some(_) => bail!(
            "the command was interrupted, perhaps by a new leader: see `import status`, and \
             repeat it"
        ),
    };
    follow(dashboard, step).await
}

fn comparison_text(result: &KeyComparison) -> String {
    let counts = [
        (
            result.equal_in_type,
            "more have the same type and deadline; their values cannot be compared",
        ),
        (result.evicted, "keys are missing, because the product has evicted some"),
        (result.changing, "keys kept changing, and were not compared"),
        (result.differing, "differences:"),
    ];
    let lines = counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, text)| format!("{count} {text}\n"));
    let examples = result.examples.iter().map(|text| format!("  {}\n", printable(text)));
    format!("{} keys are equal\n{}", result.equal, lines.chain(examples).collect::<String>())
}
