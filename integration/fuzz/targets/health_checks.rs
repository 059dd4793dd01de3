//! Tests the health checks of a `samaritan.yaml` with random bytes, as a text that a check sends, and as its whole section.
//!
//! Properties:
//! * the parsers do not panic or loop forever;
//! * an accepted text is within its limit;
//! * any bytes within the limit can be written with escapes and as hexadecimal digits, and are read back unchanged;
//! * a file either has errors or a result.
#![no_main]

use libfuzzer_sys::fuzz_target;
use samaritan::{PAYLOAD_BYTES_MAX, Payload};

const FILE: &str = "admin: {bind: {ip: 127.0.0.1}}
static_services:
- name: a
  endpoints: [{address: {ip: 127.0.0.1, port: 1}}]
  config:
    protocol: TCP
    listener: {address: {ip: 127.0.0.1}}
    health_check: ";

fuzz_target!(|input: &[u8]| {
    let lengths = 1..=PAYLOAD_BYTES_MAX;
    if let Ok(payload) = Payload::parse(input) {
        assert!(lengths.contains(&payload.bytes().len()));
    }
    if lengths.contains(&input.len()) {
        let digits: String = input.iter().map(|byte| format!("{byte:02x}")).collect();
        for literal in [format!("\"{}\"", input.escape_ascii()), format!("b\"{digits}\"")] {
            assert_eq!(Payload::parse(literal.as_bytes()).unwrap().bytes(), input);
        }
    }
    if let Ok(section) = str::from_utf8(input) {
        let parsed = samaritan::parse(&format!("{FILE}{section}"), true);
        assert_eq!(parsed.bootstrap.is_some(), parsed.findings.errors.is_empty());
    }
});
