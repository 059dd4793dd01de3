//! Black-box tests: proxies whose slots or registration are in ZooKeeper, etcd or a file system.
//!
//! One binary for all modules, which takes less time to build than one per file.

mod actions;
mod auto_online;
mod broken_products;
mod coordinator_failures;
mod coordinator_page;
mod interrupted_operations;
mod jodis;
mod lost_sessions;
mod membership;
mod old_command_lines;
mod old_migration;
mod old_migration_chaos;
mod served_sessions;
mod tls;
