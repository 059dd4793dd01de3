//! Proves with a trial key that keys can move from a source to a target.
//!
//! | check             | finds                                                                  | blocks the source |
//! |-------------------|------------------------------------------------------------------------|-------------------|
//! | [`check_restore`] | a format that the target cannot read, a full target, missing permissions | no                |
//! | [`check_migrate`] | also a source that reaches no server or another one at this address    | until the target answers |
//!
//! Servers that send `MIGRATE` to each other block each other. So `check_migrate` may only run while no keys
//! move in the opposite direction.
//!
//! A trial key is deleted at once. After an error it expires, and scans ignore it until then.

use routing::placement::OWN_KEY_PREFIX;
use std::time::Duration;

use net::Credentials;
use net::migrate::Migrate;
use resp::value::Value;

use crate::server::{ANSWER_TIMEOUT, Questions, ServerConn, ServerError};

/// The hex digits after the prefix of a trial key.
const DIGITS: usize = 16;

/// The database of a trial key, so that the usual clients do not see it in SCAN, KEYS, DBSIZE and notifications.
const DATABASE: u32 = 15;

/// The lifetime of a trial key in milliseconds.
const EXPIRY_MS: &[u8] = b"30000";

/// How long the source waits for the target in the last attempt.
const MIGRATE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the source waits for the target in the attempts before the last. Another proxy may
/// begin a trial or a migration in the opposite direction at the same moment. Then both servers
/// are blocked for this time.
const SHORT_TIMEOUTS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(200)];

/// The longest pause between two attempts, in milliseconds.
const PAUSE_MS_MAX: u64 = 200;

/// A server above `maxmemory` refuses SET, except in a script that has written already.
const SET_WHEN_FULL: &[u8] =
    b"redis.call('DEL', KEYS[1]) return redis.call('SET', KEYS[1], '1', 'PX', ARGV[1])";

/// Errors that last until an operator changes a server.
const LASTING: [&str; 5] = ["NOPERM", "OOM", "NOAUTH", "WRONGPASS", "unknown command"];

/// A name under which a value is written before it gets its real name. Searches ignore it like a trial key.
pub(crate) fn staging_key(number: usize) -> Vec<u8> {
    format!("{OWN_KEY_PREFIX}{number:0DIGITS$x}").into()
}

/// Whether a name is that of a trial key or of a staging key.
pub(crate) fn is_trial_key(key: &[u8]) -> bool {
    let digits = key.strip_prefix(OWN_KEY_PREFIX.as_bytes());
    digits.is_some_and(|digits| digits.len() == DIGITS && digits.iter().all(u8::is_ascii_hexdigit))
}

/// Checks the permissions on both servers, and that the target can restore a key of the source.
pub(crate) async fn check_restore(
    source: &mut ServerConn,
    target: &mut ServerConn,
) -> Result<(), ServerError> {
    let key = new_key();
    let database = select_database(source, target).await?.to_string();
    check_permissions(source, &key).await?;
    let dump = with_key(source, &key, ("DUMP", &[b"DUMP", &key])).await?;
    // If `DUMP` is refused, the rest of the check is skipped. That is no obstacle, because
    // `MIGRATE` does not need this permission.
    let Value::Bulk(dump) = dump else { return Ok(()) };
    // `MIGRATE` sends SELECT on a new connection, also for database 0.
    let selected = target.expect(&[b"SELECT", database.as_bytes()]).await;
    selected.map_err(|error| explained(error, source, target))?;
    let restore: &[&[u8]] = &[b"RESTORE", &key, EXPIRY_MS, &dump];
    let [restored] = ask_and_delete(target, "RESTORE", [restore], &key).await?;
    let refusal = restored.as_error().map(|reply| target.refused(restore, reply));
    refusal.map_or(Ok(()), |error| Err(explained(error, source, target)))
}

/// Moves a key from the source to the target.
pub(crate) async fn check_migrate(
    source: &mut ServerConn,
    target: &mut ServerConn,
    credentials: &Credentials,
) -> Result<(), ServerError> {
    // One key for all attempts: a later one also deletes a copy that has arrived after a timeout.
    let key = new_key();
    for timeout in SHORT_TIMEOUTS {
        match migrate(source, target, credentials, &key, timeout).await {
            Err(ServerError::Unfit(_)) => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(fastrand::u64(..PAUSE_MS_MAX))).await;
    }
    migrate(source, target, credentials, &key, MIGRATE_TIMEOUT).await
}

async fn migrate(
    source: &mut ServerConn,
    target: &mut ServerConn,
    credentials: &Credentials,
    key: &[u8],
    timeout: Duration,
) -> Result<(), ServerError> {
    // `MIGRATE` to a target that hangs would block the source, so the target must answer first.
    target.expect(&[b"PING"]).await?;
    let database = select_database(source, target).await?;
    let replaces = true;
    let copies = false;
    let to = target.addr();
    let head = Migrate { target: to, credentials, database, timeout, replaces, copies }.args();
    let request: Vec<&[u8]> = head.iter().map(Vec::as_slice).chain([key]).collect();
    let answer = with_key(source, key, ("MIGRATE", &request)).await?;
    let deleted = target.ask(&[b"DEL", key], ANSWER_TIMEOUT).await?;
    if let Some(reply) = answer.as_error() {
        return Err(explained(source.refused(&request, reply), source, target));
    }
    if answer.as_str() == Some("NOKEY") {
        return Err(source.refused(&request, "NOKEY: the trial key was deleted"));
    }
    if deleted == Value::Integer(0) {
        return Err(ServerError::Unfit(format!(
            "a trial key that {0} has sent to {1} has not arrived there. For {0}, this \
             address may be that of another server: use an address that is the same on all \
             machines",
            source.addr(),
            target.addr()
        )));
    }
    Ok(())
}

/// Selects [`DATABASE`] on both servers, or database 0 if one of them refuses it.
async fn select_database(
    source: &mut ServerConn,
    target: &mut ServerConn,
) -> Result<u32, ServerError> {
    match source.select(DATABASE).await {
        Err(ServerError::Refused { .. }) => return Ok(0),
        selected => selected?,
    }
    match target.select(DATABASE).await {
        Err(ServerError::Refused { .. }) => source.select(0).await.map(|()| 0),
        selected => selected.map(|()| DATABASE),
    }
}

/// Makes a server append to its file, and leaves its keys as they are.
pub(crate) async fn write_and_delete_key(server: &mut ServerConn) -> Result<(), ServerError> {
    with_key(server, &new_key(), ("PING", &[b"PING"])).await?;
    Ok(())
}

fn new_key() -> Vec<u8> {
    format!("{OWN_KEY_PREFIX}{:0DIGITS$x}", fastrand::u64(..)).into_bytes()
}

/// Writes a trial key, sends a request for it, and deletes it. Returns the answer to the request.
async fn with_key(
    source: &mut ServerConn,
    key: &[u8],
    (command, request): (&'static str, &[&[u8]]),
) -> Result<Value, ServerError> {
    let set: &[&[u8]] = &[b"SET", key, b"1", b"PX", EXPIRY_MS];
    let [written, answer] = ask_and_delete(source, command, [set, request], key).await?;
    match written.as_error() {
        None => return Ok(answer),
        Some(reply) if reply.starts_with("OOM") => {}
        Some(reply) => return Err(lasting(source.refused(set, reply))),
    }
    let script: &[&[u8]] = &[b"EVAL", SET_WHEN_FULL, b"1", key, EXPIRY_MS];
    let [written, answer] = ask_and_delete(source, command, [script, request], key).await?;
    let Some(reply) = written.as_error() else { return Ok(answer) };
    Err(ServerError::Unfit(format!(
        "{} is full, so it needs a script to write a trial key, but `EVAL` is answered by \
         `{reply}`: permit EVAL, or raise its `maxmemory` a little",
        source.addr()
    )))
}

/// Sends requests and the deletion of their key in one write. So the key does not stay if the server loses its role or this client.
async fn ask_and_delete<const COUNT: usize>(
    server: &mut ServerConn,
    command: &'static str,
    requests: [&[&[u8]]; COUNT],
    key: &[u8],
) -> Result<[Value; COUNT], ServerError> {
    let mut questions = Questions::new(command);
    requests.iter().for_each(|request| questions.push(request));
    questions.push(&[b"DEL", key]);
    let mut answers = server.ask_all(&questions).await?;
    answers.pop();
    answers.try_into().map_err(|_| server.odd(command))
}

/// Checks the permissions for the commands that a transfer needs on the source; only `NOPERM`
/// counts. Only the name of this connection changes, because the key does not exist, and no client
/// has the address `none`.
async fn check_permissions(source: &mut ServerConn, key: &[u8]) -> Result<(), ServerError> {
    let requests: [&[&[u8]]; 8] = [
        &[b"CLIENT", b"SETNAME", b"keyway-trial"],
        &[b"CLIENT", b"GETNAME"],
        &[b"CLIENT", b"LIST"],
        &[b"CLIENT", b"KILL", b"none"],
        &[b"SCAN", b"0", b"COUNT", b"1"],
        &[b"TYPE", key],
        &[b"PTTL", key],
        &[b"UNLINK", key],
    ];
    let mut questions = Questions::new("CLIENT");
    requests.iter().for_each(|request| questions.push(request));
    let answers = source.ask_all(&questions).await?;
    let refusal = requests.iter().zip(&answers).find_map(|(request, answer)| {
        let reply = answer.as_error().filter(|reply| reply.starts_with("NOPERM"))?;
        Some(lasting(source.refused(request, reply)))
    });
    refusal.map_or(Ok(()), Err)
}

/// The error for a trial key that the target did not get.
fn explained(error: ServerError, source: &ServerConn, target: &ServerConn) -> ServerError {
    let ServerError::Refused { command, reply, .. } = &error else { return error };
    let source = source.addr();
    let target = target.addr();
    if reply.contains("DUMP payload") {
        return ServerError::Unfit(format!(
            "{target} cannot read the keys of {source}: `{command}` is answered by `{reply}`. \
             Redis and Valkey read the keys of their own older versions: upgrade the target, \
             or use a target of the same kind"
        ));
    }
    if reply.starts_with("IOERR") {
        return ServerError::Unfit(format!(
            "{source} cannot reach {target}: `{command}` of a trial key is answered by \
             `{reply}`. The source connects to this address itself: check the name, the \
             network and the firewall between both servers. If the target has \
             TLS, the source needs `tls-cluster yes`"
        ));
    }
    lasting(error)
}

/// Turns an error that a retry cannot cure into [`ServerError::Unfit`].
fn lasting(error: ServerError) -> ServerError {
    match &error {
        ServerError::Refused { reply, .. } if LASTING.iter().any(|code| reply.contains(code)) => {
            ServerError::Unfit(error.with_advice())
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_clients_are_not_trial_keys() {
        assert!(is_trial_key(&new_key()));
        for key in ["keyway:trial-key:", "keyway:trial-key:0123456789abcdeg", "0123456789abcdef"] {
            assert!(!is_trial_key(key.as_bytes()), "{key}");
        }
    }
}
