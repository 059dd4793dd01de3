//! Placement rules and suggestions as text.

use admin_api::placement::{AdvisedRule, PlacementAdvice};
use routing::placement::{PlacementRule, RuleSet};

use super::text::{Cell, Mark, lay_out, printable};

/// One rule per line.
pub(crate) fn rules(set: &RuleSet) -> String {
    let lines = |rules: &[PlacementRule]| match rules {
        [] => "no rules: the slot of a key depends on its hash tag, or on all of it\n".to_owned(),
        rules => Vec::from_iter(rules.iter().map(|rule| format!("{rule}\n"))).concat(),
    };
    let pending = set
        .next
        .as_ref()
        .map(|next| format!("\na change to these is not complete:\n{}", lines(next)));
    lines(&set.rules) + &pending.unwrap_or_default()
}

/// The rules with their effect, and what else is needed.
pub(crate) fn advice(advice: &PlacementAdvice, is_applied: bool, has_colours: bool) -> String {
    let mut text = String::new();
    if !advice.rules.is_empty() {
        let heads = [
            Cell::text("RULE"),
            Cell::text("FOR"),
            Cell::number("KEYS IN ONE SLOT"),
            Cell::number("OF ALL REQUESTS"),
        ];
        let row = |one: &AdvisedRule| {
            let share =
                one.requests.map_or("-".to_owned(), |share| format!("{:.0}%", share * 100.0));
            let names =
                [&one.rule.to_string(), one.framework.as_deref().unwrap_or("-")].map(Cell::text);
            names
                .into_iter()
                .chain([one.keys.to_string(), share].map(|it| Cell::number(&it)))
                .collect()
        };
        let rows = std::iter::once(heads.map(|cell| cell.mark(Mark::Head)).to_vec())
            .chain(advice.rules.iter().map(row));
        text = lay_out(&rows.collect::<Vec<_>>(), has_colours);
        text += if is_applied {
            "these rules were added\n"
        } else {
            "`keyway admin placement suggest --apply` adds these rules\n"
        };
    }
    if advice.needs_split {
        text += "other transactions need `cross_slot_transactions = \"split\"` on all proxies, and are then atomic per server \
                 only; if they must stay atomic, add rules for their keys\n";
    }
    for example in &advice.unsolved {
        text += &format!("no rule was found for: {}\n", printable(example));
    }
    if text.is_empty() { "the requests so far need no further rule\n".to_owned() } else { text }
}
