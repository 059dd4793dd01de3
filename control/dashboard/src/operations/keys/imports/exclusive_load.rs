//! Closes the product while `keys load --exclusive` runs, or from `keys close` on, with the access of an import.
//!
//! The product stays closed if the command dies. Otherwise workers would find a part of the keys, and create
//! the others anew.

use admin_api::keys::KeyLayout;
use admin_api::problems::ProblemKind;
use routing::durability::ClientAccess;

use super::{ImportRecord, Imports, check_proxies, close, set_access};
use crate::control::guard::{self, Consent};
use crate::error::Result;
use crate::order::OrderResult;
use crate::problem::Problem;
use crate::product::{Activity, Operation, Product, Refusal};

impl Imports {
    fn is_running(&self, activity: Activity) -> bool {
        self.control.read(Product::activities).contains(&activity)
    }

    /// Closes the product, and returns when no client uses keys any more. `layout` is that of the load's
    /// reservation.
    pub(in crate::operations::keys) async fn close_for_load(
        &self,
        layout: &KeyLayout,
    ) -> Result<OrderResult> {
        let _turn = self.stop().await;
        self.record_load().await?;
        close(&self.control, layout).await?;
        Ok(OrderResult::Done)
    }

    /// Closes a product that may have no groups yet, so that no client creates a key before the load begins.
    pub(in crate::operations::keys) async fn close_before_load(
        &self,
        consent: Consent,
    ) -> Result<OrderResult> {
        // `stop` would end the attempt of a running import, which would then copy all keys again.
        // So the order is refused before that.
        self.control.admit(Operation::Load)?;
        let _turn = self.stop().await;
        let serves_keys = self.control.read(|product| {
            product.access().is_open() && product.slots().iter().any(|slot| slot.group_id != 0)
        });
        let risk = "all clients would get LOADING until a load has ended, or until `keys open`";
        guard::check(consent, serves_keys.then(|| risk.to_owned()))?;
        self.record_load().await?;
        set_access(&self.control, ClientAccess::Loading).await?;
        Ok(OrderResult::Done)
    }

    /// ORDER: the load is recorded before the product is closed. A leader that finds the product closed
    /// without this record would assume an import.
    async fn record_load(&self) -> Result<()> {
        if self.report().is_some() {
            return Err(Refusal::Busy(Activity::Import).into());
        }
        check_proxies(&self.control).await?;
        let record =
            ImportRecord { is_load: true, sources: Vec::new(), ..self.record.borrow().clone() };
        self.store(record).await
    }

    /// Opens the product. A load that has ended gives its consent itself.
    pub(in crate::operations::keys) async fn open_after_load(
        &self,
        consent: Consent,
        has_ended: bool,
    ) -> Result<OrderResult> {
        // `stop` would end the attempt of a running import, which would then copy all keys again.
        // So the order is refused before that.
        if self.report().is_some() {
            return Err(Refusal::Busy(Activity::Import).into());
        }
        let _turn = self.stop().await;
        if self.is_running(Activity::Load) {
            return Err(Refusal::new(
                "a load is running: stop its command first, and wait 20 seconds",
            )
            .into());
        }
        if self.is_running(Activity::ClosedForLoad) {
            let risk = "the load has not ended, so clients may find only a part of the keys";
            guard::check(consent, (!has_ended).then(|| risk.to_owned()))?;
            set_access(&self.control, ClientAccess::Open).await?;
            let record = ImportRecord { is_load: false, ..self.record.borrow().clone() };
            self.store(record).await?;
        }
        Ok(OrderResult::Done)
    }

    pub(super) fn problem_of_load(&self) -> Option<Problem> {
        if !self.is_running(Activity::ClosedForLoad) {
            return None;
        }
        if self.is_running(Activity::Load) {
            let text = "keys are being loaded, and clients get LOADING meanwhile";
            return Some(Problem::new(ProblemKind::ExclusiveLoad, text).warning());
        }
        let text = "a load has not ended, so clients get LOADING: run `keyway admin keys load \
                    DIRECTORY --exclusive`, after a failure with `--replace`. `keyway admin keys \
                    open --yes` accepts a part of the keys instead";
        Some(Problem::new(ProblemKind::ExclusiveLoad, text))
    }
}
