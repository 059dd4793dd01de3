//! `--default-config`: prints a commented configuration file.

use crate::process::output;
use crate::process::output::Failure;

/// Prints the file.
pub(crate) fn run() -> Result<(), Failure> {
    Ok(output::print(config::default_file::<config::Config>().as_bytes())?)
}
