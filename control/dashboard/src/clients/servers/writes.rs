//! Finds out whether a primary that answers also accepts writes.
//!
//! INFO only shows that a primary may refuse writes: settings decide about a failed save, and few servers
//! have a field for a pause. So such a primary gets a write that changes nothing. Other servers get no write.
//!
//! Bounds: one write after each INFO, with [`ANSWER_TIMEOUT`].

use net::ClientError;
use net::client::within;

use super::{ANSWER_TIMEOUT, ServerInfo, Servers, name};

/// An empty value neither creates nor changes a key, and is not replicated.
const EMPTY_WRITE: [&[u8]; 4] = [b"SETRANGE", b"keyway-write-check", b"0", b""];

/// Why a primary executes no writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WriteRefusal {
    /// The server refuses writes with this error.
    Error(String),
    /// Writes wait, although the server answers INFO.
    Paused,
    /// It is unknown whether writes work, because the server refuses the check itself with this reply.
    Unknown(String),
}

impl Servers {
    /// The result of the last [`Self::check_writes`].
    pub(crate) fn write_refusal(&self, addr: &str) -> Option<WriteRefusal> {
        self.contacts.borrow().get(addr)?.write_refusal.clone()
    }

    /// Checks a server with this INFO.
    pub(crate) async fn check_writes(&self, addr: &str, info: &ServerInfo) {
        let refusal = if may_refuse(info) { self.try_write(addr).await } else { None };
        self.contact(addr, |contact| contact.write_refusal = refusal);
    }

    async fn try_write(&self, addr: &str) -> Option<WriteRefusal> {
        let asked = tokio::time::Instant::now();
        let write = self.talk(addr, async |client| {
            name(client).await;
            client.request(&EMPTY_WRITE).await
        });
        match within(ANSWER_TIMEOUT, write).await {
            Ok(reply) => {
                let error =
                    format!("{:.200}", reply.as_error()?.split(". ").next()?.trim_end_matches('.'));
                match error.split(' ').next()? {
                    // A server checks whether it accepts writes before it checks the type of the
                    // key. So this error shows that it accepts them.
                    "WRONGTYPE" => None,
                    "ERR" | "NOPERM" => Some(WriteRefusal::Unknown(error)),
                    _ => Some(WriteRefusal::Error(error)),
                }
            }
            Err(ClientError::Timeout(_)) => {
                // The write has timed out. If the server has answered a later INFO, only its writes
                // wait.
                let last = self.last();
                let last = last.get(addr)?;
                (last.state.is_some() && last.observed.seen > asked).then_some(WriteRefusal::Paused)
            }
            Err(_) => None,
        }
    }
}

/// The used part of `maxmemory` in percent, if that is at least 90.
pub(crate) fn high_memory_use(info: &ServerInfo) -> Option<u64> {
    let number = |name: &str| info.get(name)?.parse::<u64>().ok();
    let used =
        number("used_memory")?.saturating_sub(number("mem_not_counted_for_evict").unwrap_or(0));
    used.saturating_mul(100).checked_div(number("maxmemory")?).filter(|percent| *percent >= 90)
}

fn may_refuse(info: &ServerInfo) -> bool {
    let differs =
        |(name, usual): &(&str, &str)| info.get(*name).is_some_and(|value| value != usual);
    // Clients that wait for the end of a pause count as blocked. So blocked clients may be the only
    // sign of a pause.
    let usual = [
        ("rdb_last_bgsave_status", "ok"),
        ("aof_last_write_status", "ok"),
        ("blocked_clients", "0"),
        ("paused_actions", "none"),
        ("loading", "0"),
    ];
    !differs(&("role", "master"))
        && (usual.iter().any(differs)
            || info.contains_key("min_slaves_good_slaves")
            || high_memory_use(info).is_some())
}
