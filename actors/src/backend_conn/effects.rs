//! Finds what encoded requests may do. A connection only has their bytes, so it parses them again.

use command::{Args, Effect};
use resp::request::{Framed, RequestFramer};

use crate::worker::Worker;

/// The commands with a cursor that is only valid on the server that has returned it.
pub(crate) const KEY_SCANS: [&str; 3] = ["hscan", "sscan", "zscan"];

/// Whether any of these requests may change data.
pub(crate) fn may_write(worker: &Worker, frame: &[u8]) -> bool {
    any_request(worker, frame, |args| {
        // The proxy sends this invalid digest before it unblocks a client. No script has it, so the
        // request changes nothing.
        let is_own = args.get(0) == Some(b"EVALSHA") && args.get(1) == Some(b"0");
        !is_own && worker.commands.effect(args).is_write()
    })
}

/// Whether a client could notice that these requests were executed twice. That is true of writes, and also of
/// PUBLISH.
pub(crate) fn has_effect(worker: &Worker, frame: &[u8]) -> bool {
    any_request(worker, frame, |args| match worker.commands.effect(args) {
        Effect::Read => false,
        Effect::Replicated => {
            !args.get(0).is_some_and(|name| name.eq_ignore_ascii_case(b"PFCOUNT"))
        }
        Effect::Write => true,
    })
}

/// Whether any of these requests continues a scan within a key. Another server orders the elements differently, and would skip some.
pub(crate) fn continues_scan(worker: &Worker, frame: &[u8]) -> bool {
    any_request(worker, frame, |args| {
        let name = args.get(0).unwrap_or_default();
        let is_scan = KEY_SCANS.iter().any(|scan| name.eq_ignore_ascii_case(scan.as_bytes()));
        is_scan && args.get(2) != Some(b"0")
    })
}

/// Whether a condition holds for any request in `frame`. Also true if a request cannot be parsed.
/// As a shortcut for the most common read, it is false without parsing if `frame` begins with GET.
fn any_request(worker: &Worker, mut frame: &[u8], condition: impl Fn(&Args<'_>) -> bool) -> bool {
    if frame.starts_with(b"*2\r\n$3\r\nGET\r\n") {
        return false;
    }
    let mut framer = RequestFramer::new(worker.settings.request_limits());
    let mut spans = worker.io.spans.take();
    while let Ok(Framed::Request { len }) = framer.next(frame, &mut spans) {
        if condition(&Args::new(frame, &spans)) {
            break;
        }
        frame = frame.get(len..).unwrap_or_default();
    }
    worker.io.spans.replace(spans);
    // Bytes are left only if the loop has stopped at a match, or at a request that it cannot parse.
    !frame.is_empty()
}
