//! The steps of a transfer whose keys move one by one, in the order in which a driver calls them.

use crate::checks;
use crate::checks::prepare::{self, Method};
use crate::checks::stray;
use crate::error::TransferError;
use crate::key_transfer::KeyTransfer;
use crate::one_by_one::{bulk, codis};
use crate::request::{Prepared, Remaining, TransferRequest, Transferred};
use crate::server::look::{self, count_keys};
use crate::shared::functions;

impl KeyTransfer {
    /// Checks both servers before slots are locked. Copies functions to the target, and deletes its stray keys
    /// if the options say so.
    ///
    /// Only for slots that do not migrate yet: otherwise, the keys on the target are not stray.
    ///
    /// # Errors
    /// A server is unreachable, or a check of `checks.rs` fails; or the target has stray keys and the options do not say
    /// what to do with them.
    pub async fn prepare(&self) -> Result<Prepared, TransferError> {
        let method = checks::check_batch(self).await?;
        let is_clean = stray::is_clean(self, &self.request.slots).await?;
        self.copy_functions(method).await?;
        let keeps_target = is_clean && method == Method::Migrate;
        Ok(Prepared { forward_method: method.forward_method(), keeps_target })
    }

    /// Copies the functions of the source, before the target gets requests. Codis servers have none.
    pub async fn copy_functions(&self, method: Method) -> Result<(), TransferError> {
        if method == Method::Migrate {
            let (mut source, mut target) = self.connect_both().await?;
            functions::copy(&mut source, &mut target, self, Default::default()).await?;
        }
        Ok(())
    }

    /// Finds the method that the source supports, and checks the options that it needs.
    pub async fn method(&self) -> Result<Method, TransferError> {
        let TransferRequest { source, target, .. } = &self.request;
        let credentials = (self.context.credentials_of)(target);
        let mut conn = self.connect(source).await?;
        prepare::checked_method(&mut conn, prepare::key_methods(self)?, target, &credentials).await
    }

    /// Moves all keys of the slots. Clients may use them meanwhile.
    ///
    /// # Errors
    /// A server does not answer or refuses a request. Some keys may have moved.
    pub async fn move_keys(&self) -> Result<Transferred, TransferError> {
        let mut conn = self.connect(&self.request.source).await?;
        let method = if self.is_rollback {
            prepare::method_back(&mut conn, self).await?
        } else {
            prepare::method(&mut conn, prepare::key_methods(self)?).await?
        };
        self.check_durable(method)?;
        let moved = match method {
            Method::Migrate => bulk::move_keys(self).await?,
            Method::CodisSync => codis::move_keys(self, false).await?,
            Method::CodisAsync => codis::move_keys(self, true).await?,
        };
        Ok(moved)
    }

    /// Searches the source, in all databases, for keys of the slots that still have to move.
    ///
    /// # Errors
    /// The source does not answer or refuses a request.
    pub async fn check_source(&self) -> Result<Remaining, TransferError> {
        Ok(look::check_source(self).await?)
    }

    /// Counts the keys of the slots on the target. `None` if it was interrupted.
    ///
    /// # Errors
    /// The target does not answer or refuses a request.
    pub async fn count_on_target(&self) -> Result<Option<u64>, TransferError> {
        let TransferRequest { target, slots, .. } = &self.request;
        count_keys(target, &self.context, slots, None, || self.must_stop()).await
    }
}
