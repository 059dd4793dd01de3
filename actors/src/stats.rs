//! The counters, histograms and logs that all layers write. `queries` reads those of all workers.

pub mod client_load;
pub mod counter;
pub mod error_code;
pub mod latency;
pub(crate) mod log_limit;
pub mod readiness;
pub mod refusals;
pub mod reject_reason;
pub mod slow_log;
pub mod usage;
