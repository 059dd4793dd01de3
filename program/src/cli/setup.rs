//! The command line of `keyway setup`.

use std::path::PathBuf;

use clap::Args;

use super::values;
use crate::setup::{Fsync, Host, Program};

/// Write the certificates, settings and services for three or more machines
///
/// It only writes files: a folder for each machine, and the files for HAProxy and `keyway admin`.
/// Then it prints the remaining steps.
///
/// Run it again to add or replace a machine, to renew the certificates, or to change an option.
/// It remembers the machines and options, and keeps all passwords.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct SetupArgs {
    /// The directory for all files. Keep it, and keep it secret
    pub(crate) dir: PathBuf,
    /// The IP addresses or names of new machines. The first three get etcd
    #[arg(value_name = "HOST")]
    pub(crate) hosts: Vec<Host>,
    /// The `maxmemory` of each server, such as `4gb`. A machine has one server more than a group has
    /// replicas, and needs twice their memory [default: 1gb]
    #[arg(long, value_name = "BYTES", value_parser = values::bytes)]
    pub(crate) memory: Option<u64>,
    /// The replicas of each group [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=4))]
    pub(crate) replicas: Option<u16>,
    /// A Redis whose keys move to the machines, as `redis://:PASSWORD@HOST:PORT`. Repeat this for its replicas
    #[arg(long, value_name = "URL", env = "KEYWAY_SETUP_EXISTING", hide_env_values = true)]
    pub(crate) existing: Vec<String>,
    /// The keys are a cache: full servers evict them, and nothing is saved
    #[arg(long)]
    pub(crate) cache: bool,
    /// When the servers write to their disks. With `always`, a power failure of all machines loses no
    /// acknowledged write, and writes are slower [default: everysec]
    #[arg(long, value_name = "WHEN")]
    pub(crate) fsync: Option<Fsync>,
    /// A file with the variables of restic, such as `RESTIC_REPOSITORY=s3:URL`. Each backup is then copied there
    #[arg(long, value_name = "FILE")]
    pub(crate) restic: Option<PathBuf>,
    /// The program of the servers [default: redis]
    #[arg(long, value_name = "NAME")]
    pub(crate) server: Option<Program>,
    /// The address or name to which applications connect; can be repeated [default: 127.0.0.1, for an
    /// HAProxy on each machine of the application]
    #[arg(long, value_name = "HOST")]
    pub(crate) balancer: Vec<Host>,
    /// The name of the product [default: keyway]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Renew the certificates of all machines, for two years
    #[arg(long)]
    pub(crate) renew: bool,
    /// The machine that HOST replaces. Both may have the same address
    #[arg(long, value_name = "OLD")]
    pub(crate) replace: Option<Host>,
    /// Also replace files that you have edited; they are kept as FILE.edited
    #[arg(long)]
    pub(crate) yes: bool,
}
