//! `keyway setup`: writes the files for several machines, and prints or executes the steps that install them.
//!
//! A *site* is the set of machines that one directory describes, and its *record* is `site.toml`.
//! A *task* is one change of the site, such as a new machine, with the steps that carry it out.
//!
//! ```text
//! site.toml + arguments ──► Site ──► Update of the files ──► Plan ──► printed, or executed by `--run`
//! ```
//!
//! | file               | content                                                          |
//! |--------------------|------------------------------------------------------------------|
//! | `task.rs`          | one invocation: begins a task, or continues the last one         |
//! | `host.rs`          | the address or name of a machine                                 |
//! | `site.rs`          | the machines, options and secrets, and how arguments change them |
//! | `rotation.rs`      | the stages in which secrets change                               |
//! | `passwords.rs`     | passwords that the operator has edited                           |
//! | `certificates.rs`  | the authority, and the certificates that it signs                |
//! | `restic.rs`        | the variables for the copies of backups                          |
//! | `files.rs`         | all files of a site, from `templates/`                           |
//! | `directory.rs`     | reads and writes single files                                    |
//! | `update.rs`        | which files change, without losing an edit                       |
//! | `edits.rs`         | keeps edited settings, also for a new machine                    |
//! | `settings_text.rs` | reads a settings file as its program does                        |
//! | `steps.rs`         | the commands of each task                                        |
//! | `plan.rs`          | a list of steps, with its progress                               |
//! | `messages.rs`      | the texts around that list                                       |
//! | `runner.rs`        | executes that list                                               |

mod certificates;
mod directory;
mod edits;
mod files;
mod host;
mod messages;
mod passwords;
mod plan;
mod restic;
mod rotation;
mod runner;
mod settings_text;
mod site;
mod steps;
mod task;
#[cfg(test)]
mod tests;
mod update;

pub(crate) use self::host::Host;
pub(crate) use self::rotation::Rotated;
pub(crate) use self::site::{Fsync, Program};
pub(crate) use self::task::{PASSWORD_VARIABLE, run};
