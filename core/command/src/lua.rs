//! Finds out from the text of a script which keys it can use (INVARIANT J-2).
//!
//! A script is *harmless* if each key of each command is an element of `KEYS`, by whatever way it gets there.
//! The analysis may fail to recognize a harmless script, but it never calls another script harmless.
//!
//! | file         | content                                                       |
//! |--------------|---------------------------------------------------------------|
//! | `tokens.rs`  | splits the text                                               |
//! | `parser.rs`  | reads the statements of `syntax.rs`                           |
//! | `flow.rs`    | follows the values of `values.rs` through these statements    |
//! | `library.rs` | the functions of the server                                   |
//! | `uses.rs`    | collects the keys of all commands, and puts them into words   |
//!
//! Bounds: [`BYTES_MAX`] for the text, and [`WORK_PER_TOKEN`] for the time.

mod flow;
mod library;
mod parser;
mod syntax;
#[cfg(test)]
mod tests;
mod tokens;
mod uses;
mod values;

use routing::placement::ScriptAnalysis;

use self::flow::Flow;
use self::tokens::Token;
use self::uses::{ACROSS_DATABASES, Doubt, KeyUses};
use crate::CommandTable;

/// Longer scripts are not examined.
const BYTES_MAX: usize = 64 * 1024;

/// The analysis runs on the thread of a worker, so its time is limited by the length of the script.
const WORK_PER_TOKEN: usize = 64;
const WORK_MIN: usize = 10_000;

impl CommandTable {
    /// Finds the keys that a script can use.
    #[must_use]
    pub fn analyse_script(&self, text: &[u8]) -> ScriptAnalysis {
        let mut uses = KeyUses::new(self);
        if text.len() > BYTES_MAX {
            uses.doubt(Doubt::TooComplex, 0);
            return uses.into_analysis();
        }
        let tokens = tokens::tokens(text);
        let script = tokens.as_deref().and_then(parser::parse);
        let tokens = tokens.unwrap_or_default();
        match &script {
            Some(script) => {
                uses = Flow::run(script, uses, WORK_MIN + WORK_PER_TOKEN * tokens.len());
            }
            None => uses.doubt(Doubt::Unreadable, 0),
        }
        if uses.may_lack_commands() {
            doubt_other_databases(&tokens, &mut uses);
        }
        uses.into_analysis()
    }
}

/// For a script whose commands the analysis may not all have seen: any string that is the name of a
/// command like SELECT counts as a use of another database.
fn doubt_other_databases(tokens: &[(Token<'_>, usize)], uses: &mut KeyUses<'_>) {
    for (token, line) in tokens {
        if let Token::Text(text) = token
            && let Some(name) =
                ACROSS_DATABASES.iter().find(|name| name.as_bytes().eq_ignore_ascii_case(text))
        {
            uses.doubt(Doubt::OtherDatabase(name.to_uppercase()), *line);
        }
    }
}
