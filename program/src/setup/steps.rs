//! The commands that the operator runs after `setup`. They are those of the manual's pages. Pure.

use std::net::Ipv4Addr;

use config::BackendUrl;

use super::Host;
use super::files::{BALANCER_FOLDER, quoted};
use super::site::Site;
use crate::cli::SetupArgs;

/// What a run has changed.
struct Run<'r> {
    dir: String,
    before: Option<&'r Site>,
    site: &'r Site,
    changed: &'r [String],
}

/// What to do, and its commands.
type Step = (&'static str, Vec<String>);

pub(super) fn text(
    args: &SetupArgs,
    before: Option<&Site>,
    site: &Site,
    changed: &[String],
) -> String {
    let dir = args.dir.to_string_lossy();
    // A leading dash would make an option, and a colon a host for scp.
    let prefix = if dir.starts_with('-') || (dir.contains(':') && args.dir.is_relative()) {
        "./"
    } else {
        ""
    };
    let dir = quoted(&format!("{prefix}{}", dir.trim_end_matches('/')));
    if changed.is_empty() {
        return format!("{dir} is up to date. {dir}/steps.txt has the steps of its last change.\n");
    }
    let run = Run { dir, before, site, changed };
    let mut steps =
        vec![("Let this shell reach the product", vec![format!(". {}/admin.env", run.dir)])];
    if let Some(old) = &args.replace {
        steps.extend(run.replacement(old, &args.hosts));
    }
    steps.extend([run.installation(&args.hosts), run.balancer()]);
    steps.extend(run.keys());
    steps.push(("Check the result", vec!["keyway admin status".to_owned()]));
    let numbered = steps.into_iter().filter(|(_, lines)| !lines.is_empty()).zip(1..);
    let steps = numbered
        .map(|((title, lines), number)| format!("\n# {number}. {title}\n{}\n", lines.join("\n")));
    let head = format!(
        "# {} files in {} are written, for {} machines. Each runs {} servers with up to {} MB.\n",
        changed.len(),
        run.dir,
        site.machines.len(),
        site.ports().count(),
        site.memory >> 20
    );
    head + &String::from_iter(steps)
}

impl Run<'_> {
    fn has_changed(&self, start: &str) -> bool {
        self.changed.iter().any(|path| path.starts_with(start))
    }

    fn replacement(&self, old: &Host, new: &[Host]) -> Vec<Step> {
        let (old_name, mut etcd) = (old.bracketed(), Vec::new());
        let mut proxy = vec![format!("keyway admin proxies remove {old_name}:11080 --force")];
        if let Some(new) = self.site.members().find(|host| new.contains(host)).map(Host::bracketed)
        {
            // A leader of etcd drops a change of the members while it has older entries to apply.
            etcd.push(format!(
                "etcdctl member remove $(etcdctl member list | grep -F //{old_name}:2380 | cut \
                 -d , -f 1) && for try in 1 2 3; do etcdctl member add {new} --peer-urls \
                 https://{new}:2380 && break; done"
            ));
        }
        proxy.retain(|_| !new.contains(old));
        vec![
            (
                "This is for a site that has run; otherwise delete its directory, and begin again.\n# Switch the old machine off for good. If `status` still lists its proxy, remove that",
                proxy,
            ),
            ("When the old machine is off for good, replace its member of etcd", etcd),
        ]
    }

    /// New machines first, because the others need their member of etcd.
    fn installation(&self, new: &[Host]) -> Step {
        let mut hosts =
            Vec::from_iter(self.site.hosts().filter(|it| self.has_changed(&format!("{it}/"))));
        hosts.sort_by_key(|host| !new.contains(host));
        let copy = if hosts.iter().any(|it| it.bracketed().starts_with('[')) {
            "[$host]"
        } else {
            "$host"
        };
        let names = Vec::from_iter(hosts.iter().map(ToString::to_string)).join(" ");
        let line = format!(
            "for host in {names}; do scp -rp {}/$host {copy}: && ssh -t $host sudo $host/install || break; done",
            self.dir
        );
        let title =
            "Install the folders. New machines need the packages of Keyway, the servers and etcd";
        (title, Vec::from_iter((!hosts.is_empty()).then_some(line)))
    }

    fn balancer(&self) -> Step {
        let reload = format!(
            "sudo cp {BALANCER_FOLDER}/* /etc/haproxy/ && sudo systemctl reload-or-restart haproxy"
        );
        let line = |host: &Host| {
            let folder = format!("{}/{BALANCER_FOLDER}", self.dir);
            match host.ip() == Some(Ipv4Addr::LOCALHOST.into()) {
                true => format!(
                    "# Copy {folder} to each machine of the application, and run there: {reload}"
                ),
                false => {
                    format!("scp -rp {folder} {}: && ssh -t {host} '{reload}'", host.bracketed())
                }
            }
        };
        let hosts = self.site.balancers.iter().filter(|_| self.has_changed(BALANCER_FOLDER));
        (
            "Install the settings of HAProxy, which replace its haproxy.cfg",
            hosts.map(line).collect(),
        )
    }

    fn keys(&self) -> Vec<Step> {
        let (dir, site) = (&self.dir, self.site);
        let apply = format!("keyway admin apply {dir}/groups.toml --yes --primaries --wait");
        if let Some(before) = self.before {
            let restart = format!(
                "for host in {}; do keyway admin maintenance $host && ssh -t $host sudo systemctl restart 'keyway-server@*' && keyway admin apply {dir}/groups.toml --yes --wait || break; done",
                Vec::from_iter(site.hosts().map(ToString::to_string)).join(" ")
            );
            let server_options = |site: &Site| (site.memory, site.program, site.fsync);
            let restarts = server_options(before) != server_options(site);
            let has_new_servers = self.changed.iter().any(|path| path.ends_with("/own.key"));
            let applies = restarts || has_new_servers || self.has_changed("groups.toml");
            return vec![
                (
                    "Restart the servers, one machine after the other",
                    Vec::from_iter(restarts.then_some(restart)),
                ),
                ("Give the servers their roles and keys", Vec::from_iter(applies.then_some(apply))),
            ];
        }
        let existing = site.existing.first().and_then(|url| url.parse::<BackendUrl>().ok());
        let trust = if site.has_plain_clients {
            String::new()
        } else {
            format!(", and trust {dir}/ca.crt")
        };
        let clients = format!("# They connect to the URL in {dir}/client.url{trust}.");
        let mut steps = match existing {
            Some(old) => vec![
                (
                    "Serve the keys of the existing server",
                    vec![format!("keyway admin group add {}", quoted(&old.addr))],
                ),
                (
                    "Switch all applications to Keyway, let them run, and check their commands",
                    vec![clients, "keyway admin readiness".to_owned()],
                ),
                ("Move the keys to the new servers", vec![apply]),
            ],
            None => vec![
                ("Create the groups", vec![apply]),
                ("Connect the applications", vec![clients]),
            ],
        };
        if let Some(first) = site.hosts().next().filter(|_| !site.is_cache) {
            let lines = vec![
                "keyway admin durability on".to_owned(),
                format!("ssh -t {first} sudo systemctl start keyway-backup"),
            ];
            steps.push(("Let writes wait for a replica, and take the first backup", lines));
        }
        steps
    }
}
