//! The settings for keys that belong together.

use routing::placement::RuleSet;

use crate::validate::Findings;
use crate::{Config, CrossSlotTransactions, DashboardConfig, list_items};

impl Config {
    /// The rules of the setting `placement`, with which a new slot table or product begins.
    #[must_use]
    pub fn initial_rules(&self) -> RuleSet {
        RuleSet::parse(list_items(&self.placement)).unwrap_or_default()
    }
}

impl DashboardConfig {
    /// The rules of the setting `placement`, with which a new slot table or product begins.
    #[must_use]
    pub fn initial_rules(&self) -> RuleSet {
        RuleSet::parse(list_items(&self.placement)).unwrap_or_default()
    }
}

pub(crate) fn check_rules(text: &str, findings: &mut Findings) {
    if let Err(error) = RuleSet::parse(list_items(text)) {
        findings.require(false, "placement", || format!("cannot be used: {error}"));
    }
}

pub(crate) fn check(config: &Config, findings: &mut Findings) {
    check_rules(&config.placement, findings);
    let splits = config.cross_slot_transactions == CrossSlotTransactions::Split;
    for (key, is_set) in
        [("placement", !config.placement.is_empty()), ("cross_slot_transactions", splits)]
    {
        findings.require(!is_set || config.cluster.is_empty(), key, || {
            "cannot be used with a Redis Cluster".to_owned()
        });
    }
    findings.require(
        config.placement.is_empty() || !config.topology.is_in_coordinator(),
        "placement",
        || {
            format!(
                "cannot be used with topology `{}`, whose programs know no rules",
                config.topology
            )
        },
    );
}
