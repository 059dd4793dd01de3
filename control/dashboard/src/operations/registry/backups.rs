//! The backup of a product: a JSON document with a format version. It has no keys and no passwords.
//!
//! Groups, slots and proxies have the forms of the store. New fields that older versions may ignore need no new format.

use admin_api::generation::Generation;
use coordinator::codis3::{ActionState, Group, PromotingState, Proxy, Sentinels, Slot, SyncState};
use routing::durability::DurabilityMode;
use routing::placement::RuleSet;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::control::Control;
use crate::order::form::check_count;
use crate::product::{Durability, Operation, Product, ProductChange, Refusal};

/// The newest format that this version reads. Only a backup with placement rules has it.
const FORMAT: u64 = routing::placement::JOINS_FORMAT;

/// The format for durable writes.
const DURABLE_FORMAT: u64 = 3;

/// The backup of a product as a JSON document, without keys and passwords.
#[derive(Serialize, Deserialize)]
pub(super) struct Backup {
    format: u64,
    product_name: String,
    pub(super) generation: Generation,
    groups: Vec<Group>,
    /// The slots, without those that are offline.
    slots: Vec<Slot>,
    pub(super) proxies: Vec<Proxy>,
    sentinels: Vec<String>,
    #[serde(default, skip_serializing_if = "RuleSet::is_empty")]
    placement: RuleSet,
    #[serde(default, skip_serializing_if = "DurabilityMode::is_off")]
    durability: DurabilityMode,
}

/// The backup of the current product, in JSON.
pub(super) fn write(control: &Control) -> Result<String, Refusal> {
    let backup = control.read(|product| {
        product.admit(Operation::StateBackup)?;
        let is_used = |slot: &&Slot| slot.group_id != 0 || slot.action.target_id != 0;
        Ok(Backup {
            format: if product.durability().mode.is_off() {
                product.placement().stored_format()
            } else {
                product.placement().stored_format().max(DURABLE_FORMAT)
            },
            durability: product.durability().mode,
            placement: RuleSet::of(product.placement().rules.clone()),
            product_name: control.settings.model.product_name.clone(),
            generation: control.store.generations().current(),
            groups: product.groups().cloned().collect(),
            slots: product.slots().iter().filter(is_used).cloned().collect(),
            proxies: product.proxies().into_iter().cloned().collect(),
            sentinels: product.sentinels().servers.clone(),
        })
    })?;
    serde_json::to_string_pretty(&backup).map_err(|error| Refusal::new(error.to_string()))
}

impl Backup {
    pub(super) fn parse(json: Value) -> Result<Self, Refusal> {
        if let Some(format) =
            json.get("format").and_then(Value::as_u64).filter(|format| *format > FORMAT)
        {
            return Err(Refusal::new(format!(
                "the backup has format {format}, but this version only reads formats up to \
                 {FORMAT}: use a newer one"
            )));
        }
        let backup: Self = serde_json::from_value(json).map_err(invalid)?;
        let servers: usize = backup.groups.iter().map(|group| group.servers.len()).sum();
        check_count("addresses", servers + backup.proxies.len() + backup.sentinels.len())?;
        check_count("groups", backup.groups.len())?;
        check_count("slots", backup.slots.len())?;
        let proxies = backup.proxies.iter().map(|proxy| &proxy.admin_addr);
        for addr in proxies.chain(&backup.sentinels) {
            config::check_server(addr).map_err(invalid)?;
        }
        Ok(backup)
    }

    /// The backup's groups, slots and Sentinels, checked by the rules of a product.
    pub(super) fn product(&self, product_name: &str) -> Result<Product, Refusal> {
        if self.product_name != product_name {
            return Err(Refusal::new(format!(
                "the backup is of the product `{}`, this dashboard manages `{product_name}`",
                self.product_name
            )));
        }
        let mut product = Product::default();
        self.add_groups(&mut product)
            .and_then(|()| self.add_slots(&mut product))
            .map_err(invalid)?;
        let sentinels = Sentinels { servers: self.sentinels.clone(), out_of_sync: true };
        product.apply(&[
            ProductChange::Sentinels(sentinels),
            ProductChange::Durability(Durability::of(self.durability)),
            ProductChange::Placement(self.placement.clone()),
        ]);
        Ok(product)
    }

    fn add_groups(&self, product: &mut Product) -> Result<(), Refusal> {
        for group in &self.groups {
            product.apply(&[product.create_group(group.id)?]);
            if group.promoting.state != PromotingState::Nothing {
                return Err(Refusal::new(format!("group {} promotes a replica", group.id)));
            }
            let mut group = group.clone();
            for server in &mut group.servers {
                product.apply(&[product.add_server(group.id, &server.addr, &server.datacenter)?]);
                // The server may have other data by now, which an old request for a synchronization
                // must not replace. So the request counts as failed.
                if matches!(server.action.state, SyncState::Pending | SyncState::Syncing) {
                    server.action.state = SyncState::SyncedFailed;
                }
            }
            product.apply(&[ProductChange::Group(group)]);
        }
        Ok(())
    }

    fn add_slots(&self, product: &mut Product) -> Result<(), Refusal> {
        for slot in &self.slots {
            let target = slot.action.target_id;
            // Only a check that the slot exists and both groups have servers. The changes are not
            // applied.
            product.assign(&[(slot.id, slot.group_id), (slot.id, target)])?;
            let is_idle = slot.action.state == ActionState::Nothing;
            if is_idle != (target == 0) || (!is_idle && target == slot.group_id) {
                return Err(Refusal::new(format!("slot {} has an invalid migration", slot.id)));
            }
            // Leftovers are deleted, but the slot may have moved to one of their groups since the
            // backup. So they are forgotten, and so is a request to delete stray keys.
            let leftovers = std::collections::BTreeSet::new();
            let mut action = slot.action.clone();
            action.options.remove("stray");
            product.apply(&[ProductChange::Slot(Slot { action, leftovers, ..slot.clone() })]);
        }
        Ok(())
    }
}

fn invalid(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(format!("the backup is invalid: {error}"))
}
