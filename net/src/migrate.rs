//! The arguments of `MIGRATE`, with which a server sends keys to another server, and the memory of that server.

use std::time::Duration;

use config::Secret;
use resp::value::Value;
use routing::BackendAddr;

use crate::Credentials;
use crate::client::info_field;

/// The start of the names of all source users.
pub const SOURCE_USER_PREFIX: &str = "keyway-source-";

/// The source user of a server: the ACL user as which it sends keys to a target. The target can refuse the keys of
/// this one server by revoking the permissions of the user.
#[must_use]
pub fn source_user(source: &BackendAddr, of_target: &Credentials) -> Credentials {
    // AUTH needs a password even if the user accepts any.
    let password = Some(&of_target.password).filter(|password| !password.is_empty());
    let password = password.cloned().unwrap_or_else(|| Secret::new("none"));
    Credentials { user: format!("{SOURCE_USER_PREFIX}{source}"), password }
}

/// Where and how `MIGRATE` sends keys.
#[derive(Clone, Copy, Debug)]
pub struct Migrate<'a> {
    /// The server that receives the keys.
    pub target: &'a BackendAddr,
    /// The target's credentials.
    pub credentials: &'a Credentials,
    /// The database of the keys, on both servers.
    pub database: u32,
    /// The source gives up when the target does not respond for so long.
    pub timeout: Duration,
    /// Replaces keys that the target already has. Otherwise it refuses them with `BUSYKEY`.
    pub replaces: bool,
    /// The source keeps the keys.
    pub copies: bool,
}

impl Migrate<'_> {
    /// The arguments that precede the keys.
    #[must_use]
    pub fn args(&self) -> Vec<Vec<u8>> {
        let host = self.target.host();
        let port = self.target.port().to_string();
        let database = self.database.to_string();
        let timeout = self.timeout.as_millis().to_string();
        let mut args = vec!["MIGRATE", host, &port, "", &database, &timeout];
        if self.copies {
            args.push("COPY");
        }
        if self.replaces {
            args.push("REPLACE");
        }
        match (self.credentials.user.as_str(), self.credentials.password.expose()) {
            (_, "") => {}
            ("", password) => args.extend(["AUTH", password]),
            (user, password) => args.extend(["AUTH2", user, password]),
        }
        args.push("KEYS");
        args.into_iter().map(|arg| arg.as_bytes().to_vec()).collect()
    }
}

/// Sets each deadline back if it is at most `ARGV[1]` milliseconds late. Any other deadline was set by a
/// client, and stays.
const DEADLINE_SCRIPT: &str = "for i, key in ipairs(KEYS) do \
    local delay = redis.call('PEXPIRETIME', key) - ARGV[i + 1] \
    if delay > 0 and delay <= tonumber(ARGV[1]) then \
    redis.call('PEXPIREAT', key, ARGV[i + 1]) end end";

/// The deadlines that keys had on their source. `MIGRATE` sends a time to live, so its target adds the time of the transfer.
#[derive(Debug, Default)]
pub struct Deadlines(Vec<(Vec<u8>, i64)>);

impl Deadlines {
    /// The command that returns a deadline. It exists since Redis 7.
    pub const COMMAND: &str = "PEXPIRETIME";

    /// Adds the reply to [`Self::COMMAND`].
    pub fn add(&mut self, key: &[u8], reply: &Value) {
        self.0.extend(reply.as_integer().filter(|ms| *ms > 0).map(|ms| (key.to_vec(), ms)));
    }

    /// The request that restores the deadlines on the target, after a `MIGRATE` that has taken
    /// `transfer_time`. `None`: no key expires.
    #[must_use]
    pub fn correction(&self, transfer_time: Duration) -> Option<Vec<u8>> {
        if self.0.is_empty() {
            return None;
        }
        let count = self.0.len().to_string();
        // Both servers round their time to milliseconds, so each may add one.
        let delay_max = (transfer_time.as_millis() + 2).to_string();
        let deadlines = Vec::from_iter(self.0.iter().map(|(_, ms)| ms.to_string()));
        let mut args = Vec::from(["EVAL", DEADLINE_SCRIPT, &count].map(str::as_bytes));
        args.extend(self.0.iter().map(|(key, _)| key.as_slice()));
        args.extend([&delay_max].into_iter().chain(&deadlines).map(String::as_bytes));
        let mut request = Vec::new();
        resp::encode::request(&mut request, &args);
        Some(request)
    }

    /// Whether the error of a correction is about a temporary state of the server. A source that still has
    /// the keys then keeps them, so that their next `MIGRATE` is corrected.
    #[must_use]
    pub fn is_postponed(error: &[u8]) -> bool {
        let codes = ["READONLY ", "MASTERDOWN ", "LOADING ", "BUSY ", "MISCONF ", "NOREPLICAS "];
        codes.iter().any(|code| error.starts_with(code.as_bytes()))
    }
}

/// A server that evicts keys is full when only this part of its limit is free. Clients write meanwhile.
const RESERVE_DIVISOR: u64 = 20;
const RESERVE_BYTES_MIN: u64 = 256 << 10;
const RESERVE_BYTES_MAX: u64 = 256 << 20;

/// The memory of a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerMemory {
    /// The bytes that count towards the limit.
    pub used: u64,
    /// `maxmemory`; 0: no limit.
    pub limit: u64,
    /// At the limit, the server deletes keys instead of refusing writes.
    pub evicts: bool,
}

impl ServerMemory {
    /// Reads the text of `INFO memory`.
    #[must_use]
    pub fn parse(info: &str) -> Self {
        Self::of(|name| info_field(info, name))
    }

    /// Reads the fields of `INFO memory`. `field` returns the value of a field by its name.
    #[must_use]
    pub fn of<'i>(field: impl Fn(&str) -> Option<&'i str>) -> Self {
        let number = |name| field(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        let used: u64 = number("used_memory");
        let limit: u64 = number("maxmemory");
        let policy = field("maxmemory_policy");
        Self {
            used: used.saturating_sub(number("mem_not_counted_for_evict")),
            limit,
            evicts: limit > 0 && policy.is_some_and(|policy| policy != "noeviction"),
        }
    }

    /// The bytes that the server can receive without refusing or evicting keys. `None`: it has no limit.
    #[must_use]
    pub fn room(self) -> Option<u64> {
        let reserve = (self.limit / RESERVE_DIVISOR).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX);
        let taken = self.used.saturating_add(if self.evicts { reserve } else { 0 });
        (self.limit > 0).then(|| self.limit.saturating_sub(taken))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_that_evicts_keys_has_a_reserve() {
        let memory = |limit: u64, policy: &str| {
            let memory = ServerMemory::parse(&format!(
                "used_memory:60000100\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n\
                 mem_not_counted_for_evict:100\r\n"
            ));
            (memory.evicts, memory.room())
        };
        assert_eq!(memory(0, "allkeys-lru"), (false, None));
        assert_eq!(memory(100_000_000, "noeviction"), (false, Some(40_000_000)));
        assert_eq!(memory(100_000_000, "volatile-ttl"), (true, Some(35_000_000)));
        assert_eq!(memory(1000, "allkeys-lru"), (true, Some(0)));
        assert_eq!(ServerMemory::parse("").room(), None);
    }

    #[test]
    fn the_arguments_depend_on_the_credentials() {
        let check = |user: &str, password: &str, replaces: bool, expected: &str| {
            let credentials =
                Credentials { user: user.to_owned(), password: Secret::new(password) };
            let target = "h:1".parse().unwrap();
            let (database, timeout) = (3, Duration::from_millis(9));
            let credentials = &credentials;
            let copies = replaces;
            let migrate =
                Migrate { target: &target, credentials, database, timeout, replaces, copies };
            let args = migrate.args().join(&b' ');
            assert_eq!(String::from_utf8(args).unwrap(), expected);
        };
        check("", "", false, "MIGRATE h 1  3 9 KEYS");
        check("u", "", true, "MIGRATE h 1  3 9 COPY REPLACE KEYS");
        check("", "p", false, "MIGRATE h 1  3 9 AUTH p KEYS");
        check("u", "p", true, "MIGRATE h 1  3 9 COPY REPLACE AUTH2 u p KEYS");
    }
}
