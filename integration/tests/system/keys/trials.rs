//! What follows a backup: its copy, its trial restore, and what `status` shows of both.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use integration::random::chaos_seed;
use integration::redis_server::RedisOptions;
use integration::wait::let_pass;
use integration::{AdminClient, RedisServer};

use super::imports::{send, source};
use super::{Plain, Writer};
use crate::commands::generators;

#[test]
fn a_restore_is_proven_for_all_types_on_each_server() {
    let versions = [RedisOptions::redis7, RedisOptions::redis8, RedisOptions::valkey];
    for (from, onto) in [(0, 0), (1, 1), (2, 2), (0, 1), (0, 2)] {
        let product = Plain::start(2, &versions[from](RedisServer::options()));
        let mut writer =
            Writer::new(&["{large}", "{a}", "{b}"], generators(from == 1, from == 2), chaos_seed());
        let mut client = product.proxy.client();
        writer.fill(&mut client);
        (0..100).for_each(|_| writer.write(&mut client));
        product.expect("keys save backup", "were saved");
        product.expect("status", "last proven restore: none");
        let scratch = versions[onto](RedisServer::options()).start();
        let keys = product.keys();
        product.expect(
            &format!("keys check backup --load-into {}", scratch.addr()),
            &format!("and {keys} are equal to the files"),
        );
        product.expect("status", "last proven restore: 2");
    }
}

#[test]
fn a_trial_uses_no_server_of_a_product_and_finds_what_a_server_changes() {
    let product = Plain::start(2, &RedisServer::options().redis7());
    product.reply("RPUSH list a b");
    product.reply("SET text a");
    product.expect("keys save backup", "were saved");
    product.reply("FLUSHALL");
    let check = |server: &RedisServer| format!("keys check backup --load-into {}", server.addr());
    product.refuse(&check(&product.servers[0]), "may belong to a product");
    assert_eq!(product.keys(), 0);

    let small = RedisServer::options().redis7().option("maxmemory", "1mb").start();
    product.refuse(&check(&small), "the restore was not tried");
    product.assert_finding("failed_restore", false);

    // SET is accepted there, and stores nothing.
    let options = RedisServer::options().redis7().option("rename-command", "SET OLDSET");
    let faulty = options.option("rename-command", "TOUCH SET").start();
    product.refuse(&check(&faulty), "the key `text` of database 0 (1 in all)");
    product.assert_finding("failed_restore", true);
    product.refuse(&check(&faulty), "has keys");

    product.reply("SET later 1");
    let output = product
        .command("keys save later --weekly-restore")
        .env("PATH", std::env::var_os("PATH").unwrap())
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("the restore is proven"),
        "{output:?}"
    );
    product.assert_finding("failed_restore", false);
    let metrics = AdminClient::anonymous(product.dashboard.addr()).get("/metrics").text();
    assert!(metrics.contains("\nkeyway_product_restore_age_seconds "));
}

#[test]
fn a_trial_that_compares_no_key_proves_nothing() {
    let product = Plain::start(1, &RedisServer::options().redis7());
    product.reply("SET session a EX 55");
    product.expect("keys save backup", "about 1 keys");
    let scratch = RedisServer::options().redis7().start();
    let check = format!("keys check backup --load-into {}", scratch.addr());
    product.refuse(&check, "no key could be compared");
    product.expect("status", "last proven restore: none");
}

#[test]
fn only_a_successful_command_records_a_backup_and_deletes_older_ones() {
    let product = Plain::start(1, &source().redis7());
    send(&product.servers[0], "DEBUG POPULATE 7");
    let script = product.dir.path().join("copy");
    fs::write(
        &script,
        "#!/bin/sh\necho copying; [ -e works ] && /bin/cp \"$1/manifest.json\" copied\n",
    )
    .unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).unwrap();
    // A shell would run `b`.
    let save = "keys save a;b --keep 1 --then ./copy";
    let backups = || product.dir.path().join("a;b").read_dir().unwrap().count();

    product.refuse(save, "`./copy` has failed");
    assert!(product.dashboard.product().unwrap()["last_backup"].is_null());
    product.expect("status", "the last backup of the keys has failed");

    fs::write(product.dir.path().join("works"), "").unwrap();
    assert_eq!(backups(), 1);
    // Names have whole seconds.
    let_pass(Duration::from_secs(1));
    product.expect(save, "were saved");
    assert!(product.dir.path().join("copied").exists());
    assert_eq!(backups(), 1);
    product.expect("status", "7 keys in 0.0 MB, with a copy");
    let metrics = AdminClient::anonymous(product.dashboard.addr()).get("/metrics").text();
    assert!(metrics.contains("\nkeyway_product_backup_keys 7\n"), "{metrics}");
}

/// They need namespaces.
mod slow {
    use super::*;

    #[test]
    fn a_backup_that_would_fill_its_disk_does_not_begin() {
        let product = Plain::start(1, &source().redis7());
        send(&product.servers[0], "DEBUG POPULATE 1 key 9000000");
        // The file system of 1 MB only exists for this command.
        let inner = product.command("keys save small/backup");
        fs::create_dir(product.dir.path().join("small")).unwrap();
        let output = std::process::Command::new("unshare")
            .args([
                "--mount",
                "--map-root-user",
                "sh",
                "-c",
                "mount -t tmpfs -o size=1m none small && exec \"$@\"",
                "sh",
            ])
            .arg(inner.get_program())
            .args(inner.get_args())
            .current_dir(product.dir.path())
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("is too full"), "{output:?}");
        assert_eq!(product.servers[0].info("stats", "sync_full").unwrap(), "0");
        product.assert_finding("failed_backup", true);
    }
}
