//! `keyway admin`: the client of the admin API and its output.
//!
//! | file            | contents                                               |
//! |-----------------|--------------------------------------------------------|
//! | `client.rs`     | requests to a proxy                                    |
//! | `dashboards.rs` | chooses one of several dashboards                      |
//! | `error.rs`      | why a request has failed, and whether it had an effect |
//! | `tables.rs`     | responses as tables                                    |
//! | `product.rs`    | the state of a product as tables                       |
//! | `import.rs`     | the state of an import as text                         |
//! | `backups.rs`    | the last backups as text                               |
//! | `memory.rs`     | a measurement of the memory as tables                  |
//! | `moves.rs`      | slot migrations as tables and progress lines           |
//! | `placement.rs`  | placement rules and suggestions as text                |
//! | `text.rs`       | layout and colours of tables                           |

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
