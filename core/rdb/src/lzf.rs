//! Expands a string with LZF in pieces. The library needs the whole result in memory, and a bitmap can have 512 MB.
//!
//! ```text
//! 000LLLLL                    L + 1 bytes follow
//! LLLddddd dddddddd           L + 2 bytes, from d + 1 bytes before the end of the result
//! 111ddddd LLLLLLLL dddddddd  the same with L + 9 bytes
//! ```

use crate::RdbError;
use crate::cursor::RdbCursor;

/// How far a reference reaches.
const WINDOW_BYTES: usize = 8 << 10;

pub(crate) const DAMAGED: RdbError = RdbError::Invalid("a string cannot be decompressed");

/// Expands whole instructions until the input ends or there are `wanted` new bytes, and returns these.
/// `window` has the end of the earlier pieces.
pub(crate) fn expand<'w>(
    input: &mut RdbCursor<'_>,
    wanted: usize,
    window: &'w mut Vec<u8>,
) -> Result<&'w [u8], RdbError> {
    window.drain(..window.len().saturating_sub(WINDOW_BYTES));
    let start = window.len();
    while window.len() - start < wanted {
        // Reads from a copy, so that an incomplete instruction stays in the input.
        let mut at = *input;
        match execute(&mut at, window) {
            Ok(()) => *input = at,
            Err(RdbError::Incomplete) => break,
            Err(error) => return Err(error),
        }
    }
    window.get(start..).filter(|new| !new.is_empty()).ok_or(DAMAGED)
}

fn execute(input: &mut RdbCursor<'_>, out: &mut Vec<u8>) -> Result<(), RdbError> {
    let first = input.byte()?;
    let len = match first >> 5 {
        0 => return input.bytes(u64::from(first) + 1).map(|bytes| out.extend_from_slice(bytes)),
        7 => usize::from(input.byte()?) + 9,
        short => usize::from(short) + 2,
    };
    let distance = usize::from(u16::from_be_bytes([first & 0x1f, input.byte()?])) + 1;
    let from = out.len().checked_sub(distance).ok_or(DAMAGED)?;
    let end = out.len() + len;
    // A reference may be longer than its distance, and then repeats bytes that it produces itself.
    // So each round copies only the bytes that exist already.
    while out.len() < end {
        out.extend_from_within(from..out.len().min(from + end - out.len()));
    }
    Ok(())
}
