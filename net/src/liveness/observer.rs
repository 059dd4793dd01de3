//! Answers the repeated questions of all dashboards about servers, without taking an overloaded server for a dead one.
//!
//! ```text
//! questions   ├─ silent ─┤ ├─ silent ─┤ ├─ alive
//! PINGs       ├───────────────────────────────► a late answer
//!                          ├──────────────────────────►
//! ```
//!
//! A new connection needs several turns of the server's event loop, and with TLS milliseconds of its time. So questions share a
//! recent PING, and a PING outlives its question. Each second still has a new connection, because an old one can wait for a
//! retransmission long after the network has returned.
//!
//! Bounds: one new connection per second to a silent server; [`LATE_PINGS_MAX`] older connections in all,
//! each for [`LATE_TIMEOUT`].

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Ports, failures, ping};
use crate::ClientError;
use crate::client::within;

/// How long an observer waits for a server.
pub const LIVENESS_TIMEOUT: Duration = Duration::from_secs(1);

/// How much longer an answer counts for later questions.
const LATE_TIMEOUT: Duration = Duration::from_secs(10);

/// The most PINGs that may outlive their question. Further PINGs end with their question.
const LATE_PINGS_MAX: usize = 128;

/// Why a server has not answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unanswered {
    /// The text of the error.
    pub reason: String,
    /// Whether the connection was refused.
    pub is_refused: bool,
}

impl From<ClientError> for Unanswered {
    fn from(error: ClientError) -> Self {
        Self { reason: error.to_string(), is_refused: error.is_connection_refused() }
    }
}

/// The PINGs to one address. Each running PING has a sender of `late`.
#[derive(Clone)]
struct Pings {
    /// When the newest PING began.
    begun: Instant,
    /// The result of the newest PING.
    result: watch::Receiver<Option<Result<(), Unanswered>>>,
    /// When the last late answer arrived.
    late: watch::Sender<Option<Instant>>,
}

impl Pings {
    fn is_shareable(&self) -> bool {
        // The channel closes when the PING ends.
        self.begun.elapsed() < LIVENESS_TIMEOUT && self.result.has_changed().is_ok()
    }

    /// Whether a late answer has arrived in the pause before a question at this time, or since.
    fn has_answered(&self, asked: Instant) -> bool {
        self.late.borrow().is_some_and(|at| at + LIVENESS_TIMEOUT > asked)
    }

    async fn answer(mut self) -> Result<(), Unanswered> {
        let asked = Instant::now();
        let mut late = self.late.subscribe();
        tokio::select! {
            biased;
            _ = late.changed() => return Ok(()),
            result = self.result.wait_for(Option::is_some) => {
                // Without a result, the thread of the PING has ended. That says nothing about the server.
                return result.ok().and_then(|result| result.clone()).unwrap_or(Ok(()));
            }
            () = sleep_until(asked + LIVENESS_TIMEOUT) => {}
        }
        if self.has_answered(asked) {
            return Ok(());
        }
        Err(ClientError::Timeout(LIVENESS_TIMEOUT).into())
    }
}

/// Finds out with PINGs whether servers are alive, and shares the results among all who ask.
#[derive(Clone)]
pub struct Observer {
    /// BOUND: each question removes the addresses without a PING or a recent answer.
    pings: Arc<Mutex<BTreeMap<(Ports, String), Pings>>>,
    late_permits: Arc<Semaphore>,
}

impl Observer {
    fn new() -> Self {
        Self { pings: Arc::default(), late_permits: Arc::new(Semaphore::new(LATE_PINGS_MAX)) }
    }

    /// The observer that all threads share.
    #[must_use]
    pub fn of_process() -> Self {
        static SHARED: LazyLock<Observer> = LazyLock::new(Observer::new);
        #[cfg(feature = "sim")]
        if crate::memory::is_simulated() {
            return Self::new();
        }
        SHARED.clone()
    }

    /// The addresses that do not answer within [`LIVENESS_TIMEOUT`].
    pub async fn silent(&self, addrs: &[String], ports: Ports) -> BTreeMap<String, Unanswered> {
        let now = Instant::now();
        self.with_pings(|all| {
            // The map has one sender of `late` itself. Any further one belongs to a running PING or
            // question.
            all.retain(|_, pings| pings.late.sender_count() > 1 || pings.has_answered(now));
        });
        failures(addrs, LIVENESS_TIMEOUT, |addr| self.current_pings((ports, addr)).answer()).await
    }

    fn with_pings<T>(&self, access: impl FnOnce(&mut BTreeMap<(Ports, String), Pings>) -> T) -> T {
        access(&mut self.pings.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Begins a PING, unless a recent one is running.
    fn current_pings(&self, key: (Ports, String)) -> Pings {
        self.with_pings(|all| {
            let late = match all.get(&key) {
                Some(pings) if pings.is_shareable() => return pings.clone(),
                Some(pings) => pings.late.clone(),
                None => watch::Sender::new(None),
            };
            let begun = Instant::now();
            let (sender, result) = watch::channel(None);
            let running = self.clone().ping(key.clone(), begun, late.clone());
            crate::task::spawn(async move { drop(sender.send(Some(running.await))) });
            let pings = Pings { begun, result, late };
            all.insert(key, pings.clone());
            pings
        })
    }

    async fn ping(
        self,
        (ports, addr): (Ports, String),
        begun: Instant,
        late: watch::Sender<Option<Instant>>,
    ) -> Result<(), Unanswered> {
        let mut answer = pin!(ping(&addr, ports));
        let due = begun + LIVENESS_TIMEOUT;
        if let Ok(answer) = timeout_at(due, &mut answer).await {
            answer?;
        } else {
            let permit = self.late_permits.try_acquire();
            let _permit = permit.map_err(|_| ClientError::Timeout(LIVENESS_TIMEOUT))?;
            within(LATE_TIMEOUT, answer).await?;
        }
        if Instant::now() >= due {
            late.send_replace(Some(Instant::now()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::LocalSet;
    use tokio::time::timeout;

    use super::*;

    /// A server that only answers when the test does, and its address.
    async fn server() -> std::io::Result<(TcpListener, [String; 1])> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let addr = listener.local_addr()?.to_string();
        Ok((listener, [addr]))
    }

    /// Answers the oldest connection, and waits until the observer has closed it.
    async fn answer_oldest(listener: &TcpListener) -> std::io::Result<TcpStream> {
        let (mut client, _) = listener.accept().await?;
        client.write_all(b"+PONG\r\n").await?;
        client.read_to_end(&mut Vec::new()).await?;
        Ok(client)
    }

    #[tokio::test]
    async fn a_late_answer_counts_during_a_later_question() {
        let ((listener, addrs), observer) = (server().await.unwrap(), Observer::new());
        let ask = || observer.silent(&addrs, Ports::Servers);
        let test = async {
            assert_eq!(ask().await.len(), 1);
            let (silent, answered) = tokio::join!(ask(), answer_oldest(&listener));
            answered.unwrap();
            assert_eq!(silent, BTreeMap::new());
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test]
    async fn a_late_answer_between_questions_counts_once() {
        let ((listener, addrs), observer) = (server().await.unwrap(), Observer::new());
        let ask = || observer.silent(&addrs, Ports::Servers);
        let test = async {
            assert_eq!(ask().await.len(), 1);
            assert_eq!(ask().await.len(), 1);
            answer_oldest(&listener).await.unwrap();
            assert_eq!(ask().await, BTreeMap::new());
            assert_eq!(ask().await.len(), 1);
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test]
    async fn a_late_answer_hides_no_refusal() {
        let ((listener, addrs), observer) = (server().await.unwrap(), Observer::new());
        let ask = || observer.silent(&addrs, Ports::Servers);
        let test = async {
            assert_eq!(ask().await.len(), 1);
            answer_oldest(&listener).await.unwrap();
            drop(listener);
            assert!(ask().await.get(&addrs[0]).unwrap().is_refused);
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test]
    async fn simultaneous_questions_share_a_connection() {
        let ((listener, addrs), observer) = (server().await.unwrap(), Observer::new());
        let ask = || observer.silent(&addrs, Ports::Servers);
        let test = async { tokio::join!(ask(), ask(), ask()) };
        let silent = LocalSet::new().run_until(test).await;
        assert_eq!([silent.0.len(), silent.1.len(), silent.2.len()], [1; 3]);
        let listener = listener.into_std().unwrap();
        assert_eq!(listener.incoming().map_while(Result::ok).count(), 1);
    }

    #[tokio::test]
    async fn a_ping_without_a_permit_ends_with_its_question() {
        let ((listener, addrs), observer) = (server().await.unwrap(), Observer::new());
        observer.late_permits.forget_permits(LATE_PINGS_MAX);
        let test = async {
            assert_eq!(observer.silent(&addrs, Ports::Servers).await.len(), 1);
            let ((mut client, _), mut request) = (listener.accept().await.unwrap(), Vec::new());
            timeout(LATE_TIMEOUT / 2, client.read_to_end(&mut request)).await.unwrap().unwrap();
            observer.silent(&[], Ports::Servers).await;
            assert!(observer.with_pings(|all| all.is_empty()));
        };
        LocalSet::new().run_until(test).await;
    }
}
