//! `keyway admin find` and `hotkeys` for all proxies and servers of a dashboard.

use std::ffi::OsStr;

use admin_api::hot_keys::{HOT_KEYS_PATH, HotKeysReport};
use admin_api::http::Method;
use admin_api::servers::{FIND_PATH, KeyReport};
use anyhow::{Context as _, Result};

use super::Client;
use crate::admin::tables;
use crate::commands::slots::warn;
use crate::process::output;

/// The query of a request to look up a key, for a proxy or a dashboard.
pub(crate) fn find_query(key: &OsStr, database: Option<u16>) -> Vec<(&'static str, String)> {
    let mut query = Vec::new();
    if let Some(database) = database {
        query.push(("database", database.to_string()));
    }
    if let Some(text) = key.to_str() {
        query.push(("key", text.to_owned()));
    } else {
        let digits: Vec<_> =
            key.as_encoded_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        query.push(("hex", digits.concat()));
    }
    query
}

pub(crate) async fn find(
    dashboard: &Client<'_>,
    key: &OsStr,
    database: Option<u16>,
    is_json: bool,
) -> Result<String> {
    let query = find_query(key, database);
    let query: Vec<_> = query.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let body = dashboard.request(Method::GET, FIND_PATH, &query, Vec::new()).await?;
    if is_json {
        return Ok(body + "\n");
    }
    let report: KeyReport = admin_api::from_json(&body)
        .with_context(|| format!("read the response of {}", dashboard.addr))?;
    Ok(tables::key_report(&report, output::has_colours()))
}

pub(crate) async fn hot_keys(
    dashboard: &Client<'_>,
    count: usize,
    window: &str,
    is_json: bool,
) -> Result<String> {
    let count = count.to_string();
    let query = [("n", count.as_str()), ("window", window)];
    let body = dashboard.request(Method::GET, HOT_KEYS_PATH, &query, Vec::new()).await?;
    let report: HotKeysReport = admin_api::from_json(&body)
        .with_context(|| format!("read the response of {}", dashboard.addr))?;
    for proxy in &report.missing_proxies {
        warn(&format!(
            "the requests of the proxy {proxy} are missing, because it did not report them"
        ));
    }
    Ok(if is_json {
        body + "\n"
    } else if report.keys.is_empty() {
        format!("no key had one request per second in the last {} s\n", report.window_seconds)
    } else {
        tables::hot_keys(&report, output::has_colours())
    })
}
