//! Watches a server with MONITOR for a moment. Only there, the keys that scripts really use can be seen.
//!
//! Bounds: [`WATCH_TIME`], [`LINES_MAX`] and [`BYTES_MAX`]. So on a busy server, MONITOR runs for milliseconds.

use std::time::Duration;

use command::{Args, CommandTable};
use net::client::within;
use net::{ClientError, Connector};
use resp::request::{Framed, RequestFramer, RequestLimits};
use routing::BackendAddr;
use tokio::time::{Instant, timeout_at};

use crate::request::TransferContext;

const WATCH_TIME: Duration = Duration::from_secs(2);
const LINES_MAX: usize = 5000;
const BYTES_MAX: usize = 4 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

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
    let credentials = (context.credentials_of)(server);
    let connected = async {
        let mut conn =
            Connector::new(server).with_credentials(&credentials).connect(BYTES_MAX).await?;
        conn.execute(&[b"MONITOR"]).await.map(|_| conn)
    };
    let mut conn = within(CONNECT_TIMEOUT, connected).await?;
    let (deadline, mut bytes, mut reader) = (Instant::now() + WATCH_TIME, 0, LineReader::default());
    for _ in 0..LINES_MAX {
        let Ok(Ok(line)) = timeout_at(deadline, conn.read_encoded()).await else { break };
        reader.read(table, &line);
        bytes += line.len();
        if bytes > BYTES_MAX {
            break;
        }
    }
    Ok(reader.seen)
}

#[derive(Default)]
struct LineReader {
    seen: Vec<SeenRequest>,
    /// The last request is a script, whose commands follow.
    is_in_script: bool,
}

impl LineReader {
    /// Reads a line such as `+1339518083.107412 [0 lua] "get" "k"`. The quotes are those of inline requests.
    fn read(&mut self, table: &CommandTable, line: &[u8]) -> Option<()> {
        let mut words = line.splitn(4, |byte| *byte == b' ').skip(1);
        let database = std::str::from_utf8(words.next()?.get(1..)?).ok()?.parse().ok()?;
        let is_of_script = words.next()? == b"lua]";
        self.is_in_script &= is_of_script;
        let limits = RequestLimits { inline_bytes_max: BYTES_MAX, ..RequestLimits::default() };
        let mut spans = Vec::new();
        let Ok(Framed::Inline { encoded, .. }) =
            RequestFramer::new(limits).next(words.next()?, &mut spans)
        else {
            return None;
        };
        let args = Args::new(&encoded, &spans);
        let (command, keys) = (table.plan(&args).command?, table.request_keys(&args));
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
            reader.read(&table, format!("+1.2 {line}\r\n").as_bytes());
        }
        let script_keys = vec![(2, b"a".to_vec(), false), (3, b"b c".to_vec(), true)];
        let (command, keys) = ("eval".to_owned(), vec![b"q\x06".to_vec()]);
        assert_eq!(reader.seen, [SeenRequest { command, database: 2, keys, script_keys }]);
    }
}
