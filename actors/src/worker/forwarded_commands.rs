//! The commands that a worker has forwarded recently, by the first bytes of their requests.
//!
//! A request that begins like an earlier one has the same command and the same number of arguments. So its name is neither
//! parsed nor looked up, and its arity is not checked again.
//!
//! Pure. Bounds: 256 entries. A new one replaces the entry with the same hash.

use std::cell::Cell;

use command::{CommandId, CommandTable};
use resp::request::{Beginning, Span};

/// The most arguments of a cached request. Larger requests seldom have the same number twice.
const ARGS_MAX: usize = 99;

/// Requests with this beginning are sent unchanged to the server of their only key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ForwardedCommand {
    pub(crate) beginning: Beginning,
    pub(crate) command: CommandId,
    /// The index of the key.
    pub(crate) key: usize,
}

/// A cache of the commands that a worker has forwarded recently, by the first bytes of their requests.
#[derive(Debug)]
pub(crate) struct ForwardedCommands(Box<[Cell<Option<ForwardedCommand>>; 256]>);

impl Default for ForwardedCommands {
    fn default() -> Self {
        Self(Box::new([const { Cell::new(None) }; 256]))
    }
}

impl ForwardedCommands {
    /// The only entry that can match the request at the start of `buf`. The caller compares its beginning.
    #[inline]
    pub(crate) fn candidate(&self, buf: &[u8]) -> Option<ForwardedCommand> {
        self.place(buf)?.get()
    }

    /// Adds the command of a request, if such requests only have to be forwarded.
    pub(crate) fn add(&self, commands: &CommandTable, request: &[u8], spans: &[Span]) {
        if spans.len() <= ARGS_MAX
            && let Some(command) = spans.first().and_then(|name| commands.lookup(name.of(request)))
            && let Some(key) = command.only_key(spans.len())
            && let Some(beginning) = Beginning::of(request, spans)
            && let Some(place) = self.place(request)
        {
            place.set(Some(ForwardedCommand { beginning, command: command.id(), key }));
        }
    }

    #[inline]
    fn place(&self, buf: &[u8]) -> Option<&Cell<Option<ForwardedCommand>>> {
        self.0.get(usize::from(Beginning::hash(buf)?))
    }
}
