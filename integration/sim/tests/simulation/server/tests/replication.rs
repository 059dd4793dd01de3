//! The expected values are those of Redis 7.0 after the same steps.

use super::*;

/// Longer than a replica needs to connect, or to receive a write.
const LINK_MS: u64 = 600;

/// Longer than a full synchronization takes.
const SYNC_MS: u64 = 7000;

fn field(server: &Server, name: &str) -> String {
    let info = server.info();
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("no field {name}: {info}")).to_owned()
}

fn keys(server: &Server) -> usize {
    server.look(|store| store.keys())
}

async fn write(server: &Rc<Server>, key: &str) {
    let mut talk = Talk::with(server).await.unwrap();
    assert_eq!(talk.ask(&["SET", key, "1"]).await, Some(Reply::ok()));
    pause(LINK_MS).await;
}

/// Starts a primary with one key, its replica, and a third server. They have the default diskless delay.
fn with_group(test: impl AsyncFnOnce(&Network, &Rc<Server>, &Rc<Server>)) {
    simulate(1, async |world| {
        let network = Network::start(&world, 3, Kind::Stock);
        let [primary, replica, _] = &network.servers[..] else { panic!("three servers") };
        for server in &network.servers {
            server.sync_delay.set(5);
            server.ping_period.set(3600);
        }
        replica.follow(primary, Sender::Dashboard);
        pause(SYNC_MS).await;
        write(primary, "a").await;
        test(&network, primary, replica).await;
    });
}

#[test]
fn a_parked_replica_keeps_its_history_and_resumes() {
    with_group(async |network, primary, replica| {
        let mut talk = Talk::with(replica).await.unwrap();
        assert!(is_error(&ask(&mut talk, "SLAVEOF keyway -").await, "ERR Invalid master port"));
        assert_eq!(ask(&mut talk, "SLAVEOF 127.0.0.1 0").await, Reply::ok());
        let other = &network.servers[2];
        other.follow(replica, Sender::Fault);
        write(primary, "b").await;
        pause(SYNC_MS).await;
        assert_eq!(field(replica, "master_replid"), field(primary, "master_replid"));
        assert_eq!(field(replica, "slave_repl_offset"), "50");
        assert_eq!(field(replica, "master_link_down_since_seconds"), "7");
        assert_eq!(keys(other), 0, "a replica without a link sends no data");
        replica.follow(primary, Sender::Dashboard);
        pause(LINK_MS).await;
        assert_eq!(field(replica, "db0"), "keys=2,expires=0,avg_ttl=0");
    });
}

#[test]
fn an_old_primary_resumes_from_its_promoted_replica() {
    with_group(async |_, primary, replica| {
        replica.lead(Sender::Dashboard);
        assert_eq!(field(replica, "master_replid2"), field(primary, "master_replid"));
        assert_eq!(field(replica, "second_repl_offset"), "51");
        primary.follow(replica, Sender::Dashboard);
        assert_eq!(field(primary, "master_link_down_since_seconds"), "-1");
        pause(LINK_MS).await;
        assert!(primary.replicates(replica));
    });
}

#[test]
fn a_primary_with_a_current_snapshot_continues_its_history() {
    with_group(async |_, primary, replica| {
        let (run_id, id) = (field(primary, "run_id"), field(primary, "master_replid"));
        let mut talk = Talk::with(primary).await.unwrap();
        primary.stop(Disk::Current);
        primary.start_again(Start::Primary).await;
        assert_eq!(talk.ask(&["PING"]).await, None);
        assert_ne!(field(primary, "run_id"), run_id);
        assert_eq!(field(primary, "master_replid2"), id);
        assert_eq!(field(primary, "repl_backlog_first_byte_offset"), "51");
        pause(LINK_MS).await;
        assert!(replica.replicates(primary));
    });
}

#[test]
fn a_primary_with_an_old_snapshot_overwrites_its_replica_after_the_delay() {
    with_group(async |network, primary, replica| {
        primary.save();
        write(primary, "b").await;
        let id = field(replica, "master_replid");
        primary.stop(Disk::Old);
        primary.start_again(Start::Primary).await;
        pause(3900).await;
        assert!(field(primary, "slave0").contains("state=wait_bgsave"));
        assert_eq!((field(replica, "master_replid"), keys(replica)), (id, 2));
        assert!(network.copies.borrow().destructions.is_empty());
        pause(SYNC_MS).await;
        assert_eq!(keys(replica), 1);
        let destructions = &network.copies.borrow().destructions;
        assert!(matches!(destructions[..], [Destruction { server: 1, writes: 1, .. }]));
    });
}

#[test]
fn an_append_only_file_has_no_replication_id() {
    with_group(async |_, primary, _| {
        primary.is_append_only.set(true);
        let size = field(primary, "aof_current_size");
        primary.stop(Disk::Current);
        primary.start_again(Start::Rewritten).await;
        assert_eq!((field(primary, "aof_current_size"), keys(primary)), (size, 1));
        assert_eq!(field(primary, "second_repl_offset"), "-1");
        assert_eq!(field(primary, "master_repl_offset"), "0");
    });
}

#[test]
fn a_replica_resumes_from_its_snapshot_but_not_without_one() {
    with_group(async |_, primary, replica| {
        replica.stop(Disk::Current);
        replica.start_again(Start::ReplicaOf(0)).await;
        pause(LINK_MS).await;
        assert!(replica.replicates(primary));
        replica.stop(Disk::Empty);
        replica.start_again(Start::ReplicaOf(0)).await;
        pause(LINK_MS).await;
        assert_eq!(field(replica, "master_link_status"), "down");
        assert_eq!(field(replica, "slave_repl_offset"), "1");
    });
}
