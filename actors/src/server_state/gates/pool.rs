//! The connections of a gate to one server, which its confirmers share.
//!
//! Only the first connection is needed. Further ones let confirmations overlap, so nobody waits for them or fails with them:
//! a server at `maxclients` still confirms writes.
//!
//! Bounds: one more connection is opened only while a confirmer waits for its turn, and not within [`PAUSE`] after a failure.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::sleep;

const PAUSE: Duration = Duration::from_secs(1);

/// The connections of a gate to one server. Confirmers take turns to use them.
pub(crate) struct Pool<C> {
    idle: RefCell<Vec<C>>,
    /// One permit for each connection. Without connections there is one permit, whose holder opens the first
    /// connection.
    turns: Semaphore,
    /// The number of connections, idle or not.
    count: Cell<usize>,
    is_growing: Cell<bool>,
}

impl<C> Default for Pool<C> {
    fn default() -> Self {
        Self {
            idle: RefCell::default(),
            turns: Semaphore::new(1),
            count: Cell::new(0),
            is_growing: Cell::new(false),
        }
    }
}

impl<C: 'static> Pool<C> {
    pub(crate) fn is_open(&self) -> bool {
        self.count.get() > 0
    }

    /// Lets a question use a connection, in the order of the calls. If the question fails or is dropped, the
    /// connection is closed.
    pub(crate) async fn ask<T, E: 'static, F>(
        self: &Rc<Self>,
        open: impl Fn() -> F,
        question: impl AsyncFnOnce(&mut C) -> Result<T, E>,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<C, E>> + 'static,
    {
        let has_to_wait = self.is_open() && self.turns.available_permits() == 0;
        if has_to_wait && !self.is_growing.replace(true) {
            net::spawn(Rc::clone(self).grow(open()));
        }
        // The semaphore is never closed.
        let mut turn = Turn { pool: self, permit: self.turns.acquire().await.ok(), is_lent: false };
        let idle = self.idle.borrow_mut().pop();
        let mut conn = match idle {
            Some(conn) => conn,
            None => Box::pin(open()).await.inspect(|_| self.count_one())?,
        };
        turn.is_lent = true;
        let answer = question(&mut conn).await?;
        self.idle.borrow_mut().push(conn);
        turn.is_lent = false;
        Ok(answer)
    }

    async fn grow<E>(self: Rc<Self>, opening: impl Future<Output = Result<C, E>>) {
        if let Ok(conn) = opening.await {
            self.idle.borrow_mut().push(conn);
            self.count_one();
        } else {
            sleep(PAUSE).await;
        }
        self.is_growing.set(false);
    }

    /// Counts a new connection. The first one uses the permit that an empty pool already has.
    fn count_one(&self) {
        if self.is_open() {
            self.turns.add_permits(1);
        }
        self.count.update(|count| count + 1);
    }
}

/// The right to use a connection.
struct Turn<'a, C> {
    pool: &'a Pool<C>,
    permit: Option<SemaphorePermit<'a>>,
    /// A question has the connection. If the turn ends in this state, the connection was closed.
    is_lent: bool,
}

impl<C> Drop for Turn<'_, C> {
    fn drop(&mut self) {
        // A closed connection takes its permit with it, unless it was the last one: an empty pool
        // keeps one permit.
        let count = &self.pool.count;
        if self.is_lent
            && count.replace(count.get() - 1) > 1
            && let Some(permit) = self.permit.take()
        {
            permit.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::future::join_all;
    use tokio::task::LocalSet;
    use tokio::time::{Instant, timeout};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(10);

    /// Waits on the paused clock, while other tasks run.
    async fn advance_by(time: Duration) {
        let _ = timeout(time, pending::<()>()).await;
    }

    /// A server that accepts so many connections. Each has a clone of `conns`.
    #[derive(Default)]
    struct Server {
        pool: Rc<Pool<Rc<()>>>,
        conns: Rc<()>,
        conns_max: Cell<usize>,
    }

    impl Server {
        async fn ask(&self) -> Result<(), &'static str> {
            let open = || {
                let (conns, conns_max) = (Rc::downgrade(&self.conns), self.conns_max.get());
                async move {
                    advance_by(ROUND_TRIP * 2).await;
                    (conns.strong_count() <= conns_max)
                        .then(|| conns.upgrade())
                        .flatten()
                        .ok_or("full")
                }
            };
            let question = async |_: &mut _| {
                advance_by(ROUND_TRIP).await;
                Ok(())
            };
            self.pool.ask(open, question).await
        }

        /// The round trips that four confirmers need for 50 questions each.
        async fn round_trips(&self) -> u128 {
            let begun = Instant::now();
            let confirmer = async |_| {
                for _ in 0..50 {
                    self.ask().await.unwrap();
                }
            };
            join_all((0..4).map(confirmer)).await;
            begun.elapsed().as_millis() / ROUND_TRIP.as_millis()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn questions_overlap_as_far_as_the_server_accepts_connections() {
        for (conns_max, conns, round_trips) in [(1, 1, 200), (2, 2, 100), (100, 4, 50)] {
            let server = Server { conns_max: conns_max.into(), ..Server::default() };
            let needed = LocalSet::new().run_until(server.round_trips()).await;
            // The connections open one after the other.
            let expected = round_trips..=round_trips + 2 * conns as u128 + 1;
            assert!(expected.contains(&needed), "{conns_max}: {needed}");
            assert_eq!(Rc::strong_count(&server.conns) - 1, conns);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_loss_of_all_connections_lets_a_question_fail() {
        let server = Server { conns_max: 2.into(), ..Server::default() };
        let test = async {
            server.round_trips().await;
            server.conns_max.set(0);
            // Lets the last opening end.
            advance_by(PAUSE * 2).await;
            for _ in 0..2 {
                server.round_trips().await;
                assert!(server.pool.is_open());
                assert!(timeout(ROUND_TRIP / 2, server.ask()).await.is_err());
            }
            assert!(!server.pool.is_open());
            assert_eq!(server.ask().await, Err("full"));
            server.conns_max.set(1);
            assert_eq!(server.ask().await, Ok(()));
        };
        LocalSet::new().run_until(test).await;
    }
}
