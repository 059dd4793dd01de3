//! Saves the keys of all groups as of one moment, and loads such files into any groups (decision 21).
//!
//! ```text
//! save:  each primary ─► PSYNC ─► group-N.rdb ─► group-N.changes, if it has forked before the moment ─► manifest.json
//! load:  files ─► survey ─► values ─┬─ whole, and without changes ─────────────────────────► the key
//!                                   └─ staging name ─► its changes ─► its deadlines ─► RENAME ─┘
//! ```
//!
//! | file              | content                                                              |
//! |-------------------|----------------------------------------------------------------------|
//! | `manifest.rs`     | the description of a backup; `needs.rs`: what a product needs        |
//! | `save.rs`         | writes the files; `size.rs`: how large they will be                  |
//! | `partial_file.rs` | a file that is still being written                                   |
//! | `files.rs`        | reads the files, with positions in errors                            |
//! | `changed.rs`      | the keys and the functions that the changes of a group concern       |
//! | `tested.rs`       | the forms of changes that are known to be repeated exactly           |
//! | `check.rs`        | checks files without a server; `remarks.rs`: what is left out        |
//! | `survey.rs`       | checks files and groups before a load writes                         |
//! | `load.rs`         | the steps of a load                                                  |
//! | `scratch.rs`      | proves a restore on an empty server; `digests.rs`: hashes of values  |
//! | `writer.rs`       | the requests of a load, and their replies                            |

mod changed;
mod check;
mod digests;
mod files;
mod load;
mod manifest;
mod needs;
mod partial_file;
mod remarks;
mod save;
mod scratch;
mod size;
mod survey;
mod tested;
mod writer;

pub use files::KeyFiles;
pub use load::{Existing, KeyLoad, LoadOptions};
pub use manifest::{BestEffort, MANIFEST_NAME, Manifest};
pub use remarks::Remarks;
pub use save::{KeySave, SaveMethod, positions};
pub use scratch::{RestoreProof, ScratchServer};
pub use size::ProductSize;
pub use survey::LoadPlan;
pub use writer::Loaded;
