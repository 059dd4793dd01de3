//! The applications of `integration/frameworks/`: a sender, and a worker if there are jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::process::Process;
use crate::programs::{node_in, python_in};
use crate::wait::{DEADLINE, wait_until};

/// The programs that have a worker. A name without an extension is a part of `node_apps.mjs`.
pub const JOB_QUEUES: [&str; 12] = [
    "arq_jobs.py",
    "bee",
    "bull",
    "bullmq",
    "celery_jobs.py",
    "dramatiq_jobs.py",
    "flows",
    "huey_jobs.py",
    "laravel_jobs.php",
    "rq_jobs.py",
    "saq_jobs.py",
    "sidekiq_jobs.rb",
];

/// The programs that only have a sender.
pub const OTHER_FRAMEWORKS: [&str; 10] = [
    "bottleneck",
    "django_cache.py",
    "limiter",
    "limits_counts.py",
    "named_locks.py",
    "redlock",
    "sessions",
    "sessions.php",
    "socketio",
    "symfony_cache.php",
];

/// More than the ids that one sender uses.
pub const IDS_PER_SENDER: usize = 100_000;

/// The jobs that prove progress. Some frameworks treat each fifth one differently.
const PROGRESS_JOBS: usize = 6;

/// A process of an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// It sends jobs, and ends with its first error.
    Sender,
    /// It runs them.
    Worker,
}

/// A running application. Its processes end when it is dropped.
#[derive(Debug)]
pub struct Application {
    name: &'static str,
    server: SocketAddr,
    processes: BTreeMap<Role, Process>,
    dir: TempDir,
    /// The id of its first job. Earlier ones belong to a run that has failed.
    first: usize,
    /// The first id of its current sender.
    first_of_sender: usize,
}

fn command(name: &str) -> Command {
    let path = format!("{}/frameworks/{name}", env!("CARGO_MANIFEST_DIR"));
    let (mut command, argument) = match name.split_once('.') {
        Some((_, "py")) => return python_in("frameworks", name),
        Some((_, "rb")) => (Command::new("ruby"), &*path),
        Some((_, interpreter)) => (Command::new(interpreter), &*path),
        None => (node_in("frameworks", "node_apps.mjs"), name),
    };
    command.arg(argument);
    command
}

impl Application {
    /// Starts a program, whose jobs begin with the id `first`.
    ///
    /// # Panics
    /// When the program is unknown or not installed. The other functions panic when a wait ends without success.
    #[must_use]
    pub fn start(name: &'static str, server: SocketAddr, first: usize) -> Self {
        let has_worker = JOB_QUEUES.contains(&name);
        assert!(has_worker || OTHER_FRAMEWORKS.contains(&name), "there is no program `{name}`");
        let dir = TempDir::new().expect("make a folder");
        fs::write(dir.path().join("output"), format!("the output of {name}:\n")).expect("write");
        let processes = BTreeMap::new();
        let mut application = Self { name, server, processes, dir, first, first_of_sender: first };
        application.spawn(Role::Sender);
        if has_worker {
            application.spawn(Role::Worker);
        }
        application
    }

    fn spawn(&mut self, role: Role) {
        let output = || {
            File::options().append(true).open(self.dir.path().join("output")).expect("open a file")
        };
        let mut command = command(self.name);
        command
            .arg(if role == Role::Sender { "send" } else { "work" })
            .env("HOST", self.server.ip().to_string())
            .env("PORT", self.server.port().to_string())
            .env("FIRST", self.first_of_sender.to_string())
            .current_dir(self.dir.path())
            .stdout(output())
            .stderr(output())
            .process_group(0);
        self.processes.insert(role, Process::spawn(self.name, &mut command).expect("start"));
    }

    /// The name of its program.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// What its processes have printed.
    #[must_use]
    pub fn output(&self) -> String {
        fs::read_to_string(self.dir.path().join("output")).unwrap_or_default()
    }

    /// The ids of the complete lines of one kind, each with the rest of its line.
    fn events(&self, kind: &str) -> BTreeSet<(usize, String)> {
        let text = fs::read_to_string(self.dir.path().join("events")).unwrap_or_default();
        let parse = |line: &str| {
            let line = line.strip_prefix(kind)?.strip_suffix('\n')?.trim_start();
            let (id, data) = line.split_once(' ').unwrap_or((line, ""));
            let id = id.parse().unwrap_or_else(|_| panic!("an event has no id: {line}"));
            (id >= self.first).then(|| (id, data.to_owned()))
        };
        text.split_inclusive('\n').filter_map(parse).collect()
    }

    /// The accepted jobs that have not run with their data.
    #[must_use]
    pub fn missing_jobs(&self) -> Vec<usize> {
        let sent = self.events("sent");
        let done = self.events("done");
        let ids = sent.into_iter().map(|(id, _)| id);
        ids.filter(|id| !done.contains(&(*id, format!("data-{id}")))).collect()
    }

    /// The number of accepted jobs.
    #[must_use]
    pub fn sent_jobs(&self) -> usize {
        self.events("sent").len()
    }

    /// The number of jobs that have run.
    #[must_use]
    pub fn done_jobs(&self) -> usize {
        self.events("done").len()
    }

    /// Whether it has begun to work, by some jobs that have run.
    #[must_use]
    pub fn has_progress(&self) -> bool {
        self.done_jobs() > PROGRESS_JOBS
    }

    /// The processes that have ended.
    pub fn ended(&mut self) -> BTreeSet<Role> {
        let processes = self.processes.iter_mut();
        processes.filter_map(|(role, process)| process.exit_status().map(|_| *role)).collect()
    }

    /// Waits until some more jobs were sent and have run, or a process has ended. Returns the processes that have.
    pub fn wait_for_progress_or_end(&mut self) -> BTreeSet<Role> {
        let next = self.events("sent").last().map_or(0, |(id, _)| id + 1);
        let goal = next.max(self.first_of_sender) + PROGRESS_JOBS;
        wait_until("jobs run", 2 * DEADLINE, || {
            let ended = self.ended();
            let has_progress = self.events("done").last().is_some_and(|(id, _)| *id >= goal);
            if has_progress || !ended.is_empty() { Ok(ended) } else { Err(self.output()) }
        })
    }

    /// Waits until some more jobs were sent and have run.
    ///
    /// # Panics
    /// When a process has ended.
    pub fn wait_for_progress(&mut self) {
        let ended = self.wait_for_progress_or_end();
        assert!(ended.is_empty(), "{ended:?} has ended; {}", self.output());
    }

    /// Starts a process again that has ended. A sender continues with other ids.
    pub fn restart(&mut self, role: Role) {
        if role == Role::Sender {
            self.first_of_sender += IDS_PER_SENDER;
        }
        self.spawn(role);
    }

    /// Suspends or continues the sender, which keeps its connections.
    pub fn set_idle(&mut self, is_idle: bool) {
        match self.processes.get_mut(&Role::Sender) {
            Some(sender) if is_idle => sender.freeze(),
            Some(sender) => sender.signal(Signal::CONT),
            None => {}
        }
    }

    /// Lets the sender end.
    ///
    /// # Panics
    /// When it fails.
    pub fn stop_sender(&mut self) {
        fs::write(self.dir.path().join("stop"), "").expect("create a file");
        let sender = self.processes.get_mut(&Role::Sender).expect("a sender");
        assert!(sender.wait_exit(DEADLINE).success(), "{}", self.output());
    }
}

impl Drop for Application {
    /// Some workers have child processes.
    fn drop(&mut self) {
        for process in self.processes.values_mut() {
            let group = process.id().try_into().ok().and_then(Pid::from_raw);
            if let Some(group) = group.filter(|_| process.exit_status().is_none()) {
                let _ = kill_process_group(group, Signal::KILL);
            }
        }
    }
}
