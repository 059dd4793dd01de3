//! All files of a site, from the templates. Pure.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::Result;
use net::replica_buffer::ReplicaBufferLimit;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::site::{Fsync, Machine, Program, Site};
use super::{Host, restic};

/// The content of each file, by its path in the directory.
pub(super) type Files = BTreeMap<String, String>;

/// When the first and the second machine save the keys. The other machines take no backups.
const BACKUP_TIMES: [&str; 2] = ["03:00", "05:00"];

/// For the unit of a cache's server.
const WITHOUT_SNAPSHOT: &str = "# A synchronization may have left a snapshot, whose keys are \
    outdated.\nExecStartPre=rm -f dump.rdb\n";

/// For the unit of a server that is not a cache.
const PARKED_START: &str = "\
# So does a primary with an append-only file. It would delete its expired keys, which hides whether the file has lost its end.
ExecStartPre=sh -c '[ ! -e appendonlydir ] && [ ! -e appendonly.aof ] || echo replicaof 127.0.0.1 0 >role.conf'
";

/// For the unit of a server, while its password changes.
const SECOND_PASSWORD: &str = "\
# The password is changing, so two are valid.
ExecStartPre=sh -c 'echo \"user default on >$$REDISCLI_AUTH >$$SECOND_PASSWORD ~* &* +@all\" >>role.conf'
";

/// For `server.conf`.
const FSYNC_ALWAYS: &str = "\
# A power failure loses no acknowledged write. With other values of these three settings, a server can reply before its fsync.
appendfsync always
no-appendfsync-on-rewrite no
io-threads 1
";

/// For `keyway.toml`, unless the site is a cache. The hold must stay below the `tcp-ut` of the load balancer.
const PATIENT_FAILOVER: &str = "\
# Requests wait for the failover of a lost machine. Other failures look like the restart of one Redis.
failover_hold = \"12s\"
server_failures = \"disconnect\"
";

/// For `server.conf`.
const QUICK_CRASH: &str = "\
# After a crash, the test of the memory would keep the port open for seconds, and delay the failover.
crash-memcheck-enabled no
";

/// For `server.conf`. The default is as long as `failover_after`.
const EARLY_BUSY: &str = "\
# A server is silent until a script has run for this time. After 5 seconds of silence, it would be replaced.
lua-time-limit 3000
";

/// For `server.conf`. Three proxies have up to 10,000 clients each.
const MANY_CLIENTS: &str = "\
# Each client of a proxy may need a connection of its own, for a blocking command or a transaction.
maxclients 60000
";

/// For `etcd.yml`. The file has no documented name for this setting, but etcd reads all fields of its configuration by their names in Go.
const ANY_SOURCE: &str = "\
# A member with several addresses may connect from one that its certificate does not have. The authority is still checked.
PeerTLSInfo: { SkipClientSANVerify: true }
";

const RESERVED_IN_URL: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The folder for the load balancer. No host can have this name.
pub(super) const BALANCER_FOLDER: &str = "load_balancer";

/// The script through which the steps reach the machines. No host can have this name.
pub(super) const SSH_SCRIPT: &str = "on_machine";

macro_rules! template {
    ($name:literal) => {
        include_str!(concat!("templates/", $name))
    };
}

/// The values of the placeholders.
#[derive(Clone)]
struct Values(BTreeMap<&'static str, String>);

impl Values {
    fn with(&self, more: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        Self(self.0.clone().into_iter().chain(more).collect())
    }

    /// Replaces each `@NAME@`, but none in a value.
    fn fill(&self, template: &str) -> String {
        let mut text = String::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('@') {
            let found = after
                .split_once('@')
                .and_then(|(name, after_name)| Some((self.0.get(name)?, after_name)));
            let (value, next) = found.map_or(("@", after), |(value, next)| (value, next));
            text.extend([before, value]);
            rest = next;
        }
        text + rest
    }
}

/// Quotes `text` if necessary, so that a shell reads it as one word.
pub(super) fn quoted(text: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "/._-:".contains(character);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    toml::Value::from(Vec::from_iter(items)).to_string()
}

/// Generates all files of a site. `root` is the absolute path of its directory.
pub(super) fn of(site: &Site, root: &str) -> Result<Files> {
    let members =
        |form: fn(&str) -> String| site.members().map(move |host| form(&host.bracketed()));
    let joined = |form| Vec::from_iter(members(form)).join(",");
    let server = if site.program == Program::Valkey { "valkey" } else { "redis" };
    let values = Values(BTreeMap::from([
        ("NAME", site.name.clone()),
        ("SERVER", server.to_owned()),
        ("MEMORY", site.memory.to_string()),
        ("SERVER_PASSWORD", site.server_password.clone()),
        ("CLIENT_PASSWORD", toml::Value::from(site.client_password.as_str()).to_string()),
        ("TLS_FOR_CLIENTS", if site.has_plain_clients { "" } else { "\"clients\", " }.to_owned()),
        ("ADMIN_PASSWORD", site.admin_password.clone()),
        ("DASHBOARDS", joined(|host| format!("{host}:18080"))),
        ("ETCD", list(members(|host| format!("{host}:2379")))),
        ("ETCD_URLS", joined(|host| format!("https://{host}:2379"))),
        ("ETCD_PEERS", joined(|host| format!("{host}=https://{host}:2380"))),
        ("ETCD_STATE", if site.has_replaced_member { "existing" } else { "new" }.to_owned()),
    ]));
    let with_paths = |quote: fn(&str) -> String| {
        let paths = [
            ("CONFIG", "admin.toml"),
            ("AUTHORITY", "ca.crt"),
            ("CERTIFICATE", "admin.crt"),
            ("KEY", "admin.key"),
        ];
        values.with(paths.map(|(name, file)| (name, quote(&format!("{root}/{file}")))))
    };
    let admin =
        with_paths(|path| toml::Value::from(path).to_string()).fill(template!("admin.toml"));
    let mut groups = "# For `keyway admin apply`.\ngroups = [\n".to_owned();
    site.groups().into_iter().try_for_each(|group| writeln!(groups, "    {},", list(group)))?;
    let mut files = Files::from([
        (SSH_SCRIPT.to_owned(), template!("on_machine").to_owned()),
        ("machine_tasks".to_owned(), values.fill(template!("machine_tasks"))),
        ("prometheus.yml".to_owned(), prometheus(site, &values)),
        ("ca.crt".to_owned(), site.trusted_authorities()),
        ("admin.crt".to_owned(), site.operator.certificate.clone()),
        ("admin.key".to_owned(), site.operator.key.clone()),
        ("admin.toml".to_owned(), admin + &logins(site)),
        ("admin.env".to_owned(), with_paths(quoted).fill(template!("admin.env"))),
        ("groups.toml".to_owned(), groups + "]\n"),
        ("client.url".to_owned(), client_url(site)),
        (format!("{BALANCER_FOLDER}/haproxy.cfg"), balancer(site, &values)?),
        (format!("{BALANCER_FOLDER}/keyway-ca.crt"), site.trusted_authorities()),
    ]);
    for (place, machine) in site.machines.iter().enumerate() {
        let backup_time = if site.is_cache { None } else { BACKUP_TIMES.get(place).copied() };
        let own = of_machine(site, machine, backup_time, &values).into_iter();
        files.extend(own.map(|(path, text)| (format!("{}/{path}", machine.host), text)));
    }
    Ok(files)
}

fn logins(site: &Site) -> String {
    if site.existing.is_empty() {
        String::new()
    } else {
        format!("server_logins = {}\n", list(site.existing.clone()))
    }
}

fn client_url(site: &Site) -> String {
    let host = site.balancers.first().map(Host::bracketed).unwrap_or_default();
    let scheme = if site.has_plain_clients { "redis" } else { "rediss" };
    let announced = site.announced().and_then(|new| new.client_password.as_ref());
    let password = announced.unwrap_or(&site.client_password);
    if password.is_empty() {
        return format!("{scheme}://{host}:6379\n");
    }
    let password = utf8_percent_encode(password, RESERVED_IN_URL);
    format!("{scheme}://default:{password}@{host}:6379\n")
}

fn prometheus(site: &Site, values: &Values) -> String {
    let announced = site.announced();
    let login = if site.read_token.is_empty() {
        let password = announced.and_then(|new| new.admin_password.as_ref());
        format!(
            "# This password may change the product. Set `admin_read_token` on all machines, and \
             `setup` uses that instead.\n    \
             basic_auth: {{ username: admin, password: \"{}\" }}",
            password.unwrap_or(&site.admin_password)
        )
    } else {
        let token = announced.and_then(|new| new.read_token.as_ref());
        format!("authorization: {{ credentials: \"{}\" }}", token.unwrap_or(&site.read_token))
    };
    let targets = |port| list(site.hosts().map(|host| format!("{}:{port}", host.bracketed())));
    let own = [("LOGIN", login), ("PROXIES", targets(11080)), ("ALL_DASHBOARDS", targets(18080))];
    values.with(own).fill(template!("prometheus.yml"))
}

/// For `keyway.toml`: the token of Prometheus, and the secrets that are valid beside the current ones.
fn further_secrets(site: &Site) -> String {
    let mut secrets = Vec::new();
    if !site.read_token.is_empty() {
        secrets.push(("admin_read_token", Some(&site.read_token)));
    }
    if let Some(rotation) = site.second_secrets() {
        secrets.extend([
            ("second_server_password", rotation.server_password.as_ref()),
            ("second_client_password", rotation.client_password.as_ref()),
            ("second_admin_password", rotation.admin_password.as_ref()),
            ("second_read_token", rotation.read_token.as_ref()),
        ]);
    }
    let line = |(name, secret): (&str, Option<&String>)| {
        Some(format!("{name} = {}\n", toml::Value::from(secret?.as_str())))
    };
    secrets.into_iter().filter_map(line).collect()
}

fn balancer(site: &Site, values: &Values) -> Result<String> {
    // A name, or one of several addresses, may belong to another machine, where HAProxy could not
    // bind it. It then listens on all addresses.
    let bound = match &site.balancers[..] {
        [only] => only.listening().bracketed(),
        _ => "*".to_owned(),
    };
    let mut text = values.with([("BALANCER", bound)]).fill(template!("haproxy.cfg"));
    for (place, host) in site.hosts().enumerate() {
        // By default, HAProxy does not start if the name of one machine has gone with that machine.
        let lookup = if host.ip().is_none() { " init-addr libc,none" } else { "" };
        let addr = host.bracketed();
        // HAProxy 2.6 ignores `tcp-ut` in the line `default-server`, so each server repeats it.
        writeln!(text, "    server machine{} {addr}:19000 tcp-ut 15s{lookup}", place + 1)?;
    }
    Ok(text)
}

/// For `server.conf`. The default limits end the snapshot of a large server after a few seconds of writes.
fn replica_buffer(memory: u64) -> String {
    let megabytes = (memory / 4).max(ReplicaBufferLimit::default().hard) >> 20;
    format!(
        "# The changes that wait while a replica, a move or a backup receives a snapshot.\n\
         client-output-buffer-limit replica {megabytes}mb 0 0\n"
    )
}

fn keyway_settings(site: &Site, host: &Host, values: &Values) -> String {
    let mut settings = values.fill(template!("keyway.toml")) + &further_secrets(site);
    settings += if site.is_cache { "failover_hold = 0\n" } else { "backup_scheduled = true\n" };
    settings += &logins(site);
    if site.has_failover_settings() && !site.is_cache {
        settings += PATIENT_FAILOVER;
    }
    if site.has_failover_settings()
        && let Some(balancer) = site.balancers.first()
    {
        settings.extend(["client_addr = \"", &balancer.bracketed(), ":6379\"\n"]);
    }
    if host.ip().is_none() {
        settings += "proxy_addr = \"0.0.0.0:19000\"\n\
                     admin_addr = \"0.0.0.0:11080\"\n\
                     dashboard_listen = \"0.0.0.0:18080\"\n";
    }
    settings
}

fn server_settings(site: &Site, values: &Values) -> String {
    let mut settings = values.fill(template!("server.conf"));
    settings += if site.is_cache {
        "appendonly no\nrdb-del-sync-files yes\nmaxmemory-policy allkeys-lru\n"
    } else {
        "appendonly yes\nmaxmemory-policy noeviction\n"
    };
    settings += match site.fsync {
        Some(Fsync::Always) => FSYNC_ALWAYS,
        Some(Fsync::Everysec) => "appendfsync everysec\n",
        None => "",
    };
    if site.has_failover_settings() {
        settings += QUICK_CRASH;
        settings += EARLY_BUSY;
        settings += MANY_CLIENTS;
        settings += &replica_buffer(site.memory);
    }
    settings
}

fn of_machine(
    site: &Site,
    Machine { host, identity }: &Machine,
    backup_time: Option<&str>,
    values: &Values,
) -> Vec<(&'static str, String)> {
    let has_etcd = site.has_member(host);
    let mut local =
        Vec::from_iter(site.ports().map(|port| format!("keyway-server@{port}.service")));
    local.extend(has_etcd.then(|| "keyway-etcd.service".to_owned()));
    let local = local.join(" ");
    let timer = if backup_time.is_some() { " keyway-backup.timer" } else { "" };
    let etcd = if has_etcd { " etcd" } else { "" };
    let restic_variables = if backup_time.is_some() { site.restic.as_ref() } else { None };
    let restic = if restic_variables.is_some() { " restic" } else { "" };
    let mut before_start = if site.is_cache { WITHOUT_SNAPSHOT } else { PARKED_START }.to_owned();
    let mut variables = values.fill(template!("server.env"));
    if let Some(second) = site.second_secrets().and_then(|other| other.server_password.as_ref()) {
        before_start += SECOND_PASSWORD;
        variables.extend(["SECOND_PASSWORD=", second, "\n"]);
    }
    let values = values.with([
        ("HOST", host.bracketed()),
        ("BARE_HOST", host.to_string()),
        ("LISTEN", host.listening().bracketed()),
        ("BIND", host.listening().to_string()),
        ("UNITS", format!("{local} keyway-serve.service{timer}")),
        ("LOCAL_UNITS", local),
        ("PROGRAMS", values.fill("keyway @SERVER@-server @SERVER@-cli") + etcd + restic),
        ("BEFORE_START", before_start),
        ("BACKUP_TIME", backup_time.unwrap_or_default().to_owned()),
    ]);
    let mut templates = vec![
        ("install", template!("install")),
        ("etc/sysctl.d/60-keyway.conf", template!("sysctl.conf")),
        ("etc/systemd/system/keyway-server@.service", template!("keyway-server@.service")),
        ("etc/systemd/system/keyway-serve.service.d/setup.conf", template!("keyway-serve.conf")),
        ("etc/systemd/system/keyway-backup.service.d/setup.conf", template!("keyway-backup.conf")),
    ];
    if has_etcd {
        templates
            .push(("etc/systemd/system/keyway-etcd.service", template!("keyway-etcd.service")));
    }
    let timer = "etc/systemd/system/keyway-backup.timer.d/setup.conf";
    templates.extend(backup_time.map(|_| (timer, template!("keyway-backup-timer.conf"))));
    let mut others = vec![
        ("etc/keyway/keyway.toml", keyway_settings(site, host, &values)),
        ("etc/keyway/server.conf", server_settings(site, &values)),
        ("etc/keyway/server.env", variables),
        ("etc/keyway/ca.crt", site.trusted_authorities()),
        ("etc/keyway/own.crt", identity.certificate.clone()),
        ("etc/keyway/own.key", identity.key.clone()),
    ];
    if has_etcd {
        let further = if site.has_failover_settings() { ANY_SOURCE } else { "" };
        others.push(("etc/keyway/etcd.yml", values.fill(template!("etcd.yml")) + further));
    }
    if let Some(variables) = restic_variables {
        others.push(("etc/keyway/backup.env", restic::environment(variables, &site.name)));
    }
    templates.into_iter().map(|(path, text)| (path, values.fill(text))).chain(others).collect()
}
