//! The limits of the system: memory and open files. Each client and each backend connection needs an open file.
//!
//! The soft limit is only a default, so the process raises it to the hard limit. If this is too low for
//! `proxy_max_clients`, the maximum number of clients is reduced, as in Redis: clients must not use the files
//! that the proxy needs for its backends.

use std::collections::BTreeSet;
use std::os::fd::RawFd;

use anyhow::{Context as _, bail};
use config::Config;
use rlimit::Resource;
use slog::{Logger, info, warn};

use super::cgroup;

/// Files of the process: log, state, listeners, and connections to the admin API.
const FILES_OF_PROCESS: u64 = 128;

/// Files of a worker: its runtime and its backend connections.
const FILES_PER_WORKER: u64 = 32;

/// The minimum number of admin connections: for a dashboard, health checks, metrics and an operator.
const ADMIN_CONNECTIONS_MIN: usize = 8;

/// The value of `proxy_max_clients` for as many clients as the open files allow.
pub(crate) const CLIENTS_UNLIMITED: usize = usize::MAX;

/// This many of the highest descriptor numbers are not available for clients. A new file gets the
/// lowest free number, so a client only reaches them when all lower ones are in use.
const DESCRIPTORS_RESERVED: u64 = 64;

/// Limits the memory of clients to half of the limit of the control group, unless the setting is among the
/// `given` ones. Without this limit, the system would end the process, with all its clients, before the proxy
/// closes one.
pub(crate) fn fit_memory(config: &mut Config, given: &BTreeSet<&str>, log: &Logger) {
    let Some(limit) = cgroup::memory_limit() else { return };
    if !given.contains("proxy_max_offheap_size") && limit / 2 < config.proxy_max_offheap_size {
        config.proxy_max_offheap_size = limit / 2;
        info!(log, "`proxy_max_offheap_size` is half of the memory limit of the control group";
            "bytes" => config.proxy_max_offheap_size);
    }
}

/// Raises the limit of open files, and reduces `proxy_max_clients` if necessary.
///
/// Fails if the limit is lower than `open_files_min`.
pub(crate) fn fit_open_files(
    config: &mut Config,
    workers: usize,
    log: &Logger,
) -> anyhow::Result<()> {
    let open_files = raise_open_files(config, log)?;
    fit_clients(config, open_files, workers, log);
    Ok(())
}

/// Raises the limit of open files and returns it. Fails if it is lower than `open_files_min`.
pub(crate) fn raise_open_files(config: &Config, log: &Logger) -> anyhow::Result<u64> {
    let open_files =
        rlimit::increase_nofile_limit(u64::MAX).context("raise the open files limit")?;
    if open_files < config.open_files_min as u64 {
        bail!(
            "the limit of open files is {open_files}, but `open_files_min` (--ulimit) is {}: \
             raise the hard limit (`ulimit -Hn`, `LimitNOFILE=` of systemd) or reduce \
             `open_files_min`",
            config.open_files_min
        );
    }
    info!(log, "open files"; "limit" => open_files);
    Ok(open_files)
}

/// Reduces `proxy_max_clients` if necessary. The process has this number of workers.
pub(crate) fn fit_clients(config: &mut Config, open_files: u64, workers: usize, log: &Logger) {
    let clients_max = clients_max(open_files, workers);
    if config.proxy_max_clients == CLIENTS_UNLIMITED {
        config.proxy_max_clients = clients_max;
    } else if config.proxy_max_clients > clients_max {
        warn!(log, "too few open files for `proxy_max_clients`, which is reduced: raise the hard \
            limit (`ulimit -Hn`, `LimitNOFILE=` of systemd)"; "limit" => open_files,
            "proxy_max_clients" => config.proxy_max_clients, "lowered_to" => clients_max);
        config.proxy_max_clients = clients_max;
    }
}

/// The maximum number of clients with this limit of open files, at least half of the limit.
fn clients_max(open_files: u64, workers: usize) -> usize {
    let other_files =
        FILES_PER_WORKER.saturating_mul(workers as u64).saturating_add(FILES_OF_PROCESS);
    let clients = open_files.saturating_sub(other_files).max(open_files / 2);
    usize::try_from(clients).unwrap_or(usize::MAX)
}

/// The maximum number of connections of a TCP service, each of which needs two files.
pub(crate) fn relayed_connections_max(open_files: u64) -> usize {
    clients_max(open_files, 1) / 2
}

/// The maximum number of admin connections: a sixteenth of the limit of open files.
pub(crate) fn admin_connections_max() -> anyhow::Result<usize> {
    let (open_files, _) = Resource::NOFILE.get().context("read the open files limit")?;
    Ok(usize::try_from(open_files / 16).unwrap_or(usize::MAX).max(ADMIN_CONNECTIONS_MIN))
}

/// The first file descriptor that is not available for clients.
pub(crate) fn client_descriptor_end() -> anyhow::Result<RawFd> {
    let (open_files, _) = Resource::NOFILE.get().context("read the open files limit")?;
    let end = open_files.saturating_sub(DESCRIPTORS_RESERVED).max(open_files / 2);
    Ok(RawFd::try_from(end).unwrap_or(RawFd::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_files_for_backends_and_the_admin_api() {
        assert_eq!(clients_max(1024, 2), 1024 - 128 - 64);
        assert_eq!(clients_max(1024, 64), 512);
        assert_eq!(clients_max(0, 1), 0);
        assert_eq!(clients_max(1 << 20, 8), (1 << 20) - 128 - 256);
    }
}
