//! SCAN: one server after the other. [`cursor`] has the position.
//!
//! If a server has no more keys, the same call continues with the next one until it has as many keys as
//! the client wants. So a few keys need one call, as with a single server.
//!
//! Bounds: [`SERVERS_PER_CALL_MAX`], and the limit for replies. A cursor has no state in the proxy.

mod cursor;
mod rounding;

use resp::value::Value;
use routing::{BackendAddr, KeySpace};

use super::elements::{Elements, array_parts};
use super::{Failure, all_read, encoded, repeated_on_keys};
use crate::message::client_error::{RequestFailure, text};
use crate::servers::survey::survey;
use crate::servers::{ServerList, Servers};
use crate::session::commands::{Call, OnDisconnect};
use crate::session::reply_writer::ReplyWriter;
use cursor::{Position, Table};

/// The servers that one call can reach.
const SERVERS_PER_CALL_MAX: usize = 16;

/// The default of COUNT.
const COUNT: usize = 10;

const CURSOR_TOO_LARGE: &str = "ERR the cursor of the server is too large for SCAN through a \
    proxy, or there are too many servers";

/// The request of a client.
pub(super) struct Scan {
    /// The words after the cursor.
    options: Vec<Box<[u8]>>,
    count: usize,
}

pub(super) fn scan(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let Some(mut cursor) = cursor::parse(call.args.get(1).unwrap_or_default()) else {
        return reply.error(text::INVALID_CURSOR);
    };
    let scan = Scan::new(call);
    let servers = call.servers();
    call.merge(OnDisconnect::Finish, async move {
        let mut keys = Elements::default();
        for _ in 0..SERVERS_PER_CALL_MAX {
            let step =
                repeated_on_keys(&servers, async |list| step(&servers, list, &scan, cursor).await);
            let step = step.await?;
            if keys.len() > 0 && keys.size() + step.keys.size() > servers.reply_bytes_max() {
                // The cursor is not advanced, so the next call returns these keys.
                break;
            }
            keys.append(&step.keys);
            cursor = step.next;
            if cursor == 0 || !step.is_server_done || keys.len() >= scan.count {
                break;
            }
        }
        let mut reply = Vec::new();
        resp::encode::array_header(&mut reply, 2);
        resp::encode::bulk(&mut reply, cursor.to_string().as_bytes());
        keys.encode(&mut reply);
        Ok(reply)
    });
}

impl Scan {
    fn new(call: &Call<'_>) -> Self {
        let options: Vec<Box<[u8]>> = call.args.iter().skip(2).map(Box::from).collect();
        let count = options.chunks(2).find_map(|option| match option {
            [name, count] if name.eq_ignore_ascii_case(b"COUNT") => {
                std::str::from_utf8(count).ok()?.parse().ok()
            }
            _ => None,
        });
        Self { options, count: count.unwrap_or(COUNT) }
    }

    /// A scan for all keys.
    pub(super) fn of_all() -> Self {
        Self { options: Vec::new(), count: COUNT }
    }

    /// Sends one SCAN request to a server. `count` replaces the COUNT of the client.
    pub(super) async fn read(
        &self,
        servers: &Servers,
        server: &BackendAddr,
        cursor: u64,
        count: Option<usize>,
    ) -> Result<Page, Failure> {
        let cursor = cursor.to_string();
        let count = count.map(|count| count.min(isize::MAX.unsigned_abs()).to_string());
        let mut words: Vec<&[u8]> = vec![b"SCAN", cursor.as_bytes()];
        words.extend(self.options.iter().map(|word| &**word));
        words.extend(count.iter().flat_map(|count| [b"COUNT", count.as_bytes()]));
        let reply = all_read(vec![servers.ask(server, &encoded(&words)).await])?;
        let (_, parts) = array_parts(reply.first().map_or(&[], |reply| reply))?;
        let garbled = || Failure::Proxy(RequestFailure::BackendGarbled);
        let Ok(Some((Value::Bulk(next), len))) = Value::decode(parts) else {
            return Err(garbled());
        };
        Ok(Page {
            keys: Elements::of(parts.get(len..).unwrap_or_default())?,
            next: cursor::parse(&next).ok_or_else(garbled)?,
        })
    }
}

/// Keys of a server, and its next cursor.
pub(super) struct Page {
    pub(super) keys: Elements,
    pub(super) next: u64,
}

/// The reply of one server.
struct Step {
    keys: Elements,
    next: u64,
    is_server_done: bool,
}

async fn step(
    servers: &Servers,
    list: &ServerList,
    scan: &Scan,
    cursor: u64,
) -> Result<Step, Failure> {
    let mut all = list.all();
    // The cursor names a server by its place in this list, so every proxy needs the same order.
    all.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
    let mut table = table_of(list);
    let mut position = Position::at(cursor, table);
    let start = position.server_cursor();
    let (keys, next) = match all.get(position.server()) {
        Some(server) => {
            let page = if list.layout.key_space() == KeySpace::Cluster {
                rounding::read(servers, server, scan, start, position.exact_bits()).await?
            } else {
                scan.read(servers, server, start, None).await?
            };
            (page.keys.served_by(servers, list, server), page.next)
        }
        // The server has no slots anymore, or the cursor is not from a proxy.
        None => (Elements::default(), 0),
    };
    if next == 0 && position.server() + 1 >= all.len() {
        // The pass is only complete if the servers are still the same.
        table = table_of(&survey(servers).await?);
        position = position.with(table);
    }
    Ok(Step { keys, next: encode(position.after(next, table))?, is_server_done: next == 0 })
}

fn table_of(list: &ServerList) -> Table {
    Table::new(list.digest, list.is_migrating(), list.all().len())
}

fn encode(position: Option<Position>) -> Result<u64, Failure> {
    match position {
        Some(position) => position.encode().ok_or(Failure::Text(CURSOR_TOO_LARGE)),
        None => Ok(0),
    }
}
