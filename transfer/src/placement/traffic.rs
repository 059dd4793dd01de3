//! Watches a server with MONITOR for a moment. Only there, the keys that scripts really use can be seen.
//!
//! Bounds: [`WATCH_TIME`], and those of `monitor.rs`.

use std::time::Duration;

use command::CommandTable;
use net::ClientError;
use routing::BackendAddr;

use crate::monitor::{self, MonitorLine};
use crate::request::TransferContext;

const WATCH_TIME: Duration = Duration::from_secs(2);

/// A request with keys, or a script.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SeenRequest {
    pub(super) command: String,
    pub(super) database: u32,
    /// The keys that it names.
    pub(super) keys: Vec<Vec<u8>>,
    /// The keys of the commands of a script: their database, their name, and whether they are written.
    pub(super) script_keys: Vec<(u32, Vec<u8>, bool)>,
}

/// The requests that a server executes.
pub(super) async fn watch(
    server: &BackendAddr,
    context: &TransferContext,
) -> Result<Vec<SeenRequest>, ClientError> {
    let Some(table) = crate::copy::command_table() else { return Ok(Vec::new()) };
    let (conn, mut reader) = (monitor::begin(server, context).await?, LineReader::default());
    monitor::read(conn, WATCH_TIME, |line| _ = reader.read(table, line)).await;
    Ok(reader.seen)
}

#[derive(Default)]
struct LineReader {
    seen: Vec<SeenRequest>,
    /// The last request is a script, whose commands follow.
    is_in_script: bool,
}

impl LineReader {
    fn read(&mut self, table: &CommandTable, line: &MonitorLine<'_>) -> Option<()> {
        let (database, is_of_script) = (line.database, line.client == "lua");
        self.is_in_script &= is_of_script;
        let (command, keys) = (table.plan(&line.args).command?, table.request_keys(&line.args));
        let keys = keys.into_iter().map(<[u8]>::to_vec);
        if is_of_script {
            let script = self.seen.last_mut().filter(|_| self.is_in_script)?;
            script.script_keys.extend(keys.map(|key| (database, key, command.is_write())));
        } else if command.runs_script() || keys.len() > 0 {
            self.is_in_script = command.runs_script();
            let (command, keys) = (command.name().to_owned(), keys.collect());
            self.seen.push(SeenRequest { command, database, keys, script_keys: Vec::new() });
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_of_a_script_belong_to_it() {
        let (table, mut reader) = (CommandTable::load().unwrap(), LineReader::default());
        for line in [
            r#"[0 lua] "get" "too early""#,
            r#"[2 127.0.0.1:1] "EVAL" "return \"a b\"" "1" "q\x06" "argument""#,
            r#"[2 lua] "get" "a""#,
            r#"[3 lua] "SET" "b c" "1""#,
            r#"[0 [::1]:1] "PING""#,
            r#"[0 lua] "get" "too late""#,
            r#"[x lua] "#,
            "",
        ] {
            monitor::parse(format!("+1.2 {line}\r\n").as_bytes(), |line| reader.read(&table, line));
        }
        let script_keys = vec![(2, b"a".to_vec(), false), (3, b"b c".to_vec(), true)];
        let (command, keys) = ("eval".to_owned(), vec![b"q\x06".to_vec()]);
        assert_eq!(reader.seen, [SeenRequest { command, database: 2, keys, script_keys }]);
    }
}
