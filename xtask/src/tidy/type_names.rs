//! Public types with different meanings have different names, also in different crates.

use std::collections::BTreeMap;

use super::Finding;
use super::source::Source;

/// Names of one thing that has several types.
const SHARED: [&str; 6] = [
    // The parts of a product, in the formats of Codis 1.9, Codis 3 and Redis Cluster.
    "Dashboard Group Paths Proxy Slot",
    // The settings of Keyway and of Samaritan.
    "Compression Findings LogLevel Problem",
    // The settings of Samaritan, in its file and in its protobuf messages.
    "Address Endpoint Listener RedisOption Service",
    // What the simulation replaces in each crate.
    "Defect Environment",
    // With and without the simulation.
    "AcceptedSocket Socket",
    // The integration tests have their own implementations of the protocols.
    "Lifetime Node SlotForm Stat Value",
];

/// Checks the types of all crates.
pub(super) fn check<'s>(sources: impl Iterator<Item = &'s Source>) -> Vec<Finding> {
    let is_shared =
        |name: &str| SHARED.iter().flat_map(|names| names.split(' ')).any(|one| one == name);
    let mut first_paths = BTreeMap::new();
    let mut findings = Vec::new();
    for source in sources {
        for tokens in source.tokens.windows(3) {
            if let [visibility, kind, name] = tokens
                && visibility.is("pub")
                && ["struct", "enum", "trait", "type"].iter().any(|word| kind.is(word))
                && let Some(name) = name.word().filter(|name| !is_shared(name))
                && let Some(other) = first_paths.insert(name, &source.path)
            {
                let what = format!("{other} also has a public type `{name}`: rename one of them");
                let (path, line) = (source.path.clone(), kind.line);
                findings.push(Finding { path, line, rule: "type-names", what, weight: 1 });
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_public_type_with_the_same_name_is_found() {
        let count = |texts: [&str; 2]| {
            check(texts.map(|text| Source::parse("a/src/b.rs", text).unwrap()).iter()).len()
        };
        assert_eq!(count(["pub struct Role;", "pub enum Role {}"]), 1);
        assert_eq!(count(["pub struct Role;", "pub(crate) enum Role {}"]), 0);
        assert_eq!(count(["pub struct Slot;", "pub struct Slot;"]), 0);
    }
}
