//! A scripted backend: it reports each request to the checker, and replies when the driver permits
//! it.
//!
//! Its replies identify their requests: a read returns its key, a write its value.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use routing::BackendAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{Notify, oneshot};

use super::checker::Checker;
use crate::wire::{Reply, take_request};
use crate::world::World;

/// Buffer size of a pipe in each direction.
const PIPE_BYTES: usize = 64 * 1024;

/// How a backend behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// It replies immediately.
    Prompt,
    /// It replies to as many requests as the driver permits.
    Slow,
    /// Like `Slow`, and it rejects reads like a replica without data.
    Loading,
    /// Its connections are closed and it accepts no new ones.
    Dead,
}

/// A received request without a reply.
struct Waiting {
    /// The number assigned by the checker; requests of the proxy itself have none.
    number: Option<u64>,
    is_read: bool,
    reply: Reply,
}

/// See the module.
pub(super) struct Backend {
    pub(super) index: usize,
    pub(super) addr: BackendAddr,
    mode: Cell<Mode>,
    allowance: Cell<u64>,
    /// Increases with every failure, so that old connections are closed.
    lives: Cell<u64>,
    changed: Notify,
    world: Rc<World>,
    checker: Rc<RefCell<Checker>>,
}

impl Backend {
    pub(super) fn new(index: usize, world: &Rc<World>, checker: &Rc<RefCell<Checker>>) -> Rc<Self> {
        Rc::new(Self {
            index,
            addr: format!("10.0.0.{}:6379", index + 1).parse().unwrap(),
            mode: Cell::new(Mode::Prompt),
            allowance: Cell::new(0),
            lives: Cell::new(0),
            changed: Notify::new(),
            world: Rc::clone(world),
            checker: Rc::clone(checker),
        })
    }

    /// Connects the proxy. The sender is dropped if the backend is dead.
    pub(super) fn connect(self: &Rc<Self>, answer: oneshot::Sender<DuplexStream>) {
        let backend = Rc::clone(self);
        self.world.spawn(async move {
            backend.world.delay().await;
            if backend.mode.get() != Mode::Dead {
                let (near, far) = duplex(PIPE_BYTES);
                // If the proxy does not wait any longer, the connection ends immediately.
                let _ = answer.send(far);
                backend.serve(near).await;
            }
        });
    }

    pub(super) fn mode(&self) -> Mode {
        self.mode.get()
    }

    pub(super) fn become_mode(&self, mode: Mode) {
        self.world.event(format_args!("backend {}: {mode:?}", self.index));
        if mode == Mode::Loading {
            self.checker.borrow_mut().has_faults = true;
        }
        if mode == Mode::Dead {
            self.lives.set(self.lives.get() + 1);
            self.checker.borrow_mut().died(self.index);
        }
        self.mode.set(mode);
        self.allowance.set(0);
        self.changed.notify_waiters();
    }

    /// Permits a slow backend to reply to this number of further requests.
    pub(super) fn allow(&self, requests: u64) {
        self.allowance.set(requests);
        self.changed.notify_waiters();
    }

    async fn serve(self: Rc<Self>, mut io: DuplexStream) {
        let life = self.lives.get();
        let mut unread = Vec::new();
        let mut waiting = VecDeque::new();
        while self.lives.get() == life {
            if let Some(answerable) = self.take_answerable(&mut waiting) {
                // The request ends when the reply is sent, not when the proxy receives it.
                self.end(&answerable);
                let mut reply = Vec::new();
                answerable.reply.encode(&mut reply);
                if io.write_all(&reply).await.is_err() {
                    break;
                }
                continue;
            }
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                read = io.read_buf(&mut unread) => {
                    self.world.delay().await;
                    if self.lives.get() != life || !matches!(read, Ok(1..)) {
                        break;
                    }
                    while let Some(request) = take_request(&mut unread) {
                        waiting.push_back(self.take(&request));
                    }
                }
            }
        }
        for unanswered in &waiting {
            self.end(unanswered);
        }
    }

    fn end(&self, waiting: &Waiting) {
        if let Some(number) = waiting.number {
            self.checker.borrow_mut().ended(number);
        }
    }

    fn take(&self, request: &[String]) -> Waiting {
        let own = |reply| Waiting { number: None, is_read: false, reply };
        let reply = match request[0].as_str() {
            "PING" => return own(Reply::Status("PONG".to_owned())),
            "EXISTS" => return own(Reply::Integer(0)),
            // It has no slot, so the checker does not check its backend.
            "SLOTSINFO" => return own(Reply::bulk(&format!("backend {}", self.index))),
            "GET" => Reply::bulk(&request[1]),
            "GETSET" => Reply::bulk(&request[2]),
            "MGET" => Reply::Array(Some(request[1..].iter().map(|key| Reply::bulk(key)).collect())),
            "MSET" => Reply::ok(),
            _ => return own(Reply::ok()),
        };
        let number = self.checker.borrow_mut().received(self.index, request);
        Waiting { number: Some(number), is_read: request[0].ends_with("GET"), reply }
    }

    fn take_answerable(&self, waiting: &mut VecDeque<Waiting>) -> Option<Waiting> {
        let is_counted = waiting.front()?.number.is_some();
        let mode = self.mode.get();
        if is_counted && matches!(mode, Mode::Slow | Mode::Loading) {
            self.allowance.set(self.allowance.get().checked_sub(1)?);
        }
        let mut next = waiting.pop_front()?;
        if next.is_read && mode == Mode::Loading {
            next.reply = Reply::error("LOADING no data yet");
        }
        Some(next)
    }
}
