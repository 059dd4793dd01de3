//! Placement rules and suggestions as text.

use admin_api::placement::{AdvisedRule, PlacementAdvice, RuleChangePlan, SpreadablePrefix};
use routing::placement::{Judgement, NeedlessRule, PlacementRule, RuleNeed, RuleSet, UsageVerdict};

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
        if !is_applied {
            text = judgement(&advice.current, " with the current rules") + "\n";
        }
        text += &rule_table(&advice.rules, has_colours);
        for rule in advice
            .replace
            .iter()
            .flat_map(|all| all.old.iter().filter(|rule| !all.new.contains(rule)))
        {
            text += &format!("they replace `{rule}`\n");
        }
        text += &if is_applied {
            "these rules were added\n".to_owned()
        } else {
            format!("`{}` adds these rules\n", command(advice.spread.iter()))
        };
    }
    text += &spreadable(advice, has_colours);
    text += &spreadable_after_split(&advice.spreadable_after_split);
    text += &needless(&advice.needless);
    let is_ready = advice.judgement.verdict == UsageVerdict::Ready;
    if is_ready && advice.rules.is_empty() {
        text += "the requests so far need no further rule\n";
    }
    text += &judgement(
        &advice.judgement,
        if advice.rules.is_empty() || is_applied { "" } else { " with these rules" },
    );
    if advice.needs_split {
        text += "set `cross_slot_transactions = \"split\"` on all proxies. These transactions are \
            then atomic per server only; if they must stay atomic, add rules for their keys\n";
    }
    let time = match advice.recorded_seconds {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} minutes", seconds / 60),
        seconds => format!("{} hours", seconds / 3600),
    };
    text + &format!(
        "recorded for {time}; a request or a script that has not run in this time is not covered\n"
    )
}

fn percent(share: Option<f64>) -> Cell {
    Cell::number(&share.map_or("-".to_owned(), |share| format!("{:.0}%", share * 100.0)))
}

fn table(heads: Vec<Cell>, rows: impl Iterator<Item = Vec<Cell>>, has_colours: bool) -> String {
    let heads = heads.into_iter().map(|cell| cell.mark(Mark::Head)).collect();
    lay_out(&Vec::from_iter(std::iter::once(heads).chain(rows)), has_colours)
}

/// The rules, and then the requests that need each.
fn rule_table(rules: &[AdvisedRule], has_colours: bool) -> String {
    let heads = vec![
        Cell::text("RULE"),
        Cell::text("FOR"),
        Cell::number("KEYS IN ONE SLOT"),
        Cell::number("OF ALL KEYS"),
        Cell::number("OF ALL REQUESTS"),
    ];
    let row = |one: &AdvisedRule| {
        let rule = Cell::text(&one.rule.to_string());
        let framework = Cell::text(one.framework.as_deref().unwrap_or("-"));
        vec![
            rule,
            framework,
            Cell::number(&one.keys.to_string()),
            percent(one.share),
            percent(one.requests),
        ]
    };
    let mut text = table(heads, rules.iter().map(row), has_colours);
    for AdvisedRule { rule, needs, .. } in rules.iter().filter(|one| !one.needs.is_empty()) {
        let line = |need: &RuleNeed| {
            format!(
                "- {} ({} {})\n",
                printable(&need.example),
                need.calls,
                if need.calls == 1 { "time" } else { "times" }
            )
        };
        text += &format!("`{rule}` is needed for:\n{}", String::from_iter(needs.iter().map(line)));
    }
    text + "`keyway admin placement dismiss` forgets a command or a script that no application \
        sends any more, and `placement vouch` accepts a script that you know to be harmless\n"
}

/// The prefixes that can stay spread, and the command for that.
fn spreadable(advice: &PlacementAdvice, has_colours: bool) -> String {
    if advice.spreadable.is_empty() {
        return String::new();
    }
    let heads = vec![Cell::text("PREFIX"), Cell::number("KEYS"), Cell::number("OF ALL KEYS")];
    let row = |one: &SpreadablePrefix| {
        vec![Cell::text(&one.prefix), Cell::number(&one.keys.to_string()), percent(Some(one.share))]
    };
    format!(
        "\nthe rules also gather these prefixes, which no recorded script or request joins:\n{}\
         leave out those that a script may use in a rare case, and spread the others:\n{}\n\n",
        table(heads, advice.spreadable.iter().map(row), has_colours),
        command(advice.spread.iter().chain(advice.spreadable.iter().map(|one| &one.prefix)))
    )
}

fn spreadable_after_split(prefixes: &[String]) -> String {
    if prefixes.is_empty() {
        return String::new();
    }
    format!(
        "only transactions keep these prefixes together: `{}`. They can be spread if all proxies \
         have `cross_slot_transactions = \"split\"`\n",
        printable(&prefixes.join("`, `"))
    )
}

/// The rules that no record needs, and the commands that remove them.
fn needless(all: &[NeedlessRule]) -> String {
    if all.is_empty() {
        return String::new();
    }
    // The text of a rule has no quote.
    let quoted = |rule: &PlacementRule| format!(" '{rule}'");
    let added: String = all.iter().flat_map(|one| &one.replacements).map(quoted).collect();
    let removed: String = all.iter().map(|one| quoted(&one.rule)).collect();
    let mut text = "no record needs these rules any more. If the records include your rare tasks, \
                    remove them:\n"
        .to_owned();
    if !added.is_empty() {
        text += &format!("keyway admin placement add{added}\n");
    }
    text + &format!("keyway admin placement remove{removed}\n\n")
}

fn command<'p>(prefixes: impl Iterator<Item = &'p String>) -> String {
    // Only a prefix that the operator has typed can have a quote.
    let option =
        |prefix: &String| format!(" --spread='{}'", printable(prefix).replace('\'', "\\x27"));
    format!("keyway admin placement suggest --apply{}", String::from_iter(prefixes.map(option)))
}

/// A verdict under some condition, and its reasons.
fn judgement(
    Judgement { verdict, failing, unknown, assumed }: &Judgement,
    condition: &str,
) -> String {
    let (name, meaning) = match verdict {
        UsageVerdict::Ready => ("ready", "every recorded request works with several servers"),
        UsageVerdict::Unknown => (
            "unknown",
            "no request is known to fail with several servers, but the records are incomplete",
        ),
        UsageVerdict::NotReady => ("not ready", "requests fail with several servers"),
    };
    let reasons = failing.iter().chain(unknown).map(|reason| format!("- {}\n", printable(reason)));
    let assumptions = assumed.iter().map(|text| format!("- assumed: {}\n", printable(text)));
    format!("{name}{condition}: {meaning}\n{}", String::from_iter(reasons.chain(assumptions)))
}

/// The keys that move, and the wait.
pub(crate) fn plan(RuleChangePlan { keys, is_estimate, wait_ms, .. }: &RuleChangePlan) -> String {
    if *wait_ms == 0 {
        return "no key moves".to_owned();
    }
    let about = if *is_estimate { "about " } else { "" };
    let moving = if *keys == 1 { "key moves" } else { "keys move" };
    format!(
        "{about}{keys} {moving} to another server; requests for such keys wait for about {:.1} s",
        *wait_ms as f64 / 1000.0
    )
}
