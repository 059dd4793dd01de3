mod applications;

use super::*;
use crate::placement::{KeyLinks, KeyPair, RuleSet};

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

fn suggested(current: &str, requests: &[String], stored: &[String]) -> Vec<SuggestedRule> {
    // Two workers and their sum.
    let mut records = [(); 3].map(|()| KeyLinks::default());
    requests
        .iter()
        .enumerate()
        .for_each(|(index, request)| note(&mut records[index / 7 % 2], request));
    let [first, second, mut all] = records;
    first.iter().chain(second.iter()).for_each(|link| all.add(link.clone()));
    assert_eq!(first.dropped + second.dropped + all.dropped, 0);
    let stored = Vec::from_iter(stored.iter().map(|key| (0, key.clone().into_bytes())));
    let links = Vec::from_iter(all.iter().cloned());
    let rules =
        suggest(&RuleSet::parse(current.split_whitespace()).unwrap().rules, &links, &stored);
    let placement = placed(&rules);
    assert_eq!(
        links.iter().find(|link| link.kind != UseKind::Splittable && link.is_apart(&placement)),
        None
    );
    rules
}

fn text_of(rules: &[SuggestedRule]) -> String {
    Vec::from_iter(rules.iter().map(|one| one.rule.to_string())).join(" ")
}

#[test]
fn the_rules_do_not_depend_on_the_number_of_requests() {
    let mut wrong = Vec::new();
    for (current, requests, stored, expected) in [
        ("", "user:#:a user:#:b", "", "user:{*}:*"),
        ("", "user:#:a user:#:b, user:#:a user:%:a", "", "user:*"),
        ("", "cart:@ viewed:@, jobs:todo jobs:doing", "", "jobs:* cart:{*} viewed:{*}"),
        ("", "obj_@_a obj_@_b obj_@_c", "", "obj_{*}_*"),
        ("", "cart# user#", "", "cart{*} user{*}"),
        ("", "q:@:wait q:@:#", "", "q:{*}:*"),
        ("", "#:meta #:data", "", "{*}:data {*}:meta"),
        ("", "x7Gk2mQp9a:index:1 x7Gk2mQp9a:product_#", "", "x7Gk2mQp9a:*"),
        ("", "visits:2026:12:27 visits:2026:12:28", "visits:2026:11:#", "visits:*"),
        ("", "app:todo app:doing", "app:cache:#", "!app:cache:* app:*"),
        ("", "app:todo app:doing", "app:#", "app:doing=app: app:todo=app:"),
        ("", "app:todo app:doing, app:{#}:a app:{#}:b", "app:{#}:a", r"!app:\x7b* app:*"),
        ("", "user:all user:#:inbox", "user:#:inbox, user:#:profile", "!user:*:profile user:*"),
        ("", "q:mail:wait q:mail:meta", "q:idle:meta, q:idle:#", "q:*"),
        ("", "todo lock:#", "", "todo lock:*=todo"),
        ("", "ids w:*", "w:cache:#", "ids w:*=ids"),
        ("", "# %", "cache:#", "!cache:* *@0"),
        ("", "- jobs:#", "", "*@0"),
        ("", "+:1:# :1:%", "", ""),
        ("", "bull:@:wait bull:@:meta bull:@:#, +rq:job:# rq:queue:a", "", "bull:{*}:* rq:*"),
        ("", "bull:a:meta bull:a:#, bull:a:meta bull:b:#", "bull:idle:#", "bull:*"),
        ("preset:bullmq", "bull:a:meta bull:b:#", "", "bull:*"),
        ("preset:bullmq", "bull:{@}:meta bull:{@}:#", "", "bull:{*}:*"),
        ("celery*", "mail celery", "", "celery* mail=celery"),
        ("a* b*", "a b", "", "a*=b b*"),
        ("", "a:{#} b:{#}, a:{#} a:all", "", "a:* b:*=a:"),
    ] {
        for count in [20, 150, 2000] {
            let found =
                text_of(&suggested(current, &expanded(requests, count), &expanded(stored, 300)));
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
fn the_check_finds_the_id_with_which_a_rule_separates_keys() {
    for (requests, rules, is_apart) in [
        ("cart:@ user:@", "cart:{*} user:{*}", false),
        ("cart:@ user:@", "cart:all cart:{*} user:{*}", true),
        ("cart:@ user:@", "!cart:old:* cart:{*} user:{*}", false),
        ("cart:@:# user:@:#:a", "cart:{*} user:{*}:*", true),
        ("jobs:all jobs:@:@", "!jobs:*:log jobs:*", true),
        ("q:@:wait q:@:#", "q:{*}:wait q:{*}", true),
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
            let rules = suggested("", &expanded(requests, count), &[]);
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
