//! Invented applications work with their suggested rules, also with new ids, and their caches can stay spread.
//! No advice separates keys, whatever its records lack.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::{evidence, parsed, placed, recorded, sample, suggest, suggested, text_of};
use crate::placement::Placement;

/// Kinds of requests. `N` is a namespace, `/` a separator, `X` and `Y` are ids, and `A` to `C` are names.
/// A script uses the keys after `>` without declaring them, and those after `?` once in a thousand calls.
const REQUESTS: [&str; 19] = [
    "N/A/X N/B/X",
    "N/A/X/B N/A/X/C",
    "N/A/X N/A/X/B N/C/X",
    "N/A/X/B N/A/Y/B",
    "N/A/X/B N/A/X/Y",
    "N/A N/B",
    "N/A N/B/X N/B/Y/C",
    "N/A N/X",
    "N/A/{X}/B N/C/{X}",
    "N/A/Y/{X} C/{X}",
    "A/X N/B",
    // A script without keys, and one that deletes by a pattern.
    "- N/A/X N/B/*",
    // Names as tags.
    "N/A/X B/{N/A/X} C/{N/A/X}/Y",
    "B/{N/A/X} N/C/Y",
    "any N/A/X B/{N/A/X} > C/{N/A/X}/Y ? B/{N/A/X}/C",
    "any N/A/{X} > N/B/{X} ? C/{X}",
    "any N/A/X ? C/Y",
    "any N/A > N/B/X ? C/{Y}",
    "near N/A/X ? N/A/X/B",
];

fn word(random: &mut Rng, letters: &str, len: usize) -> String {
    (0..len).map(|_| char::from(letters.as_bytes()[random.usize(..letters.len())])).collect()
}

fn name(random: &mut Rng) -> String {
    let len = random.usize(5..9);
    word(random, "abcdefghijklmnopqrstuvwxyz", len)
}

fn id(random: &mut Rng, form: usize) -> String {
    match form {
        0 => random.u32(..1_000_000).to_string(),
        1 => name(random),
        2 => [8, 4, 4, 12].map(|len| word(random, "0123456789abcdef", len)).join("-"),
        3 => format!("{}.{}@{}.org", name(random), name(random), name(random)),
        4 => format!("order-{}", random.u32(..5000)),
        5 => word(random, "abcdefghijklmnopqrstuvwxyzDEFGHIJKLM0123456789-_", 12),
        6 => format!("{}:{}", random.u32(..9999), name(random)),
        _ => format!("\u{fc}{}", word(random, "0123456789abcdef", 150)),
    }
}

/// A kind of request with its names, and the form of its ids.
#[derive(Debug)]
struct Kind(String, usize);

impl Kind {
    /// With all its branches.
    fn request(&self, random: &mut Rng) -> String {
        self.0
            .replace('X', "\u{1}")
            .replace('Y', &id(random, self.1))
            .replace('\u{1}', &id(random, self.1))
    }

    /// As a proxy sees it.
    fn observed(&self, random: &mut Rng) -> String {
        let request = self.request(random);
        match request.split_once(" ? ") {
            Some((usual, rare)) if random.usize(..1000) == 0 => {
                format!("{usual}{}{rare}", if usual.contains(" > ") { " " } else { " > " })
            }
            Some((usual, _)) => usual.to_owned(),
            None => request,
        }
    }
}

fn keys_of(request: &str) -> impl Iterator<Item = &str> {
    let keys = request.split(' ').filter(|word| !["any", "near", ">", "?"].contains(word));
    keys.map(|key| if key == "-" { "" } else { key })
}

fn slots<'k>(placement: &Placement, keys: impl Iterator<Item = &'k str>) -> usize {
    BTreeSet::from_iter(keys.map(|key| placement.of(0_u32).slot_of(key.as_bytes()))).len()
}

struct Application {
    kinds: Vec<Kind>,
    /// Those that the proxies have seen.
    requests: Vec<String>,
    stored: Vec<String>,
    cache: Vec<String>,
    /// What precedes the ids that follow the namespace.
    beginning: String,
}

impl Application {
    fn invent(random: &mut Rng) -> Self {
        let separator = word(random, ":::./_|-", 1);
        let namespace = [
            name(random),
            format!("x{}k", random.u32(..)),
            format!("{}{separator}v2", name(random)),
        ][random.usize(..3)]
        .clone();
        let (mut kinds, mut requests, mut stored) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..random.usize(1..6) {
            let text = REQUESTS[random.usize(..REQUESTS.len())]
                .replace('/', &separator)
                .replace('N', &namespace);
            let kind = Kind(
                ['A', 'B', 'C']
                    .into_iter()
                    .fold(text, |text, letter| text.replace(letter, &name(random))),
                random.usize(..8),
            );
            requests
                .extend((0..[1, 1, 5, 60, 700][random.usize(..5)]).map(|_| kind.observed(random)));
            stored.extend(
                (0..[0, 40][random.usize(..2)]).flat_map(|_| {
                    Vec::from_iter(keys_of(&kind.observed(random)).map(str::to_owned))
                }),
            );
            kinds.push(kind);
        }
        random.shuffle(&mut requests);
        let form = random.usize(..8);
        let cache = Vec::from_iter(
            (0..200).map(|_| [&namespace, "cache", &id(random, form)].join(&separator)),
        );
        stored.extend(cache.clone());
        Self { kinds, requests, stored, cache, beginning: namespace + &separator }
    }

    fn new_requests(&self, random: &mut Rng) -> Vec<String> {
        self.kinds.iter().cycle().take(100).map(|kind| kind.request(random)).collect()
    }
}

/// The operator leaves the cache spread, and nothing else.
fn check(seed: u64) -> Result<(), String> {
    let random = &mut Rng::with_seed(seed);
    let application = Application::invent(random);
    let Application { kinds, requests, stored, cache, beginning } = &application;
    let (usage, sample) = (recorded(requests), sample(stored));
    let suggestion = suggest(&[], evidence(&usage, &sample), &[]).unwrap();
    let offers = suggestion.spreadable.into_iter().map(|(prefix, _)| prefix);
    let spread = Vec::from_iter(offers.filter(|prefix| cache[0].as_bytes().starts_with(prefix)));
    let rules = suggest(&[], evidence(&usage, &sample), &spread).unwrap().rules;
    let placement = placed(&rules);
    let failure = |text: &str| {
        Err(format!("seed {seed}: {text:.200} with {:.400}: {kinds:?}", text_of(&rules)))
    };
    let seen = requests.iter().map(|it| (it, true));
    let new = application.new_requests(random);
    // A wider prefix than that of the cache is the operator's promise that no script uses it.
    let is_promised = |request: &&String| {
        keys_of(request).any(|key| spread.iter().any(|prefix| key.as_bytes().starts_with(prefix)))
            && request.starts_with("any")
    };
    let new = new.iter().map(|it| (it, !is_promised(&it)));
    if let Some((request, _)) =
        seen.chain(new).find(|(request, counts)| *counts && slots(&placement, keys_of(request)) > 1)
    {
        return failure(request);
    }
    // No rule can tell the cache from ids that follow the namespace and may have the separator. The end of a long one is unknown.
    let separator = &beginning[beginning.len() - 1..];
    let is_mixed = kinds.iter().any(|Kind(text, form)| {
        text.ends_with(&format!("{beginning}X"))
            && (*form == 7 || (0..50).any(|_| id(random, *form).contains(separator)))
    });
    if !is_mixed && slots(&placement, cache.iter().map(String::as_str)) < 100 {
        return failure("the cache is not spread");
    }
    Ok(())
}

/// Each advice has a random part of the records, and the first one may find rules by hand.
fn check_gaps(seed: u64) -> Result<(), String> {
    let random = &mut Rng::with_seed(seed);
    let application = Application::invent(random);
    let Application { requests, stored, beginning, .. } = &application;
    let by_hand = [
        String::new(),
        format!("{beginning}*"),
        format!("{beginning}{{*}}"),
        format!("!{beginning}cache* *@0"),
    ];
    let mut rules = parsed(&by_hand[random.usize(..6).saturating_sub(2)]);
    let new = application.new_requests(random);
    let keys = Vec::from_iter(
        new.iter()
            .chain(requests.iter().take(100))
            .flat_map(|it| keys_of(it))
            .chain(stored.iter().map(String::as_str)),
    );
    for round in 0..4 {
        let share = random.f64().powi(2);
        let mut usage = recorded(requests.iter().filter(|_| random.f64() < share));
        usage.scripts.retain(|_, _| random.bool());
        usage.links.retain(|_| round == 3 || random.bool());
        let (before, part) = (placed(&rules), &stored[..random.usize(..=stored.len())]);
        rules = suggest(&rules, evidence(&usage, &sample(part)), &[]).unwrap().rules;
        let (after, mut groups) = (placed(&rules), std::collections::BTreeMap::new());
        for key in &keys {
            let first = *groups.entry(before.of(0_u32).hashed(key.as_bytes())).or_insert(*key);
            if slots(&after, [first, key].into_iter()) > 1 {
                return Err(format!(
                    "seed {seed}: {} separates {first} and {key}",
                    text_of(&rules)
                ));
            }
        }
        assert_eq!(
            suggested(&rules, &usage, &[]),
            rules,
            "seed {seed}: the second advice changes nothing"
        );
    }
    Ok(())
}

fn run(count: u64, check: fn(u64) -> Result<(), String>) {
    let first = std::env::var("PROPTEST_RNG_SEED")
        .map_or(0, |seed| seed.parse::<u64>().unwrap().wrapping_mul(1000));
    let failures =
        Vec::from_iter((0..count).filter_map(|seed| check(first.wrapping_add(seed)).err()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn all_kinds_of_requests_work_with_new_ids() {
    run(300, check);
}

#[test]
fn no_advice_separates_keys_whatever_its_records_lack() {
    run(100, check_gaps);
}
