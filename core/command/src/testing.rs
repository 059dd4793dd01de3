//! Helpers for unit tests.

use std::sync::LazyLock;

use resp::encode;
use resp::request::Span;

use crate::Args;
use crate::CommandTable;
use crate::Description;
use crate::Plan;

/// A request with the positions of its arguments.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) frame: Vec<u8>,
    spans: Vec<Span>,
}

impl Request {
    pub(crate) fn new<A: AsRef<[u8]>>(args: &[A]) -> Self {
        let mut frame = Vec::new();
        let mut spans = Vec::new();
        encode::array_header(&mut frame, args.len());
        for arg in args {
            encode::bulk(&mut frame, arg.as_ref());
            let end = frame.len() - 2;
            let place = |position: usize| u32::try_from(position).expect("a small request");
            spans.push(Span { start: place(end - arg.as_ref().len()), end: place(end) });
        }
        Self { frame, spans }
    }

    /// Creates a request from a line of words.
    pub(crate) fn words(line: &str) -> Self {
        Self::new(&line.split(' ').collect::<Vec<_>>())
    }

    pub(crate) fn args(&self) -> Args<'_> {
        Args::new(&self.frame, &self.spans)
    }
}

/// The command table of servers that have all commands, shared by all tests.
pub(crate) fn table() -> &'static CommandTable {
    static TABLE: LazyLock<CommandTable> = LazyLock::new(|| {
        let table = CommandTable::load().expect("the embedded data is valid");
        for command in table.commands() {
            table.learn(command.name().as_bytes(), &Description::Unavailable, 0);
        }
        table
    });
    &TABLE
}

/// Plans a request given as a line of words.
pub(crate) fn plan(line: &str) -> Plan {
    table().plan(&Request::words(line).args()).plan
}

/// Returns the error text for a request given as a line of words.
pub(crate) fn rejection(line: &str) -> String {
    match plan(line) {
        Plan::Reject(rejection) => String::from_utf8_lossy(&rejection.to_client()).into_owned(),
        other => panic!("`{line}` is not rejected but {other:?}"),
    }
}
