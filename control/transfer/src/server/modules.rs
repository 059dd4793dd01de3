//! The modules of a server, and their data that belongs to no key, such as search indexes. A copy of keys
//! does not carry such data.

use std::collections::BTreeSet;

use net::client::has_info_section;
use resp::value::Value;
use serde::{Deserialize, Serialize};

use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};

/// The names of the modules of a server, and of its search indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Modules {
    pub(crate) names: BTreeSet<String>,
    /// Search indexes.
    pub(crate) indexes: BTreeSet<String>,
}

impl Modules {
    pub(crate) async fn of(conn: &mut ServerConn) -> Result<Self, ServerError> {
        let info = conn.info("modules").await?;
        let names =
            info.lines().filter_map(|line| line.strip_prefix("module:name=")?.split(',').next());
        // Valkey 9 lists its engine for scripts as a module. It is left out, because other servers
        // have scripts without a module and would seem to lack it.
        let names = BTreeSet::from_iter(names.filter(|name| *name != "lua").map(str::to_owned));
        if names.is_empty() && has_info_section(&info, "Modules") {
            return Ok(Self::default());
        }
        let reply = conn.ask(&[b"FT._LIST"], ANSWER_TIMEOUT).await?;
        let indexes = match reply.as_error() {
            Some(_) if names.contains("search") => {
                ["any that `FT._LIST` refuses to list".to_owned()].into()
            }
            _ => reply
                .as_array()
                .unwrap_or_default()
                .iter()
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
        };
        Ok(Self { names, indexes })
    }
}

/// Joins names with commas for a message, which is cut after 2000 characters.
pub(crate) fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    format!("{:.2000}", Vec::from_iter(names.into_iter().map(String::as_str)).join(", "))
}
