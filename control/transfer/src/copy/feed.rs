//! Reads a server like a replica, and puts what concerns the targets into the spool.
//!
//! A second task sets ticks, which show how far the copy lags, and when a change was executed. If the markers
//! are offsets, a marker follows each change or transaction, and a link that is cut continues where it has
//! ended.
//!
//! Bounds: [`TICKS_MAX`] ticks, [`RESUME_TIME_MAX`] without a link, and the limits of the request framer for a change.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::StreamPosition;
use bytes::Buf as _;
use command::Args;
use net::Backoff;
use rdb::SnapshotReader;
use resp::request::Framed;
use routing::BackendAddr;
use slog::info;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Route;
use super::changes::{has_no_effect, may_concern, number};
use super::choice::is_temporary;
use super::link::{Content, ReplicaLink, Wanted};
use super::records::CopyRecord;
use super::source::{CopySource, Markers, Marking, Series, ServerVersion};
use super::spool::Spool;
use super::values::{Converted, ValueWriter, refusal};
use crate::error::{TransferError, failed};
use crate::key_transfer::KeyTransfer;
use crate::server::ServerError;

/// The period of ticks. The shorter period is for sources that replicate times to live instead of deadlines,
/// because it determines the precision of the copied deadlines.
const TICK_PERIOD: Duration = Duration::from_millis(500);
const PRECISE_TICK_PERIOD: Duration = Duration::from_millis(100);

/// After a longer time without a tick, the deadlines from times to live are read again.
const TICK_GAP_MAX: Duration = Duration::from_millis(500);

/// The most ticks that are set and not applied.
const TICKS_MAX: usize = 200_000;

/// The default of `repl-backlog-ttl`.
const RESUME_TIME_MAX: Duration = Duration::from_hours(1);
const RESUME_DELAY_MIN: Duration = Duration::from_millis(50);
const RESUME_DELAY_MAX: Duration = Duration::from_secs(1);

/// The ticks that are not applied yet.
#[derive(Default)]
pub(crate) struct Ticks {
    /// For each tick: its number, when it was sent, and when the source had executed it.
    sent: RefCell<VecDeque<(u64, Instant, Option<Instant>)>>,
    /// When the last applied tick was sent.
    passed_at: Cell<Option<Instant>>,
    /// Whether a tick has arrived, so that the ticks from before the snapshot have been removed.
    has_arrived: Cell<bool>,
    /// The number of the last marker that has arrived, whether it is applied or not.
    pub(super) last_marker: Cell<u64>,
    /// Notified when more changes have arrived.
    pub(super) arrival: Notify,
    /// The offset after the snapshot, or after the last change of a key that has arrived.
    pub(super) last_change: Cell<u64>,
    /// The number of the last tick that was sent.
    pub(super) last_sent: Cell<u64>,
}

impl Ticks {
    /// Removes a tick and all before it.
    pub(super) fn pass(&self, number: u64) {
        let mut sent = self.sent.borrow_mut();
        while sent.front().is_some_and(|(first, ..)| *first <= number) {
            self.passed_at.set(sent.pop_front().map(|(_, sent, _)| sent));
        }
    }

    /// A lower bound for the age of the oldest change that is not applied yet.
    pub(super) fn lag(&self) -> Duration {
        self.sent.borrow().front().map_or(Duration::ZERO, |(_, sent, _)| sent.elapsed())
    }

    /// When the source had executed the next changes at the latest, and whether that may have been much earlier.
    pub(super) fn time_of_changes(&self) -> (Instant, bool) {
        let next = self.sent.borrow().front().and_then(|(.., executed)| *executed);
        let latest = match next {
            Some(executed) if self.has_arrived.get() => executed,
            _ => Instant::now(),
        };
        (latest, self.passed_at.get().is_some_and(|earliest| latest > earliest + TICK_GAP_MAX))
    }

    /// Sets a tick on the source once per `period`, until the task is aborted.
    async fn set(&self, transfer: &KeyTransfer, markers: &Markers, period: Duration) {
        let mut kept = None;
        let mut number = 0;
        loop {
            number += 1;
            let conn = match kept.take() {
                Some(conn) => Ok(conn),
                None => transfer.connect(&transfer.request.source).await,
            };
            if let Ok(mut conn) = conn
                && self.sent.borrow().len() < TICKS_MAX
            {
                let begun = Instant::now();
                // The feed can receive the message before this task gets the reply to it. So the
                // tick is recorded before it is sent.
                if markers.marking == Marking::Messages {
                    self.last_sent.set(number);
                    self.sent.borrow_mut().push_back((number, begun, None));
                }
                if let Ok(number) = markers.set(&mut conn, Series::Tick, number).await {
                    kept = Some(conn);
                    let mut sent = self.sent.borrow_mut();
                    let now = Some(Instant::now());
                    match sent.back_mut() {
                        _ if markers.marking == Marking::Offsets => {
                            sent.push_back((number, begun, now));
                        }
                        Some((.., executed)) => *executed = now,
                        None => {}
                    }
                }
            }
            sleep(period).await;
        }
    }
}

/// Reads a server like a replica, and puts what concerns the targets into the spool. Its tasks
/// end when it is dropped.
pub(crate) struct Feed {
    pub(crate) spool: Rc<Spool>,
    pub(super) ticks: Rc<Ticks>,
    /// The replica that the feed reads. `None` if it reads the source itself.
    pub(super) replica: Option<BackendAddr>,
    /// Why the feed has no link at the moment.
    pub(super) cut: Rc<RefCell<Option<String>>>,
    route: Route,
    tasks: JoinSet<()>,
}

impl Feed {
    pub(super) fn new(route: Route, spool: Spool) -> Self {
        let spool = Rc::new(spool);
        let ticks = Rc::default();
        let cut = Rc::default();
        Self { spool, ticks, replica: None, cut, route, tasks: JoinSet::new() }
    }

    /// Requests a snapshot from a replica of the source, or from the source.
    pub(super) async fn start(&mut self, source: &CopySource) -> Result<(), TransferError> {
        let transfer = source.transfer.clone();
        let markers = source.markers.clone();
        let has_failed = |addr: &BackendAddr| {
            transfer.attempts(|attempts| {
                attempts.needs_primary || attempts.failed_replicas.contains(addr)
            })
        };
        let replica = match markers.marking {
            Marking::Messages => source.current_replica(has_failed).await?,
            Marking::Offsets => None,
        };
        self.replica.clone_from(&replica);
        let reader = FeedReader {
            addr: replica.clone().unwrap_or_else(|| transfer.request.source.clone()),
            version: source.version.clone(),
            transfer: transfer.clone(),
            markers: markers.clone(),
            route: Rc::clone(&self.route),
            spool: Rc::clone(&self.spool),
            ticks: Rc::clone(&self.ticks),
            cut: Rc::clone(&self.cut),
            is_in_transaction: Cell::new(false),
        };
        self.tasks.spawn_local(async move {
            let Err(mut error) = reader.run().await;
            // The next attempt does not use this replica. And if the replica has refused the copy,
            // another server may allow it: so the refusal is taken back, and the error counts as
            // temporary.
            if let Some(replica) = replica {
                reader.transfer.attempts(|attempts| attempts.failed_replicas.insert(replica));
                if reader.transfer.attempts(|attempts| attempts.refusal.take()).is_some() {
                    error = failed(error.to_string());
                }
            }
            reader.spool.fail(error);
        });
        let is_precise = !source.version.has_absolute_deadlines();
        let period = if is_precise { PRECISE_TICK_PERIOD } else { TICK_PERIOD };
        let ticks = Rc::clone(&self.ticks);
        self.tasks.spawn_local(async move { ticks.set(&transfer, &markers, period).await });
        Ok(())
    }
}

struct FeedReader {
    addr: BackendAddr,
    version: ServerVersion,
    transfer: KeyTransfer,
    markers: Markers,
    route: Route,
    spool: Rc<Spool>,
    ticks: Rc<Ticks>,
    cut: Rc<RefCell<Option<String>>>,
    is_in_transaction: Cell<bool>,
}

impl FeedReader {
    async fn run(&self) -> Result<!, TransferError> {
        let has_offsets = self.markers.marking == Marking::Offsets;
        let wanted = if has_offsets { Wanted::Psync } else { Wanted::Sync };
        let mut link = self.open(wanted).await.map_err(|error| self.refusal(error))?;
        info!(self.transfer.context.log, "a snapshot arrives"; "server" => %self.addr);
        let mut position = link.start.clone();
        if let Some(start) = &position {
            self.markers.history.get_or_init(|| start.history.clone());
            self.ticks.has_arrived.set(true);
            self.ticks.last_change.set(start.offset);
        }
        let mut database = self.read_snapshot(&mut link).await?;
        loop {
            self.convert_changes(&mut link, &mut database, &mut position).await?;
            if let Err(error) = link.receive().await {
                let Some(position) = &position else { return Err(error.into()) };
                drop(link);
                link = self.resume(position, error).await?;
            }
        }
    }

    async fn open(&self, wanted: Wanted<'_>) -> Result<ReplicaLink, ServerError> {
        let content = Content::SnapshotAndChanges;
        let mut link =
            ReplicaLink::connect(&self.transfer, &self.addr, &self.version, content).await?;
        link.request(wanted).await.map(|()| link)
    }

    fn refusal(&self, error: ServerError) -> TransferError {
        match &error {
            ServerError::Refused { command, reply, .. } if command == "SYNC" => {
                if is_temporary(reply) {
                    failed(error.to_string())
                } else {
                    self.transfer.cannot_copy(error.to_string())
                }
            }
            _ => error.into(),
        }
    }

    async fn resume(
        &self,
        position: &StreamPosition,
        mut error: ServerError,
    ) -> Result<ReplicaLink, TransferError> {
        let deadline = Instant::now() + RESUME_TIME_MAX;
        let mut delays = Backoff::new(RESUME_DELAY_MIN, RESUME_DELAY_MAX);
        while Instant::now() < deadline && !matches!(error, ServerError::Unfit(_)) {
            self.cut.replace(Some(error.to_string()));
            sleep(delays.next_delay()).await;
            match self.open(Wanted::Rest(position)).await {
                Ok(link) => {
                    info!(
                        self.transfer.context.log,
                        "the changes continue";
                        "server" => %self.addr
                    );
                    self.cut.take();
                    return Ok(link);
                }
                Err(next) => error = next,
            }
        }
        Err(failed(error.to_string()))
    }

    /// Reads the snapshot into the spool. Returns the database of the first changes, which the snapshot has
    /// to name: a replica passes on the stream of its primary, and adds no SELECT.
    async fn read_snapshot(&self, link: &mut ReplicaLink) -> Result<Option<u32>, TransferError> {
        let mut reader = SnapshotReader::default();
        let mut writer = ValueWriter::new(Rc::clone(&self.route));
        loop {
            let (piece, is_last) = link.snapshot_piece().await?;
            let read = reader.read(&piece, is_last, &mut writer);
            read.map_err(|error| refusal(&self.transfer, &error))?;
            let mut converted = writer.take();
            if is_last {
                CopyRecord::SnapshotEnd.encode(&mut converted.records);
                if let Some(start) = &link.start {
                    CopyRecord::Marker(start.offset).encode(&mut converted.records);
                }
                return self.spool.push(converted).await.map(|()| reader.stream_database());
            }
            self.spool.push(converted).await?;
        }
    }

    /// Converts the complete requests that have arrived.
    async fn convert_changes(
        &self,
        link: &mut ReplicaLink,
        database: &mut Option<u32>,
        position: &mut Option<StreamPosition>,
    ) -> Result<(), TransferError> {
        let mut records = Vec::new();
        let mut marker = match position.as_ref() {
            Some(position) if !self.is_in_transaction.get() => Some(position.offset),
            _ => None,
        };
        loop {
            let framed = link.framer.next(&link.unread, &mut link.spans);
            let len = match framed.map_err(|error| link.lost(&error))? {
                Framed::Request { len } => {
                    let request = link.unread.split_to(len);
                    let record = self.record(&request, Args::new(&request, &link.spans), database);
                    let record = record.map_err(|reason| link.lost(&reason))?;
                    if let Some(record) = &record {
                        record.encode(&mut records);
                    }
                    if matches!(record, Some(CopyRecord::Change { .. })) {
                        self.ticks.last_change.set(
                            position.as_ref().map_or(0, |position| position.offset + len as u64),
                        );
                    }
                    len
                }
                Framed::Skip { len } => {
                    link.unread.advance(len);
                    len
                }
                Framed::Inline { .. } => return Err(link.lost(&"it has sent no request").into()),
                Framed::Incomplete { .. } => break,
            };
            if let Some(position) = position {
                position.offset += len as u64;
                if !self.is_in_transaction.get() {
                    CopyRecord::Marker(*marker.insert(position.offset)).encode(&mut records);
                }
            }
        }
        self.spool.push(Converted { records, ..Converted::default() }).await?;
        if let Some(offset) = marker {
            self.ticks.last_marker.set(offset);
        }
        self.ticks.arrival.notify_one();
        Ok(())
    }

    /// The record for a replicated request, if it needs one.
    fn record<'r>(
        &self,
        request: &'r [u8],
        args: Args<'_>,
        database: &mut Option<u32>,
    ) -> Result<Option<CopyRecord<'r>>, &'static str> {
        let argument = |index| args.get(index).unwrap_or_default();
        if args.is_word(0, "select") {
            let number = number(&args, 1).and_then(|number| number.try_into().ok());
            *database = Some(number.ok_or("it has selected no database")?);
            return Ok(None);
        }
        if args.is_word(0, "publish") || args.is_word(0, "spublish") {
            return Ok(self.markers.find(argument(1), argument(2)).map(|found| match found {
                (Series::Marker, number) => {
                    self.ticks.last_marker.set(number);
                    CopyRecord::Marker(number)
                }
                (Series::Tick, number) => {
                    if !self.ticks.has_arrived.replace(true) {
                        self.ticks.pass(number.saturating_sub(1));
                    }
                    CopyRecord::Tick(number)
                }
            }));
        }
        if self.transfer.is_inbound && (args.is_word(0, "multi") || args.is_word(0, "exec")) {
            self.is_in_transaction.set(args.is_word(0, "multi"));
            return Ok(Some(CopyRecord::Transaction { is_open: self.is_in_transaction.get() }));
        }
        if has_no_effect(&args) {
            return Ok(None);
        }
        // INVARIANT M-5: the database of a change is never guessed, because a wrong guess would write other
        // keys.
        let database = database.ok_or("it has sent a change without a database")?;
        Ok(may_concern(database, &args, &self.route)
            .then_some(CopyRecord::Change { database, request }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_changes_is_vague_between_distant_ticks() {
        let (ticks, start) = (Ticks::default(), Instant::now());
        let times = [0, 100, 4000].map(|ms| start + Duration::from_millis(ms));
        ticks.sent.borrow_mut().extend((1..).zip(times).map(|(number, it)| (number, it, Some(it))));
        ticks.has_arrived.set(true);
        ticks.pass(1);
        assert_eq!(ticks.time_of_changes(), (times[1], false));
        ticks.pass(2);
        assert_eq!(ticks.time_of_changes(), (times[2], true));
    }
}
