//! What proxies, dashboards and services need as a process: log, limits, threads, certificates, files and the service manager.

pub(crate) mod cgroup;
pub(crate) mod limits;
pub(crate) mod logging;
pub(crate) mod notify;
pub(crate) mod output;
pub(crate) mod pidfile;
pub(crate) mod runtime;
pub(crate) mod security;
pub(crate) mod state_path;
