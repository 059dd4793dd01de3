//! PFCOUNT: the cardinality of the union of HyperLogLogs, which Redis stores as strings.
//!
//! ```text
//! HYLL  encoding  3 unused bytes  8 bytes of cache  registers
//!       0: dense, 6 bits per register, the first one in the lowest bits
//!       1: sparse, 00xxxxxx: 1 to 64 zeros, 01xxxxxx yyyyyyyy: 1 to 16384 zeros,
//!                  1vvvvvxx: the value 1 to 32, 1 to 4 times
//! ```
//!
//! The estimate is that of Redis: "New cardinality estimation algorithms for HyperLogLog sketches" by Otmar
//! Ertl, arXiv:1702.01284.

use bytes::Bytes;
use resp::value::Value;

use super::{Failure, Merged, Source, Words};
use crate::session::reply_writer::ReplyWriter;

const REGISTERS: usize = 1 << 14;
const HEADER_BYTES: usize = 16;

/// The bits of a 64-bit hash that do not select the register. A register holds the position of the
/// first 1 among them, so its largest value is one more than this.
const COUNTED_BITS: usize = 50;

const INVALID: &[u8] = b"-WRONGTYPE Key is not a valid HyperLogLog string value.\r\n";

pub(super) async fn count(
    source: &mut Source,
    args: &Words,
    reply: &mut ReplyWriter<'_>,
) -> Merged<()> {
    let mut union = vec![0; REGISTERS];
    for key in args.iter().skip(1) {
        let answer = source.ask(key, &[b"GET", key]).await?;
        match Value::decode(&answer) {
            Ok(Some((Value::Bulk(text), _))) => {
                let added = add(&mut union, &text);
                added.ok_or(Failure::Encoded(Bytes::from_static(INVALID)))?;
            }
            Ok(Some((value, _))) if value.is_null() => {}
            _ => return Err(Failure::Encoded(answer)),
        }
    }
    reply.unsigned(estimate(&union));
    Ok(())
}

/// Adds the registers of a HyperLogLog to a union: the larger value counts. `None` if `text` is not a valid
/// HyperLogLog.
fn add(union: &mut [u8], text: &[u8]) -> Option<()> {
    let (header, registers) = text.split_at_checked(HEADER_BYTES)?;
    match header.strip_prefix(b"HYLL")?.first()? {
        0 => add_dense(union, registers),
        1 => add_sparse(union, registers),
        _ => None,
    }
}

fn add_dense(union: &mut [u8], registers: &[u8]) -> Option<()> {
    if registers.len() < REGISTERS * 6 / 8 {
        return None;
    }
    // Three bytes hold four registers of 6 bits.
    for (values, [a, b, c]) in union.as_chunks_mut::<4>().0.iter_mut().zip(registers.as_chunks().0)
    {
        let bits = u32::from_le_bytes([*a, *b, *c, 0]);
        for (index, value) in (0..4).zip(values) {
            *value = (*value).max(u8::try_from(bits >> (6 * index) & 63).unwrap_or_default());
        }
    }
    Some(())
}

fn add_sparse(union: &mut [u8], registers: &[u8]) -> Option<()> {
    let mut at = 0;
    let mut codes = registers.iter();
    while let Some(code) = codes.next() {
        let (value, count) = match code >> 6 {
            0 => (0, usize::from(code & 63) + 1),
            1 => (0, (usize::from(code & 63) << 8 | usize::from(*codes.next()?)) + 1),
            _ => ((code >> 2 & 31) + 1, usize::from(code & 3) + 1),
        };
        for register in union.get_mut(at..at + count)? {
            *register = (*register).max(value);
        }
        at += count;
    }
    (at == REGISTERS).then_some(())
}

/// The estimated cardinality.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rounded count")]
fn estimate(registers: &[u8]) -> u64 {
    const ALPHA: f64 = 0.721_347_520_444_481_7;
    let mut counts = [0_u32; 64];
    for value in registers {
        if let Some(count) = counts.get_mut(usize::from(*value)) {
            *count += 1;
        }
    }
    let all = REGISTERS as f64;
    let count = |value: usize| f64::from(counts.get(value).copied().unwrap_or_default());
    let mut sum = all * tau((all - count(COUNTED_BITS + 1)) / all);
    for value in (1..=COUNTED_BITS).rev() {
        sum = (sum + count(value)) * 0.5;
    }
    sum += all * sigma(count(0) / all);
    (ALPHA * all * all / sum).round() as u64
}

/// The function σ of Ertl's paper, which corrects for registers that are 0. The series is summed
/// until it no longer changes.
fn sigma(mut x: f64) -> f64 {
    if x >= 1.0 {
        return f64::INFINITY;
    }
    let mut factor = 1.0;
    let mut sum = x;
    loop {
        x *= x;
        let last = sum;
        sum += x * factor;
        factor += factor;
        if sum <= last {
            return sum;
        }
    }
}

/// The function τ of Ertl's paper, which corrects for registers with the largest value. The series
/// is summed until it no longer changes.
fn tau(mut x: f64) -> f64 {
    if x <= 0.0 || x >= 1.0 {
        return 0.0;
    }
    let mut factor = 1.0;
    let mut sum = 1.0 - x;
    loop {
        x = x.sqrt();
        let last = sum;
        factor *= 0.5;
        sum -= (1.0 - x).powi(2) * factor;
        if sum >= last {
            return sum / 3.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparse_and_dense_registers_are_read() {
        let mut union = vec![0; REGISTERS];
        // 16383 zeros, then the value 3 once.
        let sparse = [b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0".as_slice(), &[0x7f, 0xfe, 0x88]].concat();
        assert_eq!(add(&mut union, &sparse), Some(()));
        assert_eq!((union[REGISTERS - 1], estimate(&union)), (3, 1));
        let mut dense = vec![0; HEADER_BYTES + REGISTERS * 6 / 8];
        dense[..4].copy_from_slice(b"HYLL");
        dense[HEADER_BYTES] = 5 | 1 << 6;
        assert_eq!(add(&mut union, &dense), Some(()));
        assert_eq!((union[0], union[1], union[2], union[REGISTERS - 1]), (5, 1, 0, 3));
    }

    #[test]
    fn invalid_values_are_refused() {
        let mut union = vec![0; REGISTERS];
        let header = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0";
        for text in [&b""[..], b"text", header, &[&header[..], &[0x7f, 0xff, 0x80]].concat()] {
            assert_eq!(add(&mut union, text), None);
        }
        assert_eq!(estimate(&union), 0);
    }
}
