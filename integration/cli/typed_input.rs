//! Files, variables and arguments as operators write them.

use std::path::PathBuf;
use std::process::Command;

/// Runs the program, and returns its exit status and all output.
fn run(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keyway"));
    let output = command.env_clear().args(arguments).output().expect("run the program");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

fn write_file(name: &str, content: &[u8]) -> String {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("typed-{name}"));
    std::fs::write(&path, content).expect("write a file");
    path.display().to_string()
}

#[test]
fn files_of_codis_and_of_other_editors_are_valid() {
    let old: &[&str] = &["--topology", "codis1"];
    for (name, flags, content) in [
        ("zero.toml", &[][..], &b"proxy_max_offheap_size = \"0\"\n"[..]),
        ("port.toml", &[], b"proxy_addr = \":24190\"\n"),
        ("codis30.toml", &[], b"session_max_timeout = 600\nsession_max_bufsize = 131072\n"),
        ("units.toml", &[], b"proxy_max_offheap_size = \"2GB\"\nfill_timeout = \"1m30s\"\n"),
        ("fs.toml", &["--dashboard"], b"coordinator_name = \"fs\"\ncoordinator_addr = \"a b\"\n"),
        ("gbk.ini", old, b"# \xc5\xe4\xd6\xc3\nzk=zk1\nproxy_id=p1\naddr=:1\nhttp_addr=:2\n"),
        ("mac.ini", old, b"ZK=zk1\rProxy_ID=p1\rAddr=:1\rHTTP_Addr=:2\r"),
    ] {
        let path = write_file(name, content);
        let result = run(&[&["check", &path], flags].concat());
        let open = |port, setting| {
            format!(
                "warning: {path}: other machines can use 0.0.0.0:{port} without a password: set `{setting}`\n"
            )
        };
        let rest = match name {
            "port.toml" => format!(", with 1 warning\n{}", open(24190, "session_auth")),
            "gbk.ini" | "mac.ini" => {
                format!(", with 2 warnings\n{}{}", open(1, "session_auth"), open(2, "admin_auth"))
            }
            _ => "\n".to_owned(),
        };
        assert_eq!(result, (Some(0), format!("{path}: ok{rest}")));
    }
}

#[test]
fn files_of_other_programs_are_recognized() {
    let twemproxy =
        b"cache:\n  listen: 127.0.0.1:1\n  redis: true\n  servers:\n   - 127.0.0.1:2:1 one\n";
    for (name, content, expected) in [
        ("nutcracker.yml", &twemproxy[..], "twemproxy places keys differently"),
        (
            "predixy.conf",
            b"Name shop\nStandaloneServerPool {\n}\n",
            "predixy places keys differently",
        ),
        ("dashboard.toml", b"coordinator_name = \"fs\"\n", "`keyway check --dashboard`"),
    ] {
        let path = write_file(name, content);
        for (arguments, status) in [(&["check", &path][..], 1), (&["proxy", "--config", &path], 2)]
        {
            let (code, text) = run(arguments);
            assert!(code == Some(status) && text.contains(expected), "{code:?}: {text}");
        }
    }
}

/// Nothing listens on port 1, so the error shows how the address was read.
#[test]
fn arguments_have_the_forms_of_settings() {
    let slots_move = "slots move --slots all --to redis://localhost --batch-bytes 2MiB \
                      --batch-time 0.1s --keys-per-second 10,000 --verify ALL --method codis_sync";
    for line in [
        format!("--proxy http://127.0.0.1:1/ {slots_move}"),
        "--proxy :1 loglevel Warning".to_owned(),
        "--proxy :1 hotkeys --window 5m".to_owned(),
        "--dashboard http://127.0.0.1:1 group add localhost,::1".to_owned(),
        "--dashboard :1 group replica-reads yes".to_owned(),
    ] {
        let arguments: Vec<&str> = ["admin"].into_iter().chain(line.split(' ')).collect();
        let (code, text) = run(&arguments);
        assert!(code == Some(1) && text.contains("127.0.0.1:1"), "{line}: {text}");
    }
}

#[test]
fn a_host_and_a_port_are_not_read_as_two_servers() {
    let (code, text) = run(&["proxy", "localhost", "6380"]);
    assert!(code == Some(2) && text.contains("server 2: `6380` is only a port"), "{text}");
}
