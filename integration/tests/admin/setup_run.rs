//! How `keyway setup --run` asks, stops and continues. A script stands in for `ssh`; `packaging/tests` has real machines.

#![cfg(test)]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use tempfile::TempDir;

/// Notes each task. It fails for the machine that the file `down` names.
const SSH: &str = r#"#!/bin/sh
for last; do :; done
case $last in
    *machine_tasks*) echo "${last#*machine_tasks }" >>"$HOME/tasks"; ! echo "$last" | grep -qsf "$HOME/down" ;;
    *) cat >/dev/null; echo /tmp/folder ;;
esac
"#;

struct Operator(TempDir);

impl Operator {
    /// Of a site whose steps it has run by hand. Nothing listens at its addresses.
    fn new() -> Self {
        let operator = Self(TempDir::new().unwrap());
        operator.write("ssh", SSH);
        fs::set_permissions(operator.0.path().join("ssh"), fs::Permissions::from_mode(0o700))
            .unwrap();
        operator.setup("127.83.0.1 127.83.0.2 127.83.0.3", "").unwrap();
        operator
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }

    fn setup(&self, line: &str, answer: &str) -> Result<String, String> {
        let home = self.0.path();
        self.write("answer", answer);
        let mut command = integration::proxy::command(home);
        command.env("HOME", home).env("PATH", format!("{}:/usr/bin:/bin", home.display()));
        // They must not make each command a new task.
        command
            .env("KEYWAY_SETUP_CLIENT_PASSWORD", "first")
            .env("KEYWAY_SETUP_EXISTING", "127.83.0.9:1");
        command.args(["setup", "site"]).args(line.split_whitespace());
        let output = command.stdin(fs::File::open(home.join("answer")).unwrap()).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    #[track_caller]
    fn check_failure(&self, line: &str, answer: &str, cause: &str) {
        let error = self.setup(line, answer).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn nothing_changes_without_consent() {
    let operator = Operator::new();
    let before = operator.read("site/site.toml");
    operator.check_failure("--renew --run", "y\n", "were only printed");
    operator.check_failure("--renew --run --done", "n\n", "nothing was changed");
    operator.check_failure("--renew --run --done", "", "--no-confirm");
    assert_eq!((operator.read("site/site.toml"), operator.read("tasks")), (before, String::new()));
}

#[test]
fn only_a_machine_that_does_not_answer_counts_as_switched_off() {
    let operator = Operator::new();
    for (error, is_off) in [
        ("ssh: connect to host 127.83.0.2 port 22: No route to host", true),
        ("keeper@127.83.0.2: Permission denied (publickey).", false),
        ("Host key verification failed.", false),
        ("ssh: connect to host 127.83.0.2 port 22: Connection refused", false),
    ] {
        operator.write("ssh", &format!("#!/bin/sh\necho '{error}' >&2\nexit 255\n"));
        let home = operator.0.path();
        let mut command = std::process::Command::new("sh");
        command.arg(home.join("site/on_machine")).args(["127.83.0.2", "leave"]);
        let output = command.env("PATH", format!("{}:/usr/bin:/bin", home.display())).output();
        assert_eq!(output.unwrap().status.success(), is_off, "{error}");
    }
}

#[test]
fn an_upgrade_does_not_continue_with_another_package() {
    let operator = Operator::new();
    for name in ["first.deb", "second.deb"] {
        operator.write(name, &format!("!<arch>\ndebian-binary {name}"));
    }
    let options = "--run --no-health-checks --no-confirm";
    operator.write("down", "127.83.0.2");
    operator.check_failure(
        &format!("--package first.deb --done {options}"),
        "",
        "step 2 has failed",
    );
    operator.check_failure(&format!("--package second.deb {options}"), "", "add --supersede");

    operator.write("tasks", "");
    operator.check_failure(
        &format!("--package second.deb --supersede {options}"),
        "",
        "has failed",
    );
    assert_eq!(operator.read("tasks"), "127.83.0.1 package\n127.83.0.2 package\n");
}

#[test]
fn the_script_of_the_machines_does_not_delete_the_directory_of_the_site() {
    let operator = Operator::new();
    let mut command = std::process::Command::new("sh");
    let output = command.arg(operator.0.path().join("site/machine_tasks")).output().unwrap();
    assert!(String::from_utf8(output.stderr).unwrap().contains("use on_machine"));
    assert!(operator.read("site/ca.key").contains("PRIVATE KEY"));
}

mod smoke {
    use super::*;

    #[test]
    fn a_task_stops_at_a_failure_and_continues_there() {
        let operator = Operator::new();
        let printed = operator.setup("--renew", "").unwrap();
        let renewed = operator.read("site/admin.crt");
        let line = "--renew --run --no-health-checks";
        operator.write("down", "127.83.0.2");
        operator.check_failure(line, "y\n", "step 2 has failed");
        operator.check_failure("--restart --run", "y\n", "are not finished");
        operator.write("down", "");
        // `keyway admin status` finds no dashboard.
        operator.check_failure(line, "y\n", "step 4 has failed");
        let last = operator.setup("--run --no-health-checks --skip --no-confirm", "").unwrap();
        assert!(last.ends_with("The task is finished.\n"), "{last}");

        let tasks = operator.read("tasks");
        let mut executed: Vec<&str> = tasks.lines().collect();
        assert_eq!(executed.remove(1), "127.83.0.2 install");
        let listed = printed.lines().filter_map(|line| line.strip_prefix("site/on_machine "));
        assert_eq!(executed, Vec::from_iter(listed));
        assert_eq!(operator.read("site/admin.crt"), renewed);
    }
}
