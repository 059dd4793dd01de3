//! The mover's access to its journal: [`net::state_file`], or the disk of the simulation.

use std::path::Path;

use net::state_file::{self, StateError};
use tokio::task::JoinHandle;

/// Reads a file. `None`: it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, StateError> {
    #[cfg(feature = "sim")]
    if let Some(environment) = crate::sim::environment() {
        return environment.read_file(path).map_err(failed_to("read", path));
    }
    state_file::read(path)
}

/// Replaces a file atomically.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<(), StateError> {
    #[cfg(feature = "sim")]
    if let Some(environment) = crate::sim::environment() {
        return environment.write_file(path, bytes).map_err(failed_to("write", path));
    }
    state_file::replace(path, bytes)
}

/// Reserves the space that the next [`replace`] needs for a content of this length.
pub(crate) fn reserve(path: &Path, bytes: usize) -> Result<(), StateError> {
    #[cfg(feature = "sim")]
    if let Some(environment) = crate::sim::environment() {
        return environment.reserve_file(path, bytes).map_err(failed_to("reserve space for", path));
    }
    state_file::reserve(path, bytes)
}

/// Runs blocking work on a separate thread; in the simulation, as a task.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    #[cfg(feature = "sim")]
    if let Some(environment) = crate::sim::environment() {
        return tokio::task::spawn_local(async move {
            tokio::time::sleep(environment.disk_latency()).await;
            work()
        });
    }
    tokio::task::spawn_blocking(work)
}

/// Reports an error of the simulated disk like one of a real disk.
#[cfg(feature = "sim")]
fn failed_to(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> StateError {
    move |error| StateError::Io { action, path: path.to_owned(), error }
}
