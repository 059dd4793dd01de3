//! Copies whose snapshot comes from a replica of the source.

use integration::RedisServer;
use integration::moves::keys;
use serde_json::{Value, json};

use crate::slot_copies::{Copying, is_done, run};

/// The stream of a replica begins without SELECT, in the database of the last write before the snapshot.
#[test]
fn writes_after_the_snapshot_of_a_replica_stay_in_their_database() {
    let options = RedisServer::options;
    for options in [options().redis7(), options().redis8(), options().valkey()] {
        let [source, target] = [(); 2].map(|()| options.clone().start());
        // Without a delay, the snapshot would directly follow the first tick, which selects database 0.
        let options = options.option("repl-diskless-sync-delay", "1");
        // The snapshot takes long enough for further writes.
        let replica = options.option("rdb-key-save-delay", "10000").replica_of(&source).start();
        let scene = Copying::start(&source);
        let (mut client, mut written) = (scene.client(), 0);
        run(&mut client, ["SET count untouched", "SELECT 1"]);
        replica.wait_for_writes_of(&source);

        let id = scene.order(&target, "0-1023", json!({}));
        let is_over = |report: &Value| is_done(report) || report["error"].is_string();
        let report = scene.work_until(id, is_over, || {
            written += 1;
            run(&mut client, [format!("SET key:{written} 1"), format!("SET count {written}")]);
        });

        assert!(is_done(&report), "{report}");
        assert_eq!(replica.info("stats", "sync_full").as_deref(), Some("1"));
        assert_eq!(run(&mut client, ["DBSIZE"]), format!(":{}\r\n", written + 1));
        assert_eq!(run(&mut target.client(), ["DBSIZE", "GET count"]), ":1\r\n$9\r\nuntouched\r\n");
        assert_eq!(keys(&source), 0);
    }
}
