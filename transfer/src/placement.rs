//! Changes placement rules, for both drivers: no key may be hidden by it.
//!
//! ```text
//! search the servers ─► all proxies: the rules are pending ─► search again ─► all proxies: the new rules
//!                                                                  └─ keys found, or an error ─► the old rules
//! ```
//!
//! [`routing::placement`] describes pending rules. The first search only spares clients their errors.
//!
//! Bounds: [`SEARCH_TIME`] for each search. All servers are searched at the same time.

mod advice;
mod traffic;

use std::rc::Rc;
use std::time::Duration;

use routing::placement::{Placement, PlacementRule, RuleSet};
use routing::{BackendAddr, SlotId};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::key_text;
use crate::request::TransferContext;
use crate::scan::Scan;
use crate::server::{ServerConn, ServerError};
pub use advice::{advise, misplaced_write};

/// Both searches have to end before the request of the operator does.
const SEARCH_TIME: Duration = Duration::from_secs(20);

/// The primary of each slot. No slot migrates.
#[derive(Clone, Debug)]
pub struct SlotPrimaries(Rc<[Option<BackendAddr>]>);

impl SlotPrimaries {
    /// From the address for each slot in order, which is empty if it is offline.
    pub fn of<'a>(addrs: impl Iterator<Item = &'a str>) -> Self {
        Self(addrs.map(|addr| addr.parse().ok()).collect())
    }

    /// Each server once.
    #[must_use]
    pub fn servers(&self) -> Vec<BackendAddr> {
        let mut servers: Vec<BackendAddr> = self.0.iter().flatten().cloned().collect();
        servers.sort_unstable();
        servers.dedup();
        servers
    }

    /// Whether all slots have the same server, or none has one.
    #[must_use]
    pub fn are_same(&self) -> bool {
        self.0.iter().all(|server| Some(server) == self.0.first())
    }

    fn is_on(&self, slot: SlotId, server: &BackendAddr) -> bool {
        self.0.get(slot.index()).is_some_and(|own| own.as_ref() == Some(server))
    }
}

/// Changes the rules from `old` to `new`. `set` stores rules, and returns when all proxies use them.
///
/// # Errors
/// Why the rules were not changed, or not on all proxies.
pub async fn change_rules(
    (old, new): (&[PlacementRule], &[PlacementRule]),
    primaries: &SlotPrimaries,
    context: &TransferContext,
    set: impl AsyncFn(RuleSet) -> Result<(), String>,
) -> Result<(), String> {
    let incomplete = |error| format!("{error}. The change is not complete: repeat the command");
    if old != new {
        let check = async || check_hidden_keys((old, new), primaries, context).await;
        let checked = async {
            check().await?;
            set(RuleSet { rules: old.to_vec(), next: Some(new.to_vec()) }).await?;
            check().await
        };
        if let Err(error) = checked.await {
            return Err(match set(RuleSet::of(old.to_vec())).await {
                Ok(()) => format!("{error}. The rules were not changed"),
                Err(_) => incomplete(error),
            });
        }
    }
    set(RuleSet::of(new.to_vec())).await.map_err(incomplete)
}

/// Fails if a server has keys that clients would no longer find.
async fn check_hidden_keys(
    (old, new): (&[PlacementRule], &[PlacementRule]),
    primaries: &SlotPrimaries,
    context: &TransferContext,
) -> Result<(), String> {
    if primaries.are_same() {
        return Ok(());
    }
    let [old, new] = [old, new].map(|rules| Placement::new(context.placement.key_space(), rules));
    let mut searches = JoinSet::new();
    for server in primaries.servers() {
        let (old, new, primaries, context) =
            (old.clone(), new.clone(), primaries.clone(), context.clone());
        searches.spawn_local(async move {
            let (mut count, mut example) = (0_u64, None);
            let visit = |database: u32, key: &[u8]| {
                let is_here = |placement: &Placement| {
                    primaries.is_on(placement.of(database).slot_of(key), &server)
                };
                if !is_here(&new) && is_here(&old) {
                    count += 1;
                    example.get_or_insert_with(|| key_text(key));
                }
            };
            let failure = match timeout(SEARCH_TIME, visit_keys(&server, &context, visit)).await {
                Ok(searched) => searched.err().map(|error| error.with_advice()),
                Err(_) => {
                    Some(format!("the keys of {server} cannot be searched within {SEARCH_TIME:?}"))
                }
            };
            (count, example, failure)
        });
    }
    let found = searches.join_all().await;
    let count: u64 = found.iter().map(|(count, ..)| count).sum();
    let failure = found.iter().find_map(|(.., failure)| failure.clone());
    let Some(example) = found.into_iter().find_map(|(_, example, _)| example) else {
        return failure.map_or(Ok(()), Err);
    };
    let count = crate::KeyCount { keys: count, is_complete: failure.is_none() };
    Err(format!(
        "clients would not find {count}, such as `{example}`, because the new rules put them on other servers. \
         Delete these keys, or move all slots to one server first"
    ))
}

/// Scans all databases of a server.
async fn visit_keys(
    server: &BackendAddr,
    context: &TransferContext,
    mut visit: impl FnMut(u32, &[u8]),
) -> Result<(), ServerError> {
    let mut conn = ServerConn::connect(server, &(context.credentials_of)(server), None).await?;
    for database in conn.databases().await? {
        conn.select(database).await?;
        let mut scan = Scan::new(&context.placement);
        while !scan.is_over() {
            scan.next_keys(&mut conn).await?.iter().for_each(|key| visit(database, key));
        }
    }
    Ok(())
}
