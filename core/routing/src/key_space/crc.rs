//! The two CRCs of keys, computed with tables, eight bytes per step ("slicing by 8").
//!
//! Most keys have less than 50 bytes. For them, this is faster than the instructions for carry-less multiplication, which
//! `crc32fast` uses for longer ones.
//!
//! CRC-16 shifts to the left and CRC-32 to the right. With the two bytes of its state swapped, CRC-16 also shifts to the
//! right. So both use the same function with different tables.

#![expect(clippy::indexing_slicing, reason = "each index is a byte or a constant")]

/// Table `n` has the CRC of each byte, followed by `n` zero bytes.
type Tables = [[u32; 256]; 8];

/// `crc32fast` is faster for keys from this length on.
const LONG_BYTES_MIN: usize = 64;

static CRC32_TABLES: Tables = tables(Width::Bits32);
static CRC16_TABLES: Tables = tables(Width::Bits16);

#[derive(Clone, Copy)]
enum Width {
    Bits16,
    Bits32,
}

/// CRC-32 (IEEE).
#[inline]
pub(super) fn crc32(bytes: &[u8]) -> u32 {
    if bytes.len() >= LONG_BYTES_MIN {
        return long_crc32(bytes);
    }
    !update(&CRC32_TABLES, u32::MAX, bytes)
}

#[inline(never)]
fn long_crc32(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

/// CRC-16 (XMODEM).
#[inline]
pub(super) fn crc16(bytes: &[u8]) -> u16 {
    // The state has its two bytes swapped, as the module's comment explains. This undoes that.
    let [high, low, ..] = update(&CRC16_TABLES, 0, bytes).to_le_bytes();
    u16::from_be_bytes([high, low])
}

#[inline(always)]
fn update(tables: &Tables, mut state: u32, bytes: &[u8]) -> u32 {
    let at = |table: usize, byte: u8| tables[table][usize::from(byte)];
    let (words, rest) = bytes.as_chunks::<8>();
    for &[a, b, c, d, e, f, g, h] in words {
        let [a, b, c, d] = (u32::from_le_bytes([a, b, c, d]) ^ state).to_le_bytes();
        let last = at(3, e) ^ at(2, f) ^ at(1, g) ^ at(0, h);
        state = last ^ at(7, a) ^ at(6, b) ^ at(5, c) ^ at(4, d);
    }
    rest.iter().fold(state, |state, byte| (state >> 8) ^ at(0, state.to_le_bytes()[0] ^ byte))
}

const fn tables(width: Width) -> Tables {
    let mut tables = [[0; 256]; 8];
    let mut index: u16 = 0;
    while index < 8 * 256 {
        let table = (index / 256) as usize;
        let byte = index % 256;
        tables[table][byte as usize] = if table == 0 {
            of_byte(width, byte)
        } else {
            let shorter = tables[table - 1][byte as usize];
            (shorter >> 8) ^ tables[0][(shorter % 256) as usize]
        };
        index += 1;
    }
    tables
}

/// The CRC of one byte, computed bit by bit.
const fn of_byte(width: Width, byte: u16) -> u32 {
    let mut crc16 = byte << 8;
    let mut crc32 = byte as u32;
    let mut bit = 0;
    while bit < 8 {
        // Shifts by one bit, and applies the polynomial if the bit that falls out is 1.
        crc16 = (crc16 << 1) ^ (0x1021 * (crc16 >> 15));
        crc32 = (crc32 >> 1) ^ (0xedb8_8320 * (crc32 & 1));
        bit += 1;
    }
    match width {
        Width::Bits16 => crc16.swap_bytes() as u32,
        Width::Bits32 => crc32,
    }
}
