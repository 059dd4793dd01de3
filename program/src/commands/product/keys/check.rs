//! `keyway admin keys check`: reads a backup without a product.

use anyhow::Result;
use serde_json::json;
use transfer::{KeyFiles, Manifest, Remarks};

use super::report::{introduce, outcome};
use super::{Client, interruptible, trial};
use crate::admin::text::printable;
use crate::cli::CheckArgs;
use crate::commands::slots::warn;
use crate::proxy::Signals;

/// Runs the command, and returns its output.
pub(super) async fn run(dashboard: &Client<'_>, args: &CheckArgs, is_json: bool) -> Result<String> {
    let files = KeyFiles::open(&args.paths).map_err(anyhow::Error::msg)?;
    if let Some(manifest) = &files.manifest {
        introduce(manifest);
    }
    let mut signals = Signals::new()?;
    let Some(server) = &args.load_into else {
        return interruptible(&mut signals, read(&files, is_json)).await;
    };
    let restored = trial::restore(dashboard, files, server);
    let report = interruptible(&mut signals, Box::pin(async { Ok(restored.await?) })).await?;
    Ok(if is_json { serde_json::to_string(&report)? } else { report.to_string() })
}

async fn read(files: &KeyFiles, is_json: bool) -> Result<String> {
    let (keys, Remarks { warnings, losses, refusals }) = files.check().await?;
    for text in &warnings {
        warn(text);
    }
    let needs = files.manifest.as_ref().map(Manifest::needs).unwrap_or_default();
    let text = if is_json {
        json!({"keys": keys, "needs": needs, "warnings": warnings}).to_string()
    } else {
        let mut lines = vec![format!("the files are intact, and have about {keys} keys")];
        lines.extend(
            needs.iter().map(|need| printable(&format!("a product for them needs {need}"))),
        );
        lines.join("\n")
    };
    outcome(text, &[refusals, losses].concat())
}
