//! Backups on bad days, and loads while clients return.

use std::process::Child;
use std::time::Duration;

use integration::log::note_fault;
use integration::wait::let_pass;
use integration::{DEADLINE, KeywayDashboard, RedisServer, wait_until};
use tempfile::TempDir;

use super::imports::{send, source};
use super::{Plain, proxy_of};
use crate::clients::ask;

/// Starts a load whose writes wait until the test sends CLIENT UNPAUSE to the server.
fn start_paused_load(product: &Plain, line: &str) -> Child {
    let server = &product.servers[0];
    send(server, "CLIENT PAUSE 60000 WRITE");
    let command = product.command(line).spawn().unwrap();
    wait_until("the load writes", DEADLINE, || {
        server.info("clients", "blocked_clients").filter(|count| count != "0").ok_or(())
    });
    command
}

/// A backup with a queue of two jobs in the second of two groups, and a key in the first. The product is empty again.
fn emptied_product() -> Plain {
    let product = Plain::start(2, &source().redis7());
    product.reply(&format!("SET {} 1", key_of(0)));
    product.reply(&format!("RPUSH {} one two", queue()));
    product.expect("keys save backup", "about 2 keys");
    product.reply("FLUSHALL");
    product
}

/// A key of the second group.
fn queue() -> String {
    key_of(1)
}

fn key_of(group: usize) -> String {
    let mut names = (0..99).map(|number| format!("key:{number}"));
    names.find(|name| routing::slot_of(name.as_bytes()).index() / 512 == group).unwrap()
}

#[test]
fn an_empty_backup_does_not_open_a_closed_product() {
    let product = emptied_product();
    product.expect("keys save empty", "about 0 keys");
    product.expect("keys close --yes", "");
    product.refuse("keys load empty --exclusive", "no keys to load");
    assert!(product.reply("GET key").starts_with("-LOADING"));
    product.expect("keys load backup --exclusive", "2 keys were loaded");
}

#[test]
fn a_key_that_a_client_creates_during_a_load_fails_it() {
    let product = emptied_product();
    let command = start_paused_load(&product, "keys load backup");
    product.reply(&format!("RPUSH {} new", queue()));
    send(&product.servers[0], "CLIENT UNPAUSE");
    let output = command.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains(&format!("`{}` of database 0 (1 in all)", queue())), "{text}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn an_exclusive_load_keeps_clients_out_until_it_has_ended_or_an_operator_decides() {
    note_fault();
    let mut product = emptied_product();
    let push = format!("RPUSH {} new", queue());
    let mut command = start_paused_load(&product, "keys load backup --exclusive");
    assert!(product.reply(&push).starts_with("-LOADING"));
    product.refuse("keys open --yes", "a load is running");
    command.kill().and_then(|()| command.wait()).unwrap();
    send(&product.servers[0], "CLIENT UNPAUSE");

    // A new leader knows that it is no import, whose end would delete the keys.
    product.restart_with(product.copy_store());
    product.wait_reply(&push, "-LOADING");
    product.expect("status", "a load has not ended");
    product.refuse("import cancel --yes", "no import runs");
    product.refuse("keys save other", "the product is closed for a load");
    product.refuse("keys open", "only a part of the keys");
    product.refuse("keys load backup --exclusive --match none", "no key of the files matches");
    assert!(product.reply(&push).starts_with("-LOADING"));

    product.refuse("keys load backup --exclusive --replace --slots 0-511", "clients get LOADING");
    assert!(product.reply(&push).starts_with("-LOADING"));

    product.expect("keys load backup --exclusive --replace", "2 keys were loaded");
    assert_eq!(product.reply(&push), ":3\r\n");
    product.assert_finding("exclusive_load", false);

    // A load that has written nothing opens the product again.
    product.refuse("keys load backup --exclusive", "Nothing was loaded");
    assert_eq!(product.reply(&push), ":4\r\n");
}

#[test]
fn an_operator_can_open_a_product_whose_load_has_failed() {
    note_fault();
    let product = emptied_product();
    let command = start_paused_load(&product, "keys load backup --exclusive");
    send(&product.servers[0], "CLIENT KILL TYPE normal;CLIENT UNPAUSE");
    let output = command.wait_with_output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("until `keys open --yes`"),
        "{output:?}"
    );
    product.expect("keys open --yes", "serves clients");
    product.wait_reply("SET a 1", "+OK");
}

#[test]
fn a_closed_product_gets_its_groups_and_rules_before_any_client_writes() {
    let lost = emptied_product();
    lost.refuse("keys close", "all clients would get LOADING");
    assert_eq!(lost.reply("SET a 1"), "+OK\r\n");

    let dir = TempDir::new().unwrap();
    let dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.wait_product("it leads", DEADLINE, |_| true);
    let servers = vec![source().redis7().start(), source().redis7().start()];
    let product = Plain { proxy: proxy_of(&dashboard), dashboard, servers, dir };
    product.expect("keys close", "clients get LOADING");
    product.dashboard.add_servers(&Vec::from_iter(product.servers.iter().map(RedisServer::addr)));
    product.expect("placement add @join:jobs*", "");
    let push = format!("RPUSH {} new", queue());
    product.wait_reply(&push, "-LOADING");

    let backup = lost.dir.path().join("backup");
    product.expect(&format!("keys load {} --exclusive", backup.display()), "2 keys were loaded");
    assert_eq!(product.reply(&push), ":3\r\n");
}

#[test]
fn a_load_of_some_slots_leaves_the_other_groups_alone() {
    let product = emptied_product();
    product.expect("keys load backup --slots 512-1023", "1 keys were loaded");
    assert_eq!(product.reply(&format!("LLEN {}", queue())), ":2\r\n");
    assert_eq!(product.keys(), 1);
}

#[test]
fn the_groups_that_answer_are_saved_and_replace_no_complete_backup() {
    note_fault();
    let mut product = Plain::start(2, &source().redis7());
    let mut client = product.proxy.client();
    (0..2).for_each(|group| drop(ask(&mut client, &format!("SET {} 1", key_of(group)))));
    let save = "keys save all --keep 1 --best-effort";
    product.expect(save, "about 2 keys");
    let backups = |product: &Plain| {
        let entries = product.dir.path().join("all").read_dir().unwrap();
        let mut all: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        all.sort();
        all
    };
    let complete = backups(&product).remove(0);

    product.proxy.kill();
    // Names have whole seconds.
    let_pass(Duration::from_secs(1));
    let output = product.command(save).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("no common moment"), "{output:?}");
    product.servers[1].kill();
    let_pass(Duration::from_secs(1));
    // This command would fail it with 1.
    let output = product.command(&format!("{save} --then /bin/false")).output().unwrap();
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    product.expect("status", "it lacks slots 512-1023");
    let all = backups(&product);
    assert_eq!((all.len(), &all[0]), (2, &complete));

    let other = Plain::start(1, &RedisServer::options().redis7());
    let load = format!("keys load {} --replace", all[1].display());
    other.refuse(&load, "it lacks slots 512-1023");
    other.expect(&format!("{load} --slots 0-511"), "1 keys were loaded");
}
