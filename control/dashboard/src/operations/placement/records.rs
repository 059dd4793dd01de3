//! Keeps the records of the proxies with the rules, so that they outlast a proxy without a disk
//! (INVARIANT J-4). *Records* say which keys clients use together. A *vouch* is an operator's
//! decision that proxies need not refuse a script.
//!
//! Bounds: one proxy is asked in each [`ASK_PERIOD`]. The document has at most [`BYTES_MAX`], and
//! is only written for new records, at most once in a [`WRITE_PAUSE`].

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use coordinator::codis3::Proxy;
use futures_util::future::join_all;
use routing::placement::{Dismissal, KeyUsage, Vouches};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::clients::store::Document;
use crate::control::Control;
use crate::error::Result;
use crate::product::Refusal;

const ASK_PERIOD: Duration = Duration::from_secs(5);
const WRITE_PAUSE: Duration = Duration::from_secs(30);

/// The size limit of the document. A node of ZooKeeper holds less than a megabyte.
const BYTES_MAX: usize = 512 << 10;

/// What the leader knows of the stored records.
#[derive(Default)]
pub(crate) struct Records {
    /// The stored records, or `None` until they are read. The lock keeps a dismissed record from being stored
    /// again.
    known: Mutex<Option<KeyUsage>>,
    /// The vouches of the records, for readers that cannot wait for the lock.
    vouches: RefCell<Vouches>,
}

/// Reads the records from the store. Records that cannot be decoded count as dropped.
pub(crate) async fn stored(control: &Control) -> Result<KeyUsage, Refusal> {
    let data = control
        .store
        .load_document(Document::KeyUsage)
        .await
        .map_err(|error| Refusal::new(error.to_string()))?;
    let dropped = u64::from(!data.is_empty());
    Ok(serde_json::from_slice(&data)
        .unwrap_or_else(|_| KeyUsage { dropped, ..KeyUsage::default() }))
}

/// Gives a proxy that joins the vouches of the product, so that it refuses none of these scripts.
pub(crate) async fn introduce(control: &Control, proxy: &Proxy) {
    if let Ok(usage) = stored(control).await
        && !usage.vouches.is_empty()
    {
        control.proxies.send_vouches(proxy, &usage.vouches).await;
    }
}

impl Records {
    /// The digests of the scripts for which an operator vouches.
    pub(crate) fn vouched_scripts(&self) -> Vec<String> {
        self.vouches.borrow().digests()
    }

    /// Vouches for a script, or withdraws that.
    pub(crate) async fn vouch(
        &self,
        control: &Control,
        digest: &str,
        is_withdrawn: bool,
    ) -> Result<()> {
        let mut known = self.known.lock().await;
        let mut usage = stored(control).await?;
        usage.vouches.merge(&self.vouches.borrow());
        usage
            .vouches
            .decide(digest, is_withdrawn)
            .map_err(|error| Refusal::new(error.to_string()))?;
        *known = None;
        control.store_document(Document::KeyUsage, &usage).await?;
        self.vouches.borrow_mut().merge(&usage.vouches);
        let proxies = control.all_proxies();
        join_all(proxies.iter().map(|proxy| control.proxies.send_vouches(proxy, &usage.vouches)))
            .await;
        Ok(())
    }

    /// Runs while this dashboard leads.
    pub(crate) async fn run(self: Rc<Self>, control: Rc<Control>) {
        if let Ok(usage) = stored(&control).await {
            self.vouches.borrow_mut().merge(&usage.vouches);
        }
        let mut turn = 0;
        loop {
            sleep(ASK_PERIOD).await;
            if control.may_act() && self.collect(&control, turn).await.is_some() {
                sleep(WRITE_PAUSE).await;
            }
            turn += 1;
        }
    }

    /// Asks the proxy whose turn it is for its records, and stores the new ones. Returns `None` if nothing
    /// was written.
    async fn collect(&self, control: &Control, turn: usize) -> Option<()> {
        let mut known = self.known.lock().await;
        let proxies = control.all_proxies();
        let proxy = proxies.get(turn.checked_rem(proxies.len())?)?;
        let mut live = control.proxies.placement(proxy).await.ok()?.usage?;
        self.vouches.borrow_mut().merge(&live.vouches);
        let vouches = self.vouches.borrow().clone();
        if live.vouches != vouches {
            control.proxies.send_vouches(proxy, &vouches).await;
        }
        // Without a size limit, this only removes the links that just a hand-written rule can
        // separate.
        live.shrink(|_| true);
        if !live.has_records() {
            return None;
        }
        if known.is_none() {
            *known = Some(stored(control).await.ok()?);
        }
        let mut all = live.completed_by(known.as_ref()?);
        self.vouches.borrow_mut().merge(&all.vouches);
        all.shrink(|usage| serde_json::to_vec(usage).is_ok_and(|data| data.len() <= BYTES_MAX));
        // Returns here if nothing is new. Otherwise `known` is cleared, because the write may fail,
        // so that the next turn reads the store.
        known.take_if(|old| old.fingerprint() != all.fingerprint())?;
        control.save_document(Document::KeyUsage, &all).await;
        Some(())
    }

    /// Removes records from all proxies and from the store. Returns the largest number that one proxy or the
    /// store has removed.
    pub(crate) async fn dismiss(&self, control: &Control, dismissal: &Dismissal) -> Result<usize> {
        let mut known = self.known.lock().await;
        let mut count = 0;
        for proxy in control.all_proxies() {
            count = count.max(
                control
                    .proxies
                    .dismiss(&proxy, dismissal)
                    .await
                    .map_err(|error| Refusal::new(error.to_string()))?,
            );
        }
        let mut usage = stored(control).await?;
        count = count.max(usage.dismiss(dismissal));
        *known = None;
        control.store_document(Document::KeyUsage, &usage).await.map(|()| count)
    }
}
