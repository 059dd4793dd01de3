//! The processes of this machine.

use std::path::Path;

/// The id of this process.
pub(super) fn own_id() -> i64 {
    #[cfg(feature = "sim")]
    if let Some(processes) = crate::sim::processes() {
        return processes.own_id();
    }
    std::process::id().into()
}

/// Whether a process of this machine has certainly ended. A zombie has ended.
pub(super) fn has_ended(pid: i64) -> bool {
    #[cfg(feature = "sim")]
    if let Some(processes) = crate::sim::processes() {
        return processes.has_ended(pid);
    }
    let processes = Path::new("/proc");
    // Without this folder nothing is known about other processes.
    if !processes.join("self/stat").exists() {
        return false;
    }
    match std::fs::read_to_string(processes.join(pid.to_string()).join("stat")) {
        // `pid (name) state ...`; the name may contain any character, so the search begins at the
        // end. `Z` is a zombie, and `X` a dead process.
        Ok(stat) => stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['Z', 'X'])),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}
