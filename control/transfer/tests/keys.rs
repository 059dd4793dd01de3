//! Transfers between two real servers, as a control plane uses them.

#![cfg(test)]

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use admin_api::SlotSet;
use admin_api::moves::{Comparison, MoveOptions, StrayKeys};
use integration::RedisServer;
use net::Credentials;
use routing::{BackendAddr, KeySpace, SlotId};
use slog::{Discard, Logger, o};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use transfer::{
    AwaitedReplicas, ComparedKey, KeyTransfer, Leftovers, Prepared, Remaining, Replicas, Side,
    TransferContext, TransferObserver, TransferRequest, Transferred,
};

/// Records everything, and stops a transfer after some keys.
#[derive(Default)]
struct Recorder {
    keys: Cell<u64>,
    keys_max: Cell<Option<u64>>,
    big_keys: RefCell<Vec<(String, bool)>>,
    compared: RefCell<Vec<ComparedKey>>,
    replicas: RefCell<Option<Rc<Replicas>>>,
}

impl TransferObserver for Recorder {
    fn must_stop(&self) -> bool {
        self.keys_max.get().is_some_and(|max| self.keys.get() >= max)
    }

    fn replicas(&self, side: Side) -> AwaitedReplicas<'_> {
        let candidates = self.replicas.borrow().clone().filter(|_| side == Side::Target);
        AwaitedReplicas { candidates, ..AwaitedReplicas::default() }
    }

    fn moved(&self, keys: u64, _: u64) {
        self.keys.set(self.keys.get() + keys);
    }

    fn found_big_key(&self, slot: SlotId, database: u32, key: &str, _: u64, was_moved: bool) {
        assert_eq!((slot, database), (KeySpace::Codis.slot_of(key.as_bytes()), 0));
        self.big_keys.borrow_mut().push((key.to_owned(), was_moved));
    }

    fn compared(&self, _: SlotId, _: u32, _: &str, result: ComparedKey) {
        self.compared.borrow_mut().push(result);
    }
}

/// Two servers, and the keys of two slots on the first one.
struct Servers {
    source: RedisServer,
    target: RedisServer,
    recorder: Rc<Recorder>,
}

impl Servers {
    fn start() -> Self {
        let (source, target) = (RedisServer::start(), RedisServer::start());
        let mut client = source.client();
        for number in 0..100 {
            client.command(&["SET", &format!("{{a}}{number}"), "value"]);
            client.command(&["SET", &format!("{{other}}{number}"), "value"]);
        }
        client.command(&["SELECT", "3"]);
        client.command(&["SET", "{b}", "value"]);
        Self { source, target, recorder: Rc::default() }
    }

    /// A transfer of the slots of `{a}` and `{b}`.
    fn transfer(&self, options: MoveOptions) -> KeyTransfer {
        self.transfer_from(self.source.addr().to_string().parse().unwrap(), options)
    }

    fn transfer_from(&self, source: BackendAddr, options: MoveOptions) -> KeyTransfer {
        let slots = ["a", "b"].map(|key| KeySpace::Codis.slot_of(key.as_bytes()));
        let request = TransferRequest {
            source,
            target: self.target.addr().to_string().parse().unwrap(),
            slots: SlotSet::of(slots.to_vec()),
            options,
            keeps_target: true,
        };
        let context = TransferContext {
            run_ids: transfer::RunIds::new(),
            placement: routing::placement::Placement::default(),
            credentials_of: Rc::new(|_| Credentials::default()),
            name: "keyway-test-1".to_owned(),
            log: Logger::root(Discard, o!()),
        };
        KeyTransfer::new(request, context, Rc::clone(&self.recorder) as Rc<dyn TransferObserver>)
    }

    /// The number of keys in the databases 0 and 3 of the source, and of the target.
    fn sizes(&self) -> [String; 4] {
        let size = |server: &RedisServer, database| {
            let mut client = server.client();
            client.command(&["SELECT", database]);
            String::from_utf8(client.command(&["DBSIZE"])).unwrap().trim().to_owned()
        };
        let Self { source, target, .. } = self;
        [size(source, "0"), size(source, "3"), size(target, "0"), size(target, "3")]
    }
}

/// Lets a server look like Redis 3 whose first SCAN misses the key `{a}50`. Returns its address.
async fn with_missed_key(server: SocketAddr) -> BackendAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string().parse().unwrap();
    tokio::spawn(async move {
        let (mut input, mut output) = listener.accept().await.unwrap().0.into_split();
        let (mut replies, mut requests) = TcpStream::connect(server).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut input, &mut requests).await });
        let (mut buffer, mut is_missed) = (vec![0; 1 << 16], false);
        while let Ok(len @ 1..) = replies.read(&mut buffer).await {
            let mut text = String::from_utf8_lossy(buffer.get(..len).unwrap()).into_owned();
            if !is_missed && text.contains("{a}50") {
                (text, is_missed) = (text.replace("{a}50", "{a}no"), true);
            }
            let text = text.replace("redis_version:7", "redis_version:3");
            output.write_all(text.as_bytes()).await.unwrap();
        }
    });
    addr
}

#[tokio::test]
async fn leftovers_are_deleted_although_an_old_server_misses_keys() {
    let servers = Servers::start();
    let transfer =
        servers.transfer_from(with_missed_key(servers.source.addr()).await, MoveOptions::default());
    let leftovers = Leftovers::connect(transfer.clone()).await.unwrap();
    leftovers.delete(&transfer.request().slots).await.unwrap();
    assert_eq!(servers.sizes(), [":100", ":0", ":0", ":0"]);
}

#[tokio::test]
async fn a_library_that_reaches_the_target_first_is_not_replaced() {
    let servers = Servers::start();
    let load = |server: &RedisServer, version: u8| {
        let code =
            format!("#!lua name=l\nredis.register_function('f', function() return {version} end)");
        server.client().command(&["FUNCTION", "LOAD", "REPLACE", &code]);
    };
    load(&servers.source, 1);
    load(&servers.target, 2);
    let transfer = servers.transfer(MoveOptions::default());
    let rest_of_change = async {
        while servers.target.calls("function|list") < 2 {
            tokio::task::yield_now().await;
        }
        load(&servers.source, 2);
    };
    let (moved, changed) = tokio::join!(
        transfer.move_keys(),
        tokio::time::timeout(integration::DEADLINE, rest_of_change)
    );
    assert_eq!((moved.unwrap(), changed), (Transferred::Finished, Ok(())));
    assert_eq!(servers.target.client().text(&["FCALL", "f", "0"]), ":2\r\n");
}

#[tokio::test]
async fn keys_leave_their_source_when_a_replica_of_the_target_has_them() {
    let servers = Servers::start();
    let mut replica = RedisServer::options().replica_of(&servers.target).start();
    let replicas = Rc::new(Replicas::default());
    replicas.set_candidates(vec![replica.addr().to_string().parse().unwrap()]);
    servers.recorder.replicas.replace(Some(replicas));
    let transfer = servers.transfer(MoveOptions::default());
    replica.freeze();
    let moved = tokio::time::timeout(Duration::from_secs(2), transfer.move_keys()).await;
    moved.expect_err("the replica does not confirm the keys");
    assert_eq!(servers.sizes()[0], ":200", "the source still has all keys");
    replica.thaw();
    assert_eq!(transfer.move_keys().await.unwrap(), Transferred::Finished);
    assert_eq!(servers.sizes(), [":100", ":0", ":100", ":1"]);
    assert_eq!(
        replica.info("keyspace", "db0").map(|keys| keys.starts_with("keys=100,")),
        Some(true)
    );
}

#[tokio::test]
async fn a_transfer_moves_the_keys_of_its_slots_in_all_databases() {
    let servers = Servers::start();
    let transfer =
        servers.transfer(MoveOptions { verify: Comparison::All, ..MoveOptions::default() });
    let prepared = transfer.prepare().await.unwrap();
    assert_eq!(prepared, Prepared { forward_method: 0, keeps_target: true });
    assert_eq!(transfer.reversed().count_on_target().await.unwrap(), Some(101));
    assert_eq!(transfer.check_source().await.unwrap(), Remaining::Keys);

    // A driver interrupts the transfer and repeats it later.
    servers.recorder.keys_max.set(Some(1));
    assert_eq!(transfer.move_keys().await.unwrap(), Transferred::Interrupted);
    assert_eq!(transfer.check_source().await.unwrap(), Remaining::Interrupted);
    servers.recorder.keys_max.set(None);
    assert_eq!(transfer.move_keys().await.unwrap(), Transferred::Finished);

    assert_eq!(transfer.check_source().await.unwrap(), Remaining::Nothing);
    assert_eq!(transfer.count_on_target().await.unwrap(), Some(101));
    assert_eq!(servers.sizes(), [":100", ":0", ":100", ":1"]);
    assert_eq!(servers.recorder.keys.get(), 101);
    assert_eq!(*servers.recorder.compared.borrow(), [ComparedKey::Equal; 101]);
}

#[tokio::test]
async fn keys_above_the_limit_stay_on_the_source() {
    let servers = Servers::start();
    servers.source.client().command(&["SET", "{a}big", &"x".repeat(5000)]);
    servers.source.client().command(&["SET", "{a}huge", &"x".repeat(50_000)]);
    let options =
        MoveOptions { big_key_bytes: 2000, max_key_bytes: 20_000, ..MoveOptions::default() };
    let transfer = servers.transfer(options);
    assert_eq!(transfer.move_keys().await.unwrap(), Transferred::Finished);
    let skipped = SlotSet::of(vec![KeySpace::Codis.slot_of(b"a")]);
    assert_eq!(transfer.check_source().await.unwrap(), Remaining::OnlySkipped(skipped));
    let big_keys = servers.recorder.big_keys.borrow();
    assert!(big_keys.contains(&("{a}big".to_owned(), true)), "{big_keys:?}");
    assert!(big_keys.iter().all(|(key, was_moved)| key == "{a}big" || !was_moved), "{big_keys:?}");
}

#[tokio::test]
async fn servers_are_checked_before_slots_are_locked() {
    let mut servers = Servers::start();
    servers.target.client().command(&["SET", "{a}stray", "old"]);
    let error = servers.transfer(MoveOptions::default()).prepare().await.unwrap_err().to_string();
    assert!(error.contains("has keys of slots that it does not serve: `{a}stray`"), "{error}");

    let transfer = |stray| servers.transfer(MoveOptions { stray, ..MoveOptions::default() });
    assert!(!transfer(StrayKeys::Keep).prepare().await.unwrap().keeps_target);
    let error = transfer(StrayKeys::Delete).prepare().await.unwrap_err().to_string();
    assert!(error.contains("may have the only copy of `{a}stray`"), "{error}");
    let confirmed =
        MoveOptions { stray: StrayKeys::Delete, allow_key_loss: true, ..MoveOptions::default() };
    assert!(servers.transfer(confirmed).prepare().await.unwrap().keeps_target);
    assert_eq!(servers.sizes(), [":200", ":1", ":0", ":0"]);

    servers.target.kill();
    let error = servers.transfer(MoveOptions::default()).prepare().await.unwrap_err().to_string();
    let addr = servers.target.addr();
    assert!(error.starts_with(&format!("{addr}: cannot be reached: ")), "{error}");
    assert!(
        error.ends_with("; start this server, or check its address and the network"),
        "{error}"
    );
}

#[tokio::test]
async fn the_target_gets_the_functions_of_the_source() {
    let servers = Servers::start();
    let load = |server: &RedisServer, name: &str, result: u8| {
        let code = format!(
            "#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"
        );
        assert!(server.client().text(&["FUNCTION", "LOAD", &code]).contains(name));
    };
    let call = |name| servers.target.client().text(&["FCALL", name, "0"]);
    load(&servers.source, "missing", 1);
    load(&servers.source, "outdated", 2);
    load(&servers.target, "outdated", 0);
    load(&servers.target, "own", 3);
    let transfer = servers.transfer(MoveOptions::default());
    transfer.prepare().await.unwrap();
    assert_eq!(["missing", "outdated", "own"].map(call), [":1\r\n", ":2\r\n", ":3\r\n"]);
    load(&servers.source, "late", 4);
    transfer.move_keys().await.unwrap();
    assert_eq!(call("late"), ":4\r\n");
    // A target without slots has missed that a library was deleted.
    servers.target.client().command(&["FLUSHALL"]);
    transfer.with_new_target(true).prepare().await.unwrap();
    assert_eq!(["own", "late"].map(call), ["-ERR Function not found\r\n", ":4\r\n"]);
}
