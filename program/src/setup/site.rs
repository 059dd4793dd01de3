//! The machines, options and secrets of a site, and how the arguments change them.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use config::BackendUrl;
use serde::{Deserialize, Serialize};

use super::directory::checksum;
use super::rotation::Rotation;
use super::{Host, restic};
use crate::cli::SiteTask;

/// The format of a new site. A site keeps the format in which it was created, and with it the settings that
/// `setup` has written for it.
pub(super) const FORMAT: u32 = 2;

/// The number of members of etcd. They run on the first machines.
pub(super) const ETCD_MEMBERS: usize = 3;
const MACHINES_MAX: usize = 100;

/// The port of the listed primaries. Replicas have the following ones.
const FIRST_PORT: u16 = 6381;
const MEMORY_DEFAULT: u64 = 1 << 30;
const MEMORY_MIN: u64 = 16 << 20;
const PASSWORD_BYTES_MAX: usize = 512;

/// The program of the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Program {
    Redis,
    Valkey,
}

/// The `appendfsync` of the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Fsync {
    Everysec,
    Always,
}

/// The content of `site.toml`. All other files follow from it, except the key of the authority.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Site {
    pub(super) format: u32,
    pub(super) name: String,
    pub(super) memory: u64,
    pub(super) replicas: u16,
    pub(super) is_cache: bool,
    pub(super) program: Program,
    /// `None`: the default of the servers, or what an operator has written into their settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) fsync: Option<Fsync>,
    /// The variables with which restic copies each backup, one on each line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restic: Option<String>,
    pub(super) balancers: Vec<Host>,
    /// The URLs of servers that have their own passwords.
    pub(super) existing: Vec<String>,
    pub(super) server_password: String,
    pub(super) client_password: String,
    pub(super) admin_password: String,
    /// For Prometheus. Empty in format 1.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) read_token: String,
    /// Applications connect without TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_plain_clients: bool,
    /// A member of etcd without data joins the others, and founds no cluster.
    pub(super) has_replaced_member: bool,
    /// The certificate of the authority.
    pub(super) authority: String,
    /// How many authorities the site had before this one. Each has its own name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) earlier_authorities: Option<u32>,
    /// The change of secrets that has begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) rotation: Option<Rotation>,
    pub(super) operator: Identity,
    pub(super) machines: Vec<Machine>,
    /// The checksum of each file as it was last written, by its path.
    pub(super) checksums: BTreeMap<String, String>,
}

/// A private key and its certificate, in PEM format. Empty: not issued yet.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) key: String,
    pub(super) certificate: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Machine {
    pub(super) host: Host,
    #[serde(flatten)]
    pub(super) identity: Identity,
}

/// 128 random bits.
pub(super) fn random() -> Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| anyhow!("get random bytes: {error}"))?;
    Ok(u128::from_be_bytes(bytes))
}

pub(super) fn password() -> Result<String> {
    Ok(format!("{:032x}", random()?))
}

impl Site {
    pub(super) fn new(args: &SiteTask) -> Result<Self> {
        ensure!(
            args.remove.is_none() && args.reboot.is_none() && args.rotate.is_none(),
            "the directory has no site yet: first create one, or correct its path"
        );
        Ok(Self {
            format: FORMAT,
            name: args.name.clone().unwrap_or_else(|| "keyway".to_owned()),
            memory: MEMORY_DEFAULT,
            replicas: 1,
            is_cache: args.cache,
            program: Program::Redis,
            fsync: None,
            restic: None,
            balancers: vec!["127.0.0.1".parse().map_err(anyhow::Error::msg)?],
            existing: Vec::new(),
            server_password: password()?,
            client_password: args.client_password.clone().map_or_else(password, Ok)?,
            admin_password: password()?,
            read_token: password()?,
            has_plain_clients: args.no_client_tls,
            has_replaced_member: false,
            authority: String::new(),
            earlier_authorities: None,
            rotation: None,
            operator: Identity::default(),
            machines: Vec::new(),
            checksums: BTreeMap::new(),
        })
    }

    pub(super) fn change(&mut self, args: &SiteTask) -> Result<()> {
        self.check_clients(args)?;
        self.change_options(args)?;
        match (&args.replace, &args.remove) {
            (Some(old), _) => self.replace(old, &args.hosts)?,
            (None, Some(old)) => self.remove(old)?,
            (None, None) => self.add(&args.hosts)?,
        }
        if let Some(host) = &args.reboot {
            self.place_of(host)?;
        }
        let count = self.machines.len();
        ensure!(
            (ETCD_MEMBERS..=MACHINES_MAX).contains(&count),
            "a site has {ETCD_MEMBERS} to {MACHINES_MAX} machines, so that it survives the loss \
             of one. On one machine, run `keyway serve`"
        );
        ensure!(
            usize::from(self.replicas) < count,
            "{} replicas need more than {count} machines",
            self.replicas
        );
        Ok(())
    }

    /// Refuses another password for the applications, or the end of TLS: both would lock out the applications
    /// of a running site.
    fn check_clients(&self, args: &SiteTask) -> Result<()> {
        if let Some(given) = &args.client_password {
            ensure!(
                given.len() <= PASSWORD_BYTES_MAX && !given.contains(char::is_control),
                "--client-password may have {PASSWORD_BYTES_MAX} bytes, and no control characters"
            );
            ensure!(
                *given == self.client_password || args.rotate.is_some(),
                "--client-password is for a new site: the applications of this one have another \
                 password. To change that, add --rotate=clients"
            );
        }
        ensure!(
            self.has_plain_clients || !args.no_client_tls,
            "--no-client-tls is for a new site: the applications of this one use TLS"
        );
        Ok(())
    }

    fn change_options(&mut self, args: &SiteTask) -> Result<()> {
        let is_plain = |character: char| {
            character.is_ascii_alphanumeric() || matches!(character, '-' | '_' | '.')
        };
        ensure!(
            self.name.starts_with(|first: char| first.is_ascii_alphanumeric())
                && self.name.chars().all(is_plain)
                && self.name.len() <= 40,
            "the name must have up to 40 letters, digits, `-`, `_` and `.`, and begin with a \
             letter or digit"
        );
        ensure!(
            args.name.as_ref().is_none_or(|name| *name == self.name),
            "the product is named `{}`: another name would be a new product without its keys",
            self.name
        );
        ensure!(
            self.is_cache || !args.cache,
            "this site is no cache: its servers would lose their files, and evict keys. Make a \
             new site for a cache"
        );
        ensure!(
            args.replicas.is_none_or(|count| count >= self.replicas),
            "the groups have {} replicas. To have fewer, edit groups.toml, apply it, and disable \
             the unused servers",
            self.replicas
        );
        self.replicas = args.replicas.unwrap_or(self.replicas);
        self.memory = args.memory.unwrap_or(self.memory);
        ensure!(self.memory >= MEMORY_MIN, "--memory needs a unit, and at least 16mb");
        self.program = args.server.unwrap_or(self.program);
        ensure!(
            !self.is_cache || args.fsync.is_none(),
            "a cache saves nothing, so --fsync has no effect"
        );
        self.fsync = args.fsync.or(self.fsync);
        if let Some(file) = &args.restic {
            ensure!(!self.is_cache, "a cache has no backups, so --restic has no effect");
            self.restic = Some(restic::read(file).context("--restic")?);
        }
        if !args.balancer.is_empty() && args.balancer != self.balancers {
            self.balancers.clone_from(&args.balancer);
            // The certificate of each machine names the balancers. Empty ones are issued again.
            self.machines.iter_mut().for_each(|machine| machine.identity.certificate.clear());
        }
        for text in &args.existing {
            let url: BackendUrl = text.parse().context("--existing")?;
            ensure!(
                url.database == 0 && !url.addr.starts_with('/'),
                "--existing needs a host and a port, without a database: all databases move"
            );
            let is_other_server = |known: BackendUrl| known.addr != url.addr;
            self.existing.retain(|login| login.parse().is_ok_and(is_other_server));
            self.existing.push(login_of(text, &url));
        }
        Ok(())
    }

    fn add(&mut self, hosts: &[Host]) -> Result<()> {
        let omitted = self.hosts().find(|host| !hosts.contains(host));
        if let Some(omitted) = omitted
            && self.hosts().any(|host| hosts.contains(host))
        {
            bail!(
                "{omitted} is missing from the list. To add a machine, name only the new one; to \
                 replace one, add --replace {omitted}; to remove one, give only --remove {omitted}"
            );
        }
        for (place, host) in hosts.iter().enumerate() {
            ensure!(
                !hosts.iter().take(place).any(|earlier| earlier == host),
                "{host} is listed twice"
            );
            if !self.has(host) {
                self.machines.push(Machine { host: host.clone(), identity: Identity::default() });
            }
        }
        Ok(())
    }

    fn replace(&mut self, old: &Host, hosts: &[Host]) -> Result<()> {
        let [new] = hosts else { bail!("--replace needs exactly one HOST, the new machine") };
        ensure!(
            new == old || !self.has(new),
            "the site has {new} already. To see its steps again, read steps.txt"
        );
        let place = self.place_of(old)?;
        if let Some(machine) = self.machines.get_mut(place) {
            *machine = Machine { host: new.clone(), identity: Identity::default() };
        }
        self.has_replaced_member |= place < ETCD_MEMBERS;
        Ok(())
    }

    /// Removes a machine. If it has a member of etcd, the fourth machine gets a new member.
    fn remove(&mut self, old: &Host) -> Result<()> {
        let place = self.place_of(old)?;
        self.machines.remove(place);
        self.has_replaced_member |= place < ETCD_MEMBERS;
        Ok(())
    }

    fn place_of(&self, host: &Host) -> Result<usize> {
        let place = self.hosts().position(|known| known == host);
        place.with_context(|| format!("the site has no machine {host}"))
    }

    /// Identifies this state of the machines, options and secrets.
    pub(super) fn revision(&self) -> Result<String> {
        let mut site = self.clone();
        // The checksums change while the files of one revision are written.
        site.checksums.clear();
        Ok(checksum(toml::to_string(&site)?.as_bytes()))
    }

    /// Whether the site was created with the settings that let applications outlast a failover.
    pub(super) fn has_failover_settings(&self) -> bool {
        self.format >= 2
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &Host> + Clone {
        self.machines.iter().map(|machine| &machine.host)
    }

    pub(super) fn has(&self, host: &Host) -> bool {
        self.hosts().any(|known| known == host)
    }

    /// The machines with etcd.
    pub(super) fn members(&self) -> impl Iterator<Item = &Host> {
        self.hosts().take(ETCD_MEMBERS)
    }

    pub(super) fn has_member(&self, host: &Host) -> bool {
        self.members().any(|member| member == host)
    }

    /// The ports of the servers on each machine.
    pub(super) fn ports(&self) -> impl Iterator<Item = u16> + use<> {
        FIRST_PORT..=FIRST_PORT.saturating_add(self.replicas)
    }

    /// The servers of each group. The groups form a ring: each machine has a primary, and replicas of the
    /// machines before it. So a new machine changes few groups.
    pub(super) fn groups(&self) -> Vec<Vec<String>> {
        let group = |first| {
            let servers = self.hosts().cycle().skip(first).zip(self.ports());
            servers.map(|(host, port)| format!("rediss://{}:{port}", host.bracketed())).collect()
        };
        (0..self.machines.len()).map(group).collect()
    }
}

/// The entry of `existing` for an argument.
pub(super) fn login_of(text: &str, url: &BackendUrl) -> String {
    if !url.password.is_empty() {
        return text.to_owned();
    }
    // Without a password in its URL, the server would get the password of the new servers, and
    // refuse it. So the URL gets a placeholder: the user `default` of a server without a password
    // accepts any.
    let (scheme, place) = url.addr.split_once("://").unwrap_or(("redis", &url.addr));
    format!("{scheme}://default:unused@{place}")
}
