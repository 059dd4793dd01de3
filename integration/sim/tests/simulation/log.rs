//! The log of the proxies, printed together with the events if `KEYWAY_TRACE` is set.

use std::fmt::{self, Arguments, Write};

use slog::{Discard, Drain, KV, Logger, Never, OwnedKVList, Record, Serializer, o};

/// Creates the log of a proxy.
pub(crate) fn log() -> Logger {
    match std::env::var_os("KEYWAY_TRACE") {
        Some(_) => Logger::root(Printer, o!()),
        None => Logger::root(Discard, o!()),
    }
}

struct Printer;

impl Drain for Printer {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        let mut pairs = Pairs(String::new());
        // Writing to a `String` does not fail.
        let _ = record.kv().serialize(record, &mut pairs);
        println!("  log of proxy {}: {}{}", crate::proxy::running(), record.msg(), pairs.0);
        Ok(())
    }
}

struct Pairs(String);

impl Serializer for Pairs {
    fn emit_arguments(&mut self, key: slog::Key, value: &Arguments<'_>) -> slog::Result {
        write!(self.0, ", {key}: {value}").map_err(|fmt::Error| slog::Error::Other)
    }
}
