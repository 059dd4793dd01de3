//! Tests reading Lua scripts and lines of MONITOR with random bytes.
//!
//! Properties:
//! * reading does not panic or loop forever;
//! * the suggested rules keep all recorded keys of scripts together.
#![no_main]

use std::sync::LazyLock;

use command::CommandTable;
use command::monitor::{ScriptCall, parse};
use libfuzzer_sys::fuzz_target;
use routing::KeySpace;
use routing::placement::{Evidence, KeyLinks, KeyUsage, Placement, suggest};

static TABLE: LazyLock<CommandTable> =
    LazyLock::new(|| CommandTable::load().expect("load the table"));

fuzz_target!(|input: &[u8]| {
    let _ = TABLE.analyse_script(input);
    let (mut call, mut links) = (None::<ScriptCall>, KeyLinks::default());
    for line in input.split(|byte| *byte == b'\n') {
        parse(&[line, b"\r\n"].concat(), |line| match &call {
            Some(call) if line.client == "lua" => {
                call.undeclared_keys(&TABLE, line, |pair, _| links.note(pair));
            }
            _ => call = ScriptCall::of(&TABLE, line),
        });
    }
    let usage = KeyUsage { links: links.iter().cloned().collect(), ..KeyUsage::default() };
    let evidence = Evidence { usage: &usage, stored: &[], splits: false };
    let rules = suggest(&[], evidence, &[]).expect("nothing is spread").rules;
    let placement = Placement::new(KeySpace::Codis, &rules);
    assert!(!links.iter().any(|link| link.is_apart(&placement)), "{rules:?}");
});
