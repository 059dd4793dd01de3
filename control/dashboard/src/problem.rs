//! Something that needs the attention of an operator, and its remedy.

use crate::order::Order;
use crate::product::fitness::{Flaw, Severity};
use admin_api::problems::ProblemKind;

/// Something that is wrong, or a risk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What the problem is about.
    pub kind: ProblemKind,
    /// What is wrong, and its effect. Without a command.
    pub text: String,
    /// Nothing is wrong yet.
    pub is_warning: bool,
    /// The group that the problem concerns.
    pub group: Option<u16>,
    /// What ends the problem without losing an acknowledged write (INVARIANT W-3).
    pub remedy: Option<Remedy>,
    /// The ways to end the problem if it has no `remedy`. `text` says what each of them may lose.
    pub choices: Vec<Remedy>,
}

/// A request that ends a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remedy {
    /// The text of its button.
    pub label: String,
    /// The arguments of `keyway admin`.
    pub command: String,
    /// The order that `command` stands for.
    pub order: Order,
}

impl Problem {
    pub(crate) fn new(kind: ProblemKind, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { kind, text, is_warning: false, group: None, remedy: None, choices: Vec::new() }
    }

    pub(crate) fn warning(self) -> Self {
        Self { is_warning: true, ..self }
    }

    pub(crate) fn of_group(self, group: u16) -> Self {
        Self { group: Some(group), ..self }
    }

    pub(crate) fn with_remedy(self, remedy: Remedy) -> Self {
        Self { remedy: Some(remedy), ..self }
    }

    pub(crate) fn with_choices(self, choices: impl IntoIterator<Item = Remedy>) -> Self {
        Self { choices: choices.into_iter().collect(), ..self }
    }
}

impl From<Flaw> for Problem {
    fn from(Flaw { kind, severity, text }: Flaw) -> Self {
        // Even `Severity::Loss` is only a warning, because a replica that would lose keys as the
        // primary has not done so yet.
        Self {
            is_warning: !matches!(severity, Severity::Contested | Severity::Unusable),
            ..Self::new(kind, text)
        }
    }
}
