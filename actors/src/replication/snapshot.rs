//! Joins the snapshots (RDB files) of several servers to one.
//!
//! ```text
//!                header   properties, functions   databases   end, checksum
//! first server     x                x                 x
//! other servers                                       x
//! at the end                                                   written here
//! ```
//!
//! All servers have the same functions, and a replica refuses duplicates. So only those of the first server
//! are kept. The joined file has no checksum, which the format allows.

#[cfg(test)]
mod tests;

use thiserror::Error;

/// The bytes of the header, such as `REDIS0010`.
pub(super) const HEADER_BYTES: usize = 9;

/// The end of a file: its opcode, and a checksum of zero, which means that there is none.
pub(super) const END: [u8; 9] = [OPCODE_END, 0, 0, 0, 0, 0, 0, 0, 0];

/// The properties are within this number of bytes after the header.
pub(super) const PROPERTIES_BYTES_MAX: usize = 1024;

const OPCODE_END: u8 = 0xff;

/// The file does not have the known format.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("the snapshot of a server has an unknown format")]
pub(super) struct UnknownFormat;

/// Returns the header with the newest version. Older files are valid in newer versions, too.
pub(super) fn newest_header<'h>(headers: impl Iterator<Item = &'h [u8]>) -> Option<&'h [u8]> {
    headers.max_by_key(|header| version(header))
}

fn version(header: &[u8]) -> Option<u32> {
    let digits = header.iter().position(u8::is_ascii_digit)?;
    std::str::from_utf8(header.get(digits..)?).ok()?.parse().ok()
}

/// Renames the property with the replication id of the server. A server that loads the file would otherwise accept
/// replicas of this server without a new snapshot, although they lack the keys of the others. Unknown properties
/// are ignored.
pub(super) fn hide_replication_id(data: &mut [u8]) {
    // The opcode of a property, the length of its name, and the name. Both names are equally long,
    // so the file keeps its length.
    const NAME: &[u8] = b"\xfa\x07repl-id";
    const HIDDEN: &[u8] = b"\xfa\x07no-repl";
    let found = data.windows(NAME.len()).take(PROPERTIES_BYTES_MAX).position(|at| at == NAME);
    if let Some(name) = found.and_then(|start| data.get_mut(start..start + NAME.len())) {
        name.copy_from_slice(HIDDEN);
    }
}
