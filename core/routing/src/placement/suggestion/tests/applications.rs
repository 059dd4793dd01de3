//! Invented applications work with their suggested rules, also with new ids, and their caches stay spread.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::{placed, suggested, text_of};

/// Kinds of requests. `N` is a namespace, `/` a separator, `X` and `Y` are ids, and `A` to `C` are names.
const REQUESTS: [&str; 12] = [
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
struct Kind(String, usize);

impl Kind {
    fn request(&self, random: &mut Rng) -> String {
        self.0.replace('X', &id(random, self.1)).replace('Y', &id(random, self.1))
    }
}

fn check(seed: u64) -> Result<(), String> {
    let random = &mut Rng::with_seed(seed);
    let separator = word(random, ":::./_|-", 1);
    let namespace =
        [name(random), format!("x{}k", random.u32(..)), format!("{}{separator}v2", name(random))]
            [random.usize(..3)]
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
        requests.extend((0..[1, 1, 5, 60, 700][random.usize(..5)]).map(|_| kind.request(random)));
        stored.extend(
            (0..[0, 40][random.usize(..2)])
                .flat_map(|_| Vec::from_iter(kind.request(random).split(' ').map(str::to_owned))),
        );
        kinds.push(kind);
    }
    random.shuffle(&mut requests);
    let form = random.usize(..8);
    let cache =
        Vec::from_iter((0..200).map(|_| [&namespace, "cache", &id(random, form)].join(&separator)));
    let rules = suggested("", &requests, &[stored, cache.clone()].concat());
    let placement = placed(&rules);
    let slots =
        |keys: &mut dyn Iterator<Item = &str>| {
            BTreeSet::from_iter(keys.map(|key| {
                placement.of(0_u32).slot_of(if key == "-" { b"" } else { key.as_bytes() })
            }))
            .len()
        };
    let failure = |text: &str| {
        Err(format!(
            "seed {seed}: {text:.200} with {:.400}: {:?}",
            text_of(&rules),
            Vec::from_iter(kinds.iter().map(|it| (&it.0, it.1)))
        ))
    };
    let new = Vec::from_iter(kinds.iter().cycle().take(100).map(|kind| kind.request(random)));
    if let Some(request) =
        requests.iter().chain(&new).find(|request| slots(&mut request.split(' ')) > 1)
    {
        return failure(request);
    }
    // No rule can tell the cache from ids that follow the namespace and may have the separator. The end of a long one is unknown.
    let is_mixed = kinds.iter().any(|Kind(text, form)| {
        text.ends_with(&format!("{namespace}{separator}X"))
            && (*form == 7 || (0..50).any(|_| id(random, *form).contains(&separator)))
    });
    if !is_mixed && slots(&mut cache.iter().map(String::as_str)) < 100 {
        return failure("the cache is not spread");
    }
    Ok(())
}

#[test]
fn all_kinds_of_requests_work_with_new_ids() {
    let first = std::env::var("PROPTEST_RNG_SEED")
        .map_or(0, |seed| seed.parse::<u64>().unwrap().wrapping_mul(1000));
    let failures =
        Vec::from_iter((0..300).filter_map(|seed| check(first.wrapping_add(seed)).err()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
