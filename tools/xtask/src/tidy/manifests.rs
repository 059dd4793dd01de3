//! Rules about `Cargo.toml`: dependencies between crates, lints, license.

use anyhow::Context;
use anyhow::Result;
use toml::Table;
use toml::Value;

use super::Finding;
use super::source::Tree;

/// The allowed dependencies between crates. The tools (`bench`, `fuzz`,
/// `xtask`) are not restricted.
const DIRECTIONS: [(&str, &[&str]); 23] = [
    // It chooses the features of the others.
    ("keyway", &["program", "coordinator", "discovery"]),
    (
        "program",
        &[
            "web",
            "relay",
            "dashboard",
            "mover",
            "transfer",
            "discovery",
            "actors",
            "admin_api",
            "coordinator",
            "net",
            "command",
            "routing",
            "config",
            "samaritan",
        ],
    ),
    ("dashboard", &["transfer", "admin_api", "coordinator", "net", "resp", "routing", "config"]),
    (
        "web",
        &[
            "dashboard",
            "mover",
            "discovery",
            "actors",
            "admin_api",
            "net",
            "config",
            "hot_keys",
            "relay",
            "routing",
        ],
    ),
    ("mover", &["transfer", "admin_api", "net", "routing", "config"]),
    // Its tests start real servers with the fixtures of `integration`.
    ("transfer", &["admin_api", "net", "command", "rdb", "resp", "routing", "integration"]),
    ("admin_api", &["net", "routing", "config"]),
    // The tests need a command table for the settings of a worker.
    (
        "discovery",
        &[
            "actors",
            "admin_api",
            "coordinator",
            "net",
            "command",
            "resp",
            "routing",
            "config",
            "samaritan",
        ],
    ),
    // Its tests frame requests.
    ("acl", &["command", "resp"]),
    (
        "actors",
        &["acl", "net", "routing", "command", "compression", "rdb", "resp", "config", "hot_keys"],
    ),
    // It only uses the histograms of `actors`.
    ("relay", &["actors", "net", "config", "samaritan"]),
    ("net", &["resp", "routing", "config"]),
    ("command", &["resp", "routing"]),
    ("coordinator", &["net", "routing", "integration"]),
    ("compression", &[]),
    ("config", &["routing"]),
    ("hot_keys", &[]),
    ("rdb", &[]),
    ("resp", &[]),
    ("routing", &[]),
    ("samaritan", &["config"]),
    // A black-box test must not parse replies with the code that it tests.
    ("integration", &["command", "routing"]),
    (
        "sim",
        &[
            "dashboard",
            "mover",
            "transfer",
            "discovery",
            "actors",
            "admin_api",
            "coordinator",
            "net",
            "command",
            "config",
            "routing",
        ],
    ),
];

/// Prefixes of libraries that only these crates may depend on.
const RESERVED: [(&str, &[&str]); 6] = [
    ("actix-web", &["web"]),
    ("awc", &["admin_api"]),
    ("actix", &["program", "web", "dashboard", "admin_api", "actors", "discovery", "mover", "sim"]),
    (
        "tokio",
        &[
            "program",
            "web",
            "dashboard",
            "admin_api",
            "actors",
            "discovery",
            "mover",
            "transfer",
            "net",
            "relay",
            "coordinator",
            "bench",
            "integration",
            "sim",
        ],
    ),
    // Tests read nodes with their own session, not through `coordinator`.
    ("zookeeper", &["coordinator", "integration"]),
    ("etcd", &["coordinator"]),
];

const LICENCE: &str = "MIT OR Apache-2.0";

/// A parsed manifest.
struct Manifest {
    path: String,
    name: String,
    table: Table,
}

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts() {
        if path != "Cargo.toml" && !path.ends_with("/Cargo.toml") {
            continue;
        }
        let manifest = Manifest::parse(path, text)?;
        findings.extend(directions(&manifest));
        findings.extend(reserved(&manifest));
        findings.extend(lints(&manifest));
        findings.extend(licence(&manifest));
    }
    Ok(findings)
}

impl Manifest {
    fn parse(path: &str, text: &str) -> Result<Self> {
        let table: Table = text.parse().with_context(|| format!("read `{path}`"))?;
        let name = lookup(&table, &["package", "name"]).and_then(Value::as_str);
        // The name of the folder, which the other manifests use.
        let name = name.map(|name| name.trim_start_matches("keyway-").replace('-', "_"));
        Ok(Self {
            path: path.to_owned(),
            name: name.with_context(|| format!("find the name in `{path}`"))?,
            table,
        })
    }

    /// All dependencies, including those for tests and the build.
    fn dependencies(&self) -> impl Iterator<Item = &str> {
        let kinds = ["dependencies", "dev-dependencies", "build-dependencies"];
        let tables = kinds.into_iter().filter_map(|kind| self.table.get(kind)?.as_table());
        tables.flat_map(Table::keys).map(String::as_str)
    }

    fn finding(&self, rule: &'static str, what: String) -> Finding {
        Finding { path: self.path.clone(), line: 1, rule, what }
    }

    /// Whether a field has this value or inherits it from the workspace.
    fn inherits(&self, field: &str, value: &str) -> bool {
        let own = self.table.get("package").and_then(|package| package.get(field));
        own.is_some_and(|own| {
            own.as_str() == Some(value)
                || own.get("workspace").and_then(Value::as_bool) == Some(true)
        })
    }
}

fn lookup<'t>(table: &'t Table, path: &[&str]) -> Option<&'t Value> {
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(table.get(*first)?, |value, field| value.get(field))
}

fn directions(manifest: &Manifest) -> Vec<Finding> {
    let allowed = DIRECTIONS.iter().find(|(name, _)| *name == manifest.name);
    let Some((_, allowed)) = allowed else {
        return Vec::new();
    };
    let is_ours = |name: &&str| DIRECTIONS.iter().any(|(known, _)| known == name);
    let wrong = manifest.dependencies().filter(is_ours).filter(|name| !allowed.contains(name));
    let text = |name| format!("`{}` must not depend on `{name}`", manifest.name);
    wrong.map(|name| manifest.finding("direction", text(name))).collect()
}

fn reserved(manifest: &Manifest) -> Vec<Finding> {
    let is_wrong = |dependency: &&str| {
        let users = RESERVED.iter().find(|(prefix, _)| dependency.starts_with(prefix));
        users.is_some_and(|(_, users)| !users.contains(&manifest.name.as_str()))
    };
    let text = |name| format!("`{}` must not depend on `{name}`", manifest.name);
    let wrong = manifest.dependencies().filter(is_wrong);
    wrong.map(|name| manifest.finding("direction", text(name))).collect()
}

/// Crates inherit the lints of the workspace, unless they are a separate workspace.
fn lints(manifest: &Manifest) -> Option<Finding> {
    let is_set = lookup(&manifest.table, &["lints", "workspace"]).and_then(Value::as_bool);
    let is_foreign = manifest.table.contains_key("workspace") && manifest.path != "Cargo.toml";
    let is_missing = is_set != Some(true) && !is_foreign;
    is_missing.then(|| manifest.finding("lints", "write `[lints] workspace = true`".to_owned()))
}

fn licence(manifest: &Manifest) -> Option<Finding> {
    let is_wrong = !manifest.inherits("license", LICENCE);
    let what = format!("write `license.workspace = true`, or `{LICENCE}`");
    is_wrong.then(|| manifest.finding("licence", what))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(name: &str, rest: &str) -> Manifest {
        let text = format!("package.name = \"keyway-{name}\"\n{rest}");
        Manifest::parse(&format!("{name}/Cargo.toml"), &text).unwrap()
    }

    fn whats(findings: Vec<Finding>) -> Vec<String> {
        findings.into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn forbidden_dependencies_between_crates_are_found() {
        let check = |name: &str, rest: &str, expected: &[&str]| {
            assert_eq!(whats(directions(&manifest(name, rest))), expected, "{rest}");
        };
        check("command", "[dependencies]\nresp.path = \"../resp\"", &[]);
        let wrong = "`resp` must not depend on `command`";
        check("resp", "[dependencies]\ncommand.workspace = true", &[wrong]);
        check("resp", "[dev-dependencies]\ncommand.workspace = true", &[wrong]);
        check("xtask", "[dependencies]\ncommand.workspace = true", &[]);
    }

    #[test]
    fn forbidden_libraries_are_found() {
        let check = |name: &str, library: &str, count: usize| {
            let rest = format!("[dependencies]\n{library}.workspace = true");
            assert_eq!(reserved(&manifest(name, &rest)).len(), count, "{name}: {library}");
        };
        check("web", "actix-web", 0);
        check("actors", "actix-web", 1);
        check("actors", "actix-rt", 0);
        check("routing", "tokio", 1);
        check("resp", "actix", 1);
    }

    #[test]
    fn missing_lints_are_found() {
        assert!(lints(&manifest("a", "")).is_some());
        assert!(lints(&manifest("a", "lints.workspace = true")).is_none());
        assert!(lints(&manifest("a", "[workspace]")).is_none());
    }

    #[test]
    fn other_licenses_are_found() {
        assert!(licence(&manifest("a", "package.license = \"GPL-3.0\"")).is_some());
        assert!(licence(&manifest("a", "")).is_some());
        assert!(licence(&manifest("a", "package.license.workspace = true")).is_none());
        assert!(licence(&manifest("a", "package.license = \"MIT OR Apache-2.0\"")).is_none());
    }
}
