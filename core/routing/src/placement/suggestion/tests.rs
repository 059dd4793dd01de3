mod applications;

use super::*;
use crate::placement::{
    DeclaredKeys, Dismissal, KeyLinks, KeyPair, RuleSet, ScriptReach, ScriptUse, UsageVerdict,
};

/// Records a request: keys with spaces between them. `+` marks a transaction that can be split, and `-` is the empty key.
fn note(links: &mut KeyLinks, request: &str) {
    let kind = if request.starts_with('+') { UseKind::Splittable } else { UseKind::Atomic };
    let mut keys =
        request.trim_start_matches('+').split(' ').map(|key| if key == "-" { "" } else { key });
    let first = keys.next().unwrap();
    for key in keys {
        let keys = [first, key.trim_end_matches('*')].map(str::as_bytes);
        links.note(&KeyPair {
            kind,
            command: "test",
            databases: [0, 0],
            keys,
            is_pattern: key.ends_with('*'),
        });
    }
}

/// Repeats texts with other ids: `#` is a number, `%` another one, and `@` a name.
fn expanded(texts: &str, count: usize) -> Vec<String> {
    let name = |number: usize| {
        String::from_iter(
            (1000 + number).to_string().bytes().rev().map(|digit| char::from(digit + 55)),
        )
    };
    let with = |text: &str, id: usize| {
        text.replace('#', &id.to_string())
            .replace('%', &(id * 7 + 3).to_string())
            .replace('@', &name(id))
    };
    (0..count)
        .flat_map(|id| {
            texts.split(", ").filter(|it| !it.is_empty()).map(move |text| with(text, id))
        })
        .collect()
}

/// The records of two workers. `any`, `near` and `server` begin the call of a script with that reach, and `>` precedes an
/// undeclared key that was observed.
fn recorded<'r>(requests: impl IntoIterator<Item = &'r String>) -> KeyUsage {
    let mut workers = [(); 2].map(|()| (KeyLinks::default(), KeyUsage::default()));
    for (index, request) in requests.into_iter().enumerate() {
        let (links, usage) = &mut workers[index / 7 % 2];
        let (name, rest) = request.split_once(' ').unwrap();
        let reach = match name {
            "any" => ScriptReach::Database(Vec::new()),
            "near" => ScriptReach::Prefixes(Vec::new()),
            "server" => ScriptReach::Server(Vec::new()),
            _ => {
                note(links, request);
                continue;
            }
        };
        let (declared, observed) = rest.split_once(" > ").unwrap_or((rest, ""));
        let keys = declared.split(' ').filter(|key| *key != "-").map(str::as_bytes);
        let script = usage.scripts.entry(name.to_owned()).or_insert(ScriptUse {
            reach,
            is_observed: true,
            ..ScriptUse::default()
        });
        script.note(DeclaredKeys::new(0, keys.clone()));
        script.calls += 1;
        note(links, declared);
        for key in observed.split_whitespace() {
            let keys = [keys.clone().next().unwrap_or_default(), key.as_bytes()];
            let pair = KeyPair {
                kind: UseKind::Undeclared,
                command: name,
                databases: [0, 0],
                keys,
                is_pattern: false,
            };
            script.has_strayed |= !pair.is_together();
            links.note(&pair);
        }
    }
    let usage = KeyUsage::joined(workers.map(|(links, usage)| KeyUsage {
        links: links.iter().cloned().collect(),
        dropped: links.dropped,
        ..usage
    }));
    assert_eq!(usage.dropped, 0);
    usage
}

fn sample(keys: &[String]) -> Vec<StoredKey> {
    keys.iter()
        .map(|key| StoredKey { database: 0, name: key.clone().into_bytes(), weight: 1 })
        .collect()
}

/// The advice, with all prefixes spread that it offers. Its verdict is `ready`, and a second one changes nothing.
fn suggested(current: &[PlacementRule], usage: &KeyUsage, stored: &[String]) -> Vec<PlacementRule> {
    let stored = sample(stored);
    let spread = Vec::from_iter(
        suggest(current, evidence(usage, &stored), &[])
            .unwrap()
            .spreadable
            .into_iter()
            .map(|(prefix, _)| prefix),
    );
    let rules = suggest(current, evidence(usage, &stored), &spread).unwrap().rules;
    let judgement = usage.judge(&placed(&rules), true, Vec::new());
    assert_eq!(judgement.verdict, UsageVerdict::Ready, "{}: {judgement:?}", text_of(&rules));
    rules
}

fn evidence<'e>(usage: &'e KeyUsage, stored: &'e [StoredKey]) -> Evidence<'e> {
    Evidence { usage, stored, splits: true }
}

fn parsed(texts: &str) -> Vec<PlacementRule> {
    RuleSet::parse(texts.split_whitespace()).unwrap().rules
}

fn text_of(rules: &[PlacementRule]) -> String {
    Vec::from_iter(rules.iter().map(PlacementRule::to_string)).join(" ")
}

#[test]
fn the_rules_do_not_depend_on_the_number_of_requests() {
    let mut wrong = Vec::new();
    for (current, requests, stored, expected) in [
        ("", "user:#:a user:#:b", "", "user:{*}:*=user:"),
        ("", "user:#:a user:#:b, user:#:a user:%:a", "", "user:*"),
        ("", "cart:@ viewed:@, jobs:todo jobs:doing", "", "jobs:* viewed:{*}=cart:"),
        ("", "obj_@_a obj_@_b obj_@_c", "", "obj_{*}_*=obj_"),
        ("", "cart# user#", "", "user{*}=cart"),
        ("", "q:@:wait q:@:#", "", "q:{*}:*=q:"),
        ("", "#:meta #:data", "", "{*}:data {*}:meta"),
        ("", "x7Gk2mQp9a:index:1 x7Gk2mQp9a:product_#", "", "x7Gk2mQp9a:*"),
        ("", "visits:2026:12:27 visits:2026:12:28", "visits:2026:11:#", "visits:*"),
        ("", "app:todo app:doing", "app:cache:#", "app:*!app:cache:"),
        ("", "app:todo app:doing, app:{#}:a app:{#}:b", "app:{#}:a", "app:*"),
        ("", "todo lock:#", "", "lock:*=todo"),
        ("", "ids w:*", "cache:#", "*@0!cache:"),
        ("", "# %", "cache:#", "*@0!cache:"),
        ("", "- jobs:#", "", "*@0"),
        ("", "+:1:# :1:%", "", ""),
        ("", "bull:@:wait bull:@:meta bull:@:#, +rq:job:# rq:queue:a", "", "bull:{*}:*=bull: rq:*"),
        ("", "bull:a:meta bull:a:#, bull:a:meta bull:b:#", "bull:idle:#", "bull:*"),
        ("preset:bullmq", "any bull:a:meta > bull:b:#", "cache:#", "*@0!cache:"),
        ("preset:bullmq", "any bull:{@}:meta bull:{@}:#", "", ""),
        ("celery*", "mail celery", "", "mail=celery"),
        ("a* b*", "a b", "", "b=a"),
        ("", "a:{#} b:{#}, a:{#} a:all", "", "*@0"),
        ("", "lock:{order:#} stock:#", "", "stock:{*}=order:"),
        ("@join:total:{*}=cart:", "cart:1 cart:11", "", "cart:*"),
        ("", "any order:@-#-% channel:{order:@-#-%} latch:{order:@-#-%}:%", "", ""),
        ("", "any job:{#} > job:{#}:log, any job:{1} > parent:2", "cache:#", "*@0!cache:"),
        ("", "any tags:#", "item:#, tags:#", "*@0!item:"),
        ("", "any bull:@:wait bull:@:meta > bull:@:#", "cache:#", "bull:{*}:*=bull:"),
        ("", "near limit:#", "cache:#", "limit:*"),
        ("", "near limit", "", "limit*"),
        ("", "near #:limit", "", "*@0"),
        ("", "server -", "", "*"),
        ("!cache:* *@0", "any tags:#", "cache:#", ""),
    ] {
        for count in [20, 150, 2000] {
            let (current, usage) = (parsed(current), recorded(&expanded(requests, count)));
            let rules = suggested(&current, &usage, &expanded(stored, 300));
            let found = text_of(rules.strip_prefix(&current[..]).unwrap()).replace("@join:", "");
            let sorted = |text: &str| {
                std::collections::BTreeSet::from_iter(text.split(' ').map(str::to_owned))
            };
            if sorted(&found) != sorted(expected) {
                wrong.push(format!("{count} times {requests}: {found}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_rule_names_its_requests_until_these_are_dismissed() {
    let mut usage = recorded(&expanded("a:x a:y a:z, near limit:#", 30));
    let needs = |usage: &KeyUsage| {
        let new = suggest(&[], evidence(usage, &[]), &[]).unwrap().new;
        Vec::from_iter(
            new.iter().flat_map(|it| &it.needs).map(|it| format!("{}: {}", it.calls, it.example)),
        )
    };
    assert_eq!(
        needs(&usage),
        [
            "30: the script near with `limit:0` uses keys that it does not declare, so it needs the namespaces of its keys in one slot",
            "30: TEST with `a:x` and `a:y`"
        ]
    );
    let refusal = suggest(&[], evidence(&usage, &[]), &[b"a:x".to_vec()]).unwrap_err().to_string();
    assert!(refusal.contains("`a:x` cannot be spread"), "{refusal}");
    let dismissal = |command: &str, prefix: &str| Dismissal {
        command: Some(command.to_owned()),
        prefix: prefix.into(),
    };
    assert_eq!(
        [dismissal("TEST", "b"), dismissal("TEST", "a:"), dismissal("near", "")]
            .map(|it| usage.dismiss(&it)),
        [0, 2, 1]
    );
    assert_eq!(needs(&usage), [""; 0]);
}

#[test]
fn an_offer_is_accepted_before_and_after_its_rules_are_added() {
    let usage = recorded(&expanded("any tags:#, +cache:# cache:%", 30));
    let stored = sample(&expanded("cache:#", 300));
    let cache = [b"cache:".to_vec()];
    for splits in [true, false] {
        let evidence = Evidence { usage: &usage, stored: &stored, splits };
        for current in [parsed(""), parsed("@join:*@0")] {
            let advice = suggest(&current, evidence, &[]).unwrap();
            assert_eq!(text_of(&advice.rules), "@join:*@0");
            assert_eq!(advice.spreadable.len(), usize::from(splits));
            assert_eq!(advice.spreadable_after_split == cache, !splits);
            assert_eq!(suggest(&current, evidence, &cache).is_ok(), splits);
        }
    }
}

#[test]
fn joins_that_no_record_needs_are_named_with_their_replacements() {
    for (current, requests, expected) in [
        ("@join:*@0", "a:{#} b:{#}", "@join:*@0 by "),
        ("@join:*@0", "jobs:todo jobs:doing", "@join:*@0 by @join:jobs:*"),
        ("@join:*@0", "any tags:#", ""),
        ("@join:old:* @join:jobs:* other:*", "jobs:todo jobs:doing", "@join:old:* by "),
        ("@join:jobs:* @join:*@0", "any tags:#, jobs:todo jobs:doing", ""),
        ("@join:cart:*", "+cart:# cart:%", ""),
    ] {
        let usage = recorded(&expanded(requests, 30));
        let found: Vec<_> = needless_rules(&parsed(current), evidence(&usage, &[]))
            .iter()
            .map(|needless| format!("{} by {}", needless.rule, text_of(&needless.replacements)))
            .collect();
        assert_eq!(found.join("; "), expected, "{current}: {requests}");
    }
}

#[test]
fn records_that_overlap_are_not_counted_twice() {
    let [stored, live] =
        ["a:x a:y, b c, any tags", "a:x a:y, any tags"].map(|it| recorded(&expanded(it, 30)));
    let all = live.completed_by(&stored);
    assert_eq!((all.fingerprint(), all.scripts["any"].calls), (stored.fingerprint(), 30));
    assert!(all.links.iter().all(|link| link.calls == 30));
    let mut small = all;
    small.shrink(|it| it.links.len() < 2);
    assert_eq!(small.judge(&placed(&parsed("*")), true, Vec::new()).verdict, UsageVerdict::Unknown);
}

#[test]
fn the_check_finds_the_id_with_which_a_rule_separates_keys() {
    for (requests, rules, is_apart) in [
        ("cart:@ user:@", "cart:{*} user:{*}", false),
        ("cart:@ user:@", "cart:all cart:{*} user:{*}", true),
        ("cart:@ user:@", "!cart:old:* cart:{*} user:{*}", false),
        ("cart:@:# user:@:#:a", "cart:{*} user:{*}:*", true),
        ("jobs:all jobs:@:@", "!jobs:*:log jobs:*", true),
        ("q:@:wait q:@:#", "q:{*}:wait q:{*}", true),
        ("jobs:all jobs:@:@", "@join:jobs:*!jobs:old:", true),
        ("jobs:all lock:{jobs:@}", "@join:jobs:*", false),
        ("jobs:all lock:{jobs:@}", "@join:jobs:old=a @join:jobs:*", true),
        ("order:@-# lock:{order:@-#}:%", "@join:order:{*}-* @join:*@1", false),
    ] {
        let mut links = KeyLinks::default();
        expanded(requests, 1000).iter().for_each(|request| note(&mut links, request));
        let placement =
            Placement::new(KeySpace::Codis, &RuleSet::parse(rules.split(' ')).unwrap().rules);
        assert_eq!(
            links.iter().any(|link| link.is_apart(&placement)),
            is_apart,
            "{requests}: {rules}"
        );
    }
}

#[test]
fn any_pair_is_covered_or_counted_as_dropped() {
    for (seed, databases) in [(1, 1), (2, 4), (3, 100)] {
        let (mut random, mut links) = (fastrand::Rng::with_seed(seed), KeyLinks::default());
        let mut key = || {
            (
                random.u32(..databases),
                Vec::from_iter(
                    (0..random.usize(..9).pow(2) * 3).map(|_| b"ab1:{}\xff"[random.usize(..7)]),
                ),
            )
        };
        let keys = Vec::from_iter((0..2000).map(|_| [key(), key()]));
        let pairs = keys.iter().map(|[a, b]| KeyPair {
            kind: UseKind::Atomic,
            command: "",
            databases: [a.0, b.0],
            keys: [&a.1, &b.1],
            is_pattern: false,
        });
        pairs.clone().for_each(|pair| links.note(&pair));
        let missing = pairs.filter(|pair| !links.iter().any(|link| link.covers(pair))).count();
        assert!(
            missing as u64 <= links.dropped && (links.dropped > 0) == (databases == 100),
            "{seed}: {missing}, {}",
            links.dropped
        );
    }
}

#[test]
fn no_rule_contains_an_id() {
    for requests in [
        "c:tag_# {c:tag_#}c:tag_#, c:tag_# c:page_#",
        "cart:# user:#, cart:# visit:%:cart:#",
        "cart:# user:#, cart:# visit:@:cart:#",
    ] {
        for count in [8, 20, 59, 150, 2000] {
            let rules = suggested(&[], &recorded(&expanded(requests, count)), &[]);
            let (placement, mut later) = (placed(&rules), KeyLinks::default());
            expanded(requests, 3000)[5990..].iter().for_each(|request| note(&mut later, request));
            assert!(
                !later.iter().any(|link| link.is_apart(&placement)),
                "{count} times {requests}: {}",
                text_of(&rules)
            );
        }
    }
}
