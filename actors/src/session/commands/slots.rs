//! SLOTSMAPPING and SLOTSHASHKEY, which clients of Codis use.
//!
//! SLOTSMAPPING returns the servers of the slots in the format of a Codis 3.2 proxy:
//!
//! ```text
//! SLOTSMAPPING 579   ->  *4  +579  +10.0.0.1:6379  +  *-1
//!                            slot  primary     migration source  replica groups
//! SLOTSMAPPING       ->  *1024 of these
//! ```

use command::named_slot;
use routing::{SlotAssignment, SlotId, SlotTable};

use super::Call;
use crate::router::QueryTable;
use crate::session::reply_writer::ReplyWriter;

const WRONG_ARITY: &str = "ERR wrong number of arguments for 'SLOTSMAPPING' command";

pub(super) fn hash_key(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    reply.array(call.args.len() - 1);
    let database = call.client.record.database.get();
    for key in call.args.iter().skip(1) {
        reply.integer(call.worker.current_slot_of(database, key).number().into());
    }
}

pub(super) fn mapping(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let slot = match (call.args.get(1), call.args.len()) {
        (None, _) => None,
        (Some(text), 2) => match named_slot(text) {
            Ok(slot) => Some(slot),
            Err(error) => return error.encode(reply.buffer()),
        },
        (Some(_), _) => return reply.error(WRONG_ARITY),
    };
    call.ask(call.links.router.send(QueryTable), move |table, reply| {
        write_table(&table, slot, reply);
    });
}

fn write_table(table: &SlotTable, slot: Option<SlotId>, reply: &mut ReplyWriter<'_>) {
    match slot {
        Some(slot) => write_slot(slot, table.assignment(slot), reply),
        None => {
            reply.array(table.key_space().slot_count().into());
            for (slot, assignment) in table.assignments() {
                write_slot(slot, assignment, reply);
            }
        }
    }
}

fn write_slot(slot: SlotId, assignment: &SlotAssignment, reply: &mut ReplyWriter<'_>) {
    reply.array(4);
    reply.simple_string(&slot.to_string());
    reply.simple_string(assignment.primary.as_ref().map_or("", |addr| addr.as_str()));
    reply.simple_string(assignment.source.as_ref().map_or("", |source| source.addr.as_str()));
    if assignment.replica_groups.is_empty() {
        return reply.null_array();
    }
    reply.array(assignment.replica_groups.len());
    for group in &assignment.replica_groups {
        reply.array(group.len());
        for addr in group {
            reply.simple_string(addr.as_str());
        }
    }
}

#[cfg(test)]
mod tests {
    use command::Protocol;

    use super::*;
    use crate::session::reply_writer::written;

    #[test]
    fn slots_have_the_format_of_codis() {
        let mut table = SlotTable::offline();
        let slot = SlotId::new(5).unwrap();
        let assignment = SlotAssignment {
            replica_groups: vec![vec!["h:2".parse().unwrap()]],
            ..SlotAssignment::primary_only("h:1".parse().unwrap(), 1)
        };
        table.fill(1, [(slot, assignment)]).unwrap();
        let written = |slot| written(Protocol::Resp2, |reply| write_table(&table, slot, reply));
        assert_eq!(written(Some(slot)), "*4\r\n+5\r\n+h:1\r\n+\r\n*1\r\n*1\r\n+h:2\r\n");
        assert_eq!(written(SlotId::new(6)), "*4\r\n+6\r\n+\r\n+\r\n*-1\r\n");
        assert!(written(None).starts_with("*1024\r\n*4\r\n+0\r\n"));
    }
}
