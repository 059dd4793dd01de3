//! Chooses the member of etcd for a call.
//!
//! Calls stay with the member that has answered last. If that member fails or is late, a call that may be
//! repeated also goes to the next member. The first answer counts, so slow members still succeed.
//!
//! Bounds: one attempt per member and call at a time. The caller limits the time.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::client::{INVALID_TOKEN, NO_SPACE};

/// After this time without an answer, the next member is asked, too.
const NEXT_MEMBER_DELAY: Duration = Duration::from_millis(500);

/// The pause before a member without a leader is asked again.
const ELECTION_PAUSE: Duration = Duration::from_millis(100);

/// Parts of the errors that every member would return. Other errors may concern only one member: a learner,
/// or one that is overloaded.
const FINAL_ERRORS: [&str; 13] = [
    "authentication",
    "user name is empty",
    "permission denied",
    INVALID_TOKEN,
    "revision of auth store is old",
    "revision in header is old",
    "lease not found",
    "too large lease TTL",
    NO_SPACE,
    "has been compacted",
    "too many operations",
    "duplicate key",
    "request is too large",
];

/// The channels to all members of an etcd cluster, and which member gets the next call.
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
        let mut unasked = unasked.into_iter();
        let mut attempts = JoinSet::new();
        let mut failure = no_member();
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
            // After a timeout or an error of one member, the loop adds the next member. `Ok(None)`:
            // all members have failed.
            match timeout(NEXT_MEMBER_DELAY, attempts.join_next()).await {
                Ok(None) => return Err(failure),
                Ok(Some(Ok((_, Err(error))))) if !is_final_error(&error) => failure = error,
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
    let text = error.message();
    error.code() == Code::Unavailable
        && text.starts_with("etcdserver: ")
        && !text.contains("learner")
}

/// Whether every member would return this error.
fn is_final_error(error: &Status) -> bool {
    let text = error.message();
    ["etcdserver: ", "auth: "].iter().any(|start| text.starts_with(start))
        && FINAL_ERRORS.iter().any(|part| text.contains(part))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// The member with which calls continue, if the first one returns this error.
    async fn member_after(code: Code, text: &'static str) -> usize {
        let channel = Channel::from_static("http://127.0.0.1:1").connect_lazy();
        let (members, is_first) = (Members::new(vec![channel; 2]), Arc::new(AtomicBool::new(true)));
        let call = move |_| {
            let is_first = is_first.swap(false, Ordering::Relaxed);
            std::future::ready(if is_first { Err(Status::new(code, text)) } else { Ok(()) })
        };
        let (is_ok, current) = (members.any(call).await.is_ok(), *members.current.borrow());
        assert_eq!(is_ok, current == 1, "{text}");
        current
    }

    #[tokio::test]
    async fn only_a_final_error_is_the_answer_of_all_members() {
        let learner = "etcdserver: rpc not supported for learner";
        assert_eq!(member_after(Code::FailedPrecondition, learner).await, 1, "since 3.6");
        assert_eq!(member_after(Code::Unavailable, learner).await, 1, "before 3.6");
        assert_eq!(member_after(Code::ResourceExhausted, "etcdserver: too many requests").await, 1);
        assert_eq!(member_after(Code::NotFound, "etcdserver: requested lease not found").await, 0);
    }
}
