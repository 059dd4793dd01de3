//! `keyway admin apply`.

#![cfg(test)]

use integration::RedisServer;

use crate::serve::{Machine, count, keys_of};

#[test]
fn the_product_follows_the_file_and_keeps_its_keys() {
    let (servers, machine) = ([(); 4].map(|()| RedisServer::start()), Machine::new(""));
    let _running = machine.serve(&servers[0].addr().to_string());
    let apply = |groups: &[&[usize]], flags: &str| {
        let groups = Vec::from_iter(
            groups
                .iter()
                .map(|it| Vec::from_iter(it.iter().map(|at| servers[*at].addr().to_string()))),
        );
        std::fs::write(machine.dir.path().join("groups.toml"), format!("groups = {groups:?}"))
            .unwrap();
        machine.admin(&format!("apply groups.toml {flags}"))
    };
    let keys = |at: usize| keys_of(&servers[at]);
    let mut client = machine.client();
    count(&mut client, 1);
    // With the verdict `ready`, a script needs no confirmation.
    client.command(&["EVAL", "return redis.call('get', KEYS[1])", "1", "key"]);
    assert!(apply(&[&[0, 1], &[2]], "").unwrap().contains("spread the slots evenly over 2 groups"));
    assert_eq!([1, 2].map(keys), [0, 0]);

    servers[1].client().command(&["SET", "foreign", "1"]);
    let refusal = apply(&[&[0, 1], &[2]], "--yes").unwrap_err();
    let way_on = format!("`keyway admin group add-replica 1 {} --yes`", servers[1].addr());
    assert!(refusal.contains("1 key") && refusal.contains(&way_on), "{refusal}");
    assert_eq!(servers[1].client().text(&["DEL", "foreign"]).trim(), ":1");
    apply(&[&[0, 1], &[2]], "--yes").unwrap();
    assert!((30..70).contains(&keys(2)));
    count(&mut client, 2);

    machine.wait("the replica follows", |it| it["groups"][0]["servers"][1]["lag"].is_u64());
    machine.admin(&format!("promote {}", servers[1].addr())).unwrap();
    assert!(apply(&[&[2], &[0, 1]], "").unwrap().contains("matches"));
    for (groups, reason) in [
        (&[&[0][..], &[1]][..], "two groups of the file"),
        (&[&[0, 0]], "twice"),
        (&[], "at least one"),
    ] {
        assert!(apply(groups, "--yes").unwrap_err().contains(reason));
    }

    // Servers outside the pattern stay, and those that are not there yet are skipped.
    let within = |at: usize| format!("--yes --no-add --within {}", servers[at].addr());
    let before = keys(2);
    apply(&[&[0], &[3]], &within(3)).unwrap();
    let product = machine.wait("the product is read", |_| true);
    assert_eq!(product["groups"][0]["servers"].as_array().unwrap().len(), 2);
    assert_eq!((keys(2), product["groups"][2].is_null()), (before, true));
    apply(&[], &within(0)).unwrap();
    assert_eq!(keys(2), before, "a group stays if only its replica matches");
    apply(&[], &within(2)).unwrap();
    assert_eq!([1, 2].map(keys), [100, 0]);
    apply(&[&[0, 1], &[2]], "--yes").unwrap();

    servers[3].client().command(&["CONFIG", "SET", "replica-priority", "0"]);
    apply(&[&[3, 0]], "--yes").unwrap();
    assert_eq!([2, 3].map(keys), [0, 100]);
    let product = machine.wait("one group is left", |it| it["groups"][1].is_null());
    assert_eq!(product["groups"][0]["servers"].as_array().unwrap().len(), 2);
    assert_eq!(product["groups"][0]["servers"][0]["addr"], servers[0].addr().to_string());
    count(&mut client, 3);
}

#[test]
fn a_replica_moves_to_another_group_and_the_listed_primaries_return() {
    let start = |_| RedisServer::options().option("repl-diskless-sync-delay", "0").start();
    let (servers, machine) = ([0; 6].map(start), Machine::new(""));
    let addr = |at: usize| servers[at].addr().to_string();
    let _running = machine.serve(&addr(0));
    let apply = |groups: &[[usize; 2]], flags: &str| {
        let groups = Vec::from_iter(groups.iter().map(|it| it.map(addr)));
        std::fs::write(machine.dir.path().join("groups.toml"), format!("groups = {groups:?}"))
            .unwrap();
        machine.admin(&format!("apply groups.toml {flags}"))
    };
    let expect = |groups: &[[usize; 2]]| {
        let product = machine.wait("the product is read", |_| true);
        let found = product["groups"].as_array().unwrap().iter().map(|group| {
            assert_eq!(group["servers"].as_array().unwrap().len(), 2);
            [0, 1].map(|at| group["servers"][at]["addr"].as_str().unwrap().to_owned())
        });
        assert_eq!(Vec::from_iter(found), Vec::from_iter(groups.iter().map(|it| it.map(addr))));
    };
    let mut client = machine.client();
    count(&mut client, 1);
    let (two, three) = ([[0, 1], [2, 3]], [[0, 1], [2, 4], [5, 3]]);
    apply(&two, "--yes --wait").unwrap();
    let refusal = apply(&[[0, 3], [2, 1]], "--yes").unwrap_err();
    assert!(refusal.contains("without a replica"), "{refusal}");

    // The server that has to move is a primary.
    machine.admin(&format!("promote {}", addr(3))).unwrap();
    let plan = apply(&three, "").unwrap();
    let steps =
        ["add the replica", "the primary of group 2", "move the replica", "which moves about"];
    assert!(steps.map(|step| plan.find(step).unwrap()).is_sorted(), "{plan}");
    machine.admin(&format!("group replica-reads on --server {}", addr(3))).unwrap();
    apply(&three, "--yes --wait").unwrap();
    expect(&three);
    let product = machine.wait("the product is read", |_| true);
    assert_eq!(product["groups"][2]["servers"][1]["serves_reads"], true);
    count(&mut client, 2);

    machine.admin(&format!("promote {}", addr(1))).unwrap();
    assert!(apply(&three, "").unwrap().contains("matches"));
    // The replica of the removed group is only free at the end.
    let plan = apply(&two, "--primaries").unwrap();
    assert!(
        plan.contains(&format!("group 3 with its servers {}, {}, which have", addr(5), addr(3))),
        "{plan}"
    );
    apply(&two, "--yes --primaries --wait").unwrap();
    expect(&two);
    count(&mut client, 3);
}

#[test]
fn a_refusal_has_the_commands_that_confirm_its_step() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let [first, second, third] = servers.each_ref().map(RedisServer::addr);
    let machine = Machine::new("migration_method = 'migrate'");
    let _running = machine.serve(&first.to_string());
    let mut client = machine.client();
    count(&mut client, 1);
    client.command(&["EVAL", "return 1", "1", "key"]);
    std::fs::write(
        machine.dir.path().join("groups.toml"),
        format!("groups = [['{second}'], ['{third}']]"),
    )
    .unwrap();
    let refusal = machine.admin("apply groups.toml --yes").unwrap_err();
    let commands =
        Vec::from_iter(refusal.split('`').filter_map(|part| part.strip_prefix("keyway admin ")));
    assert_eq!(commands.len(), 2, "{refusal}");
    for command in commands {
        machine.admin(command).unwrap();
    }
    machine.admin("apply groups.toml --yes").unwrap();
    assert_eq!(keys_of(&servers[1]) + keys_of(&servers[2]), 100);
}

mod smoke {
    use super::*;

    #[test]
    fn a_host_stands_for_its_servers_and_should_not_have_all_of_a_group() {
        let start = |host: u8| {
            let options = RedisServer::options().option("repl-diskless-sync-delay", "0");
            let server = options.option("bind", &format!("127.0.0.1 127.0.0.{}", host + 1)).start();
            (format!("127.0.0.{}:{}", host + 1, server.addr().port()), server)
        };
        let (servers, machine) =
            ([1, 2, 2, 1, 2].map(start), Machine::new("backup_scheduled = true"));
        let addr = |at: usize| servers[at].0.as_str();
        let _running = machine.serve(addr(0));
        let apply = |replica: usize| {
            let groups = [[addr(0), addr(1)], [addr(2), addr(replica)]];
            std::fs::write(machine.dir.path().join("groups.toml"), format!("groups = {groups:?}"))
                .unwrap();
            machine.admin("apply groups.toml --yes --wait").unwrap();
            (machine.admin("status").unwrap(), machine.admin("drill 127.0.0.3").unwrap())
        };
        let (status, drill) = apply(4);
        assert!(status.contains("group 2: all its servers are on 127.0.0.3"), "{status}");
        assert!(drill.contains("group 2 would lose its primary, and NO OTHER MACHINE"), "{drill}");
        assert!(status.contains("none has succeeded"), "{status}");
        machine.admin("keys save backup").unwrap();
        assert!(
            machine.admin("maintenance 127.0.0.9").unwrap_err().contains("no group has a server")
        );

        let (status, drill) = apply(3);
        assert!(
            !status.contains("all its servers") && !status.contains("none has succeeded"),
            "{status}"
        );
        assert!(drill.contains(&format!(
            "group 1 would lose a replica, and its keys remain on {}",
            addr(0)
        )));
        assert!(
            machine.admin("maintenance 127.0.0.3").unwrap().contains("all servers of 127.0.0.3")
        );
        let product = machine.wait("the product is read", |_| true);
        for group in [0, 1] {
            let replica = &product["groups"][group]["servers"][1];
            assert_eq!(
                (&replica["addr"], &replica["is_in_maintenance"]),
                (&addr(group + 1).into(), &true.into())
            );
        }
        assert!(
            machine.admin("maintenance 127.0.0.2:*").unwrap_err().contains("do not stop 127.0.0.2")
        );
    }
}
