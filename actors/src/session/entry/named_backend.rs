//! Requests to the backend that their first argument names.
//!
//! ```text
//! SLOTSINFO 10.0.0.1:6379          ->  SLOTSINFO      to 10.0.0.1:6379
//! PING 10.0.0.1:6379 hello         ->  PING hello     to 10.0.0.1:6379, with `compat = "codis"`
//! ```
//!
//! The proxy answers PING and INFO without an address itself, so that health checks of the proxy do
//! not depend on a backend.

use bytes::Bytes;
use command::{Args, Dialect, LocalCommand, Plan, Planned};
use resp::encode;

use crate::message::reply::Ticket;
use crate::router::named::AskBackend;
use crate::session::SessionActor;
use crate::session::dialect_rules::{DialectRules, PingArgument};

/// Longer than any host name with a port. The rest of a longer argument is not sent to the router.
const ADDR_BYTES_MAX: usize = 512;

/// Changes the plan of a request in the dialect of Codis, where the argument of PING and INFO is a
/// backend.
#[inline]
pub(in crate::session) fn plan<'t>(
    planned: Planned<'t>,
    args: &Args<'_>,
    dialect: Dialect,
) -> Planned<'t> {
    let is_named = matches!(planned.plan, Plan::Local(LocalCommand::Ping | LocalCommand::Info))
        && args.len() > 1
        && DialectRules::of(dialect).ping == PingArgument::Backend;
    if is_named { Planned { plan: Plan::NamedBackend, ..planned } } else { planned }
}

/// Sends a request without its first argument to the backend that this argument names.
#[expect(clippy::disallowed_methods, reason = "BOUND: the request holds credit of the window")]
pub(in crate::session) fn ask_backend(session: &SessionActor, ticket: Ticket, args: &Args<'_>) {
    let me = session.client.replies.reply_to();
    let kept = args.iter().enumerate().filter(|(index, _)| *index != 1);
    let kept: Vec<&[u8]> = kept.map(|(_, arg)| arg).collect();
    let addr = args.get(1).unwrap_or_default();
    let addr = addr.get(..ADDR_BYTES_MAX).unwrap_or(addr);
    let mut frame = Vec::new();
    encode::request(&mut frame, &kept);
    session.links.router.do_send(AskBackend {
        reply_to: me.clone(),
        ticket,
        mode: session.client.mode(),
        reply: session.reply_sizes.expected(false),
        addr: Bytes::copy_from_slice(addr),
        frame: Bytes::from(frame),
        more_replies: 0,
    });
}
