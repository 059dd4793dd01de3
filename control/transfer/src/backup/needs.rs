//! What a product needs beyond the keys of a backup, so that its clients find everything.

use std::collections::BTreeSet;

use admin_api::keys::KeyFacts;
use routing::SlotId;

use super::manifest::Manifest;
use super::remarks::{Remarks, Weight};
use crate::server::modules::{Modules, listed};

impl Manifest {
    pub(super) fn modules(&self) -> Modules {
        let all = || self.groups.iter().map(|group| &group.modules);
        Modules {
            names: all().flat_map(|modules| modules.names.clone()).collect(),
            indexes: all().flat_map(|modules| modules.indexes.clone()).collect(),
        }
    }

    fn has_compression(&self) -> bool {
        self.facts.as_ref().is_some_and(|facts| facts.expand_values.contains(&Some(true)))
    }

    /// The placement rules of the backup, as they are given to `placement add`.
    #[must_use]
    pub fn rules_text(&self) -> String {
        Vec::from_iter(self.rules.iter().map(ToString::to_string)).join(" ")
    }

    /// Describes each thing that a product needs beyond the keys, such as placement rules or modules.
    #[must_use]
    pub fn needs(&self) -> Vec<String> {
        let Modules { names, indexes } = self.modules();
        let all = [
            (!self.rules.is_empty()).then(|| format!("the placement rules {}", self.rules_text())),
            self.has_compression().then(|| "the setting `compression` on all proxies".to_owned()),
            self.facts
                .as_ref()
                .filter(|facts| !facts.durability.is_off())
                .map(|facts| format!("`durability {}`", facts.durability)),
            (!names.is_empty()).then(|| format!("servers with the modules {}", listed(&names))),
            (!indexes.is_empty()).then(|| format!("the search indexes {}", listed(&indexes))),
        ];
        all.into_iter().flatten().collect()
    }

    /// Adds what a backup of `--best-effort` lacks. `is_wanted` says whether the keys of a slot are loaded.
    pub(super) fn remark_on_gaps(&self, is_wanted: impl Fn(SlotId) -> bool, remarks: &mut Remarks) {
        if let Some(lacks) = &self.best_effort {
            let weight =
                if lacks.missing.iter().any(is_wanted) { Weight::Loss } else { Weight::Warning };
            remarks.add(weight, format!("the backup is incomplete: {}", lacks.text()));
        }
    }

    /// Adds remarks about what the receiving product lacks: compression, modules or search indexes. `facts`
    /// and `groups` describe that product.
    pub(super) fn compare(
        &self,
        facts: Option<&KeyFacts>,
        groups: &[Modules],
        remarks: &mut Remarks,
    ) {
        let expands = facts.map(|facts| &facts.expand_values);
        let saved = self.facts.as_ref().map(|facts| &facts.expand_values);
        // There is no risk if no proxy of the saved product had compression, or if all proxies of
        // this one have it. Only a certain mismatch is a refusal; an unknown setting is a warning.
        let is_plain = saved == Some(&BTreeSet::from([Some(false)]));
        if !is_plain && expands != Some(&BTreeSet::from([Some(true)])) {
            let is_known =
                self.has_compression() && expands.is_some_and(|all| all.contains(&Some(false)));
            let text = "values of the backup may be compressed, and clients would get them \
                like that. If the saved product had it, set `compression` on all proxies";
            remarks.add(if is_known { Weight::Refusal } else { Weight::Warning }, text.to_owned());
        }
        let Modules { mut names, mut indexes } = self.modules();
        names.retain(|name| groups.iter().any(|group| !group.names.contains(name)));
        indexes.retain(|name| groups.iter().any(|group| !group.indexes.contains(name)));
        if !names.is_empty() {
            remarks.add(
                Weight::Warning,
                format!("a group lacks modules of the saved servers: {}", listed(&names)),
            );
        }
        if !indexes.is_empty() {
            remarks.add(
                Weight::Loss,
                format!("search indexes are not loaded: create them again ({})", listed(&indexes)),
            );
        }
    }
}
