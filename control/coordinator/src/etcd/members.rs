//! Chooses the member of etcd for a call.
//!
//! Calls stay with the member that has answered last. If that fails or is late, a call that may be repeated also goes to the
//! next one. The first answer counts, so slow members still succeed.
//!
//! Bounds: one attempt per member and call at a time. The caller limits the time.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

/// After this time without an answer, the next member is asked, too.
const PATIENCE: Duration = Duration::from_millis(500);

/// The pause before a member without a leader is asked again.
const ELECTION_PAUSE: Duration = Duration::from_millis(100);

/// See the module.
pub(super) struct Members {
    channels: Vec<Channel>,
    current: watch::Sender<usize>,
}

impl Members {
    pub(super) fn new(channels: Vec<Channel>) -> Self {
        Self { channels, current: watch::Sender::new(0) }
    }

    /// The member that has answered last.
    pub(super) fn current(&self) -> Result<Channel, Status> {
        self.channels.get(*self.current.borrow()).cloned().ok_or_else(no_member)
    }

    /// Notified when another member becomes the current one.
    pub(super) fn changes(&self) -> watch::Receiver<usize> {
        self.current.subscribe()
    }

    /// Makes a call that may be executed several times.
    pub(super) async fn any<T, F>(
        &self,
        call: impl Fn(Channel) -> F + Clone + Send + Sync + 'static,
    ) -> Result<T, Status>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let mut unasked = Vec::from_iter(self.channels.iter().cloned().enumerate());
        unasked.rotate_left(*self.current.borrow());
        let (mut unasked, mut attempts, mut failure) =
            (unasked.into_iter(), JoinSet::new(), no_member());
        loop {
            if let Some((index, channel)) = unasked.next() {
                let call = call.clone();
                attempts.spawn(async move {
                    loop {
                        match call(channel.clone()).await {
                            Err(error) if lacks_leader(&error) => sleep(ELECTION_PAUSE).await,
                            result => return (index, result),
                        }
                    }
                });
            }
            match timeout(PATIENCE, attempts.join_next()).await {
                Ok(None) => return Err(failure),
                Ok(Some(Ok((_, Err(error))))) if !is_answer(&error) => failure = error,
                Ok(Some(Ok((index, result)))) => {
                    self.current
                        .send_if_modified(|current| std::mem::replace(current, index) != index);
                    return result;
                }
                Ok(Some(Err(_))) | Err(_) => {}
            }
        }
    }
}

fn no_member() -> Status {
    Status::invalid_argument("there is no address")
}

/// Whether a member runs, but has no leader, or has lost it during the call.
fn lacks_leader(error: &Status) -> bool {
    error.code() == Code::Unavailable && error.message().starts_with("etcdserver: ")
}

/// Whether every member would return this error.
fn is_answer(error: &Status) -> bool {
    ["etcdserver: ", "auth: "].iter().any(|start| error.message().starts_with(start))
}
