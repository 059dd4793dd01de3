//! The copy in S3 of docs/operating/key-backups.md and its way back, with restic and a real S3 server.

mod slow {
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::process::{Child, Command, Stdio};

    use integration::ports::free_port;
    use integration::random::chaos_seed;
    use integration::{DEADLINE, RedisServer, wait_until};
    use tempfile::TempDir;

    use crate::commands::generators;
    use crate::keys::{Plain, Writer, repeat_while};

    fn programs(name: &str) -> PathBuf {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target").join(name).join("bin");
        assert!(folder.exists(), "run `.ci/programs {name}`");
        folder
    }

    struct ObjectStorage {
        process: Child,
        port: u16,
        _dir: TempDir,
    }

    impl ObjectStorage {
        fn start() -> Self {
            let dir = TempDir::new().unwrap();
            let port = free_port();
            let mut command = Command::new(programs("seaweedfs").join("weed"));
            command.args([
                "server",
                "-s3",
                "-ip=127.0.0.1",
                "-ip.bind=127.0.0.1",
                "-master.telemetry=false",
            ]);
            command.args(["-master.volumeSizeLimitMB=64", "-s3.port.iceberg=0"]);
            command.arg(format!("-dir={}", dir.path().display())).arg(format!("-s3.port={port}"));
            for name in ["master.port", "volume.port", "filer.port"] {
                command.arg(format!("-{name}={}", free_port()));
            }
            for name in ["master", "volume", "filer", "s3"] {
                command.arg(format!("-{name}.port.grpc={}", free_port()));
            }
            command.current_dir(dir.path()).envs(ACCESS).stderr(Stdio::null());
            Self { process: command.spawn().unwrap(), port, _dir: dir }
        }

        /// Gives a command the variables of the page.
        fn connect<'c>(&self, command: &'c mut Command) -> &'c mut Command {
            command.envs(ACCESS).env("PATH", programs("restic")).env("RESTIC_PASSWORD", "secret");
            command.env("RESTIC_REPOSITORY", format!("s3:http://127.0.0.1:{}/backups", self.port))
        }

        fn restic(&self, line: &str) -> Result<(), String> {
            let mut command = Command::new(programs("restic").join("restic"));
            let output = self
                .connect(&mut command)
                .args(line.split(' '))
                .arg("--no-cache")
                .output()
                .unwrap();
            if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
        }
    }

    const ACCESS: [(&str, &str); 2] =
        [("AWS_ACCESS_KEY_ID", "keyway"), ("AWS_SECRET_ACCESS_KEY", "only-for-this-test")];

    impl Drop for ObjectStorage {
        fn drop(&mut self) {
            let _ = self.process.kill();
            let _ = self.process.wait();
        }
    }

    #[test]
    fn an_erased_product_returns_from_its_copy_while_workers_reconnect() {
        let storage = ObjectStorage::start();
        let options = RedisServer::options().valkey();
        let lost = Plain::start(3, &options);
        let mut writer =
            Writer::new(&["{large}", "{a}", "{b}"], generators(false, true), chaos_seed());
        let mut client = lost.proxy.client();
        writer.fill(&mut client);
        lost.reply("RPUSH jobs one two");
        let expected = writer.contents(&mut client);
        wait_until("the storage has started", DEADLINE, || storage.restic("init"));
        let mut save = lost.command("keys save all --keep 7");
        let output = storage
            .connect(save.env("KEYWAY_BACKUP_THEN", "restic backup --no-cache"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        drop(lost);

        let product = Plain::start(2, &options);
        let restored = product.dir.path().join("restored");
        storage.restic(&format!("restore latest --target {}", restored.display())).unwrap();
        let found = Command::new("find")
            .arg(&restored)
            .args(["-name", "manifest.json", "-printf", "%h"])
            .output()
            .unwrap();
        let directory = String::from_utf8(found.stdout).unwrap();
        assert!(fs::metadata(&directory).unwrap().is_dir());

        let mut has_begun = false;
        let mut pushed = 0;
        let work = || {
            has_begun |= product.reply("LLEN jobs").starts_with("-LOADING");
            if has_begun && product.reply("RPUSH jobs new").starts_with(':') {
                pushed += 1;
            }
        };
        repeat_while(work, || {
            product.expect(&format!("keys load {directory} --exclusive"), "keys were loaded");
        });
        assert_eq!(product.reply("LLEN jobs"), format!(":{}\r\n", 2 + pushed));
        writer.compare(&mut product.proxy.client(), &expected);
    }
}
