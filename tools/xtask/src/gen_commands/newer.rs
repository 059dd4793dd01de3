//! The commands of newer servers that the other data files do not contain.
//!
//! Only facts are kept: name, arity, flags, ACL categories, key positions, first version and group. The documentation
//! of these servers has other licenses.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{Server, collect, field, take_field};

/// The proxy has its own HOTKEYS, which parses its subcommands itself.
const OWN_SUBCOMMANDS: &str = "hotkeys|";

/// The indexes of the tips and the key specs in an entry of `COMMAND`.
const TIPS: usize = 7;
const KEY_SPECS: usize = 8;

/// Formats the data file. If several servers have a command, the first one describes it.
pub(super) fn data_file(folder: &Path, programs: &[PathBuf]) -> Result<String> {
    let mut known = BTreeSet::new();
    for name in ["redis-7.0.json", "additions.json"] {
        let file: Value = serde_json::from_str(&fs::read_to_string(folder.join(name))?)?;
        let commands = file.get("commands").and_then(Value::as_array).into_iter().flatten();
        known.extend(commands.filter_map(|entry| Some(entry.get("name")?.as_str()?.to_owned())));
    }
    let (mut lines, mut servers) = (BTreeMap::new(), Vec::new());
    for program in programs {
        let server = Server::start(&std::path::absolute(program)?.to_string_lossy())?;
        let mut conn = server.connect()?;
        let hello = conn.ask(&["HELLO", "3"])?;
        let text = |key| field(&hello, key)?.as_str()?.strip_prefix('$');
        let (product, version) =
            text("$server").zip(text("$version")).context("read the version")?;
        servers.push(format!("{product} {version}"));
        let (infos, docs, mut entries) =
            (conn.ask(&["COMMAND"])?, conn.ask(&["COMMAND", "DOCS"])?, Vec::new());
        for info in infos.as_array().context("read the reply to COMMAND")? {
            collect(info, &docs, &mut entries)?;
        }
        for (name, line) in entries {
            let name = name.to_lowercase();
            if !name.starts_with(OWN_SUBCOMMANDS) && known.insert(name.clone()) {
                let facts = facts(&name, product, serde_json::from_str(&line)?);
                lines.insert(name, facts.with_context(|| format!("read {line}"))?);
            }
        }
    }
    let (servers, lines) = (json!(servers.join(", ")), Vec::from_iter(lines.into_values()));
    Ok(format!("{{\n\"server\": {servers},\n\"commands\": [\n{}\n]\n}}\n", lines.join(",\n")))
}

/// The line of a command without any documentation.
fn facts(name: &str, product: &str, mut entry: Value) -> Option<String> {
    let mut info = entry.get_mut("info")?.take();
    *info.get_mut(TIPS)? = json!([]);
    for spec in info.get_mut(KEY_SPECS)?.get_mut("set")?.as_array_mut()? {
        take_field(spec, "$notes");
    }
    let docs = entry.get("docs")?;
    let since = field(docs, "$since")?.as_str()?.strip_prefix('$')?;
    let since = if product == "valkey" { format!("$Valkey {since}") } else { format!("${since}") };
    let docs = json!({ "map": ["$since", since, "$group", field(docs, "$group")?] });
    Some(format!("{{\"name\":{},\"info\":{info},\"docs\":{docs}}}", json!(name)))
}
