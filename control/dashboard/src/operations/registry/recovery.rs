//! Replaces the product: by the state of the proxies, or by a backup.
//!
//! Both can end the state of an outdated dashboard (`control/generations.rs`). If a proxy or the product would lose
//! slots by it, an operator has to confirm that.
//!
//! Bounds: [`ANSWER_TIMEOUT`] for the proxies.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::SlotForm;
use admin_api::generation::{Generation, GroupMembers};
use coordinator::codis3::{Group, Proxy, Slot};
use futures_util::future::join_all;
use routing::placement::RuleSet;
use transfer::IMPORT_MARK;

use super::backups::Backup;
use super::tables;
use crate::control::guard::tables::KeyEvidence;
use crate::control::guard::{self, Consent};
use crate::control::{Control, ProxyTable, all_slots};
use crate::error::{DashboardError, Result};
use crate::operations::placement::risk_of_rules;
use crate::product::{Product, ProductChange, Refusal};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Takes the slots, the groups and the unfinished migrations from the proxy with the newest generation. With
/// `keeps_product`, the proxies get the slots of the product instead.
pub(super) async fn recover(
    control: &Control,
    keeps_product: bool,
    consent: Consent,
) -> Result<String> {
    if control.newer_proxies().is_empty() {
        return Err(Refusal::new("no proxy has newer slots than this dashboard").into());
    }
    let all = read_tables(control, Vec::new()).await;
    let generations = control.store.generations();
    let newer = || all.iter().filter(|table| !generations.includes(table.generation));
    if keeps_product {
        let slots = control.read(|product| product.all_forms(&Proxy::default()));
        let rules = control.read(|product| product.placement().clone());
        confirm_loss(control, newer(), (&slots, &rules), consent).await?;
        let text = "the proxies have the slots of this dashboard";
        return replace(control, &all, None, text, |_| Ok(Vec::new())).await;
    }
    let best = ProxyTable::best(newer());
    let best = best.ok_or_else(|| Refusal::new("no proxy with newer slots answers: try again"))?;
    let later = all.iter().filter(|table| table.generation > best.generation);
    confirm_loss(control, later, (&best.slots, &best.placement), consent).await?;
    let mut groups = tables::groups_of(control, best, true).await?;
    let migrating = best.slots.iter().filter(|slot| !slot.migrate_from.is_empty()).count();
    let text = format!(
        "the state of the proxy {} was taken over; groups with slots: {}, their servers: {}, \
         migrating slots: {migrating}",
        best.proxy.admin_addr,
        groups.len(),
        groups.values().map(Vec::len).sum::<usize>(),
    );
    // The proxy also keeps the groups without slots. They are restored unless one of their servers
    // is in another group now.
    for GroupMembers { id, servers } in &best.groups {
        if !groups.values().flatten().any(|addr| servers.contains(addr)) {
            groups.entry(*id).or_insert_with(|| servers.clone());
        }
    }
    replace(control, &all, None, &text, |product| tables::take_over(product, best, &groups)).await
}

/// Replaces the groups, the slots and the Sentinels by those of a backup.
pub(super) async fn restore(
    control: &Control,
    backup: Backup,
    by_keys: bool,
    consent: Consent,
) -> Result<String> {
    let mut new = backup.product(&control.settings.model.product_name)?;
    let all = read_tables(control, backup.proxies).await;
    // The slots of a proxy that serves clients are better evidence than the places of the keys. So
    // the servers are only searched without such a proxy, or on request.
    let has_witness = all.iter().any(|table| table.is_online && table.has_slots());
    // Such a proxy also knows whether an import runs.
    let marks = if has_witness { Marks::default() } else { Marks::of(control, &new).await };
    let corrected = if by_keys || !has_witness {
        check_keys(control, &mut new, by_keys, &marks, consent).await?
    } else {
        String::new()
    };
    let slots = new.all_forms(&Proxy::default());
    let generations = control.store.generations();
    // Only these proxies can lose anything. The others have no clients, and older slots than the
    // product.
    let is_in_use =
        |table: &&ProxyTable| table.is_online || !generations.includes(table.generation);
    confirm_loss(control, all.iter().filter(is_in_use), (&slots, new.placement()), consent).await?;
    let is_current = control.may_act();
    let old = control.read(|product| product.all_forms(&Proxy::default()));
    if is_current && let Some(loss) = tables::hidden_keys(control, &old, &slots).await {
        guard::require(consent, format!("the product has other slots than the backup, so {loss}"))?;
    }
    if is_current && control.read(Product::has_assigned_slots) {
        guard::check(
            consent,
            control.read(|product| risk_of_rules(product.placement(), new.placement())),
        )?;
    }
    unmark(control, &marks.marked).await?;
    let plan = |product: &Product| Ok(product.changes_to(&new));
    let text = format!("the product was restored; groups: {}{corrected}", new.groups().count());
    replace(control, &all, Some(backup.generation), &text, plan).await
}

/// Compares a product with the keys on its servers. With `by_keys`, corrects its slots, and returns the end
/// of the result's text.
async fn check_keys(
    control: &Control,
    product: &mut Product,
    by_keys: bool,
    marks: &Marks,
    consent: Consent,
) -> Result<String> {
    let evidence = KeyEvidence::of(control, product).await;
    let text = evidence.text();
    let mut risks = evidence.doubts;
    risks.extend(rival_primaries(control, product).await);
    risks.extend(marks.risk());
    if !by_keys && !text.is_empty() {
        risks.push(format!(
            "{text}: clients would not find them. `restore --by-keys` gives each slot \
             to the group with its keys, or leaves it offline"
        ));
    }
    guard::check(consent, (!risks.is_empty()).then(|| risks.join("; ")))?;
    let silent = silent_replicas(control, product).await;
    if !by_keys || text.is_empty() {
        return Ok(format!("; servers that were added after the backup were not searched{silent}"));
    }
    for (group_id, slots) in evidence.moved.into_iter().chain([(0, evidence.disputed)]) {
        product.apply(&Vec::from_iter(
            slots
                .into_iter()
                .map(|id| ProductChange::Slot(Slot { id, group_id, ..Slot::default() })),
        ));
    }
    Ok(format!("; {text}{silent}"))
}

/// What the primaries say about an import that has not ended.
#[derive(Default)]
struct Marks {
    /// The primaries whose keys belong to an import.
    marked: Vec<String>,
    /// The primaries that have not listed their function libraries.
    unknown: Vec<String>,
}

impl Marks {
    async fn of(control: &Control, product: &Product) -> Self {
        let ask = async |(_, addr): (u16, &str)| {
            (addr.to_owned(), control.servers.has_library(addr, IMPORT_MARK).await)
        };
        let mut marks = Self::default();
        for (addr, is_marked) in join_all(product.primaries().map(ask)).await {
            match is_marked {
                Some(true) => marks.marked.push(addr),
                Some(false) => {}
                None => marks.unknown.push(addr),
            }
        }
        marks
    }

    fn risk(&self) -> Option<String> {
        let marked = self.marked.first().map(|addr| {
            format!(
                "{addr} has the mark of an import that has not ended, so clients may find only a \
                 part of the keys. Let them use the sources until you have restored the product, \
                 emptied it, and repeated `import start`"
            )
        });
        marked.or_else(|| {
            self.unknown.first().map(|addr| {
                format!(
                    "{addr} has not listed its function libraries, so it is unknown whether its \
                     keys belong to an import that has not ended"
                )
            })
        })
    }
}

/// Removes the marks before clients can write (INVARIANT D-16). An import that this store knows removes them itself.
async fn unmark(control: &Control, marked: &[String]) -> Result<()> {
    for addr in marked {
        if !control.read(|product| product.access().is_open()) {
            continue;
        }
        if !control.servers.delete_library(addr, IMPORT_MARK).await {
            let text = format!("{addr} has not deleted the function library {IMPORT_MARK}");
            return Err(DashboardError::Server(text));
        }
    }
    Ok(())
}

/// The end of a result's text, with the replicas whose roles cannot be checked.
async fn silent_replicas(control: &Control, product: &Product) -> String {
    let replicas = product.groups().flat_map(|group| group.servers.iter().skip(1));
    let silent = async |addr: String| control.servers.state(&addr).await.is_err().then_some(addr);
    let silent = join_all(replicas.map(|server| silent(server.addr.clone()))).await;
    match Vec::from_iter(silent.into_iter().flatten()).join(", ") {
        addrs if addrs.is_empty() => addrs,
        addrs => format!(
            "; warning: these replicas do not answer, and have newer keys if they have taken \
             over since the backup: {addrs}"
        ),
    }
}

/// The risks of groups in which a listed replica may have taken over since the backup, and the listed primary has returned.
async fn rival_primaries(control: &Control, product: &Product) -> Vec<String> {
    let is_primary = async |addr: &str| {
        control.servers.state(addr).await.is_ok_and(|state| state.link.is_none() && state.keys > 0)
    };
    let risk = async |group: &Group| {
        let (first, others) = group.servers.split_first()?;
        let roles = join_all(others.iter().map(|other| is_primary(&other.addr))).await;
        let (rival, _) = others.iter().zip(roles).find(|(_, is_primary)| *is_primary)?;
        let listed = &first.addr;
        let rival = &rival.addr;
        control.servers.state(listed).await.ok().filter(|state| state.link.is_none()).map(|_| {
            format!(
                "clients would use {listed}, but {rival} of group {} is a primary, too. If it \
                 has taken over, stop {listed}, restore, and promote it",
                group.id
            )
        })
    };
    join_all(product.groups().map(risk)).await.into_iter().flatten().collect()
}

/// The tables of the product's proxies and of others, as far as they answer, and the stored ones with newer generations.
async fn read_tables(control: &Control, others: Vec<Proxy>) -> Vec<ProxyTable> {
    let by_token = |table: ProxyTable| (table.proxy.token.clone(), table);
    let mut tables: BTreeMap<_, _> = control.newer_proxies().into_iter().map(by_token).collect();
    let known = control.all_proxies();
    let newer = tables.values().map(|table| table.proxy.clone());
    let proxies = others.into_iter().chain(known).chain(newer);
    let proxies: BTreeMap<_, _> = proxies.map(|proxy| (proxy.token.clone(), proxy)).collect();
    for (proxy, stats) in control.answering(proxies.into_values().collect(), ANSWER_TIMEOUT).await {
        let table = control.read_table(&proxy, &stats).await;
        // A proxy that has restarted since has lost its slots. So its stored table is only replaced
        // by one that has slots, and is not older.
        let is_later =
            |stored: &ProxyTable| table.has_slots() && table.generation >= stored.generation;
        if tables.get(&proxy.token).is_none_or(is_later) {
            tables.insert(proxy.token, table);
        }
    }
    tables.into_values().collect()
}

/// Requires a confirmation if one of these proxies has other slots than `new`, or other rules.
async fn confirm_loss(
    control: &Control,
    proxies: impl Iterator<Item = &ProxyTable>,
    (new, rules): (&[SlotForm], &RuleSet),
    consent: Consent,
) -> Result<()> {
    for table in proxies {
        if let Some(loss) = tables::hidden_keys(control, &table.slots, new).await {
            let addr = &table.proxy.admin_addr;
            return guard::require(consent, format!("the proxy {addr} has other slots, so {loss}"));
        }
        if let Some(risk) = risk_of_rules(&table.placement, rules)
            && table.has_slots()
        {
            return guard::require(
                consent,
                format!("on the proxy {}, {risk}", table.proxy.admin_addr),
            );
        }
    }
    Ok(())
}

/// Stores the changes together with the proxies, and sends all slots to them.
async fn replace(
    control: &Control,
    proxies: &[ProxyTable],
    generation: Option<Generation>,
    text: &str,
    plan: impl FnOnce(&Product) -> Result<Vec<ProductChange>, Refusal>,
) -> Result<String> {
    let accepted: Vec<_> = proxies.iter().map(|table| table.generation).chain(generation).collect();
    let with_proxies = |product: &Product| {
        let mut changes = plan(product)?;
        let mut copy = product.clone();
        for table in proxies.iter().filter(|table| product.proxy(&table.proxy.token).is_none()) {
            let change = copy.register_proxy(table.proxy.clone());
            copy.apply(std::slice::from_ref(&change));
            changes.push(change);
        }
        Ok(changes)
    };
    control.replace(&accepted, with_proxies).await?;
    Ok(match control.fill(&all_slots()).await {
        Ok(()) => text.to_owned(),
        Err(error) => format!("{text}; but {error}"),
    })
}
