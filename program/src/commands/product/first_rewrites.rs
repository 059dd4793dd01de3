//! Finds the servers that write their first append-only file, if the dashboard does not report that.
//!
//! In an upgrade, a dashboard of 0.4.0 can lead while the servers restart. It does not follow their
//! files, but its statistics have the INFO of each server.

use admin_api::http::Method;
use admin_api::product::{ProductReport, ServerReport};
use anyhow::{Context as _, Result};
use serde_json::Value;

use super::Client;

/// Sets `is_in_first_rewrite` for each server of a report that lacks it.
pub(super) async fn complete(report: &mut ProductReport, dashboard: &Client<'_>) -> Result<()> {
    let servers = report.groups.iter_mut().flat_map(|group| &mut group.servers);
    let unknown: Vec<&mut ServerReport> =
        servers.filter(|server| server.is_in_first_rewrite.is_none()).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    let body = dashboard.request(Method::GET, "/topom/stats", &[], Vec::new()).await?;
    let statistics: Value = admin_api::from_json(&body)
        .with_context(|| format!("read the statistics of {}", dashboard.addr))?;
    for server in unknown {
        server.is_in_first_rewrite = is_in_first_rewrite(&statistics, &server.addr);
    }
    Ok(())
}

/// Whether a server waits for a rewrite, or runs the first one of its process. `None`: it has not answered.
///
/// Later rewrites do not count, because a large product nearly always has a server that runs one.
fn is_in_first_rewrite(statistics: &Value, addr: &str) -> Option<bool> {
    let info = statistics.get("group")?.get("stats")?.get(addr)?.get("stats")?;
    let is = |field: &str, value: &str| info.get(field).is_some_and(|found| found == value);
    let has_never_rewritten = is("aof_last_rewrite_time_sec", "-1");
    Some(
        is("aof_rewrite_scheduled", "1")
            || (is("aof_rewrite_in_progress", "1") && has_never_rewritten),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_first_rewrite_of_a_process_counts() {
        let answer = |scheduled: &str, in_progress: &str, last_seconds: &str| {
            json!({"stats": {
                "aof_rewrite_scheduled": scheduled,
                "aof_rewrite_in_progress": in_progress,
                "aof_last_rewrite_time_sec": last_seconds,
            }})
        };
        for (answer, expected) in [
            (answer("0", "1", "-1"), Some(true)),
            (answer("1", "0", "3"), Some(true)),
            (answer("0", "1", "3"), Some(false)),
            (answer("0", "0", "-1"), Some(false)),
            (json!({"timeout": true}), None),
        ] {
            let statistics = json!({"group": {"stats": {"rediss://a:6381": answer}}});
            assert_eq!(is_in_first_rewrite(&statistics, "rediss://a:6381"), expected, "{answer}");
        }
    }
}
