//! Starts with another admin address or product name, and so with another default `state_dir`.

use std::fs;

use integration::RedisServer;
use integration::moves::run_slots;

use super::{Launch, addr, check_keys, write_keys};

/// Moves slots with these proxies.
fn move_slots(launches: &[&Launch], slots: &str, target: &RedisServer) {
    let proxies: Vec<String> = launches.iter().map(|launch| launch.admin()).collect();
    let moved = run_slots(&proxies, &["move", "--slots", slots, "--to", &addr(target), "--wait"]);
    assert!(moved.status.success(), "{moved:?}");
}

/// Two servers, after a stopped proxy of the first one has moved half of the slots to the second one.
fn after_a_move() -> (Launch, RedisServer, RedisServer) {
    let (launch, one, two) = (Launch::new(), RedisServer::start(), RedisServer::start());
    write_keys(&one);
    let mut proxy = launch.start([&one]);
    move_slots(&[&launch], "512-1023", &two);
    proxy.terminate();
    (launch, one, two)
}

#[test]
fn a_start_that_would_hide_moved_keys_is_refused() {
    let (first, one, two) = after_a_move();
    let (dir, second) = (first.state_dir(), first.with_other_ports());
    let expected = format!(
        "`{}` has other slots for these servers, so clients could miss keys: slot 512 is on {}, but this proxy \
         would use {}\n",
        dir.display(),
        addr(&two),
        addr(&one)
    );
    let error = first.refusal(&[&addr(&one), "--product_name", "shop"], 2);
    assert!(error.starts_with(&expected), "{error}");
    let configured = first.home.path().join("configured");
    let output =
        first.run(&[&addr(&one)], &[("KEYWAY_STATE_DIR", configured.to_str().expect("text"))]);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let error = second.refusal(&[&addr(&one)], 2);
    assert!(error.starts_with(&expected), "{error}");

    let take_over =
        format!("  mv \"{}\"/*.json \"{}\"\n", dir.display(), second.state_dir().display());
    assert!(error.contains(&take_over), "{error}");
    for file in ["slots.json", "first-slots.json", "moves.json"] {
        fs::rename(dir.join(file), second.state_dir().join(file)).expect("move a file");
    }
    check_keys(&second.start([&one]));
}

#[test]
fn several_proxies_of_the_same_servers_start_and_an_outdated_one_does_not() {
    let (first, one, two) = after_a_move();
    let (second, third) = (first.with_other_ports(), first.with_other_ports());
    let file = first.state_dir().join("slots.json");
    let file = file.to_str().expect("text");
    assert!(second.refusal(&[&addr(&one)], 2).contains(&format!("proxy --fillslots \"{file}\"\n")));
    check_keys(&third.start([&one, &two]));
    let filled = second.options().argument("--fillslots").argument(file);
    let (running, mut other) = (first.start([&one]), filled.clone().start());
    move_slots(&[&first, &second], "0-99", &two);
    other.terminate();
    check_keys(&filled.start());
    check_keys(&running);

    let error = third.refusal(&[&addr(&one), &addr(&two)], 2);
    assert!(error.contains(&format!("slot 0 is on {}, but", addr(&two))), "{error}");
    let warning = "another directory has other slots for these servers";
    let options = third.options().config("allow_stray_keys = true").allow_log(warning);
    assert!(options.over([&one, &two]).start().log().text().contains(warning));
}
