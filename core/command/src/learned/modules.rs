//! Corrections for commands of well-known modules whose descriptions are incomplete.
//!
//! Some versions of these modules only declare the first key, or declare the name of an index as a key.
//! With such a description, a request would go to a server that lacks some of its keys, and get a wrong
//! reply without an error. The corrections apply to all versions, also to those of Valkey.

use crate::args::Args;

/// What a command really does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Correction {
    /// The command uses keys that the request does not name: those of an index, or all with some labels.
    AllKeys,
    /// `JSON.MGET key... path`, which is split.
    JsonMget,
    /// The command's keys are the arguments from the first to the last index, with this step.
    Keys(i64, i64, i64),
    /// `destination count source...`
    Merge,
    /// `key timestamp [BLOCK ...]`
    BlockOption,
}

impl Correction {
    /// The correction for a command or subcommand in lower case.
    pub(super) fn of(name: &str) -> Option<Self> {
        Some(match name {
            "json.mget" => Self::JsonMget,
            "json.mset" | "ts.madd" => Self::Keys(1, -1, 3),
            "ts.createrule" | "ts.deleterule" => Self::Keys(1, 2, 1),
            "cms.merge" | "tdigest.merge" => Self::Merge,
            "ts.read" => Self::BlockOption,
            "ts.mget" | "ts.mrange" | "ts.mrevrange" | "ts.queryindex" | "ts.querylabels" => {
                Self::AllKeys
            }
            // A dictionary of suggestions is an ordinary key.
            "ft.sugadd" | "ft.sugdel" | "ft.sugget" | "ft.suglen" => Self::Keys(1, 1, 1),
            _ if name.trim_start_matches('_').starts_with("ft.") => Self::AllKeys,
            _ => return None,
        })
    }

    /// Whether a request blocks its connection.
    pub(super) fn blocks(self, args: &Args<'_>) -> bool {
        self == Self::BlockOption && (3..args.len()).any(|index| args.is_word(index, "block"))
    }
}

/// The indexes of the keys of a request, if its module may describe too few of them.
#[must_use]
pub fn module_keys(args: &Args<'_>) -> Option<Vec<usize>> {
    let name = String::from_utf8(args.get(0)?.to_ascii_lowercase()).ok()?;
    match Correction::of(&name)? {
        Correction::Keys(first, last, step) => {
            // A negative `last` stands for the end of the request.
            let end = usize::try_from(last).map_or(args.len(), |last| args.len().min(last + 1));
            Some((usize::try_from(first).ok()?..end).step_by(step.try_into().ok()?).collect())
        }
        Correction::Merge => {
            let count = str::from_utf8(args.get(2)?).ok()?.parse().ok()?;
            Some([1].into_iter().chain((3..args.len()).take(count)).collect())
        }
        Correction::AllKeys | Correction::JsonMget | Correction::BlockOption => None,
    }
}
