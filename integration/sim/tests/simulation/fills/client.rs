//! A client that pipelines requests and checks the reply to each.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, split};

use super::backend::Backend;
use super::checker::Checker;
use crate::wire::{Reply, request, take_reply};
use crate::world::World;

/// A request without a reply yet.
struct Expected {
    reply: Reply,
    /// The value of a write to one slot.
    value: Option<String>,
    /// Whether it names its backend, which a fill may remove.
    is_named: bool,
}

impl Expected {
    fn of(reply: Reply, value: Option<String>) -> Self {
        Self { reply, value, is_named: false }
    }
}

/// See the module.
pub(super) struct Client {
    index: usize,
    world: Rc<World>,
    io: WriteHalf<DuplexStream>,
    sent: u64,
    expected: Rc<RefCell<VecDeque<Expected>>>,
}

impl Client {
    pub(super) fn start(
        index: usize,
        io: DuplexStream,
        world: &Rc<World>,
        checker: &Rc<RefCell<Checker>>,
    ) -> Self {
        let (read, io) = split(io);
        let expected = Rc::default();
        let reader = Reader {
            index,
            world: Rc::clone(world),
            checker: Rc::clone(checker),
            expected: Rc::clone(&expected),
        };
        world.spawn(reader.run(read));
        Self { index, world: Rc::clone(world), io, sent: 0, expected }
    }

    /// Requests without a reply.
    pub(super) fn waiting(&self) -> usize {
        self.expected.borrow().len()
    }

    pub(super) fn has_all_replies(&self) -> bool {
        self.waiting() == 0
    }

    /// Sends random requests for keys with these hash tags, in one write.
    pub(super) async fn send(&mut self, requests: u64, tags: &[String]) {
        let mut bytes = Vec::new();
        for _ in 0..requests {
            bytes.extend(self.random_request(tags));
        }
        self.write(&bytes).await;
    }

    /// Sends a read of several slots.
    pub(super) async fn send_mget(&mut self, tags: &[String]) {
        let keys: Vec<_> = tags.iter().map(|tag| format!("{{{tag}}}:mget")).collect();
        let bytes = self.mget(&keys);
        self.write(&bytes).await;
    }

    /// Sends a request that names its backend.
    pub(super) async fn send_named(&mut self, backend: &Backend) {
        let reply = Reply::bulk(&format!("backend {}", backend.index));
        self.expected.borrow_mut().push_back(Expected { reply, value: None, is_named: true });
        self.write(&request(&["SLOTSINFO", backend.addr.as_str()])).await;
    }

    async fn write(&mut self, bytes: &[u8]) {
        // The reader reports a closed connection.
        let _ = self.io.write_all(bytes).await;
    }

    fn random_request(&mut self, tags: &[String]) -> Vec<u8> {
        self.sent += 1;
        let (client, id) = (self.index, self.sent);
        let value = format!("c{client}.{id}");
        let random = &self.world.random;
        let mut chosen: Vec<&String> = (0..4).map(|_| random.choose(tags)).collect();
        chosen.dedup();
        let first = chosen[0];
        match random.below(6) {
            0 | 1 => {
                let key = format!("{{{first}}}:{value}");
                self.expect(Reply::bulk(&key), None);
                request(&["GET", &key])
            }
            2 | 3 => {
                let key = format!("{{{first}}}:c{client}");
                self.expect(Reply::bulk(&value), Some(value.clone()));
                request(&["GETSET", &key, &value])
            }
            4 => {
                let keys: Vec<_> = chosen.iter().map(|tag| format!("{{{tag}}}:{value}")).collect();
                self.mget(&keys)
            }
            _ => {
                // Each key only once, because two values of one key would have the same sequence
                // number.
                chosen.sort_unstable();
                chosen.dedup();
                let pair = |tag: &&String| [format!("{{{tag}}}:c{client}"), value.clone()];
                let pairs = chosen.iter().flat_map(pair);
                let args: Vec<_> = std::iter::once("MSET".to_owned()).chain(pairs).collect();
                self.expect(Reply::ok(), None);
                request(&args)
            }
        }
    }

    fn mget(&self, keys: &[String]) -> Vec<u8> {
        self.expect(Reply::Array(Some(keys.iter().map(|key| Reply::bulk(key)).collect())), None);
        let args: Vec<_> = std::iter::once("MGET").chain(keys.iter().map(String::as_str)).collect();
        request(&args)
    }

    fn expect(&self, reply: Reply, value: Option<String>) {
        self.expected.borrow_mut().push_back(Expected::of(reply, value));
    }
}

/// The reading half of a client.
struct Reader {
    index: usize,
    world: Rc<World>,
    checker: Rc<RefCell<Checker>>,
    expected: Rc<RefCell<VecDeque<Expected>>>,
}

impl Reader {
    async fn run(self, mut io: ReadHalf<DuplexStream>) {
        let mut unread = Vec::new();
        while matches!(io.read_buf(&mut unread).await, Ok(1..)) {
            while let Some(reply) = take_reply(&mut unread) {
                self.check(&reply);
            }
        }
        self.world.violate("answers", format_args!("client {} was closed", self.index));
    }

    /// Checks rules 2, 4 and 5.
    fn check(&self, reply: &Reply) {
        let client = self.index;
        self.world.event(format_args!("client {client} receives {reply:?}"));
        let mut checker = self.checker.borrow_mut();
        let Some(expected) = self.expected.borrow_mut().pop_front() else {
            let what = format_args!("client {client} got {reply:?} without a request");
            return self.world.violate("answers", what);
        };
        checker.counts.answered += 1;
        match reply {
            Reply::Error(text) if text.starts_with("TRYAGAIN") => {
                checker.counts.try_again += 1;
                let is_executed = expected.value.is_some_and(|value| checker.is_executed(&value));
                if is_executed {
                    let what = format_args!("client {client}: refused, yet executed");
                    self.world.violate("errors", what);
                }
            }
            Reply::Error(text) if checker.has_faults && is_fault(text) => {
                checker.counts.failed += 1;
            }
            // No slot uses the backend (any more).
            Reply::Error(text) if expected.is_named && text.starts_with("ERR backend") => {
                checker.counts.named_failed += 1;
            }
            Reply::Bulk(_) if expected.is_named && *reply == expected.reply => {
                checker.counts.named += 1;
            }
            reply if *reply == expected.reply => {}
            reply => {
                let expected = &expected.reply;
                let what = format_args!("client {client} got {reply:?} instead of {expected:?}");
                self.world.violate("answers", what);
            }
        }
    }
}

/// Whether the cause of an error is a backend that has failed or has no data.
fn is_fault(text: &str) -> bool {
    text.starts_with("ERR backend") || text.starts_with("LOADING")
}
