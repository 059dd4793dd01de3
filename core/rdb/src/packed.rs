//! Reads the compact forms of small collections: ziplists, listpacks and sets of integers.

use std::borrow::Cow;

use crate::RdbError;
use crate::cursor::{RdbCursor, RdbString};

/// The last byte of a ziplist and of a listpack.
const END: u8 = 0xff;

const DAMAGED: RdbError = RdbError::Invalid("a packed value ends too early");

/// A compact form.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Packing {
    Ziplist,
    Listpack,
    Integers,
}

/// The elements of a compact form.
pub(crate) struct PackedReader<'a> {
    packing: Packing,
    cursor: RdbCursor<'a>,
    /// The bytes of each integer of a set.
    width: u32,
}

impl<'a> PackedReader<'a> {
    pub(crate) fn new(packing: Packing, bytes: &'a [u8]) -> Result<Self, RdbError> {
        let header = match packing {
            Packing::Ziplist => 10,
            Packing::Listpack => 6,
            Packing::Integers => 8,
        };
        // Only a set of integers has its width here. The other forms do not use the field.
        let width = u32::from_le_bytes(*bytes.first_chunk().ok_or(DAMAGED)?);
        let rest = bytes.get(header..).ok_or(DAMAGED)?;
        Ok(Self { packing, cursor: RdbCursor { rest }, width })
    }

    pub(crate) fn is_over(&self) -> bool {
        match self.packing {
            Packing::Ziplist | Packing::Listpack => self.cursor.rest == [END],
            Packing::Integers => self.cursor.rest.is_empty(),
        }
    }

    /// The next element as text.
    pub(crate) fn text(&mut self) -> Result<Cow<'a, [u8]>, RdbError> {
        self.element()?.text()
    }

    /// The next element, which must be a number.
    pub(crate) fn number(&mut self) -> Result<i64, RdbError> {
        match self.element()? {
            RdbString::Number(number) => Ok(number),
            _ => Err(RdbError::Invalid("a packed value has text instead of a number")),
        }
    }

    fn element(&mut self) -> Result<RdbString<'a>, RdbError> {
        let cursor = &mut self.cursor;
        let element = match (self.packing, self.width) {
            (Packing::Ziplist, _) => ziplist_element(cursor),
            (Packing::Listpack, _) => listpack_element(cursor),
            (Packing::Integers, 2) => cursor.signed::<2>().map(RdbString::Number),
            (Packing::Integers, 4) => cursor.signed::<4>().map(RdbString::Number),
            (Packing::Integers, 8) => cursor.signed::<8>().map(RdbString::Number),
            (Packing::Integers, _) => Err(RdbError::Invalid("a set has integers of a wrong size")),
        };
        // The packed value is in memory as a whole, so more input would not complete the element.
        element.map_err(|error| if error == RdbError::Incomplete { DAMAGED } else { error })
    }
}

fn ziplist_element<'a>(cursor: &mut RdbCursor<'a>) -> Result<RdbString<'a>, RdbError> {
    // Skips the length of the previous element: one byte, or 0xfe and four more bytes.
    if cursor.byte()? == 0xfe {
        cursor.bytes(4)?;
    }
    if cursor.rest.first().is_some_and(|first| *first <= 0x80) {
        let len = cursor.length()?;
        return cursor.bytes(len).map(RdbString::Plain);
    }
    Ok(RdbString::Number(match cursor.byte()? {
        0xc0 => cursor.signed::<2>()?,
        0xd0 => cursor.signed::<4>()?,
        0xe0 => cursor.signed::<8>()?,
        0xf0 => cursor.signed::<3>()?,
        0xfe => cursor.signed::<1>()?,
        // The numbers 0 to 12 are stored in the tag itself.
        small @ 0xf1..=0xfd => (small - 0xf1).into(),
        _ => return Err(RdbError::Invalid("a ziplist has an unknown encoding")),
    }))
}

fn listpack_element<'a>(cursor: &mut RdbCursor<'a>) -> Result<RdbString<'a>, RdbError> {
    let start = *cursor;
    let element = match cursor.byte()? {
        small @ 0..0x80 => RdbString::Number(small.into()),
        first @ 0x80..0xc0 => RdbString::Plain(cursor.bytes((first & 0x3f).into())?),
        first @ 0xc0..0xe0 => {
            let thirteen_bits = i16::from_be_bytes([first, cursor.byte()?]);
            // The shifts replace the three bits of the tag with the sign.
            RdbString::Number(((thirteen_bits << 3) >> 3).into())
        }
        first @ 0xe0..0xf0 => {
            let len = u16::from_be_bytes([first & 0x0f, cursor.byte()?]);
            RdbString::Plain(cursor.bytes(len.into())?)
        }
        0xf0 => {
            let len = u32::from_le_bytes(cursor.array()?);
            RdbString::Plain(cursor.bytes(len.into())?)
        }
        0xf1 => RdbString::Number(cursor.signed::<2>()?),
        0xf2 => RdbString::Number(cursor.signed::<3>()?),
        0xf3 => RdbString::Number(cursor.signed::<4>()?),
        0xf4 => RdbString::Number(cursor.signed::<8>()?),
        _ => return Err(RdbError::Invalid("a listpack has an unknown encoding")),
    };
    // The element's length follows, with 7 bits per byte. Servers write a leading zero for some lengths.
    let length_bytes = cursor.since(start).len().ilog2() / 7 + 1;
    let has_zero = cursor.rest.first() == Some(&0);
    cursor.bytes(u64::from(length_bytes) + u64::from(has_zero))?;
    Ok(element)
}
