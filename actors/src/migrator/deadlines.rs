//! Restores the deadlines that `MIGRATE` has delayed, before requests use their keys. `MIGRATE`
//! sends the remaining time to live, so a key would expire later by the time of its transfer.
//!
//! The questions for the deadlines precede `MIGRATE` on its connection, so only keys that expire need another
//! round trip. If the correction fails, copied keys stay on their source for another attempt, and moved ones
//! keep their delay.
//!
//! Bounds: one question per key of a move, and one correction per move.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use net::migrate::Deadlines;
use resp::value::Value;
use tokio::time::Instant;

use super::MigratorActor;
use super::lane::LaneId;
use super::queues::Key;
use super::source::{SentMove, Source, SourceCommand};
use super::wire::{MoveMethod, MoveReply};

/// The deadlines of the keys of one move.
#[derive(Clone)]
pub(super) struct AskedDeadlines {
    replies: Rc<RefCell<Deadlines>>,
    asked: Instant,
}

impl AskedDeadlines {
    /// Asks the source for the deadlines of these keys, unless the source is known to lack the command.
    pub(super) fn ask(migrator: &mut MigratorActor, lane: &LaneId, keys: &[Key]) -> Self {
        let deadlines = Self { replies: Rc::default(), asked: Instant::now() };
        let source = migrator.sources.get(&lane.migration.source);
        let lacks_command = matches!(source, Some(Source::Known(known)) if known.lacks_deadlines);
        if lacks_command || lane.method != MoveMethod::Migrate {
            return deadlines;
        }
        for key in keys {
            let mut request = Vec::new();
            resp::encode::request(&mut request, &[Deadlines::COMMAND.as_bytes(), &key.1]);
            let command = SourceCommand::Deadline(deadlines.clone(), key.clone());
            migrator.send_command(&lane.migration, lane.database, request, command);
        }
        deadlines
    }

    pub(super) fn take_reply(&self, key: &Key, reply: &[u8]) {
        if let Ok(Some((value, _))) = Value::decode(reply) {
            self.replies.borrow_mut().add(&key.1, &value);
        }
    }

    /// Corrects the keys that may have arrived, and then handles the reply to their move.
    pub(super) fn restore(&self, migrator: &mut MigratorActor, sent: SentMove, reply: &Bytes) {
        let decoded = MoveReply::decode(sent.lane.method, reply);
        let has_arrivals = matches!(decoded, MoveReply::Released | MoveReply::TargetHasKey);
        let correction = self.replies.borrow().correction(self.asked.elapsed());
        if !has_arrivals {
            return migrator.take_move_reply(sent, reply);
        }
        let Some(request) = correction else {
            return migrator.take_move_reply(sent, reply);
        };
        let migration = Arc::clone(&sent.lane.migration);
        let database = sent.lane.database;
        let command = SourceCommand::RestoreDeadlines(sent, reply.clone());
        migrator.send_command(&migration, database, request, command);
    }
}
