//! Checks before a migration starts: whether the source can migrate keys to the target, whether
//! proxies and clients allow it, and whether the target has stray keys.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use integration::fake_server::FakeServer;
use integration::method::move_key_by_key;
use integration::moves::{
    KeptProxy, check_keys, keys, order, run_slots, to, wait_state, write_keys,
};
use integration::{KeywayProxy, RedisServer};
use routing::slot_of;
use serde_json::json;

/// Starts a server that supports MIGRATE, but not these options.
fn old_server(unknown: &'static [&str]) -> FakeServer {
    FakeServer::start(move |request| {
        let has = |word: &str| request.iter().any(|argument| argument == word);
        let reply = match request.first().map(String::as_str) {
            Some("AUTH") => "+OK\r\n",
            Some("COMMAND") if has("migrate") => "*1\r\n*1\r\n$7\r\nmigrate\r\n",
            Some("COMMAND") => "*1\r\n*-1\r\n",
            Some("MIGRATE") if unknown.iter().any(|word| has(word)) => "-ERR syntax error\r\n",
            Some("MIGRATE") => "+NOKEY\r\n",
            _ => return None,
        };
        Some(reply.to_owned())
    })
}

/// Requests a migration from an old server and checks that it is rejected with this advice.
fn check_refused(unknown: &'static [&str], settings: &[&str], target: &RedisServer, advice: &str) {
    let source = old_server(unknown);
    let options =
        settings.iter().fold(KeywayProxy::options(), |options, line| options.config(line));
    let proxy = KeptProxy::start_over(options, &source.addr().to_string());
    let password = if settings.is_empty() { "" } else { "s3cret" };
    let mut admin = proxy.admin(password);
    let before = admin.slots();
    let order = to(target, "0-9", &[], json!({})).to_string();
    let said = admin.post_body("/api/proxy/slots/move/{x}", order.as_bytes()).cause();
    assert!(said.contains(advice) && said.contains("this server has version 3.2.9"), "{said}");
    assert!(!said.contains("s3cret"), "{said}");
    assert_eq!(admin.slots(), before);
}

#[test]
fn a_source_that_cannot_authenticate_to_the_target_is_rejected() {
    move_key_by_key();
    let target = RedisServer::options().password("s3cret").start();
    let settings = ["product_auth = \"s3cret\""];
    check_refused(&["AUTH"], &settings, &target, "from version 4.0.7 on");
    let target = RedisServer::options().option("user", "mover on >s3cret ~* &* +@all").start();
    let settings = ["product_user = \"mover\"", "product_auth = \"s3cret\""];
    check_refused(&["AUTH2"], &settings, &target, "from version 6.0 on");
}

#[test]
fn a_source_without_multi_key_migrate_is_rejected() {
    move_key_by_key();
    check_refused(&["KEYS"], &[], &RedisServer::start(), "from version 3.0.6 on");
}

/// Returns the error for a move of all slots, and checks that it has changed nothing.
pub(crate) fn refusal(proxy: &KeptProxy, to: &str, options: &[&str]) -> String {
    let slots = || run_slots(&[proxy.admin_addr()], &["--json"]).stdout;
    let before = slots();
    let arguments = [&["move", "--slots", "0-1023", "--to", to], options].concat();
    let refused = run_slots(&[proxy.admin_addr()], &arguments);
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(1), "{said}");
    assert_eq!(slots(), before);
    said
}

/// The same for a new proxy in front of the source. The error contains these texts.
#[track_caller]
pub(crate) fn check_unfit(source: &RedisServer, target: &RedisServer, texts: &[&str]) {
    let before = (keys(source), keys(target));
    let proxy = KeptProxy::start(KeywayProxy::options(), source);
    let said = refusal(&proxy, &target.addr().to_string(), &[]);
    assert!(texts.iter().all(|text| said.contains(text)), "{said}");
    assert_eq!((keys(source), keys(target)), before, "a trial key remains");
}

/// Moves all slots, and returns the output.
pub(crate) fn move_all(proxy: &KeptProxy, target: &RedisServer, options: &[&str]) -> String {
    let to = target.addr().to_string();
    let arguments = [&["move", "--slots", "0-1023", "--to", &to, "--wait"], options].concat();
    let moved = run_slots(&[proxy.admin_addr()], &arguments);
    let said = String::from_utf8_lossy(&[moved.stdout, moved.stderr].concat()).into_owned();
    assert_eq!(moved.status.code(), Some(0), "{said}");
    said
}

#[test]
fn a_target_that_cannot_read_the_keys_is_rejected() {
    move_key_by_key();
    let options = RedisServer::options;
    let (source, target) = (options().valkey().start(), options().redis7().start());
    let expected = format!("{} cannot read the keys of {}", target.addr(), source.addr());
    check_unfit(&source, &target, &[&expected, "upgrade the target"]);
}

#[test]
fn a_full_source_is_checked_like_any_other() {
    move_key_by_key();
    let options = RedisServer::options;
    let source = options().redis8().start();
    write_keys(&mut source.client(), 100, 10);
    source.client().command(&["CONFIG", "SET", "maxmemory", "1"]);
    check_unfit(&source, &options().redis7().start(), &["cannot read the keys of"]);
    let target = options().redis8().start();
    let proxy = KeptProxy::start(KeywayProxy::options(), &source);
    move_all(&proxy, &target, &[]);
    assert_eq!((keys(&source), keys(&target)), (0, 100));
}

#[test]
fn a_target_with_fewer_databases_is_rejected() {
    let (source, target) =
        (RedisServer::start(), RedisServer::options().option("databases", "4").start());
    check_unfit(&source, &target, &["may select database 4", "`backend_number_databases = 4`"]);
    let mut client = source.client();
    client.command(&["SELECT", "5"]);
    client.command(&["SET", "key", "five"]);
    check_unfit(&source, &target, &["has keys in database 5", "raise its `databases`"]);
    client.command(&["FLUSHALL"]);
    drop(client);
    let options = KeywayProxy::options().config("backend_number_databases = 4");
    move_all(&KeptProxy::start(options, &source), &target, &[]);
}

#[test]
fn missing_permissions_are_found_before_slots_are_locked() {
    move_key_by_key();
    let without = |command: &str| {
        let user = format!("default on nopass ~* &* +@all -{command}");
        RedisServer::options().option("user", &user).start()
    };
    let full = RedisServer::start();
    for command in ["restore", "select"] {
        check_unfit(&full, &without(command), &["ermit", &command.to_uppercase()]);
    }
    for command in ["migrate", "scan", "client|kill"] {
        check_unfit(&without(command), &full, &["NOPERM", command]);
    }
}

#[test]
fn a_source_without_migrate_is_rejected() {
    move_key_by_key();
    let source = RedisServer::options().option("rename-command", "MIGRATE other").start();
    let texts = ["does not have the command MIGRATE", "enable it"];
    check_unfit(&source, &RedisServer::start(), &texts);
}

#[test]
fn a_source_that_does_not_reach_the_target_is_rejected() {
    move_key_by_key();
    let target = RedisServer::start();
    for (answer, expected) in [
        ("-IOERR error or timeout connecting to the client\r\n", "cannot reach"),
        ("+OK\r\n", "may be that of another server"),
    ] {
        let source = FakeServer::start(move |request| {
            let has = |word: &str| request.iter().any(|argument| argument.contains(word));
            let reply = match request.first().map(String::as_str) {
                Some("COMMAND") if has("migrate") => "*1\r\n*1\r\n$7\r\nmigrate\r\n",
                Some("COMMAND") => "*1\r\n*-1\r\n",
                Some("MIGRATE") if has("no-such-key") => "+NOKEY\r\n",
                Some("MIGRATE") => answer,
                Some("SET") => "+OK\r\n",
                _ => return None,
            };
            Some(reply.to_owned())
        });
        let proxy = KeptProxy::start_over(KeywayProxy::options(), &source.addr().to_string());
        let said = refusal(&proxy, &target.addr().to_string(), &[]);
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn a_proxy_is_rejected_as_the_target() {
    let source = RedisServer::start();
    write_keys(&mut source.client(), 50, 1);
    let proxy = KeptProxy::start(KeywayProxy::options(), &source);
    let other = KeywayProxy::options().config("compat = 'codis'").over([&source]).start();
    for target in [proxy.running().addr(), other.addr()] {
        let said = refusal(&proxy, &target.to_string(), &["--stray", "delete"]);
        assert!(said.contains("is a Keyway proxy, not a server"), "{said}");
    }
    check_keys(&mut source.client(), 50, 1);
}

#[test]
fn the_error_for_a_new_server_says_where_its_password_belongs() {
    let [source, target] = [(); 2].map(|()| RedisServer::options().password("s3cret").start());
    let url = |server: &RedisServer| format!("redis://default:s3cret@{}", server.addr());
    let state = tempfile::TempDir::new().expect("make a folder");
    let start = |urls: &str| {
        let servers = format!("servers = [{urls}]");
        KeywayProxy::options().state_dir(state.path()).config(&servers).start()
    };
    let to = target.addr().to_string();
    let run = |proxy: &KeywayProxy| {
        let arguments = ["move", "--slots", "0-1023", "--to", &to, "--wait"];
        run_slots(&[proxy.admin_addr().to_string()], &arguments)
    };
    let said = String::from_utf8(run(&start(&format!("'{}'", url(&source)))).stderr).unwrap();
    assert!(said.contains("in `servers`, as `redis://") && !said.contains("s3cret"), "{said}");
    let moved = run(&start(&format!("'{}', '{}'", url(&source), url(&target))));
    assert!(moved.status.success(), "{}", String::from_utf8_lossy(&moved.stderr));
}

#[test]
fn scripts_of_any_proxy_need_a_confirmation() {
    move_key_by_key();
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let proxies = [(); 2].map(|()| KeptProxy::start(KeywayProxy::options(), &source));
    proxies[1].running().client().command(&["EVAL", "return 1", "1", "{q}"]);
    let addrs = proxies.each_ref().map(KeptProxy::admin_addr);
    let to = target.addr().to_string();
    // The second time, there are several servers.
    for slots in ["0-9", "10-19"] {
        let run = |options: &[&str]| {
            let order = ["move", "--slots", slots, "--to", &to, "--wait"];
            let output = run_slots(&addrs, &[&order, options].concat());
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(said.contains("clients use scripts or functions (EVAL)"), "{said}");
            (output.status.code(), said.contains("`--yes`"))
        };
        assert_eq!(run(&[]), (Some(1), true));
        assert_eq!(run(&["--yes"]), (Some(0), false));
    }
    let listed = proxies[1].running().client().text(&["PROXY", "READINESS"]);
    assert!(
        listed.contains("eval") && listed.contains("keys that it does not declare"),
        "{listed}"
    );
}

#[test]
fn a_proxy_without_shared_locks_is_rejected_at_once() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let old = listener.local_addr().expect("an address").to_string();
    // The thread ends with the test process.
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let (status, body) = match () {
                () if head.contains("/model") => (200, r#"{"token": "old"}"#),
                () if head.contains("/moves/") => (200, r#"{"has_state_dir": true, "moving": ""}"#),
                () => (404, ""),
            };
            let head = format!("Connection: close\r\nContent-Length: {}", body.len());
            let _ = write!(stream, "HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}");
        }
    });
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let proxy = KeptProxy::start(KeywayProxy::options(), &source);
    let order = to(&target, "0-9", &[old], json!({})).to_string();
    let said = proxy.admin("").post_body("/api/proxy/slots/move/{x}", order.as_bytes()).cause();
    assert!(said.contains("an earlier version of Keyway") && said.contains("upgrade"), "{said}");
}

#[test]
fn the_deletion_of_stray_keys_is_only_advised_if_the_source_has_them() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    for server in [&source, &target] {
        write_keys(&mut server.client(), 100, 1);
    }
    let proxy = KeptProxy::start(KeywayProxy::options(), &source);
    let said = || refusal(&proxy, &target.addr().to_string(), &[]);
    assert!(said().trim_end().ends_with("delete them with `--stray delete`"), "{}", said());
    for change in [&["SET", "key:77", "older"][..], &["DEL", "key:77"]] {
        source.client().command(change);
        let said = said();
        assert!(said.contains("`key:77` was not found") && !said.contains("delete"), "{said}");
    }
}

/// Starts servers with a stray key and a normal key in the same slot, and a proxy in front of the
/// source.
fn with_stray_key() -> (RedisServer, RedisServer, KeptProxy) {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    source.client().command(&["SET", "{a}key", "new"]);
    target.client().command(&["SET", "{a}key", "old"]);
    target.client().command(&["SET", "{a}stray", "old"]);
    let proxy = KeptProxy::start(KeywayProxy::options().allow_log("stray keys"), &source);
    (source, target, proxy)
}

#[test]
fn stray_keys_on_the_target_prevent_a_migration() {
    let (_source, target, proxy) = with_stray_key();
    let before = proxy.admin("").slots();
    let to = target.addr().to_string();
    let refused = run_slots(&[proxy.admin_addr()], &["move", "--slots", "0-1023", "--to", &to]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{said}");
    assert!(said.contains("`{a}stray`") && said.contains("--stray keep"), "{said}");
    assert_eq!(proxy.admin("").slots(), before);
    // Other slots can migrate.
    let slot = slot_of(b"{a}").number();
    let other = if slot == 0 { "1" } else { "0" };
    let moved = ["move", "--slots", other, "--to", &to, "--wait"];
    assert_eq!(run_slots(&[proxy.admin_addr()], &moved).status.code(), Some(0));
}

#[test]
fn stray_keys_can_be_deleted_or_kept() {
    for (choice, expected) in [("delete", "$-1\r\n"), ("keep", "$3\r\nold\r\n")] {
        let (_source, target, proxy) = with_stray_key();
        let to = target.addr().to_string();
        let order = ["move", "--slots", "0-1023", "--to", &to, "--slots-at-once", "1024", "--wait"];
        let mut order = [&order[..], &["--stray", choice]].concat();
        if choice == "delete" {
            let said = refusal(&proxy, &to, &["--stray", choice]);
            let risk = "the only copy of 2 keys: of 2 keys in these slots, 1 missing";
            assert!(said.contains(risk) && said.contains("--yes"), "{said}");
            assert_eq!(keys(&target), 2);
            order.push("--yes");
        }
        let moved = run_slots(&[proxy.admin_addr()], &order);
        assert_eq!(moved.status.code(), Some(0), "{}", String::from_utf8_lossy(&moved.stderr));
        let mut client = proxy.running().client();
        assert_eq!(client.text(&["GET", "{a}key"]), "$3\r\nnew\r\n", "{choice}");
        assert_eq!(client.text(&["GET", "{a}stray"]), expected, "{choice}");
    }
}

#[test]
fn keys_of_an_unfinished_migration_are_not_stray_keys() {
    move_key_by_key();
    // A partially migrated slot has keys on the target, and the remaining keys are migrated later.
    let (source, target) = (RedisServer::start(), RedisServer::start());
    source.client().command(&["SET", "{a}small", "1"]);
    source.client().command(&["SET", "{a}big", &"x".repeat(2 << 20)]);
    let proxy = KeptProxy::start(KeywayProxy::options(), &source);
    let mut admin = proxy.admin("");
    let how = json!({"max_key_bytes": 1 << 20, "slots_at_once": 1024});
    let first = order(&mut admin, &to(&target, "0-1023", &[], how));
    wait_state(&mut admin, first, "incomplete");
    assert_eq!(target.client().text(&["GET", "{a}small"]), "$1\r\n1\r\n");
    let rest = order(&mut admin, &to(&target, "0-1023", &[], json!({})));
    let report = wait_state(&mut admin, rest, "done");
    assert_eq!(report["progress"]["keys_moved"], 1);
}

#[test]
fn a_move_warns_if_its_target_publishes_fewer_keyspace_events() {
    let source = RedisServer::options().option("notify-keyspace-events", "Ex").start();
    let proxy = KeptProxy::start(KeywayProxy::options(), &source);
    for (slot, events, is_warned) in [("0", "Kx", true), ("1", "AKE", false)] {
        let target = RedisServer::options().option("notify-keyspace-events", events).start();
        let target = target.addr().to_string();
        let order = ["move", "--slots", slot, "--to", &target, "--wait"];
        let output = run_slots(&[proxy.admin_addr()], &order);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{said}");
        assert_eq!(said.contains("CONFIG SET notify-keyspace-events xE"), is_warned, "{said}");
    }
}
