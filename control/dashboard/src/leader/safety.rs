//! Collects what a site depends on, from the last answers. This sends no requests, so the page can ask for
//! the result often.

use std::collections::BTreeMap;

use admin_api::safety::{CertificateReport, Cost, SafetyFacts, Severity};

use super::term::Leader;
use crate::operations::failover::power::PowerLoss;
use crate::product::Comparison;

impl Leader {
    pub(super) fn safety(&self) -> SafetyFacts {
        let mut groups = self.failover.compare(None);
        groups.retain(|id, _| !self.control.slots_of_group(*id).is_empty());
        let mut obstacles = BTreeMap::new();
        for (id, compared) in &groups {
            obstacles.extend(self.failover.obstacle_now(compared).map(|text| (*id, text)));
        }
        let certificates = self.certificates().into_iter();
        SafetyFacts {
            coordinator: self.health.coordinator(),
            members: self.health.members(),
            next_certificate: certificates.min_by_key(|certificate| certificate.expires),
            power_failure: self.power_failure(&groups),
            obstacles,
            has_leases: self.control.leases.are_possible(),
        }
    }

    /// The certificates of the proxies and of this dashboard, and those that servers and members present.
    fn certificates(&self) -> Vec<CertificateReport> {
        let mut all = Vec::new();
        let mut add = |owner, expires| all.push(CertificateReport { owner, expires });
        let proxies = self.control.all_proxies();
        self.observer.read(|last| {
            for proxy in &proxies {
                let stats = last
                    .proxies
                    .get(&proxy.token)
                    .and_then(|observed| observed.answer.as_ref().ok());
                let registration = stats.and_then(|stats| stats.registration.as_ref());
                for (setting, expires) in
                    registration.iter().flat_map(|report| &report.certificates)
                {
                    add(format!("`{setting}` of the proxy {}", proxy.admin_addr), *expires);
                }
            }
        });
        let settings = &self.control.settings;
        for file in settings.files.statuses() {
            if let Some(expires) = file.expires {
                add(
                    format!("`{}` of the dashboard {}", file.setting, settings.model.admin_addr),
                    expires,
                );
            }
        }
        for addr in self.control.all_servers() {
            if let Some(validity) = self.control.servers.certificate(&addr) {
                add(format!("the server {addr}"), validity.end);
            }
        }
        for (addr, validity) in self.health.certificates() {
            add(format!("the coordinator {addr}"), validity.end);
        }
        all
    }

    /// The losses of all groups in one sentence.
    fn power_failure(&self, groups: &BTreeMap<u16, Comparison>) -> Cost {
        let losses: Vec<_> =
            groups.values().map(|compared| PowerLoss::of(&self.control, compared)).collect();
        let examples: Vec<_> = losses.iter().filter_map(PowerLoss::example).collect();
        if let Some(example) = examples.first() {
            let count = examples.len();
            let total = losses.len();
            return Severity::Writes
                .because(format!("{count} of {total} groups could lose writes: {example}"));
        }
        match losses.first() {
            Some(loss) if !losses.contains(&PowerLoss::Unknown) => {
                Severity::Harmless.because(loss.to_string())
            }
            _ => Severity::Unknown.because(PowerLoss::Unknown.to_string()),
        }
    }
}
