//! One file with a Redis service and a TCP service for MariaDB, with its own client and its check.

#![cfg(test)]

use std::io::Write as _;
use std::process::{Command, Stdio};

use integration::ports::free_port;
use integration::process::Process;
use integration::wait::{DEADLINE, wait_until};
use integration::{RawClient, RedisServer};
use serde_json::json;
use tempfile::TempDir;

use super::{Keyway, Machine, REFUSING, UNHEALTHY, checked, port, service};
use crate::service_discovery::local;

const INSTALL: &str = "get it with: sudo apt-get install mariadb-server-core mariadb-client-core";

/// A server with the user `probe`, which has no password.
struct MariaDb {
    process: Process,
    port: u16,
    dir: TempDir,
}

impl MariaDb {
    fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let mut install = Command::new("mariadb-install-db");
        install.args(["--no-defaults", "--skip-test-db", "--force", "--innodb-log-file-size=4M"]);
        let output = install
            .arg(format!("--datadir={}/data", dir.path().display()))
            .output()
            .expect(INSTALL);
        assert!(output.status.success(), "{output:?}");
        std::fs::write(dir.path().join("init.sql"), "CREATE USER IF NOT EXISTS probe;\n").unwrap();
        let port = free_port();
        Self { process: Self::launch(&dir, port), port, dir }
    }

    fn launch(dir: &TempDir, port: u16) -> Process {
        let mut command = Command::new("/usr/sbin/mariadbd");
        command.args([
            "--no-defaults",
            "--user=root",
            "--bind-address=127.0.0.1",
            "--skip-name-resolve",
        ]);
        command.args(["--innodb-log-file-size=4M", &format!("--port={port}")]);
        for (option, name) in [("datadir", "data"), ("socket", "socket"), ("init-file", "init.sql")]
        {
            command.arg(format!("--{option}={}", dir.path().join(name).display()));
        }
        let process = Process::spawn("mariadbd", command.stderr(Stdio::null())).expect(INSTALL);
        wait_until("MariaDB answers", DEADLINE, || {
            query(port, "SELECT 1").map_or(Err(()), |_| Ok(()))
        });
        process
    }

    fn restart(&mut self) {
        self.process = Self::launch(&self.dir, self.port);
    }
}

fn client(port: u16) -> Command {
    let mut command = Command::new("mariadb");
    command.args(["--no-defaults", "--host=127.0.0.1", "--user=probe", "--skip-column-names"]);
    command.args(["--skip-reconnect", &format!("--port={port}")]);
    command
}

fn query(port: u16, sql: &str) -> Option<String> {
    let output = client(port).args(["--execute", sql]).output().expect(INSTALL);
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

mod slow {
    use super::*;

    #[test]
    fn a_whole_file_runs_with_redis_and_mariadb() {
        let (machine, redis) = (Machine::new(), RedisServer::start());
        let (mut main, backup) = (MariaDb::start(), MariaDb::start());
        let (for_sql, for_redis) = (free_port(), free_port());
        let check = |user: &str| checked("mysql_checker", &json!({"username": user}));
        let mut database = service("sql", for_sql, &[main.port, backup.port], &check("probe"));
        database["endpoints"][1]["type"] = json!("BACKUP");
        let cache = service("cache", for_redis, &[port(&redis)], &json!({"protocol": "Redis"}));
        let old = machine.start(&[database.clone(), cache.clone()]);
        machine.wait_for_health("sql", backup.port, true);
        let mut counter = RawClient::connect(local(for_redis));
        assert_eq!(counter.text(&["INCR", "a"]), ":1\r\n");
        assert_eq!(query(for_sql, "SELECT @@port"), Some(main.port.to_string()));
        assert_eq!(query(for_sql, "SELECT REPEAT('x', 10000000)").unwrap().len(), 10_000_000);

        main.process.kill();
        machine.wait_for_health("sql", main.port, false);
        assert_eq!(query(for_sql, "SELECT @@port"), Some(backup.port.to_string()));
        main.restart();
        machine.wait_for_health("sql", main.port, true);
        assert_eq!(query(for_sql, "SELECT @@port"), Some(main.port.to_string()));
        let aborted = query(backup.port, "SHOW GLOBAL STATUS LIKE 'Aborted%'").unwrap();
        assert_eq!(aborted, "Aborted_clients\t0\nAborted_connects\t0\nAborted_connects_preauth\t0");

        // A session outlasts the hot restart, after which a third service has a check that fails.
        machine.wait_for_metric("sql.upstream.cx_active: 0");
        let mut session =
            client(for_sql).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        machine.wait_for_metric("sql.upstream.cx_active: 1");
        let denied = service("denied", free_port(), &[main.port], &check("nobody"));
        let file = json!({"static_services": [database, cache, denied]});
        let new = Keyway::start(machine.command(file).arg("--replace"));
        new.log.wait_for("Access denied for user");
        assert_eq!(counter.text(&["INCR", "a"]), ":2\r\n");
        session.stdin.take().unwrap().write_all(b"SELECT 'outlasted';").unwrap();
        let output = session.wait_with_output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("outlasted"), "{output:?}");
        old.expect_success(&[UNHEALTHY, REFUSING]);
        new.terminate(&[UNHEALTHY]);
    }
}
