//! The admin protocol: the HTTP API of proxies and dashboards.
//!
//! The protocol is that of Codis 3.2, with additions. Servers, clients, `keyway admin` and the saved
//! state share the types of this crate. The HTTP server is in the crate `web`.
//!
//! | file           | contents                                                        |
//! |----------------|-----------------------------------------------------------------|
//! | `slots.rs`     | the JSON form of slots                                          |
//! | `slot_set.rs`  | a set of slots                                                  |
//! | `moves.rs`     | slot migrations                                                 |
//! | `model.rs`     | the description of a proxy                                      |
//! | `product.rs`   | the state of a product, from a dashboard                        |
//! | `problems.rs`  | the kinds of problems of a product                              |
//! | `keys.rs`      | backups and imports of keys                                     |
//! | `backups.rs`   | the results of backups                                          |
//! | `memory.rs`    | what fills the memory of the servers                            |
//! | `stats.rs`     | the statistics of a proxy                                       |
//! | `servers.rs`   | the backends of a proxy, and the location of keys               |
//! | `lease.rs`     | the leases of proxies                                           |
//! | `primaries.rs` | the processes that proxies may use as primaries                 |
//! | `liveness.rs`  | what an observer reports about servers                          |
//! | `incidents.rs` | the common causes of problems                            |
//! | `safety.rs`    | what a site depends on; `machines.rs` what the loss of each machine would cost |
//! | `client_load.rs` | the load of each user and client name                         |
//! | `hot_keys.rs` | the keys with the most requests                           |
//! | `readiness.rs` | the commands that would fail with several servers               |
//! | `auth.rs`      | the token of a proxy and the xauth of a caller                  |
//! | `addresses.rs` | the addresses that a proxy advertises                           |
//! | `times.rs`     | time formats                                                    |
//! | `http.rs`      | the HTTP client                                                 |
//! | `client.rs`    | requests to a proxy                                             |
//! | `dashboard.rs` | requests to dashboards                                          |
//! | `update_order.rs` | refuses slot updates that arrive late                        |
//! | `generation.rs` | refuses slot updates of an outdated dashboard                  |
//! | `sim.rs`       | hooks for the simulation                                        |

pub mod addresses;
pub mod auth;
pub mod backups;
pub mod client;
pub mod client_load;
mod dashboard;
pub mod durability;
pub mod generation;
pub mod hot_keys;
pub mod http;
pub mod incidents;
pub mod keys;
pub mod lease;
pub mod liveness;
pub mod machines;
pub mod memory;
mod model;
pub mod moves;
pub mod placement;
pub mod primaries;
pub mod problems;
pub mod product;
pub mod readiness;
pub mod safety;
pub mod servers;
#[cfg(feature = "sim")]
pub mod sim;
mod slot_set;
pub mod slots;
pub mod stats;
pub mod times;
mod update_order;

pub use dashboard::{OnlineError, bring_online, request_online};
pub use model::Model;
pub use slot_set::SlotSet;
pub use slots::SlotForm;
pub use update_order::{OrderError, UpdateOrder};

/// Reads JSON from a text.
///
/// Most JSON arrives as bytes. `serde_json::from_str` would make the compiler generate a second
/// parser for each type, so this function uses the one for bytes, and keeps the program smaller.
///
/// # Errors
/// The text is not JSON of the expected form.
pub fn from_json<'a, T: serde::Deserialize<'a>>(text: &'a str) -> serde_json::Result<T> {
    serde_json::from_slice(text.as_bytes())
}
