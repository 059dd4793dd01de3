//! The properties of a request that the statistics need after its reply.

use command::{Access, Command, CommandId, Plan, Planned};

use crate::stats::error_code::ErrorCode;
use crate::stats::latency::RequestClass;

/// The properties of a request that the statistics need after its reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tag {
    /// `None` if there is no such command.
    pub(crate) command: Option<CommandId>,
    pub(crate) class: RequestClass,
    /// Whether the size of the reply depends on the stored data.
    pub(crate) may_be_large: bool,
    /// When the request was read, in microseconds of the worker's clock. Wraps after 71 minutes.
    pub(crate) entered_us: u32,
}

impl Tag {
    /// The properties of a request with this number of arguments, which was read at `entered_us`.
    #[inline]
    pub(crate) fn new(planned: &Planned<'_>, args: usize, entered_us: u32) -> Self {
        let class = match &planned.plan {
            Plan::Forward { access: Access::Read, .. } | Plan::NamedBackend => RequestClass::Read,
            Plan::Forward { .. } | Plan::Publish { .. } | Plan::EvalSha { .. } => {
                RequestClass::Write
            }
            Plan::FanOut(_) => RequestClass::FanOut,
            Plan::Local(_) | Plan::Reject(_) => RequestClass::Local,
        };
        let may_be_large = class != RequestClass::Local
            && planned.command.is_none_or(|command| command.may_have_large_reply(args));
        Self { command: planned.command.map(Command::id), class, may_be_large, entered_us }
    }

    /// The tag of a request that is sent unchanged to the server of its key.
    pub(crate) fn forwarded(command: &Command, args: usize, entered_us: u32) -> Self {
        let is_read = command.access() == Access::Read;
        Self {
            command: Some(command.id()),
            class: if is_read { RequestClass::Read } else { RequestClass::Write },
            may_be_large: command.may_have_large_reply(args),
            entered_us,
        }
    }
}

/// Requests that have left one after the other and have equal tags, as is common for those of one
/// read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answered {
    pub(crate) tag: Tag,
    /// The code of their replies if these were errors.
    pub(crate) error: Option<ErrorCode>,
    pub(crate) count: u32,
}
