//! `processes.txt`: the last processes that have used this directory, one per line.
//!
//! The token of a proxy depends on its addresses. A proxy that returns from a crash with other addresses
//! names its earlier processes to the dashboard, which can then remove the former entry.
//!
//! Bounds: [`KEPT_MAX`] lines.

use std::path::Path;

use admin_api::Model;
use admin_api::generation::process_name;
use net::state_file;
use slog::{Logger, warn};

const FILE: &str = "processes.txt";
const KEPT_MAX: usize = 16;

/// Adds this process to the file, and returns the ended processes that had other tokens. Returns none if this
/// process replaces another one, because that process still runs.
pub(crate) fn ended(
    dir: Option<&Path>,
    model: &Model,
    replaces: bool,
    log: &Logger,
) -> Vec<String> {
    let Some(path) = dir.map(|dir| dir.join(FILE)) else { return Vec::new() };
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    let mut names = Vec::from_iter(text.lines().take(KEPT_MAX - 1).map(str::to_owned));
    let own = process_name(&model.token, &model.start_time);
    if let Err(error) =
        state_file::replace(&path, format!("{own}\n{}", names.join("\n")).as_bytes())
    {
        warn!(
            log,
            "after a crash and a change of its address, this proxy will have to be removed by hand";
            "error" => %error
        );
    }
    names.retain(|name| !replaces && !name.starts_with(&model.token));
    names
}
