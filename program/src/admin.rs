//! `keyway admin`: the client of the admin API and its output.
//!
//! | file        | contents                                                      |
//! |-------------|---------------------------------------------------------------|
//! | `client.rs` | requests to a proxy                                           |
//! | `tables.rs` | responses as tables                                           |
//! | `product.rs` | the state of a product as tables                             |
//! | `import.rs` | the state of an import as text                                |
//! | `backups.rs` | the last backups as text                                     |
//! | `moves.rs`  | slot migrations as tables and progress lines                  |
//! | `text.rs`   | layout and colours of tables                                  |

mod backups;
pub(crate) mod client;
pub(crate) mod dashboards;
pub(crate) mod error;
pub(crate) mod import;
pub(crate) mod memory;
pub(crate) mod moves;
pub(crate) mod placement;
pub(crate) mod product;
pub(crate) mod tables;
pub(crate) mod text;
