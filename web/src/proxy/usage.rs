//! The CPU time and memory of the process, in the types of the admin protocol.

use actors::stats::usage::Usage;
use admin_api::stats::ProcessUsage;

/// The current values; `None` if the system does not provide them.
pub(crate) fn process_usage() -> Option<ProcessUsage> {
    let Usage { utime, stime, cutime, cstime, num_threads, vm_size, vm_rss } = Usage::now()?;
    Some(ProcessUsage { utime, stime, cutime, cstime, num_threads, vm_size, vm_rss })
}
