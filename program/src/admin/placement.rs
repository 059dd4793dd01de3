//! Placement rules and suggestions as text.

use admin_api::placement::{AdvisedRule, PlacementAdvice, RuleChangePlan};
use routing::placement::{Judgement, PlacementRule, RuleSet, UsageVerdict};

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
        if !is_applied {
            text = judgement(&advice.current, " with the current rules") + "\n";
        }
        text += &lay_out(&rows.collect::<Vec<_>>(), has_colours);
        for rule in advice
            .replace
            .iter()
            .flat_map(|all| all.old.iter().filter(|rule| !all.new.contains(rule)))
        {
            text += &format!("they replace `{rule}`\n");
        }
        text += if is_applied {
            "these rules were added\n"
        } else {
            "`keyway admin placement suggest --apply` adds these rules\n"
        };
    }
    let is_ready = advice.judgement.verdict == UsageVerdict::Ready;
    if is_ready && advice.rules.is_empty() {
        text += "the requests so far need no further rule\n";
    }
    text += &judgement(
        &advice.judgement,
        if advice.rules.is_empty() || is_applied { "" } else { " with these rules" },
    );
    if advice.needs_split {
        text += "set `cross_slot_transactions = \"split\"` on all proxies. These transactions are then atomic per server \
                 only; if they must stay atomic, add rules for their keys\n";
    }
    let time = match advice.recorded_seconds {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} minutes", seconds / 60),
        seconds => format!("{} hours", seconds / 3600),
    };
    text + &format!(
        "recorded for {time}; a request or a branch of a script that never ran while it was observed is not covered\n"
    )
}

/// A verdict under some condition, and its reasons.
fn judgement(Judgement { verdict, failing, unknown }: &Judgement, condition: &str) -> String {
    let (name, meaning) = match verdict {
        UsageVerdict::Ready => ("ready", "every recorded request works with several servers"),
        UsageVerdict::Unknown => (
            "unknown",
            "no request is known to fail with several servers, but the records are incomplete",
        ),
        UsageVerdict::NotReady => ("not ready", "requests fail with several servers"),
    };
    let reasons = failing.iter().chain(unknown).map(|reason| format!("- {}\n", printable(reason)));
    format!("{name}{condition}: {meaning}\n{}", String::from_iter(reasons))
}

/// The keys that move, and the wait.
pub(crate) fn plan(RuleChangePlan { keys, is_estimate, wait_ms, .. }: &RuleChangePlan) -> String {
    if *wait_ms == 0 {
        return "no key moves".to_owned();
    }
    let (about, moving) = (
        if *is_estimate { "about " } else { "" },
        if *keys == 1 { "key moves" } else { "keys move" },
    );
    format!(
        "{about}{keys} {moving} to another server; requests for such keys wait for about {:.1} s",
        *wait_ms as f64 / 1000.0
    )
}
