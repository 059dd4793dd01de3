//! Reads the lengths and strings of which snapshots consist.

use std::borrow::Cow;

use crate::{ELEMENT_BYTES_MAX, RdbError};

/// Three bytes of LZF expand to at most 264.
const LZF_RATIO_MAX: u64 = 88;

/// A position in the input. All functions fail with [`RdbError::Incomplete`] at its end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RdbCursor<'a> {
    pub(crate) rest: &'a [u8],
}

/// A string as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RdbString<'a> {
    Plain(&'a [u8]),
    Number(i64),
    Compressed { bytes: &'a [u8], len: usize },
}

/// The beginning of a string.
pub(crate) enum StringStart {
    Plain(u64),
    Number(i64),
    Compressed { stored_len: u64, len: u64 },
}

impl<'a> RdbCursor<'a> {
    pub(crate) fn bytes(&mut self, len: u64) -> Result<&'a [u8], RdbError> {
        let (bytes, rest) =
            self.rest.split_at_checked(checked_len(len)?).ok_or(RdbError::Incomplete)?;
        self.rest = rest;
        Ok(bytes)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], RdbError> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(RdbError::Incomplete)?;
        self.rest = rest;
        Ok(*bytes)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, RdbError> {
        self.array().map(|[byte]| byte)
    }

    /// A signed little-endian number of `N` bytes.
    pub(crate) fn signed<const N: usize>(&mut self) -> Result<i64, RdbError> {
        let bytes = self.array::<N>()?;
        let number = bytes.iter().rev().fold(0, |number, byte| (number << 8) | i64::from(*byte));
        let unused = 64 - 8 * N;
        // Shifting up and back extends the sign bit of the `N` bytes to 64 bits.
        Ok((number << unused) >> unused)
    }

    /// A time in milliseconds since 1970. `None` if it is negative.
    pub(crate) fn time(&mut self) -> Result<Option<u64>, RdbError> {
        Ok(u64::try_from(self.signed::<8>()?).ok())
    }

    /// A length, or another unsigned number. The first byte selects 6, 14, 32 or 64 bits.
    pub(crate) fn length(&mut self) -> Result<u64, RdbError> {
        Ok(match self.byte()? {
            first @ 0..0x40 => first.into(),
            first @ 0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return Err(RdbError::Invalid("a length has an unknown encoding")),
        })
    }

    pub(crate) fn skip_lengths(&mut self, count: usize) -> Result<(), RdbError> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    /// Reads what precedes the bytes of a string. A first byte from 0xc0 on is not a length: it
    /// marks an integer of 1, 2 or 4 bytes, or a string that is compressed with LZF.
    pub(crate) fn string_start(&mut self) -> Result<StringStart, RdbError> {
        if self.rest.first().is_none_or(|first| *first < 0xc0) {
            return self.length().map(StringStart::Plain);
        }
        Ok(match self.byte()? {
            0xc0 => StringStart::Number(self.signed::<1>()?),
            0xc1 => StringStart::Number(self.signed::<2>()?),
            0xc2 => StringStart::Number(self.signed::<4>()?),
            0xc3 => StringStart::Compressed { stored_len: self.length()?, len: self.length()? },
            _ => return Err(RdbError::Invalid("a string has an unknown encoding")),
        })
    }

    pub(crate) fn string(&mut self) -> Result<RdbString<'a>, RdbError> {
        Ok(match self.string_start()? {
            StringStart::Plain(len) => RdbString::Plain(self.bytes(len)?),
            StringStart::Number(number) => RdbString::Number(number),
            StringStart::Compressed { stored_len, len } if len / LZF_RATIO_MAX > stored_len => {
                return Err(RdbError::Invalid("a compressed string has a wrong length"));
            }
            StringStart::Compressed { stored_len, len } => {
                RdbString::Compressed { len: checked_len(len)?, bytes: self.bytes(stored_len)? }
            }
        })
    }

    /// Skips what a module has written, after its number.
    pub(crate) fn skip_module_data(&mut self) -> Result<(), RdbError> {
        self.length().and_then(|_| self.skip_tagged_values())
    }

    /// Skips what modules have attached to the next key. Four bytes name each class of data.
    pub(crate) fn skip_key_metadata(&mut self) -> Result<(), RdbError> {
        (0..self.length()?).try_for_each(|_| self.bytes(4).and_then(|_| self.skip_tagged_values()))
    }

    /// Skips the name of a running import of a node of Valkey Cluster, and its ranges of slots.
    pub(crate) fn skip_slot_import(&mut self) -> Result<(), RdbError> {
        self.string()?;
        (0..self.length()?).try_for_each(|_| self.skip_lengths(2))
    }

    fn skip_tagged_values(&mut self) -> Result<(), RdbError> {
        while !self.skip_tagged_value()? {}
        Ok(())
    }

    /// Skips one value of a module. Returns whether that was the tag for their end.
    pub(crate) fn skip_tagged_value(&mut self) -> Result<bool, RdbError> {
        match self.length()? {
            // The tags: 0 end, 1 and 2 integers, 3 float, 4 double, 5 string.
            0 => return Ok(true),
            1 | 2 => drop(self.length()?),
            3 => drop(self.bytes(4)?),
            4 => drop(self.bytes(8)?),
            5 => drop(self.string()?),
            _ => return Err(RdbError::Invalid("the data of a module has an unknown tag")),
        }
        Ok(false)
    }

    /// The bytes from an earlier position to this one.
    pub(crate) fn since(self, earlier: Self) -> &'a [u8] {
        earlier.rest.get(..earlier.rest.len() - self.rest.len()).unwrap_or_default()
    }
}

impl<'a> RdbString<'a> {
    /// The approximate length of the string's text.
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Plain(bytes) => bytes.len(),
            Self::Number(_) => size_of::<i64>(),
            Self::Compressed { len, .. } => len,
        }
    }

    pub(crate) fn text(self) -> Result<Cow<'a, [u8]>, RdbError> {
        match self {
            Self::Plain(bytes) => Ok(bytes.into()),
            Self::Number(number) => Ok(number.to_string().into_bytes().into()),
            Self::Compressed { bytes, len } => lzf_rust::decompress_into_vec(bytes, len)
                .map(Cow::Owned)
                .map_err(|_| crate::lzf::DAMAGED),
        }
    }
}

fn checked_len(len: u64) -> Result<usize, RdbError> {
    usize::try_from(len).ok().filter(|len| *len <= ELEMENT_BYTES_MAX).ok_or(RdbError::TooLarge)
}

/// Appends a length, with 6 or 64 bits. Readers accept a longer form than necessary.
pub(crate) fn write_length(out: &mut Vec<u8>, length: u64) {
    match u8::try_from(length) {
        Ok(short @ 0..0x40) => out.push(short),
        _ => {
            out.push(0x81);
            out.extend_from_slice(&length.to_be_bytes());
        }
    }
}
