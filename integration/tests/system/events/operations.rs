//! The planned operations. Most of them continue while the next event begins.

use std::ops::Range;
use std::process::Child;
use std::time::{Duration, SystemTime};

use integration::raw_client::encode;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, RawClient, wait_until};
use serde_json::Value;
use tempfile::TempDir;

use super::{REQUEST_TIME, Scene};
use crate::clients::ask;
use crate::judge::Harm;
use crate::round::{OLD_DATABASE, check_old_keys, may_lose_old_keys};

/// They move about half of the old keys and of those of the clients, in both directions.
pub(crate) const NEW_RULES: &str = "old:1*=a own:*=xa";

/// The keys of all clients have the slot of this tag by these rules.
pub(crate) const TAG_OF_NEW_RULES: &str = "xa";

/// The faults that need not know which server is the primary.
const DURING_PROMOTIONS: &str = "primary:freeze|proxy:|dashboard:|link:|machine:";

impl Scene<'_> {
    /// Whether a fault has begun.
    fn has_faults(&self) -> bool {
        self.round.events[0].contains(':')
    }

    /// Runs a command. False if a fault explains its refusal.
    fn order(&self, line: &str) -> bool {
        let mut result = self.site.admin(line);
        let end = Deadline::after(DEADLINE);
        while result.as_ref().is_err_and(|it| it.contains("keys are being saved"))
            && !self.has_faults()
            && end.remaining().is_some()
        {
            let_pass(crate::operator::LOOK_PERIOD);
            result = self.site.admin(line);
        }
        let is_clean = result.as_ref().is_ok_and(|text| !text.contains("its writes are lost"));
        let lacks_keys =
            line.starts_with("promote") && self.round.rows.has("memory=evicting|replica:flush");
        assert!(is_clean || lacks_keys || self.has_faults(), "Y-3: `{line}`: {result:?}");
        result.is_ok()
    }

    /// Returns at the moment of the move at which the next event begins.
    pub(super) fn move_slots(&mut self) {
        let (Range { start, end }, target) = self.moved;
        let to = self.site.servers[self.primaries[target]].addr();
        let method =
            if self.round.rows.has("store=own method=migrate") { " --method migrate" } else { "" };
        let line = format!("slots move --slots {start}-{} --to {to} --yes{method}", end - 1);
        let watched = if self.round.rows.has("at=copy") { target } else { self.owners[start] };
        self.begin_moving(watched, |scene| scene.order(&line));
    }

    pub(super) fn cancel_move(&mut self) {
        self.move_slots();
        // It may have ended.
        let _ = self.site.admin("slots cancel");
    }

    /// Starts an operation, and waits until it changes the old keys of a group, unless the round has `at=start`.
    fn begin_moving(&mut self, watched: usize, start: impl FnOnce(&mut Self) -> bool) {
        let watch = self.round.rows.has("at=copy|at=clean-up").then(|| {
            let mut client = self.site.servers[self.primaries[watched]].client();
            ask(&mut client, &format!("SELECT {OLD_DATABASE}"));
            (ask(&mut client, "DBSIZE"), client)
        });
        if start(self)
            && let Some((before, mut client)) = watch
        {
            let end = Deadline::after(DEADLINE);
            while ask(&mut client, "DBSIZE") == before {
                assert!(end.remaining().is_some(), "Y-3: the move makes no progress");
                self.continue_refused_apply();
                let_pass(Duration::from_millis(5));
            }
        }
    }

    /// Removes a group with `apply`.
    pub(super) fn remove_group(&mut self) {
        let line = self.apply_command(Some(self.owners[self.moved.0.start]));
        self.begin_moving(self.owners[self.moved.0.start], |scene| {
            if scene.round.rows.has("method=migrate compression=off") && !scene.has_faults() {
                // So it is certain that the moves need a confirmation.
                ask(&mut scene.site.proxies[0].client(), "EVAL return(1) 1 probe");
                let refusal =
                    scene.site.admin(&line).expect_err("Y-3: scripts need a confirmation");
                scene.confirm_moves(&refusal).unwrap();
            }
            scene.applying = scene.site.start_admin(&line).ok();
            scene.applying.is_some()
        });
    }

    /// Whether `apply` needs a confirmation depends on earlier rounds, and on the commands that clients have used so far.
    fn continue_refused_apply(&mut self) {
        let has_failed =
            |child: &mut Child| child.try_wait().unwrap().is_some_and(|it| !it.success());
        if let Some(child) = self.applying.take_if(has_failed) {
            let refusal = self.site.finish_admin("apply", child).unwrap_err();
            self.confirm_moves(&refusal).expect("Y-3: `apply` only stops for a confirmation");
            let line = self.apply_command(Some(self.owners[self.moved.0.start]));
            self.applying = self.site.start_admin(&line).ok();
        }
    }

    /// Writes a file with the groups of the site, and returns the command that applies it.
    fn apply_command(&self, without: Option<usize>) -> String {
        let addrs =
            Vec::from_iter(self.site.servers.iter().map(|server| server.addr().to_string()));
        let groups = addrs
            .chunks(self.site.group_size())
            .enumerate()
            .filter(|(group, _)| Some(*group) != without);
        let groups = Vec::from_iter(groups.map(|(_, addrs)| addrs));
        format!(
            "apply {} --yes",
            self.site.write_file("groups.toml", &format!("groups = {groups:?}"))
        )
    }

    /// Runs the moves that a refusal of `apply` names. Only scripts and the step from one group to several need that.
    fn confirm_moves(&self, refusal: &str) -> Result<(), String> {
        let has_one_group = self.site.owners().windows(2).all(|pair| pair[0] == pair[1]);
        if !(self.round.rows.has("method=migrate") || has_one_group)
            || !refusal.contains("admin slots move")
        {
            return Err(refusal.to_owned());
        }
        let mut commands = refusal
            .split('`')
            .filter_map(|part| part.strip_prefix("keyway admin "))
            .filter(|line| line.starts_with("slots move"));
        commands.try_for_each(|line| self.site.admin(line).map(drop))
    }

    fn apply(&self, without: Option<usize>) -> Result<String, String> {
        let line = self.apply_command(without);
        self.site
            .admin(&line)
            .or_else(|refusal| self.confirm_moves(&refusal).and_then(|()| self.site.admin(&line)))
    }

    /// A group whose targets have restarted keeps its old keys (M-7). The operator finds that none is missing, unless a target
    /// had the only copy of some, and follows the refusal.
    fn give_up_kept_keys(&self, refusal: &str) {
        let is_reported = |product: Value| {
            product["details"].as_array().unwrap().iter().any(|it| it["kind"] == "kept_keys")
        };
        let mut commands = refusal.split('`').filter_map(|part| part.strip_prefix("keyway admin "));
        if let Some(line) = commands.find(|line| line.starts_with("group drain"))
            && self.site.status().is_ok_and(is_reported)
        {
            if !may_lose_old_keys(&self.round.rows) {
                check_old_keys(&self.site.rows, self.site.proxies[0].client());
            }
            self.site.admin(line).unwrap();
        }
    }

    /// Repeats an interrupted `apply`, adds the servers again as new ones, and returns to the listed primaries.
    pub(crate) fn restore_group(&mut self) {
        let Some(child) = self.applying.take() else { return };
        let removed = self.owners[self.moved.0.start];
        if let Err(text) = self.site.finish_admin("apply", child) {
            assert!(
                self.round.events.len() > 1 || self.confirm_moves(&text).is_ok(),
                "Y-3: {text}"
            );
            wait_until("Y-4: `apply` can be repeated", DEADLINE, || {
                self.site.settle();
                self.apply(Some(removed)).inspect_err(|refusal| self.give_up_kept_keys(refusal))
            });
        }
        assert!(!self.site.owners().contains(&removed), "Y-3: the removed group has slots");
        for server in self.site.servers.chunks(self.site.group_size()).nth(removed).unwrap() {
            for line in ["REPLICAOF NO ONE", "FLUSHALL"] {
                ask(&mut server.client(), line);
            }
        }
        self.apply(None).expect("Y-3: `apply` adds a group");
        self.site.settle();
        let line = self.apply_command(None) + " --primaries --wait";
        self.site.admin(&line).expect("Y-3: `apply` returns to the listed primaries");
        let is_listed = |server: &usize| server.is_multiple_of(self.site.group_size());
        assert!(self.site.primaries().iter().all(is_listed), "Y-3: a listed primary is a replica");
    }

    /// Returns when keys move, or the command has ended.
    pub(super) fn add_rules(&mut self) {
        let place = if self.round.rows.has("rules=on") {
            format!(" --before {}", crate::site::RULES)
        } else {
            String::new()
        };
        self.placing =
            self.site.start_admin(&format!("placement add {NEW_RULES} --yes{place}")).ok();
        let waits = !self.has_faults();
        let Some(child) = self.placing.as_mut().filter(|_| waits) else { return };
        let reads = || {
            self.primaries.iter().map(|at| self.site.servers[*at].calls("pexpiretime")).sum::<u64>()
        };
        let before = reads();
        wait_until("keys move", DEADLINE, || {
            (reads() > before || child.try_wait().unwrap().is_some()).then_some(()).ok_or(())
        });
    }

    /// Returns to the rules of the site, after it has recovered.
    pub(crate) fn remove_rules(&mut self) {
        if self.round.rows.has("placement")
            && self.site.admin("placement list").unwrap().contains("old:1*")
        {
            wait_until("the rules are removed", DEADLINE, || {
                self.site.admin(&format!("placement remove {NEW_RULES} --yes"))
            });
            self.site.recover();
        }
    }

    /// A primary cannot fork at once while a replica waits for its snapshot.
    pub(super) fn save_changes(&mut self) {
        // Keys that move would wait for this reader, which confirms nothing, if it is the only replica.
        if self.has_faults() || (self.site.rows.has("replicas=0") && self.round.events.len() > 1) {
            return self.save_keys(None);
        }
        let mut replica = self.site.servers[self.primaries[self.owners[0]]].client();
        ask(&mut replica, "CONFIG SET repl-diskless-sync-delay 5");
        // A reader without a port counts as no replica.
        ask(
            &mut replica,
            &format!("REPLCONF capa eof listening-port {}", integration::ports::free_port()),
        );
        replica.send(encode(&["SYNC"]));
        self.save_keys(Some(replica));
    }

    pub(super) fn save_keys(&mut self, replica: Option<RawClient>) {
        let dir = TempDir::new().unwrap();
        let settings = self.site.write_file("dashboard.toml", &self.site.settings());
        let line = format!("keys save {} --config {settings}", dir.path().display());
        let start = SystemTime::now();
        self.saving = self.site.start_admin(&line).ok().map(|child| (child, dir, start, replica));
    }

    /// Returns the directory of the backup, and its start. Only a fault explains a missing one.
    pub(crate) fn finish_backup(&mut self) -> Option<(TempDir, SystemTime)> {
        let (child, dir, start, replica) = self.saving.take()?;
        match self.site.finish_admin("keys save", child) {
            Ok(text) => {
                let must_record = replica.is_some() && self.round.events.len() == 1;
                assert!(text.contains("records changes") || !must_record, "{text}");
                Some((dir, start))
            }
            Err(text) => {
                assert!(self.round.has_fault(), "Y-3: {text}");
                assert_eq!(
                    dir.path().read_dir().unwrap().count(),
                    0,
                    "Y-5: a failed backup has left files"
                );
                None
            }
        }
    }

    pub(super) fn promote(&mut self) {
        let line = format!("promote {}", self.site.servers[self.replica].addr());

        if self.round.rows.has(&format!("at=copy {DURING_PROMOTIONS}"))
            && !self.round.rows.has("servers=upgrading")
        {
            self.other_primary = Some(self.replica);
            self.promoting = self.site.start_admin(&line).ok();
            let_pass(Duration::from_millis(self.random.below(300)));
        } else if self.order(&line) {
            self.other_primary = self.has_faults().then_some(self.primaries[self.group]);
            std::mem::swap(&mut self.primaries[self.group], &mut self.replica);
        }
    }

    /// The replica has no room for the keys, until the operator follows the refusal.
    pub(super) fn refuse_promotion(&mut self) {
        let replica = &self.site.servers[self.replica];
        ask(&mut replica.client(), "CONFIG SET maxmemory 1");
        let refusal = self
            .site
            .admin(&format!("promote {}", replica.addr()))
            .expect_err("Y-3: an unfit replica is not promoted");
        let remedy = refusal.split_once("Send ").and_then(|(_, rest)| rest.split_once(" to it"));
        ask(&mut replica.client(), remedy.unwrap_or_else(|| panic!("Y-4: {refusal}")).0);
        self.promote();
    }

    /// The old primary refuses some commands of the new one, until it is upgraded, too.
    pub(super) fn promote_new_version(&mut self) {
        self.faults_since.get_or_insert_with(SystemTime::now);
        self.harms.push((self.primary(), Harm::Refusing));
        self.promote();
        let_pass(10 * REQUEST_TIME);
    }

    /// Waits for the commands that a fault may have interrupted.
    pub(crate) fn finish_commands(&mut self) {
        if let Some(child) = self.placing.take() {
            self.site.settle();
            let added = self.site.finish_admin("placement add", child);
            assert!(added.is_ok() || self.round.events.len() > 1, "Y-3: {added:?}");
        }
        if let Some(child) = self.promoting.take() {
            let _ = self.site.finish_admin("promote", child);
        }
        if let Some(child) = self.measuring.take() {
            let result = self.site.finish_admin("keys usage", child);
            let is_whole =
                result.as_ref().is_ok_and(|it| it.contains("complete") && !it.contains("estimate"));
            assert!(is_whole || self.round.has_fault(), "Y-3: {result:?}");
        }
    }

    /// Looks at keys as an operator does, and measures them slowly, so that this meets the next event.
    pub(super) fn measure_keys(&mut self) {
        // A dashboard without users does not show the keys of proxies with a password.
        let hot_keys =
            if self.site.password().is_empty() { Ok(r#""keys""#) } else { Err("`users`") };
        for (line, expected) in [("find no-such-key", Ok(r#""primary""#)), ("hotkeys", hot_keys)] {
            let child = self.site.start_admin(&format!("--json {line}"));
            let result = child.and_then(|child| self.site.finish_admin(line, child));
            let is_answered = match (&result, expected) {
                (Ok(text), Ok(part)) | (Err(text), Err(part)) => text.contains(part),
                _ => false,
            };
            assert!(is_answered || self.round.has_fault(), "Y-3: {line}: {result:?}");
        }
        self.measuring = self.site.start_admin("keys usage --keys-per-second 2000").ok();
    }

    pub(super) fn replace_proxy(&mut self) {
        let_pass(REQUEST_TIME);
        self.site.replace_proxy(self.proxy);
    }
}
