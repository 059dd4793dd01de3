//! A model of a server that knows which writes its memory and its disk have.

use std::fmt::Write as _;

use crate::product::server_state::ServerState;

/// The size of a write of a client, in the replication stream and in a file.
pub(super) const WRITE_BYTES: u64 = 50;

const FIRST_KEYS: i64 = 100;

/// The size of a key in a rewritten file.
const KEY_BYTES: u64 = 10;

/// So many keys expire while the servers are off.
const EXPIRING_KEYS: i64 = 10;

/// A write, and by how much it changes the number of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) number: usize,
    pub(super) keys: i64,
}

/// The deletion of the expired keys. Clients begin with the number 1.
const EXPIRY: Write = Write { number: 0, keys: -EXPIRING_KEYS };

fn count_keys(writes: &[Write]) -> u64 {
    let keys = FIRST_KEYS + writes.iter().map(|write| write.keys).sum::<i64>();
    keys.try_into().unwrap_or(0)
}

/// An append-only file.
#[derive(Clone, Debug)]
pub(super) struct File {
    /// `None`: it has no keys at all.
    pub(super) writes: Option<Vec<Write>>,
    base: u64,
    /// The sizes of the writes after the base.
    appended: Vec<u64>,
}

impl File {
    pub(super) fn of(writes: Option<Vec<Write>>) -> Self {
        let keys = writes.as_deref().map_or(0, count_keys);
        Self { writes, base: 88 + KEY_BYTES * keys, appended: Vec::new() }
    }

    fn bytes(&self) -> u64 {
        self.base + self.appended.iter().sum::<u64>()
    }

    /// Drops the last writes, as a power failure does.
    pub(super) fn cut(&mut self, count: usize) {
        for _ in 0..count {
            if self.appended.pop().is_some() {
                self.writes.as_mut().unwrap().pop();
            }
        }
    }
}

/// What a process follows. The text is an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    Parked,
    Waiting(&'static str),
    Connected(&'static str),
}

#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) run_id: String,
    pub(super) role: Role,
    /// `None`: it has no keys at all.
    pub(super) writes: Option<Vec<Write>>,
    pub(super) history: String,
    pub(super) offset: u64,
    /// The earlier replication id, and where it has ended.
    branch: Option<(String, u64)>,
    /// In seconds since 1970.
    started: u64,
    /// `aof_base_size` also has the writes during the last rewrite.
    reported_base: u64,
    /// After a full synchronization, the disk has the earlier file until this is false again.
    pub(super) has_old_file: bool,
    has_followed: bool,
    has_expired_keys: bool,
    commands: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Server {
    pub(super) addr: &'static str,
    pub(super) file: File,
    pub(super) process: Option<Process>,
    /// `appendfsync always`.
    syncs_each_write: bool,
    starts: usize,
}

impl Server {
    pub(super) fn new(addr: &'static str, syncs_each_write: bool) -> Self {
        Self { addr, file: File::of(Some(Vec::new())), process: None, syncs_each_write, starts: 0 }
    }

    pub(super) fn start(&mut self, role: Role, now: u64) {
        self.starts += 1;
        let run_id = format!("{}-{}", &self.addr[..1], self.starts);
        self.process = Some(Process {
            history: format!("of-{run_id}"),
            run_id,
            role,
            writes: self.file.writes.clone(),
            offset: 0,
            branch: None,
            started: now,
            reported_base: self.file.base,
            has_old_file: false,
            has_followed: false,
            has_expired_keys: false,
            commands: 0,
        });
    }

    pub(super) fn running(&mut self) -> &mut Process {
        self.process.as_mut().unwrap()
    }

    pub(super) fn role(&self) -> Option<Role> {
        self.process.as_ref().map(|process| process.role)
    }

    /// Whether its memory has a write, or its disk if it does not run.
    pub(super) fn has(&self, write: &Write) -> bool {
        let writes = self.process.as_ref().map_or(&self.file.writes, |process| &process.writes);
        writes.as_ref().is_some_and(|writes| writes.contains(write))
    }

    /// Executes a write that has so many bytes in this file.
    pub(super) fn execute(&mut self, write: Write, file_bytes: u64) {
        let process = self.running();
        process.writes.get_or_insert_default().push(write);
        if write != EXPIRY {
            process.commands += 1;
            process.offset += WRITE_BYTES;
        }
        if !process.has_old_file {
            self.file.writes.get_or_insert_default().push(write);
            self.file.appended.push(file_bytes);
        }
    }

    /// Only a primary deletes them.
    pub(super) fn delete_expired_keys(&mut self) {
        let Some(process) = &mut self.process else { return };
        let has_them = process.writes.as_ref().is_some_and(|writes| !writes.contains(&EXPIRY));
        if process.role == Role::Primary && has_them {
            process.has_expired_keys = true;
            self.execute(EXPIRY, 23 + 40 * EXPIRING_KEYS.unsigned_abs());
        }
    }

    pub(super) fn rewrite_file(&mut self) {
        self.running().has_old_file = false;
        self.file = File::of(self.running().writes.clone());
        self.end_rewrite();
    }

    /// The writes since [`rewrite_file`](Self::rewrite_file) have arrived while the rewrite was running.
    pub(super) fn end_rewrite(&mut self) {
        self.running().reported_base = self.file.bytes();
    }

    pub(super) fn lead(&mut self) {
        let process = self.running();
        let earlier = process.history.clone();
        process.history += "+";
        process.branch = Some((earlier, process.offset));
        process.role = Role::Primary;
    }

    /// Continues with the stream of a primary if that is possible. Otherwise its data replaces all.
    pub(super) fn connect(&mut self, addr: &'static str, primary: &Process) {
        let process = self.running();
        let own = (process.history.clone(), process.offset);
        let continues = process.writes == primary.writes
            && (own.0 == primary.history || Some(own) == primary.branch);
        process.has_old_file |= !continues;
        process.branch = if continues { primary.branch.clone() } else { None };
        process.writes.clone_from(&primary.writes);
        process.history.clone_from(&primary.history);
        process.offset = primary.offset;
        process.role = Role::Connected(addr);
        process.has_followed = true;
    }

    /// Its answer to INFO. `replicas` are those that are connected to it.
    pub(super) fn answer(&self, replicas: &[&str], now: u64) -> Option<ServerState> {
        let process = self.process.as_ref()?;
        let fsync = if self.syncs_each_write { "always" } else { "everysec" };
        let expired = if process.has_expired_keys { EXPIRING_KEYS } else { 0 };
        let fields = [
            "redis_version:7.0.15 total_commands_processed:1 aof_enabled:1".to_owned(),
            format!("appendfsync:{fsync} no-appendfsync-on-rewrite:no io-threads:1"),
            format!("run_id:{} uptime_in_seconds:{}", process.run_id, now - process.started),
            format!("master_replid:{} master_repl_offset:{}", process.history, process.offset),
            format!("db0:keys={}", process.writes.as_deref().map_or(0, count_keys)),
            format!("expired_keys:{expired} cmdstat_set:calls={}", process.commands),
            format!("aof_current_size:{}", self.file.bytes()),
            format!("aof_base_size:{}", process.reported_base),
            format!("aof_rewrite_in_progress:{}", u8::from(process.has_old_file)),
            process.link_fields(),
        ];
        let mut text = fields.join(" ");
        if let Some((id, offset)) = &process.branch {
            write!(text, " master_replid2:{id} second_repl_offset:{}", offset + 1).unwrap();
        }
        for (index, addr) in replicas.iter().enumerate() {
            write!(text, " slave{index}:ip={},port=1,state=online", &addr[..1]).unwrap();
        }
        Some(ServerState::of(&crate::clients::servers::fields(&text.replace(' ', "\n"))))
    }
}

impl Process {
    fn link_fields(&self) -> String {
        let down_for = if self.has_followed { 1 } else { -1 };
        let down = format!("master_link_status:down master_link_down_since_seconds:{down_for}");
        let (host, port, link) = match self.role {
            Role::Primary => return "role:master".to_owned(),
            Role::Parked => ("127.0.0.1", 0, down.as_str()),
            Role::Waiting(addr) => (&addr[..1], 1, down.as_str()),
            Role::Connected(addr) => (&addr[..1], 1, "master_link_status:up"),
        };
        format!("role:slave master_host:{host} master_port:{port} {link}")
    }
}
