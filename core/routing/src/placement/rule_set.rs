//! The rules of a slot table, and their changes.
//!
//! Pure. Bounds: [`RULES_MAX`] rules with [`TEXT_BYTES_MAX`] bytes together.

use serde::{Deserialize, Serialize};

use super::{PlacementRule, Preset, RuleError, rule};

/// The maximum number of rules. The matcher has one bit of a `u64` for each.
pub const RULES_MAX: usize = 64;

/// The maximum number of rules in a change. A change can name all old and all new ones, and repeat some.
const EDITED_RULES_MAX: usize = 8 * RULES_MAX;

/// The format of the files and products with joins, which versions before 0.4 refuse.
pub const JOINS_FORMAT: u64 = 5;

/// The longest text of all rules. Each slot update contains it.
pub const TEXT_BYTES_MAX: usize = 4096;

/// The rules of a slot table, as they are stored and sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "UncheckedRules")]
pub struct RuleSet {
    /// The rules in effect, in order.
    pub rules: Vec<PlacementRule>,
    /// The rules that are pending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Vec<PlacementRule>>,
    /// Set if keys may have moved for the pending rules: how long their requests wait before they fail, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u32>,
}

/// A [`RuleSet`] as a request or a file has it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct UncheckedRules {
    rules: Vec<PlacementRule>,
    next: Option<Vec<PlacementRule>>,
    wait_ms: Option<u32>,
}

impl TryFrom<UncheckedRules> for RuleSet {
    type Error = RuleError;

    fn try_from(
        UncheckedRules { rules, next, wait_ms }: UncheckedRules,
    ) -> Result<Self, RuleError> {
        if next.iter().chain([&rules]).any(|rules| rules.len() > RULES_MAX) {
            return Err(too_many());
        }
        Ok(Self { rules, next, wait_ms })
    }
}

/// A change of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleEdit {
    /// The rules to add. Rules that exist already keep their place.
    pub add: Vec<PlacementRule>,
    /// The rules to remove. Each must exist.
    pub remove: Vec<PlacementRule>,
    /// The new rules come before this one. Otherwise they come last, but before rules for all keys, and
    /// before joins unless they are joins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<PlacementRule>,
    /// Replaces all rules, before the other changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace: Option<RuleReplacement>,
}

/// All rules before and after a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleReplacement {
    /// The rules before the change. The change is refused if they are no longer the current rules.
    pub old: Vec<PlacementRule>,
    /// The rules after the change.
    pub new: Vec<PlacementRule>,
}

impl RuleSet {
    /// These rules, with none pending.
    #[must_use]
    pub fn of(rules: Vec<PlacementRule>) -> Self {
        Self { rules, ..Self::default() }
    }

    /// The rules of a setting or a command line, in the same order. `preset:NAME` stands for those of a preset.
    ///
    /// # Errors
    /// A rule is invalid, or there are too many rules.
    pub fn parse<'t>(texts: impl IntoIterator<Item = &'t str>) -> Result<Self, RuleError> {
        let mut rules = Vec::new();
        for text in texts {
            match text.strip_prefix("preset:") {
                Some(name) => rules.extend(Preset::named(name)?.rules()),
                None => rules.push(text.parse()?),
            }
        }
        check_size(&rules)?;
        Ok(Self::of(rules))
    }

    /// The format of the files and products that store this rule set: 1 without rules, 2 with
    /// rules, 3 if keys may have moved for pending rules, and [`JOINS_FORMAT`] with joins. Format 3
    /// keeps out earlier versions, which would end a change without moving its keys back.
    #[must_use]
    pub fn stored_format(&self) -> u64 {
        if self.has_joins() {
            return JOINS_FORMAT;
        }
        1 + u64::from(!self.is_empty()) + u64::from(self.wait_ms.is_some())
    }

    /// Whether a current or a pending rule is a join.
    #[must_use]
    pub fn has_joins(&self) -> bool {
        self.rules.iter().chain(self.next.iter().flatten()).any(PlacementRule::is_join)
    }

    /// Whether all keys lie where their hash tags say.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.next.is_none()
    }
}

impl RuleEdit {
    /// Checks the number of rules in this change, because each is compared with all others.
    ///
    /// # Errors
    /// There are too many rules.
    pub fn check_count(&self) -> Result<(), RuleError> {
        let replaced = self.replace.as_ref().map_or(0, |all| all.old.len() + all.new.len());
        if self.add.len() + self.remove.len() + replaced > EDITED_RULES_MAX {
            return Err(too_many());
        }
        Ok(())
    }

    /// The rules after the change.
    ///
    /// # Errors
    /// A rule that the change names does not exist, a new one could never match, or there would be too many.
    pub fn applied_to(&self, rules: &[PlacementRule]) -> Result<Vec<PlacementRule>, RuleError> {
        self.check_count()?;
        let mut new = match &self.replace {
            // The new rules are accepted, too, so that a replacement can be repeated.
            Some(all) if all.old == rules || all.new == rules => all.new.clone(),
            Some(_) => {
                return Err(RuleError::new(
                    "the rules have changed since the suggestion: ask for a new one".to_owned(),
                ));
            }
            None => rules.to_vec(),
        };
        let place_of = |rules: &[PlacementRule], rule: &PlacementRule| {
            let place = rules.iter().position(|one| one == rule);
            place.ok_or_else(|| RuleError::new(format!("there is no rule `{rule}`")))
        };
        for rule in &self.remove {
            new.remove(place_of(&new, rule)?);
        }
        for rule in &self.add {
            if !new.contains(rule) {
                let is_wider = |one: &PlacementRule| {
                    !rule.is_join() && (one.is_join() || one.width() > rule.width())
                };
                let place = match &self.before {
                    Some(before) => place_of(&new, before)?,
                    None => new.iter().position(is_wider).unwrap_or(new.len()),
                };
                let hides = |earlier: &&PlacementRule| {
                    !earlier.is_join() && !rule.is_join() && earlier.covers(rule)
                };
                if let Some(earlier) = new.iter().take(place).find(hides) {
                    return Err(RuleError::new(format!(
                        "`{rule}` would never match, because `{earlier}` comes first: add it \
                         with `--before '{earlier}'`"
                    )));
                }
                new.insert(place, rule.clone());
            }
        }
        check_size(&new)?;
        Ok(new)
    }
}

pub(super) fn check_size(rules: &[PlacementRule]) -> Result<(), RuleError> {
    let bytes: usize = rules.iter().map(|rule| rule.to_string().len()).sum();
    let is_too_long = |rule: &PlacementRule| rule.to_string().len() > rule::TEXT_BYTES_MAX;
    if rules.len() > RULES_MAX || bytes > TEXT_BYTES_MAX || rules.iter().any(is_too_long) {
        return Err(too_many());
    }
    Ok(())
}

fn too_many() -> RuleError {
    RuleError::new(format!("there can be {RULES_MAX} rules, with {TEXT_BYTES_MAX} bytes together"))
}
