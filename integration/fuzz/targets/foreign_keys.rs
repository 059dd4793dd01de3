//! Tests reading the manifest of a backup, the nodes of a cluster that is imported, and a HyperLogLog, from random bytes.
//!
//! Properties:
//! * reading does not panic or loop forever;
//! * a manifest only names files in its own directory;
//! * a HyperLogLog has all its registers, with six bits each.
#![no_main]

use libfuzzer_sys::fuzz_target;
use transfer::{ClusterView, Manifest, hyperloglog_registers};

fuzz_target!(|input: &[u8]| {
    if let Ok(manifest) = Manifest::parse(input) {
        assert!(manifest.files().all(|name| !name.contains('/') && name != ".."));
    }
    if let Ok(text) = std::str::from_utf8(input) {
        let _ = ClusterView::parse(text, &"[::1]:7000".parse().expect("a valid address"));
    }
    if let Some(registers) = hyperloglog_registers(input) {
        assert!(registers.len() == 1 << 14 && registers.iter().all(|register| *register < 64));
    }
});
