//! Looks up one key: its slot by the product, and its type, size and deadline on its server.
//!
//! Bounds: [`LOOKUP_TIMEOUT`] for all servers together.

use std::time::Duration;

use admin_api::SlotForm;
use admin_api::servers::{KeyLocation, KeyReport, StoredKey};
use config::KeyNames;
use coordinator::codis3::Proxy;
use routing::placement::{Placement, PlacementRule};
use tokio::time::{Instant, timeout_at};

use super::term::Leader;
use crate::error::{DashboardError, Result};
use crate::product::{KEY_SPACE, Product, Refusal};

/// The time limit of a lookup. It is shorter than the time for which another dashboard waits for the leader.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// What a reader may learn about keys, beside their location.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    /// Nothing: the proxies have a password, and the reader has not signed in.
    None,
    /// All but the value, unless a proxy hides the names of keys. A lookup would confirm a guessed name.
    UnlessHidden,
    /// All but the value.
    Full,
}

impl Leader {
    /// Reports the location and the state of a key. The name of the key stays empty in the report.
    pub(super) async fn look_up(&self, key: &[u8], database: u16, access: KeyAccess) -> KeyReport {
        let (location, servers) = self.control.read(|product| locate(product, key, database));
        let stored = match self.refusal_of(access) {
            Some(reason) => Err(Refusal::new(reason).into()),
            None => self.stored_key(&servers, key, database).await,
        };
        match stored {
            Ok(stored) => KeyReport { location, stored, unknown_because: None },
            Err(error) => {
                KeyReport { location, stored: None, unknown_because: Some(error.to_string()) }
            }
        }
    }

    /// Why a reader with this access may only learn the location of a key.
    fn refusal_of(&self, access: KeyAccess) -> Option<&'static str> {
        match (access, self.observer.key_names(&self.control.all_proxies())) {
            (KeyAccess::None, _) => {
                Some("the proxies have a password, and the dashboard has no users")
            }
            (KeyAccess::Full, _) | (KeyAccess::UnlessHidden, Some(KeyNames::Show)) => None,
            (KeyAccess::UnlessHidden, Some(_)) => {
                Some("`key_names` hides keys from all but signed-in operators")
            }
            (KeyAccess::UnlessHidden, None) => Some(
                "the setting `key_names` of a proxy is unknown, so only signed-in operators see \
                 keys",
            ),
        }
    }

    /// The answer of the first server that has the key.
    async fn stored_key(
        &self,
        servers: &[String],
        key: &[u8],
        database: u16,
    ) -> Result<Option<StoredKey>> {
        if servers.is_empty() {
            return Err(Refusal::new("its slot has no server").into());
        }
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        for addr in servers {
            match timeout_at(deadline, self.control.servers.stored_key(addr, database, key)).await {
                Ok(Ok(None)) => {}
                Ok(Ok(stored)) => return Ok(stored),
                Ok(Err(error)) => return Err(DashboardError::Server(format!("{addr}: {error}"))),
                Err(_) => return Err(DashboardError::Server(format!("{addr} does not answer"))),
            }
        }
        Ok(None)
    }
}

/// The location of a key, and the servers that may have it. The servers are in the order in which the key
/// moves, so asking them one after the other cannot miss the key.
fn locate(product: &Product, key: &[u8], database: u16) -> (KeyLocation, Vec<String>) {
    let form_with = |rules: &[PlacementRule]| {
        let slot = Placement::new(KEY_SPACE, rules).of(database).slot_of(key);
        product.forms(&[slot.number()], &Proxy::default()).pop().unwrap_or_default()
    };
    let rules = product.placement();
    let form = form_with(&rules.rules);
    let mut servers = vec![form.migrate_from.clone(), form.backend_addr.clone()];
    if let Some(pending) = &rules.next {
        servers.push(form_with(pending).backend_addr);
    }
    servers.retain(|addr| !addr.is_empty());
    servers.dedup();

    let placement = Placement::new(KEY_SPACE, &rules.rules);
    let group = product.group_of_server(&form.backend_addr);
    let replicas = group.iter().flat_map(|group| group.servers.iter().skip(1));
    let location = KeyLocation {
        key: String::new(),
        slot: form.id,
        rule: placement.of(database).rule_of(key).map(ToString::to_string),
        state: state_of(&form).into(),
        group: group.map(|group| group.id.into()),
        replicas: replicas.map(|replica| replica.addr.clone()).collect(),
        primary: Some(form.backend_addr).filter(|addr| !addr.is_empty()),
        migrating_from: Some(form.migrate_from).filter(|addr| !addr.is_empty()),
    };
    (location, servers)
}

/// The state of a slot, in the words of a proxy.
fn state_of(form: &SlotForm) -> &'static str {
    if form.locked {
        "locked"
    } else if form.backend_addr.is_empty() {
        "offline"
    } else if form.migrate_from.is_empty() {
        "normal"
    } else {
        "migrating"
    }
}
