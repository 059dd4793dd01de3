//! Tests loading settings files in both formats with random bytes.
//!
//! Properties:
//! * the loader does not panic or loop forever;
//! * the positions in errors are within the text;
//! * loading the same text twice has the same result.
#![no_main]

use config::Loader;
use config::Origin;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let Some((&[form], bytes)) = input.split_first_chunk() else {
        return;
    };
    let name = if form % 2 == 0 { "a.toml" } else { "a.ini" };
    let Ok(text) = &config::file_text(name, bytes) else {
        return;
    };
    let load = || {
        let mut loader = Loader::<config::Config>::new();
        loader.file(name, text);
        loader.finish()
    };
    match (load(), load()) {
        (Ok(first), Ok(second)) => assert_eq!(first.config, second.config),
        (Err(first), Err(second)) => {
            assert_eq!(first.to_string(), second.to_string());
            let lines = text.split('\n').count();
            for problem in first.problems.iter().chain(&first.warnings) {
                if let Origin::File { line, .. } = &problem.origin {
                    assert!((1..=lines).contains(line), "line {line} of {lines}");
                }
            }
        }
        _ => panic!("accepted once and refused once"),
    }
});
