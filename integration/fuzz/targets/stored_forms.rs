//! Tests parsing the nodes of a coordinator, and placement rules, with random bytes.
//!
//! Properties:
//! * parsing does not panic or loop forever;
//! * writing a parsed value and parsing it again returns the same value;
//! * comparing any receiver of an action with this proxy does not panic.
#![no_main]

use coordinator::NodePath;
use coordinator::codis1;
use coordinator::codis3;
use coordinator::codis3::Stored;
use libfuzzer_sys::fuzz_target;
use routing::placement::{Placement, PlacementRule};

fuzz_target!(|input: &[u8]| {
    let Some((&[form], bytes)) = input.split_first_chunk() else {
        return;
    };
    match form % 10 {
        0 => check::<codis1::Slot>(bytes),
        1 => check::<codis1::Server>(bytes),
        2 => check::<codis1::Proxy>(bytes),
        3 => check::<codis1::Action>(bytes),
        4 => check::<codis1::Lock>(bytes),
        5 => check::<codis3::Slot>(bytes),
        6 => check::<codis3::Group>(bytes),
        7 => check::<codis3::Dashboard>(bytes),
        8 => check::<codis3::Sentinels>(bytes),
        _ => check::<codis3::Jodis>(bytes),
    }
    if let Ok(text) = std::str::from_utf8(bytes) {
        if let Ok(rule) = text.parse::<PlacementRule>() {
            assert_eq!(rule.to_string().parse().as_ref(), Ok(&rule));
            let placement = Placement::new(routing::KeySpace::Codis, &[rule]);
            assert!(placement.of(form).slot_of(input).index() < routing::SLOTS);
        }
        let me = codis1::Proxy { id: "p".to_owned(), pid: 1, ..codis1::Proxy::default() };
        let _ = codis1::is_receiver(&[text.to_owned()], &me);
        let _ = codis1::Sequence::of_name(text);
        if let Some(slot) = codis1::slot_of_name(text) {
            assert_eq!(text, format!("slot_{slot}"));
        }
    }
});

fn check<T: Stored>(bytes: &[u8]) {
    let path = NodePath::root();
    let Ok(value) = T::decode(&path, bytes) else {
        return;
    };
    let written = value.encode();
    let again = T::decode(&path, &written).expect("parse the written value");
    assert_eq!(written, again.encode(), "the second parse returned another value");
}
