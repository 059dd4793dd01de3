//! Invented scripts lose no write after the verdict `ready` and a growth, also in branches that no proxy has seen.
//!
//! Each application follows all commands that the advice prints. Its scripts only keep the assumptions that the verdict names.

#![cfg(test)]

use integration::moves::{KeptProxy, keys};
use integration::random::{Random, chaos_seed};
use integration::{KeywayProxy, RawClient, RedisServer};

use super::{fill, printed, printed_commands, run};

/// `#` stands for an id.
const FIRST_KEYS: [&str; 8] = [
    "limit:#",
    "login:{#}",
    "{jobs}:#",
    "#:visits",
    "celery-once:#",
    "rq:job:#",
    "dramatiq:#",
    "bull:mail:#",
];

/// The key of the rare branch, as the script computes it and as a client reads it. `^` stands for the first key.
const RARE_KEYS: [(&str, &str); 13] = [
    ("KEYS[1]", "^"),
    ("first(unpack(KEYS))", "^"),
    ("KEYS[1] .. ':log'", "^:log"),
    ("KEYS[1] .. ':' .. ARGV[1]", "^:#"),
    ("'lock:' .. KEYS[1]", "lock:^"),
    ("'banned:' .. ARGV[1]", "banned:#"),
    ("first('total:') .. ARGV[1]", "total:#"),
    ("string.format('seen:%s', ARGV[1])", "seen:#"),
    ("string.format('day:%s:%02d', ARGV[1], 7)", "day:#:07"),
    ("('name:' .. ARGV[1]):lower()", "name:#"),
    ("table.concat({'mute', ARGV[1]}, ':')", "mute:#"),
    ("'{jobs}:done:' .. ARGV[1]", "{jobs}:done:#"),
    ("ARGV[2]", "other:#"),
];

#[derive(Debug)]
struct Script {
    text: String,
    first_key: &'static str,
    rare_key: &'static str,
    /// The server has had it before the proxy, and its client only sends the digest.
    cached_digest: Option<String>,
}

impl Script {
    fn invent(random: &mut Random, number: usize, server: &RedisServer) -> Self {
        let first_key = *random.pick(&FIRST_KEYS);
        // No text can tell such a script from those of Bull, or from one that gets keys with its hash tag.
        let is_assumed_away = first_key.contains('{') || first_key.starts_with("bull:");
        let choices = &RARE_KEYS[..RARE_KEYS.len() - usize::from(is_assumed_away)];
        let (expression, rare_key) = *random.pick(choices);
        let text = format!(
            "local function first(value) return value end
             redis.call('incr', KEYS[1])
             if ARGV[3] == 'rare' then redis.call('incr', {expression}) end
             return {number}"
        );
        let cached_digest = (random.below(5) == 0).then(|| {
            server.client().text(&["SCRIPT", "LOAD", &text]).lines().nth(1).unwrap().to_owned()
        });
        Self { text, first_key, rare_key, cached_digest }
    }

    /// Returns the keys that the call has written.
    fn call(&self, client: &mut RawClient, id: u64, branch: &str) -> [String; 2] {
        let id = id.to_string();
        let first = self.first_key.replace('#', &id);
        let (command, script) = match &self.cached_digest {
            Some(digest) => ("EVALSHA", digest),
            None => ("EVAL", &self.text),
        };
        let reply =
            client.text(&[command, script, "1", &first, &id, &format!("other:{id}"), branch]);
        assert!(reply.starts_with(':'), "{self:?}: {reply}");
        let rare = self.rare_key.replace('#', &id).replace('^', &first);
        [first, rare]
    }
}

/// Returns the text of the advice, and whether it is `ready`.
fn follow_advice(proxy: &KeywayProxy) -> (String, bool) {
    let output = run(&[proxy], "placement suggest --apply");
    assert!(matches!(output.status.code(), Some(0 | 3)), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    for line in printed_commands(&text) {
        let followed = run(&[proxy], &line);
        let status = if line.contains("suggest") { output.status.code() } else { Some(0) };
        assert_eq!(followed.status.code(), status, "{text}\n{followed:?}");
    }
    (text, output.status.success())
}

fn check_application(seed: u64) {
    let random = &mut Random::new(seed);
    let servers = [(); 2].map(|()| RedisServer::options().redis7().start());
    let count = 1 + usize::try_from(random.below(2)).unwrap();
    let scripts: Vec<_> =
        (0..count).map(|number| Script::invent(random, number, &servers[0])).collect();
    eprintln!("seed {seed}: {scripts:#?}");
    let kept = KeptProxy::start(KeywayProxy::options(), &servers[0]);
    let proxy = kept.running();
    let mut client = proxy.client();
    fill(&mut client, "cache:");
    for script in &scripts {
        for id in 0..10 {
            script.call(&mut client, id, "usual");
        }
    }

    let (mut text, is_ready) = follow_advice(proxy);
    if !is_ready {
        assert!(scripts.iter().any(|script| script.cached_digest.is_some()), "{text}");
        // The operator may first take the way that needs no text, and removes that rule if it turns out to be needless.
        if random.below(2) == 0 {
            let line = text.split("`keyway admin ").find(|part| part.starts_with("placement add"));
            printed(&[proxy], &line.unwrap().split('`').next().unwrap().replace('\'', ""));
        }
        for script in &scripts {
            client.command(&["SCRIPT", "LOAD", &script.text]);
        }
        let is_ready;
        (text, is_ready) = follow_advice(proxy);
        assert!(is_ready, "{text}");
    }

    if text.contains("are sent again by their clients after NOSCRIPT") {
        for script in &scripts {
            servers[1].client().command(&["SCRIPT", "LOAD", &script.text]);
        }
    }
    // Without `--yes`, this needs the verdict `ready`.
    printed(&[proxy], &format!("slots move --slots 0-511 --to {} --wait", servers[1].addr()));
    for (number, script) in (1..).zip(&scripts) {
        for id in number * 100..number * 100 + 30 {
            for key in script.call(&mut client, id, "rare") {
                assert_eq!(client.text(&["EXISTS", &key]), ":1\r\n", "seed {seed}: {key}\n{text}");
            }
        }
    }
    // A script whose keys share no namespace needs its whole database in one slot, unless the rule spreads `cache:`.
    let rules = printed(&[proxy], "placement list");
    let is_joined = rules.contains("@join:*@0") && !rules.contains("!cache:");
    let is_spread = servers.iter().all(|server| keys(server) > 0);
    assert_eq!(is_spread, !is_joined, "seed {seed}: {rules}{text}");
}

fn check_applications(first: u64, count: u64) {
    for number in first..first + count {
        check_application(chaos_seed().wrapping_mul(1000).wrapping_add(number));
    }
}

#[test]
fn no_write_is_unreadable_after_a_growth() {
    check_applications(0, 4);
}

mod slow {
    #[test]
    fn no_write_of_further_applications_is_unreadable() {
        std::thread::scope(|scope| {
            for first in [100, 200, 300, 400, 500, 600] {
                scope.spawn(move || super::check_applications(first, 15));
            }
        });
    }
}
