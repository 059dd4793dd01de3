//! Clients that write numbered entries to all groups, one after the other, and look for each of them at the end.
//!
//! So the judge knows exactly which acknowledged writes are lost. Each form of a write has a client of its own, which
//! continues while the replies to other forms wait for a replica.

use std::time::{Duration, SystemTime};

use integration::value::Value;
use integration::wait::let_pass;

use super::{Client, texts, words};
use crate::commands::Request;
use crate::findings::{Failure, Write};

/// The requests for an entry, with `$` for its key and `%` for its number.
#[derive(Clone, Copy)]
pub(crate) struct Form {
    pub(crate) write: &'static str,
    /// Returns 1 if the write was executed once.
    look: &'static str,
}

pub(super) const PLAIN: Form = Form { write: "SADD $ %", look: "SISMEMBER $ %" };
/// Redis 8 replicates it as a command that Redis 7 refuses.
pub(super) const FRACTIONS: Form = Form { write: "HINCRBYFLOAT $ % 1", look: "HGET $ %" };
/// The proxy has to learn this command from the servers.
pub(super) const MODULE: Form = Form { write: "FT.SUGADD $ w%w 1", look: "FT.SUGDEL $ w%w" };
pub(super) const WATCHED_MODULE: Form =
    Form { write: "WATCH $;MULTI;FT.SUGADD $ w%w 1;EXEC", ..MODULE };
pub(super) const WATCHED: Form = Form { write: "WATCH $;MULTI;SADD $ %;EXEC", ..PLAIN };

pub(crate) struct Ledger {
    pub(crate) form: Form,
    pub(crate) database: u8,
    pub(crate) writes: Vec<Write>,
}

fn filled(text: &str, key: &str, number: usize) -> String {
    text.replace('$', key).replace('%', &number.to_string())
}

impl Form {
    /// Which of these entries exist. `ask` gets requests for one key.
    pub(crate) fn find(
        self,
        writes: &[Write],
        mut ask: impl FnMut(&[Request]) -> Vec<Value>,
    ) -> Vec<bool> {
        let mut places = Vec::from_iter(0..writes.len());
        places.sort_by_key(|at| &writes[*at].key);
        let mut exists = vec![false; writes.len()];
        for places in places.chunk_by(|a, b| writes[*a].key == writes[*b].key) {
            let looks = places
                .iter()
                .map(|at| words(&filled(self.look, &writes[*at].key, writes[*at].number)));
            for (at, reply) in places.iter().zip(ask(&Vec::from_iter(looks))) {
                let count = texts(&reply).concat();
                assert!(
                    ["0", "(nil)", "1"].contains(&&*count),
                    "Y-1: {:?} is {reply:?}",
                    writes[*at]
                );
                exists[*at] = count == "1";
            }
        }
        exists
    }
}

pub(super) fn run(client: &mut Client<'_>, form: Form) {
    let mut keys = [client.prefixes_of_groups(), client.prefixes_of_groups()].concat();
    let (mut writes, mut refused, mut number) = (Vec::new(), Vec::new(), 0);
    while client.continues() {
        let_pass(Duration::from_millis(10));
        keys.rotate_left(1);
        number += 1;
        let sent = SystemTime::now();
        let result = client
            .send(&Vec::from_iter(filled(form.write, &keys[0], number).split(';').map(words)));
        let write = super::write_of(&keys[0], number, sent);
        match result.as_ref().map(|replies| texts(replies.last().unwrap())) {
            // A watched key has got another server.
            Ok(reply) if reply.is_empty() => refused.push(write),
            Ok(reply) => {
                assert!(
                    reply[0].parse::<u64>().is_ok(),
                    "Y-1: `{}` returns {result:?}",
                    form.write
                );
                writes.push(write);
            }
            // The transaction behind a refused WATCH may have run.
            Err(Failure::NotExecuted) if !form.write.starts_with("WATCH") => refused.push(write),
            Err(_) => {}
        }
    }
    let executed =
        form.find(&refused, |looks| client.read(looks)).iter().position(|exists| *exists);
    assert!(
        executed.is_none(),
        "Y-1: a refused write was executed: {:?}",
        executed.map(|at| &refused[at])
    );
    for (exists, write) in
        form.find(&writes, |looks| client.read(looks)).into_iter().zip(&mut writes)
    {
        write.is_lost = !exists;
    }
    client.findings().ledgers.push(Ledger { form, database: client.database, writes });
}
