use super::*;

#[test]
fn the_replication_id_is_hidden() {
    let mut data = *b"\xfa\x09redis-ver\x067.0.15\xfa\x07repl-id\x02ab\xfe";
    hide_replication_id(&mut data);
    assert_eq!(&data, b"\xfa\x09redis-ver\x067.0.15\xfa\x07no-repl\x02ab\xfe");
}

#[test]
fn the_newest_version_counts() {
    let newest = |headers: [&'static [u8]; 2]| newest_header(headers.into_iter());
    assert_eq!(newest([b"REDIS0010", b"REDIS0011"]), Some(&b"REDIS0011"[..]));
    assert_eq!(newest([b"VALKEY080", b"REDIS0011"]), Some(&b"VALKEY080"[..]));
}
