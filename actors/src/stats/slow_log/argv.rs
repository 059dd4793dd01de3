//! The arguments of a request: how the slow log keeps and shows them.
//!
//! Whether a request was slow is known only after its reply, when its own bytes have been released.
//! So the data for an entry is copied from every request, before it is known to be needed. A short
//! request is copied unchanged, which lets all short requests of one read share a single copy
//! operation. Of a longer request, only the parts that an entry shows are copied.
//!
//! ```text
//! short:   the unchanged request              *2 $3 GET $3 key
//! longer:  ~ count { length, first bytes }    ~ [3] [3]SET [3]key [5000]xxxx (128 of them)
//! ```
//!
//! Pure. Bounds: [`KEPT_BYTES_MAX`] per request, and never much more than the request itself.

use command::{Args, Command};
use resp::request::{Framed, RequestFramer, RequestLimits};

/// Requests up to this size are kept unchanged, because copying them is cheaper than examining their
/// arguments.
const WHOLE_BYTES_MAX: usize = 512;

/// The most arguments in an entry, as in Redis. If there are more, the last one contains the number
/// of omitted arguments.
pub(crate) const ARGS_SHOWN_MAX: usize = 32;

/// The most bytes of an argument in an entry, as in Redis.
pub(crate) const ARG_BYTES_MAX: usize = 128;

/// The most bytes that are kept of one request.
pub(crate) const KEPT_BYTES_MAX: usize = {
    // The first byte, the count, and each argument with its length.
    let shortened = 1 + 4 + ARGS_SHOWN_MAX * (4 + ARG_BYTES_MAX);
    if shortened > WHOLE_BYTES_MAX { shortened } else { WHOLE_BYTES_MAX }
};

const _: () = assert!(KEPT_BYTES_MAX <= u16::MAX as usize, "the window stores the length in a u16");

/// The first byte of a shortened request. An unchanged one begins with `*`.
const SHORTENED: u8 = b'~';

/// Replaces an argument that may be a secret.
const REDACTED: &[u8] = b"(redacted)";

/// Whether [`keep`] copies a request of this length unchanged.
#[inline]
pub(crate) fn is_kept_whole(request_bytes: usize, command: &Command) -> bool {
    request_bytes <= WHOLE_BYTES_MAX && !command.hides_arguments()
}

/// Whether an argument may be a secret. Only meant for commands for which `hides_arguments` is
/// true: except for CONFIG SET, MIGRATE and HELLO, all arguments after the name of the command and
/// subcommand count as secrets, so the key of a GET would count, too.
///
/// The parameters of CONFIG SET whose values are secrets have one of the `WORDS` in their names:
/// `masterauth`, `masteruser`, `requirepass`, `tls-key-file-pass`.
pub(crate) fn is_secret(args: &Args<'_>, command: &Command, index: usize) -> bool {
    const WORDS: [&[u8]; 3] = [b"auth", b"pass", b"user"];
    let before = |count: usize| {
        let arg = index.checked_sub(count).and_then(|index| args.get(index));
        arg.unwrap_or_default().to_ascii_lowercase()
    };
    let has_word = |name: &[u8]| WORDS.iter().any(|word| name.windows(4).any(|part| part == *word));
    match command.name() {
        "config|set" => index > 2 && index % 2 == 1 && has_word(&before(1)),
        "migrate" => matches!(&*before(1), b"auth" | b"auth2") || &*before(2) == b"auth2",
        "hello" => &*before(1) == b"auth" || &*before(2) == b"auth",
        name => index > usize::from(name.contains('|')),
    }
}

/// Appends the parts of a request that an entry of the slow log needs, without secrets.
pub(crate) fn keep(frame: &[u8], args: &Args<'_>, command: &Command, kept: &mut Vec<u8>) {
    if command.hides_arguments() {
        let shown = args.iter().take(ARGS_SHOWN_MAX).enumerate();
        let shown =
            shown.map(|(index, arg)| if is_secret(args, command, index) { REDACTED } else { arg });
        keep_shortened(args.len(), shown, kept);
    } else if is_kept_whole(frame.len(), command) {
        kept.extend_from_slice(frame);
    } else {
        keep_shortened(args.len(), args.iter().take(ARGS_SHOWN_MAX), kept);
    }
}

fn keep_shortened<'a>(count: usize, args: impl Iterator<Item = &'a [u8]>, kept: &mut Vec<u8>) {
    kept.push(SHORTENED);
    kept.extend_from_slice(&as_u32(count).to_le_bytes());
    args.for_each(|arg| keep_argument(arg, kept));
}

fn keep_argument(arg: &[u8], kept: &mut Vec<u8>) {
    kept.extend_from_slice(&as_u32(arg.len()).to_le_bytes());
    kept.extend_from_slice(arg.get(..ARG_BYTES_MAX).unwrap_or(arg));
}

/// The limits of the framer keep counts and lengths within u32.
fn as_u32(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// The arguments to show, from the bytes that [`keep`] has appended.
pub(crate) fn argv(kept: &[u8]) -> Vec<Vec<u8>> {
    if kept.first() == Some(&SHORTENED) {
        let mut rest = kept.get(1..).unwrap_or_default();
        let count = take_u32(&mut rest).unwrap_or_default();
        let args = std::iter::from_fn(|| {
            let len = take_u32(&mut rest)?;
            let (arg, after) = rest.split_at_checked(len.min(ARG_BYTES_MAX))?;
            rest = after;
            Some((len, arg))
        });
        return shown(count, args);
    }
    let mut spans = Vec::new();
    let framed = RequestFramer::new(RequestLimits::default()).next(kept, &mut spans);
    if !matches!(framed, Ok(Framed::Request { .. })) {
        debug_assert!(false, "an unchanged request is complete");
        return Vec::new();
    }
    let args = Args::new(kept, &spans);
    shown(args.len(), args.iter().map(|arg| (arg.len(), arg)))
}

fn take_u32(rest: &mut &[u8]) -> Option<usize> {
    let (number, after) = rest.split_first_chunk::<4>()?;
    *rest = after;
    usize::try_from(u32::from_le_bytes(*number)).ok()
}

/// Shortens arguments, which have their original lengths with them, as Redis does.
fn shown<'a>(count: usize, args: impl Iterator<Item = (usize, &'a [u8])>) -> Vec<Vec<u8>> {
    let whole = if count > ARGS_SHOWN_MAX { ARGS_SHOWN_MAX - 1 } else { count };
    let mut shown: Vec<Vec<u8>> = args
        .take(whole)
        .map(|(len, arg)| {
            let mut arg = arg.get(..ARG_BYTES_MAX).unwrap_or(arg).to_vec();
            if len > ARG_BYTES_MAX {
                let more = format!("... ({} more bytes)", len - ARG_BYTES_MAX);
                arg.extend_from_slice(more.as_bytes());
            }
            arg
        })
        .collect();
    if count > whole {
        shown.push(format!("... ({} more arguments)", count - whole).into_bytes());
    }
    shown
}

#[cfg(test)]
mod tests;
