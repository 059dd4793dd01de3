//! `keyway metrics --describe`: prints the documentation of all metrics.

use crate::process::output;
use crate::process::output::Failure;

/// Prints the documentation.
pub(crate) fn run() -> Result<(), Failure> {
    Ok(output::print(web::describe_metrics().as_bytes())?)
}
