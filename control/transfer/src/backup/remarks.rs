//! What a load leaves out, or cannot check.

use serde::Serialize;

/// What follows from a remark, unless the operator accepts it.
#[derive(Clone, Copy)]
pub(super) enum Weight {
    Warning,
    Loss,
    Refusal,
}

/// What a load leaves out or cannot check, as texts for the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Remarks {
    /// Clients may lack something.
    pub warnings: Vec<String>,
    /// They will. The other keys are loaded.
    pub losses: Vec<String>,
    /// Nothing is loaded.
    #[serde(skip)]
    pub refusals: Vec<String>,
}

impl Remarks {
    pub(super) fn add(&mut self, weight: Weight, text: String) {
        match weight {
            Weight::Warning => self.warnings.push(text),
            Weight::Loss => self.losses.push(text),
            Weight::Refusal => self.refusals.push(text),
        }
    }

    /// Turns all of them into warnings.
    pub fn accept(&mut self) {
        self.warnings.append(&mut self.refusals);
        self.warnings.append(&mut self.losses);
    }
}
