//! `keyway setup`: writes the files for several machines. It connects to nothing.
//!
//! ```text
//! site.toml + arguments ──► Site ──► files ──► the directory, without losing an edit ──► the remaining steps
//! ```
//!
//! | file              | content                                                        |
//! |-------------------|----------------------------------------------------------------|
//! | `host.rs`         | the address or name of a machine                               |
//! | `site.rs`         | the machines, options and secrets, and how arguments change them |
//! | `certificates.rs` | the authority, and the certificates that it signs              |
//! | `files.rs`        | all files of a site, from `templates/`                         |
//! | `directory.rs`    | reads the site, and writes the files                           |
//! | `edits.rs`        | keeps edited settings, also for a new machine                  |
//! | `settings_text.rs` | reads a settings file as its program does                     |
//! | `steps.rs`        | the commands that the operator runs afterwards                 |

mod certificates;
mod directory;
mod edits;
mod files;
mod host;
mod restic;
mod settings_text;
mod site;
mod steps;
#[cfg(test)]
mod tests;

use anyhow::Result;

use self::directory::Directory;
pub(crate) use self::host::Host;
use self::site::Site;
pub(crate) use self::site::{Fsync, Program};
use crate::cli::SetupArgs;

/// Returns the text for the operator.
pub(crate) fn run(args: &SetupArgs) -> Result<String> {
    let directory = Directory::open(&args.dir)?;
    let before = directory.site()?;
    let mut site = match before.clone() {
        Some(site) => site,
        None => Site::new(args)?,
    };
    site.change(args)?;
    let new_key = certificates::issue(&mut site, args.renew, || directory.authority_key())?;
    let mut files = files::of(&site, directory.absolute()?)?;
    files.extend(new_key.map(|key| (directory::AUTHORITY_KEY.to_owned(), key)));
    let inherit = |before| edits::inherited(&directory, (before, &site), &files, args.yes);
    let inherited = before.as_ref().map(inherit).transpose()?.unwrap_or_default();
    let changed = directory.write(&mut site, (&files, &inherited), args.yes)?;
    let text = steps::text(args, before.as_ref(), &site, &changed);
    if !changed.is_empty() {
        directory.replace("steps.txt", text.as_bytes())?;
    }
    Ok(text)
}
