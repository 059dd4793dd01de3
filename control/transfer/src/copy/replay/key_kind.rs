//! Guesses which keys serve the same purpose.

/// The bytes between the segments of a key.
const SEPARATORS: &[u8] = b":./|#";

/// The shortest segment with letters and digits that counts as an id.
const ID_BYTES_MIN: usize = 8;

/// A number that is equal for keys which differ only in their ids.
pub(super) fn shape_of(key: &[u8]) -> u64 {
    let names = segments(key).filter(|segment| !is_id(segment)).flatten();
    names.fold(0, |hash: u64, byte| hash.wrapping_mul(131).wrapping_add(u64::from(*byte)))
}

fn segments(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    key.split(|byte| SEPARATORS.contains(byte))
}

fn is_id(segment: &[u8]) -> bool {
    let digits = segment.iter().filter(|byte| byte.is_ascii_digit()).count();
    digits > 0 && (digits == segment.len() || segment.len() >= ID_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::shape_of;

    #[test]
    fn only_ids_are_ignored() {
        assert_eq!(shape_of(b"user:17:a"), shape_of(b"user:0a1b2c3d:a"));
        assert_ne!(shape_of(b"user:17:a"), shape_of(b"user:17:b"));
    }
}
