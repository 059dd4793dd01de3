//! The three methods to move keys from one server to another.
//!
//! The source sends a copy of the key, which the target queues like any request. When the target
//! has confirmed it, the source deletes the key. If there is no confirmation in time, the source
//! keeps the key, and the target may or may not have the copy.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use routing::slot_of;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::{Cut, Restored, Server, Work};
use crate::store::{Place, Value, is_read, is_trial_key};
use crate::wire::Reply;
use crate::world::pause;

const IO_ERROR: &str = "IOERR error or timeout reading to target instance";

const BUSY_ERROR: &str =
    "ERR Target instance replied with error: BUSYKEY Target key name already exists.";

const READ_ONLY_ERROR: &str = "ERR Target instance replied with error: READONLY You can't write \
                               against a read only replica.";

const FORBIDDEN_ERROR: &str = "ERR Target instance replied with error: NOPERM no permissions";

const USER_ERROR: &str = "ERR Target instance replied with error: WRONGPASS invalid username";

/// How a source sends a copy.
#[derive(Clone)]
pub(super) struct CopyOptions {
    is_replaced: bool,
    /// `None`: the default user.
    user: Option<String>,
}

/// The copies of Codis servers.
const REPLACING: CopyOptions = CopyOptions { is_replaced: true, user: None };

/// Why keys were not moved.
enum NotMoved {
    /// It is unknown whether the target has the copies.
    Lost,
    /// The target has replied with an error.
    Refused(&'static str),
}

impl NotMoved {
    fn to_reply(&self) -> Reply {
        Reply::error(match self {
            Self::Lost => IO_ERROR,
            Self::Refused(error) => error,
        })
    }
}

impl Server {
    /// Lets the network delay the next `MIGRATE` that is sent to this server.
    pub(crate) fn delay_next_migrate(&self, ms: u64) {
        self.state.borrow_mut().migrate_delay_ms = ms;
    }

    /// Waits if these bytes of a connection are part of a delayed `MIGRATE`.
    pub(super) async fn delay_migrate(&self, conn: u64, bytes: &[u8]) {
        let ms = {
            let mut state = self.state.borrow_mut();
            let Some(entry) = state.conns.get(&conn).filter(|_| state.migrate_delay_ms > 0) else {
                return;
            };
            // The name of a command follows the number of arguments and its own length.
            let text = String::from_utf8_lossy(&[&entry.unread, bytes].concat()).into_owned();
            if text.lines().nth(2) != Some("MIGRATE") {
                return;
            }
            std::mem::take(&mut state.migrate_delay_ms)
        };
        pause(ms).await;
    }

    /// `MIGRATE host port "" database timeout [COPY] [REPLACE] [AUTH2 user password] KEYS key...`
    pub(super) async fn migrate(
        self: &Rc<Self>,
        conn: u64,
        database: u16,
        request: &[String],
    ) -> Reply {
        let [_, host, port, key, target_database, timeout, options @ ..] = request else {
            return Reply::error("ERR wrong number of arguments for 'migrate' command");
        };
        let is_same = target_database.parse() == Ok(database);
        let at = options.iter().position(|option| option.eq_ignore_ascii_case("KEYS"));
        let keys = match at {
            Some(at) if key.is_empty() => &options[at + 1..],
            _ => std::slice::from_ref(key),
        };
        let has = |name: &str| options.iter().any(|option| option.eq_ignore_ascii_case(name));
        let user = options.iter().skip_while(|option| *option != "AUTH2").nth(1).cloned();
        let (options, is_copied) =
            (&CopyOptions { is_replaced: has("REPLACE"), user }, has("COPY"));
        assert!(is_same, "the database must not change: {request:?}");
        let places = keys.iter().map(|key| (database, key.clone()));
        let places: Vec<_> = places.filter(|place| self.has(place)).collect();
        if places.is_empty() {
            return Reply::Status("NOKEY".to_owned());
        }
        if self.hangs_in_migrate.get() && !is_trial_key(&places[0].1) {
            self.become_frozen(true);
            self.wait_while_frozen().await;
            self.hangs_in_migrate.set(false);
        }
        let target = format!("{host}:{port}");
        if self.serialize_ms.get() > 0 && !is_trial_key(&places[0].1) {
            self.serialize_for(&target).await;
        }
        let moved = match is_copied {
            true => self.copy_all(&target, &places, timeout, options, true).await,
            false => self.move_all(&target, &places, timeout, options).await,
        };
        for place in places.iter().filter(|place| !self.has(place)) {
            self.note_arrival(conn, place);
        }
        match moved {
            Ok(()) => Reply::ok(),
            Err(not_moved) => not_moved.to_reply(),
        }
    }

    /// Blocks the server before it sends keys, and checks that its target does not wait for it in turn.
    async fn serialize_for(&self, target: &str) {
        let network = self.network();
        let target = network.server(target).map(|server| server.index);
        self.state.borrow_mut().awaited = target;
        let next = |index: &usize| network.servers[*index].state.borrow().awaited;
        let mut chain = std::iter::successors(target, next).take(network.servers.len());
        if chain.any(|index| index == self.index) {
            self.world.violate("cycle", format_args!("server {} waits for itself", self.index));
        }
        pause(self.serialize_ms.get()).await;
        self.state.borrow_mut().awaited = None;
    }

    /// `SLOTSMGRTTAGONE host port timeout key`: moves the key and all others with the same hash
    /// tag.
    pub(super) async fn migrate_tag(self: &Rc<Self>, database: u16, request: &[String]) -> Reply {
        let [_, host, port, timeout, key] = request else {
            return Reply::error("ERR wrong number of arguments for 'slotsmgrttagone' command");
        };
        let places = self.look(|store| store.places_with_tag_of(&(database, key.clone())));
        match self.move_all(&format!("{host}:{port}"), &places, timeout, &REPLACING).await {
            Ok(()) => Reply::count(places.len()),
            Err(not_moved) => not_moved.to_reply(),
        }
    }

    /// `SLOTSMGRTTAGSLOT-ASYNC host port timeout keys bytes slot count`: some keys of a slot,
    /// beside other requests. Returns the number of moved and of remaining keys.
    pub(super) fn migrate_slot(self: &Rc<Self>, conn: u64, database: u16, request: &[String]) {
        let [_, host, port, timeout, _, _, slot, count] = request else {
            panic!("unexpected request: {request:?}");
        };
        if self.state.borrow().moving.iter().any(|place| place.0 == database) {
            let busy = Reply::error("ERR the specified DB is being migrated");
            self.reply(conn, request, &busy);
            return;
        }
        let (server, request) = (Rc::clone(self), request.to_vec());
        let (target, timeout) = (format!("{host}:{port}"), timeout.clone());
        let count: usize = count.parse().unwrap();
        let slot: usize = slot.parse().unwrap();
        let is_wanted = move |place: &&Place| {
            place.0 == database && slot_of(place.1.as_bytes()).index() == slot
        };
        let slots = routing::SlotId::all().filter(|id| id.index() == slot).collect();
        let found = self.look(|store| store.places_of(&slots));
        let chosen: Vec<_> = found.iter().filter(is_wanted).take(count).cloned().collect();
        self.state.borrow_mut().moving.extend(chosen.iter().cloned());
        self.world.spawn(async move {
            let moved = server.move_all(&target, &chosen, &timeout, &REPLACING).await;
            server.state.borrow_mut().moving.retain(|place| !chosen.contains(place));
            let left = server.look(|store| store.places_of(&slots));
            let left = left.iter().filter(is_wanted).count();
            let reply = match moved {
                Ok(()) => Reply::Array(Some(vec![Reply::count(chosen.len()), Reply::count(left)])),
                Err(not_moved) => not_moved.to_reply(),
            };
            server.reply(conn, &request, &reply);
        });
    }

    /// `SLOTSMGRT-EXEC-WRAPPER key command argument...`: executes the command if the key exists.
    pub(super) fn execute_here(&self, database: u16, request: &[String]) -> Reply {
        let [_, key, inner @ ..] = request else {
            return Reply::error(
                "ERR wrong number of arguments for 'slotsmgrt-exec-wrapper' command",
            );
        };
        let place = (database, key.clone());
        let pair = |number, reply| Reply::Array(Some(vec![Reply::Integer(number), reply]));
        if !self.has(&place) {
            return pair(0, Reply::error("ERR the specified key doesn't exist"));
        }
        if !is_read(&inner[0]) && self.state.borrow().moving.contains(&place) {
            return pair(1, Reply::error("ERR the specified key is being migrated"));
        }
        match self.state.borrow_mut().store.execute(database, inner) {
            Some(reply) => pair(2, reply),
            None => pair(-1, Reply::error("ERR invalid command specified")),
        }
    }

    /// Receives the copy of a key.
    pub(super) fn restore(&self, place: Place, value: Value, options: &CopyOptions) -> Restored {
        let is_permitted = self.admits(options.user.as_deref());
        let restored = if is_permitted == Some(false) {
            Restored::Forbidden
        } else if self.is_replica() {
            Restored::ReadOnly
        } else if !options.is_replaced && self.has(&place) {
            Restored::Busy
        } else {
            Restored::InPlace
        };
        self.world
            .event(format_args!("server {}: a copy of {place:?} is {restored:?}", self.index));
        if restored == Restored::InPlace {
            self.look(|store| store.put(place, value));
        }
        is_permitted.map_or(Restored::UnknownUser, |_| restored)
    }

    pub(super) fn has(&self, place: &Place) -> bool {
        self.state.borrow().store.get(place).is_some()
    }

    async fn move_all(
        self: &Rc<Self>,
        target: &str,
        places: &[Place],
        timeout: &str,
        options: &CopyOptions,
    ) -> Result<(), NotMoved> {
        match self.copy_all(target, places, timeout, options, false).await {
            Err(NotMoved::Lost) if self.hides_lost_copies.get() => Ok(()),
            result => result,
        }
    }

    /// Moves keys. Each key is deleted here when its copy is confirmed, even if others fail, unless it is to stay.
    async fn copy_all(
        self: &Rc<Self>,
        target: &str,
        places: &[Place],
        timeout: &str,
        options: &CopyOptions,
        stays: bool,
    ) -> Result<(), NotMoved> {
        let network = self.network.upgrade().ok_or(NotMoved::Lost)?;
        let target = network.server(target).ok_or(NotMoved::Lost)?;
        let deadline = Instant::now() + Duration::from_millis(timeout.parse().unwrap());
        let cut = self.state.borrow_mut().next_cut.take();
        if !target.listens() || target.is_isolated.get() != self.is_isolated.get() {
            return Err(NotMoved::Lost);
        }
        // This server is blocked until the copies are confirmed.
        self.world.delay().await;
        let mut copies = Vec::new();
        for place in places.iter().collect::<BTreeSet<_>>() {
            let (done, is_done) = oneshot::channel();
            let value = self.look(|store| store.get(place).cloned());
            if let (Some(value), false) = (value, cut == Some(Cut::BeforeExecution)) {
                let restore =
                    Work::Restore { place: place.clone(), value, options: options.clone(), done };
                let mut state = target.state.borrow_mut();
                state.links.entry(self.index).or_default().push(restore, &self.world);
                target.woken.notify_one();
                copies.push((place.clone(), is_done));
            }
        }
        if cut.is_some() {
            self.world.event(format_args!("server {} loses its link: {cut:?}", self.index));
            return Err(NotMoved::Lost);
        }
        for (place, is_done) in copies {
            match timeout_at(deadline, is_done).await {
                Ok(Ok(Restored::InPlace)) if stays => {}
                Ok(Ok(Restored::InPlace)) => drop(self.look(|store| store.remove(&place))),
                Ok(Ok(Restored::Busy)) => return Err(NotMoved::Refused(BUSY_ERROR)),
                Ok(Ok(Restored::ReadOnly)) => return Err(NotMoved::Refused(READ_ONLY_ERROR)),
                Ok(Ok(Restored::Forbidden)) => return Err(NotMoved::Refused(FORBIDDEN_ERROR)),
                Ok(Ok(Restored::UnknownUser)) => return Err(NotMoved::Refused(USER_ERROR)),
                _ => return Err(NotMoved::Lost),
            };
        }
        self.world.delay().await;
        Ok(())
    }
}
