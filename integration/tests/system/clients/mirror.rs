//! A client that sends each request to a proxy and to the reference server, and compares replies and contents.
//!
//! It uses a few families of keys. After a request with an unknown outcome, it leaves that family alone. At the end, the
//! family must be as the reference has it before or after this request.

use integration::RawClient;
use integration::value::Value;

use super::contents::{Contents, large_values};
use super::{Client, Failure, ask, exchange, texts, words};
use crate::commands::{Family, Request, generators};

/// The families that wait for the end. Further unknown outcomes are not judged.
const RESTING_MAX: usize = 8;

const SCRIPT: &str = "return redis.call(unpack(ARGV))";

/// Requests at the limits of the user.
const RESTRICTED: &str =
    "(GET other/GET read:1/SET read:1 %m/STRLEN $s/PUBLISH other %m/PUBLISH own:1 %m)";

pub(super) fn run(client: &mut Client<'_>, has_large_values: bool) {
    let mut reference = RawClient::connect(client.shared.reference);
    ask(&mut reference, &format!("HELLO {}", client.protocol));
    ask(&mut reference, &format!("SELECT {}", client.database));
    let rows = &client.round.rows;
    if rows.has("users=on") {
        ask(&mut reference, "AUTH app app");
    }
    let generators = generators(rows.has("servers=redis8"), rows.has("servers=valkey"));
    let new = |client: &mut Client<'_>| Family::new(client.new_prefix(), client.database);
    let mut families =
        Vec::from_iter((0..if has_large_values { 1 } else { 3 }).map(|_| new(client)));
    if has_large_values {
        let requests = large_values(&families[0]);
        assert_eq!(client.send(&requests), Ok(exchange(&mut reference, &requests).unwrap()));
    }
    let mut resting = Vec::new();
    while client.continues() {
        families.rotate_left(1);
        let requests = draw(client, &mut families[0], &generators);
        match client.send(&requests) {
            Ok(replies)
                if rows.has("compression=on") && replies.iter().any(is_refused_for_compression) => {
            }
            Ok(replies) => {
                if let Err(text) = compare(&requests, &replies, &mut reference) {
                    client.note_difference(&families[0].prefix, &text);
                    families[0] = new(client);
                }
            }
            Err(Failure::NotExecuted) => {}
            Err(Failure::Unknown | Failure::Disconnected) => {
                let family = std::mem::replace(&mut families[0], new(client));
                if resting.len() < RESTING_MAX && !is_random(&requests[0]) {
                    resting.push((family, requests));
                }
            }
        }
    }
    for (family, unknown) in
        resting.into_iter().chain(families.into_iter().map(|it| (it, Vec::new())))
    {
        let found = Contents::read(&family, &generators, |requests| client.read(requests));
        let mut ask_reference = |requests: &[Request]| exchange(&mut reference, requests).unwrap();
        if found.difference(&Contents::read(&family, &generators, &mut ask_reference)).is_some() {
            ask_reference(&unknown);
            if let Some(text) =
                found.difference(&Contents::read(&family, &generators, ask_reference))
            {
                client.note_difference(&family.prefix, &text);
            }
        }
    }
}

fn is_refused_for_compression(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.contains("compress"))
}

/// Whether the server chooses the result.
fn is_random(request: &Request) -> bool {
    request[0] == b"SPOP" || request.contains(&b"*".to_vec())
}

/// A request, a script that runs one, or a transaction.
fn draw(client: &mut Client<'_>, family: &mut Family, generators: &[&str]) -> Vec<Request> {
    let random = &mut client.random;
    if client.round.rows.has("users=on") && random.below(8) == 0 {
        let request = family.request(RESTRICTED, random);
        let script = as_script(family, request.clone());
        return match random.below(3) {
            // In a script, this key would be on another server.
            _ if request == words("GET read:1") => vec![request],
            0 if request[0] != b"STRLEN" || client.round.rows.has("compression=off") => {
                vec![request]
            }
            1 => vec![words("MULTI"), family.request("INCR $n", random), script, words("EXEC")],
            _ => vec![script],
        };
    }
    let [first, second] = [(); 2].map(|()| family.request(random.pick::<&str>(generators), random));
    // Redis 7.0 refuses BLOCK in a script, and later versions do not.
    if is_random(&first) || is_random(&second) || first[0] == b"XREADGROUP" {
        return vec![first];
    }
    // A script cannot declare a key of another database.
    let needs_undeclared_key = client.round.rows.has("method=migrate")
        && (first[0] == b"MOVE" || first.contains(&b"DB".to_vec()));
    match random.below(8) {
        0 => vec![words("MULTI"), first, second, words("EXEC")],
        1 if first[0][0] != b'B' && !needs_undeclared_key => vec![as_script(family, first)],
        _ => vec![first],
    }
}

/// Declares its keys, so that they are moved first while keys move one by one.
fn as_script(family: &Family, request: Request) -> Request {
    let mut keys = words(&family.prefix);
    keys.extend(request.iter().filter(|word| word.starts_with(family.prefix.as_bytes())).cloned());
    [vec![b"EVAL".to_vec(), SCRIPT.into(), keys.len().to_string().into()], keys, request].concat()
}

/// Lets the reference do the same. It gets the choices that the other server has made.
fn compare(
    requests: &[Request],
    replies: &[Value],
    reference: &mut RawClient,
) -> Result<(), String> {
    let (mut same, mut found) = (requests.to_vec(), Vec::from_iter(replies.iter().flat_map(texts)));
    if requests[0][0] == b"SPOP" {
        found.retain(|member| member != "(nil)");
        let mut any = requests[0].clone();
        any[0] = b"SRANDMEMBER".to_vec();
        let count = texts(&Value::read(&reference.command(&any)))
            .iter()
            .filter(|it| *it != "(nil)")
            .count();
        same[0] = [b"SREM".to_vec(), any[1].clone(), b"none".to_vec()].into();
        same[0].extend(found.iter().map(|member| member.clone().into_bytes()));
        found = vec![if found.len() == count { count.to_string() } else { format!("{found:?}") }];
    } else if let Some(id) = same[0].iter_mut().find(|word| *word == b"*") {
        *id = found[0].clone().into_bytes();
    }
    let expected = exchange(reference, &same).unwrap();
    let types = |replies: &[Value]| Vec::from_iter(replies.iter().map(std::mem::discriminant));
    if expected.iter().flat_map(texts).eq(found)
        && (is_random(&requests[0]) || types(replies) == types(&expected))
    {
        return Ok(());
    }
    let lines = Vec::from_iter(
        requests.iter().map(|it| format!("{:.200}", it.join(&b' ').escape_ascii().to_string())),
    );
    let shown = |replies: &[Value]| {
        let text = |reply: &Value| {
            if let Value::Error(text) = reply { text.clone() } else { texts(reply).join(" ") }
        };
        format!("{:.300}", Vec::from_iter(replies.iter().map(text)).join(", "))
    };
    Err(format!("{lines:?} is answered by `{}` instead of `{}`", shown(replies), shown(&expected)))
}
