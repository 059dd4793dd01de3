//! Black-box tests: the admin API, the live page, metrics and the slow log.
//!
//! One binary for all modules, which takes less time to build than one per file.

mod admin_api;
mod admin_cli;
mod admin_orders;
mod admin_security;
mod admin_waits;
mod audit_log;
mod expected_primaries;
mod key_names;
mod metrics;
mod metrics_push;
mod page;
mod samaritan_hosts;
mod setup_run;
mod slow_log;
