//! The data of a simulated server, and the commands that only need the data.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use routing::{KeySpace, SlotId, slot_of};

use crate::wire::Reply;

/// A value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Text(String),
    List(Vec<String>),
}

/// A key of a database.
pub(crate) type Place = (u16, String);

/// The writes that a store contains: their number on each branch. A branch has the writes of one primary between
/// two changes of its role, so every copy has a prefix of them.
pub(crate) type Writes = BTreeMap<u64, u64>;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Store {
    values: BTreeMap<Place, Value>,
    writes: Writes,
    /// The branch to which its own writes belong.
    branch: u64,
    /// The trial keys of movers. Real ones expire, so they are not part of the data.
    trials: BTreeSet<Place>,
    pub(crate) journal: Journal,
}

/// The requests that a server has replicated, the newest first. A copy of a store shares them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Journal(Option<Rc<(u16, Vec<String>, Journal)>>);

impl Journal {
    pub(crate) fn add(&mut self, database: u16, request: &[String]) {
        self.0 = Some(Rc::new((database, request.to_vec(), self.clone())));
    }

    /// The requests that an earlier state lacks, the oldest first.
    pub(crate) fn since(&self, earlier: &Self) -> Vec<(u16, Vec<String>)> {
        let all = std::iter::successors(self.0.as_ref(), |entry| entry.2.0.as_ref());
        let new =
            all.take_while(|entry| earlier.0.as_ref().is_none_or(|old| !Rc::ptr_eq(entry, old)));
        let mut requests: Vec<_> = new.map(|entry| (entry.0, entry.1.clone())).collect();
        requests.reverse();
        requests
    }
}

impl Drop for Journal {
    /// Without recursion.
    fn drop(&mut self) {
        while let Some((.., mut older)) = self.0.take().and_then(Rc::into_inner) {
            self.0 = older.0.take();
        }
    }
}

/// Number of keys per SCAN.
const SCAN_KEYS: usize = 4;

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

impl Store {
    pub(crate) fn get(&self, place: &Place) -> Option<&Value> {
        static TRIAL: Value = Value::Text(String::new());
        self.values.get(place).or(self.trials.contains(place).then_some(&TRIAL))
    }

    /// The number of writes.
    pub(crate) fn changes(&self) -> u64 {
        self.writes.values().sum()
    }

    pub(crate) fn writes(&self) -> &Writes {
        &self.writes
    }

    pub(crate) fn keys(&self) -> usize {
        self.values.len()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = (&Place, &Value)> {
        self.values.iter()
    }

    pub(crate) fn begin_branch(&mut self, branch: u64) {
        self.branch = branch;
    }

    fn count_write(&mut self) {
        *self.writes.entry(self.branch).or_default() += 1;
    }

    pub(crate) fn put(&mut self, place: Place, value: Value) {
        if is_trial_key(&place.1) {
            self.trials.insert(place);
            return;
        }
        self.count_write();
        self.values.insert(place, value);
    }

    pub(crate) fn remove(&mut self, place: &Place) -> Option<Value> {
        if is_trial_key(&place.1) {
            return self.trials.remove(place).then(|| Value::Text(String::new()));
        }
        self.values.remove(place).inspect(|_| self.count_write())
    }

    /// Returns the keys of some slots in order.
    pub(crate) fn places_of(&self, slots: &BTreeSet<SlotId>) -> Vec<Place> {
        let is_in = |place: &&Place| slots.contains(&slot_of(place.1.as_bytes()));
        self.values.keys().filter(is_in).cloned().collect()
    }

    /// Returns the keys of a database with the same hash tag. Without a hash tag, only the key
    /// itself.
    pub(crate) fn places_with_tag_of(&self, place: &Place) -> Vec<Place> {
        let tag = KeySpace::Codis.hash_tag(place.1.as_bytes());
        let is_wanted = |other: &&Place| {
            let is_same_tag = tag.is_some() && KeySpace::Codis.hash_tag(other.1.as_bytes()) == tag;
            other.0 == place.0 && (other.1 == place.1 || is_same_tag)
        };
        self.values.keys().filter(is_wanted).cloned().collect()
    }

    /// Executes a command on keys. `None` for unknown commands.
    pub(crate) fn execute(&mut self, database: u16, request: &[String]) -> Option<Reply> {
        let name = request[0].to_ascii_uppercase();
        let args = &request[1..];
        let at = |key: &String| (database, key.clone());
        if is_write(&name) {
            self.journal.add(database, request);
        }
        Some(match (name.as_str(), args) {
            ("GET", [key]) => self.text(&at(key)),
            ("SET", [key, value, ..]) | ("RESTORE", [key, _, value]) => {
                self.put(at(key), Value::Text(value.clone()));
                Reply::ok()
            }
            ("DEL" | "UNLINK", keys) => {
                let removed = keys.iter().filter(|key| self.remove(&at(key)).is_some());
                Reply::count(removed.count())
            }
            ("EXISTS", keys) => {
                Reply::count(keys.iter().filter(|key| self.get(&at(key)).is_some()).count())
            }
            ("MGET", keys) => {
                let text = |key| match self.text(&at(key)) {
                    Reply::Error(_) => Reply::Bulk(None),
                    text => text,
                };
                Reply::Array(Some(keys.iter().map(text).collect()))
            }
            ("MSET", pairs) => {
                for pair in pairs.chunks(2) {
                    self.put(at(&pair[0]), Value::Text(pair[1].clone()));
                }
                Reply::ok()
            }
            ("SCAN", [cursor, ..]) => self.scan(database, cursor),
            ("MEMORY", [_, key]) => match self.get(&at(key)) {
                Some(Value::Text(_)) => Reply::Integer(100),
                Some(Value::List(items)) => Reply::count(100 + 10 * items.len()),
                None => Reply::Bulk(None),
            },
            ("TYPE", [key]) => Reply::Status(
                match self.get(&at(key)) {
                    None => "none",
                    Some(Value::Text(_)) => "string",
                    Some(Value::List(_)) => "list",
                }
                .to_owned(),
            ),
            ("PTTL", [key]) => Reply::Integer(if self.get(&at(key)).is_some() { -1 } else { -2 }),
            // Only used for trial keys, like RESTORE.
            ("DUMP", [key]) => self.text(&at(key)),
            ("RPUSH", [key, value]) => self.push(at(key), value),
            ("LRANGE", [key, first, last]) if first == "0" && last == "-1" => {
                match self.get(&at(key)) {
                    None => Reply::Array(Some(Vec::new())),
                    Some(Value::List(items)) => {
                        Reply::Array(Some(items.iter().map(|item| Reply::bulk(item)).collect()))
                    }
                    Some(Value::Text(_)) => Reply::error(WRONG_TYPE),
                }
            }
            _ => return None,
        })
    }

    /// Returns some keys and the next cursor. The cursor is the last returned key, so that all keys
    /// are found that exist during the whole scan.
    fn scan(&self, database: u16, cursor: &str) -> Reply {
        let is_next =
            |place: &&Place| place.0 == database && (cursor == "0" || place.1.as_str() > cursor);
        let keys: Vec<_> = self.values.keys().filter(is_next).take(SCAN_KEYS).collect();
        let next = keys.last().filter(|_| keys.len() == SCAN_KEYS).map_or("0", |place| &place.1);
        let keys = keys.iter().map(|place| Reply::bulk(&place.1)).collect();
        Reply::Array(Some(vec![Reply::bulk(next), Reply::Array(Some(keys))]))
    }

    /// Returns the lines of INFO about databases.
    pub(crate) fn info(&self) -> String {
        let mut databases = BTreeMap::<u16, usize>::new();
        self.values.keys().for_each(|place| *databases.entry(place.0).or_default() += 1);
        let line = |(database, keys)| format!("db{database}:keys={keys},expires=0,avg_ttl=0\r\n");
        databases.into_iter().map(line).collect()
    }

    fn text(&self, place: &Place) -> Reply {
        match self.get(place) {
            None => Reply::Bulk(None),
            Some(Value::Text(text)) => Reply::bulk(text),
            Some(Value::List(_)) => Reply::error(WRONG_TYPE),
        }
    }

    fn push(&mut self, place: Place, item: &str) -> Reply {
        self.count_write();
        match self.values.entry(place).or_insert_with(|| Value::List(Vec::new())) {
            Value::Text(_) => Reply::error(WRONG_TYPE),
            Value::List(items) => {
                items.push(item.to_owned());
                Reply::count(items.len())
            }
        }
    }
}

/// Whether a mover has created this key to check its servers.
pub(crate) fn is_trial_key(key: &str) -> bool {
    key.starts_with("keyway:trial-key:")
}

/// Whether a command is read-only.
pub(crate) fn is_read(name: &str) -> bool {
    matches!(name.to_ascii_uppercase().as_str(), "GET" | "EXISTS" | "MGET" | "LRANGE")
}

/// Whether a command changes keys. Replicas refuse it.
pub(crate) fn is_write(name: &str) -> bool {
    matches!(name, "SET" | "DEL" | "UNLINK" | "MSET" | "RPUSH" | "MIGRATE" | "RESTORE")
}

#[cfg(test)]
mod tests;
