//! The kinds of the problems that a dashboard reports, with what they mean and what to do.
//!
//! The names of the kinds are stable: alerts and scripts use them. Reports carry the names as text, because a
//! newer leader may know more kinds.

/// The page of the manual that explains each kind under its name.
pub const MANUAL_PAGE: &str = "docs/reference/problems.md";

/// The manual for one kind. Its texts may have code in backticks.
#[derive(Clone, Copy, Debug)]
pub struct Explanation {
    /// The kind.
    pub kind: ProblemKind,
    /// What is wrong.
    pub meaning: &'static str,
    /// What clients notice.
    pub effect: &'static str,
    /// What to do.
    pub advice: &'static str,
}

macro_rules! kinds {
    ($(
        $subject:literal {
            $($kind:ident = $name:literal, $meaning:literal, $effect:literal, $advice:literal;)*
        }
    )*) => {
        /// What a problem or a warning is about.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ProblemKind {
            $($(#[doc = $meaning] $kind,)*)*
        }

        impl ProblemKind {
            /// Its name in reports and metrics.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $($(Self::$kind => $name,)*)*
                }
            }
        }

        /// All kinds, by their subjects.
        pub const EXPLANATIONS: &[(&str, &[super::Explanation])] = &[$(
            ($subject, &[$(
                super::Explanation {
                    kind: ProblemKind::$kind,
                    meaning: $meaning,
                    effect: $effect,
                    advice: $advice,
                },
            )*]),
        )*];
    };
}

mod kinds;
#[cfg(test)]
mod tests;

pub use kinds::{EXPLANATIONS, ProblemKind};

impl PartialEq<ProblemKind> for String {
    fn eq(&self, kind: &ProblemKind) -> bool {
        self == kind.name()
    }
}
