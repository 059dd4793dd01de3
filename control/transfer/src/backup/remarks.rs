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
    /// Things that clients may lack after the load.
    pub warnings: Vec<String>,
    /// Things that clients will certainly lack. The other keys are loaded.
    pub losses: Vec<String>,
    /// Reasons why nothing is loaded.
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

    /// Turns all refusals and losses into warnings.
    pub fn accept(&mut self) {
        self.warnings.append(&mut self.refusals);
        self.warnings.append(&mut self.losses);
    }
}
