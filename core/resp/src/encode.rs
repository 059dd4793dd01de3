//! Encoding of RESP. Each function appends a reply, a request or a header to a buffer.
//!
//! These functions cannot fail, and do not use `std::fmt` for speed, because they run for every
//! request. The caller must limit the size of the buffer.

#[cfg(test)]
mod tests;

use crate::number;

const CRLF: &[u8] = b"\r\n";

/// Appends a simple string such as `+OK`. Line breaks in `text` are replaced with spaces.
pub fn simple_string(out: &mut Vec<u8>, text: &str) {
    out.push(b'+');
    single_line(out, text);
}

/// Appends an error. `text` starts with the prefix (`ERR`, `MOVED`...). Line breaks in it are
/// replaced with spaces.
pub fn error(out: &mut Vec<u8>, text: &str) {
    out.push(b'-');
    single_line(out, text);
}

/// Appends an integer.
pub fn integer(out: &mut Vec<u8>, value: i64) {
    out.push(b':');
    if value < 0 {
        out.push(b'-');
    }
    number::write(out, value.unsigned_abs());
    out.extend_from_slice(CRLF);
}

/// Appends a bulk string.
pub fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    bulk_header(out, bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(CRLF);
}

/// Appends a null bulk string, the null of RESP2.
pub fn null_bulk(out: &mut Vec<u8>) {
    out.extend_from_slice(b"$-1\r\n");
}

/// Appends a null array of RESP2.
pub fn null_array(out: &mut Vec<u8>) {
    out.extend_from_slice(b"*-1\r\n");
}

/// Appends the null of RESP3.
pub fn null(out: &mut Vec<u8>) {
    out.extend_from_slice(b"_\r\n");
}

/// Appends the header of an array with `count` elements, which the caller appends next.
pub fn array_header(out: &mut Vec<u8>, count: usize) {
    header(out, b'*', count);
}

/// Appends the header of a push message with `count` elements, which the caller appends next. RESP3
/// only.
pub fn push_header(out: &mut Vec<u8>, count: usize) {
    header(out, b'>', count);
}

/// Appends the header of a map with `pairs` pairs. The caller appends the alternating keys and
/// values next. RESP3 only.
pub fn map_header(out: &mut Vec<u8>, pairs: usize) {
    header(out, b'%', pairs);
}

/// Appends the header of a set with `count` elements, which the caller appends next. RESP3 only.
pub fn set_header(out: &mut Vec<u8>, count: usize) {
    header(out, b'~', count);
}

/// Appends a double. `number` is its text without line breaks. RESP3 only.
pub fn double(out: &mut Vec<u8>, number: &str) {
    out.push(b',');
    single_line(out, number);
}

/// Appends the header of a verbatim string. The caller appends `len` bytes and a CRLF next. RESP3
/// only.
pub fn verbatim_text_header(out: &mut Vec<u8>, len: usize) {
    // The length includes the four bytes of `txt:`.
    header(out, b'=', len.saturating_add(4));
    out.extend_from_slice(b"txt:");
}

/// Appends a verbatim string, which clients display without formatting. RESP3 only.
pub fn verbatim_text(out: &mut Vec<u8>, text: &str) {
    verbatim_text_header(out, text.len());
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(CRLF);
}

/// Appends the header of a bulk string. The caller appends `len` bytes and a CRLF next.
pub fn bulk_header(out: &mut Vec<u8>, len: usize) {
    header(out, b'$', len);
}

/// Appends a request: an array of bulk strings that starts with the name of the command.
pub fn request(out: &mut Vec<u8>, args: &[&[u8]]) {
    // An estimate: 8 bytes are enough for the header and the CRLF of an argument below 1000 bytes.
    out.reserve(args.iter().map(|arg| arg.len() + 8).sum::<usize>() + 8);
    array_header(out, args.len());
    for arg in args {
        bulk(out, arg);
    }
}

/// Appends a header with a length or a count.
pub(crate) fn header(out: &mut Vec<u8>, kind: u8, count: usize) {
    if let Ok(digit @ 0..10) = u8::try_from(count) {
        return out.extend_from_slice(&[kind, b'0' + digit, b'\r', b'\n']);
    }
    if let Ok(small @ 10..100) = u8::try_from(count) {
        return out.extend_from_slice(&[kind, b'0' + small / 10, b'0' + small % 10, b'\r', b'\n']);
    }
    out.push(kind);
    number::write(out, u64::try_from(count).unwrap_or(u64::MAX));
    out.extend_from_slice(CRLF);
}

/// Appends `text` and a CRLF. Replaces line breaks, because the client would parse the text after
/// them as another reply.
pub(crate) fn single_line(out: &mut Vec<u8>, text: &str) {
    let is_break = |byte: u8| byte == b'\r' || byte == b'\n';
    out.extend(text.bytes().map(|byte| if is_break(byte) { b' ' } else { byte }));
    out.extend_from_slice(CRLF);
}
