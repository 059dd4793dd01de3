use proptest::prelude::*;

use super::*;

const KEY_SPACES: [KeySpace; 2] = [KeySpace::Codis, KeySpace::Cluster];

/// The slots of these keys as reported by a Codis 3.2 proxy and codis-server (`SLOTSHASHKEY`), and by
/// redis-server 7.0 (`CLUSTER KEYSLOT`).
const KNOWN_SLOTS: [(&str, u16, u16); 14] = [
    ("a", 579, 15495),
    ("foo", 289, 12182),
    ("hello", 646, 866),
    ("user:1000", 995, 1649),
    ("{user:1000}.following", 995, 1649),
    ("", 0, 0),
    ("{}b", 0, 6680),
    ("{a}b", 579, 15495),
    ("x{a}{b}", 579, 15495),
    ("{a", 780, 10276),
    ("a}", 408, 5921),
    ("foo{}{bar}", 0, 8363),
    ("foo{{bar}}zap", 313, 4015),
    ("}a{b}c", 1017, 3300),
];

#[test]
fn slots_equal_those_of_codis_and_of_redis_cluster() {
    for (key, codis, cluster) in KNOWN_SLOTS {
        let slots = KEY_SPACES.map(|key_space| key_space.slot_of(key.as_bytes()).number());
        assert_eq!(slots, [codis, cluster], "slots of `{key}`");
    }
}

/// The check value of CRC-16/XMODEM.
#[test]
fn the_crc_has_its_check_value() {
    assert_eq!(crc16(b"123456789"), 0x31c3);
}

#[test]
fn an_empty_tag_is_a_tag_only_for_codis() {
    assert_eq!(KeySpace::Codis.hash_tag(b"{}b"), Some(&b""[..]));
    assert_eq!(KeySpace::Cluster.hash_tag(b"{}b"), None);
    for key_space in KEY_SPACES {
        assert_eq!(key_space.hash_tag(b"}a{b}c"), Some(&b"b"[..]));
        assert_eq!(key_space.hash_tag(b"}{"), None);
    }
}

#[test]
fn a_slot_number_is_below_the_number_of_slots() {
    for key_space in KEY_SPACES {
        assert!(key_space.slot(key_space.slot_count() - 1).is_some());
        assert!(key_space.slot(key_space.slot_count()).is_none());
        assert_eq!(key_space.slots().len(), usize::from(key_space.slot_count()));
    }
}

#[test]
fn a_brace_is_found_at_every_position() {
    for len in 0..70 {
        assert!(!contains(&vec![b'z'; len], b'{'));
        for position in 0..len {
            let mut key = vec![b'z'; len];
            key[position] = b'{';
            assert!(contains(&key, b'{'), "at {position} of {len}");
        }
    }
}

proptest! {
    #[test]
    fn the_tables_compute_the_standard_crcs(key in proptest::collection::vec(any::<u8>(), 0..100)) {
        prop_assert_eq!(crc32(&key), crc32fast::hash(&key));
        let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
        let add = |crc: u16, byte: &u8| (0..8).fold(crc ^ (u16::from(*byte) << 8), shift);
        prop_assert_eq!(crc16(&key), key.iter().fold(0, add));
    }

    #[test]
    fn keys_with_the_same_tag_share_a_slot(
        tag in "[^{}]{1,20}",
        before in "[^{}]{0,9}",
        after in ".{0,9}",
    ) {
        let key = format!("{before}{{{tag}}}{after}");
        for key_space in KEY_SPACES {
            prop_assert_eq!(key_space.slot_of(key.as_bytes()), key_space.slot_of(tag.as_bytes()));
        }
    }

    #[test]
    fn every_key_has_a_slot(key in proptest::collection::vec(any::<u8>(), 0..64)) {
        for key_space in KEY_SPACES {
            prop_assert!(key_space.slot_of(&key).number() < key_space.slot_count());
        }
    }
}
