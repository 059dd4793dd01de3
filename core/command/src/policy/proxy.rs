//! The subcommands of `PROXY`, which only this proxy has.

/// A subcommand of `PROXY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyCommand {
    /// `PROXY EXPLAIN command [argument...]`
    Explain,
    /// `PROXY SLOT key`
    Slot,
    /// `PROXY READINESS`
    Readiness,
    /// `PROXY HELP`: [`crate::CommandTable::answer_help`].
    Help,
}
