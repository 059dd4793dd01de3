//! A full disk for one process. Unlike a small file system, this needs no privileges.

use rustix::process::{Pid, Resource, Rlimit, prlimit};

/// Lets every write to a file fail, until the result is called.
///
/// # Panics
/// When the process has ended.
pub fn fill(process: u32) -> impl FnOnce() {
    crate::log::note_fault();
    let pid = Pid::from_raw(process.cast_signed());
    let set = move |limit| prlimit(pid, Resource::Fsize, limit).expect("the process runs");
    let before = set(Rlimit { current: Some(0), maximum: None });
    move || _ = set(before)
}
