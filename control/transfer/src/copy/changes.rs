//! Finds out what a replicated request does to keys.
//!
//! The table of commands describes most requests, and the source describes the others. A request that
//! concerns keys without naming them, such as FLUSHALL, ends the copy (INVARIANT M-5).
//!
//! Bounds: [`DESCRIBED_MAX`] descriptions of the source.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use command::{Args, Command, CommandTable};
use resp::request::{Framed, RequestFramer, RequestLimits, Span};
use resp::value::Value;
use routing::BackendAddr;

use super::forms::{FormContext, rewrite};
use super::growth::Growth;
use super::source::CopySource;
use super::{KeyId, Route};
use crate::error::{TransferError, failed, key_text, unfit};
use crate::server::{ServerConn, ServerError};

const DESCRIBED_MAX: usize = 1024;

/// Commands that change no key. The feed handles SELECT and messages.
const WITHOUT_EFFECT: [&str; 6] = ["ping", "multi", "exec", "replconf", "script", "function"];

static TABLE: LazyLock<Option<CommandTable>> = LazyLock::new(|| CommandTable::load().ok());

/// The table of commands.
pub(crate) fn command_table() -> Option<&'static CommandTable> {
    TABLE.as_ref()
}

/// A framer for the requests that a server replicates.
pub(crate) fn framer() -> RequestFramer {
    let bytes_max = u32::MAX as usize;
    let limits = RequestLimits {
        bulk_bytes_max: bytes_max,
        request_bytes_max: bytes_max,
        ..RequestLimits::default()
    };
    RequestFramer::new(RequestLimits { elements_max: i32::MAX as usize, ..limits })
}

/// Whether a request changes no key in any database.
pub(crate) fn has_no_effect(args: &Args<'_>) -> bool {
    WITHOUT_EFFECT.iter().any(|name| args.is_word(0, name))
}

/// False if a change certainly writes no key that moves.
pub(crate) fn may_concern(database: u32, args: &Args<'_>, route: &Route) -> bool {
    match TABLE.as_ref().and_then(|table| table.replicated(args)) {
        // MOVE and COPY can write to another database, in which the key may have another slot.
        Some((command, _)) if matches!(command.name(), "move" | "copy") => true,
        Some((command, keys)) if !keys.is_empty() && !command.runs_script() => {
            let mut written = keys.iter().filter(|key| key.is_written);
            written.any(|key| args.get(key.index).and_then(|key| route(database, key)).is_some())
        }
        _ => true,
    }
}

/// When a key expires, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    At(u64),
    After(u64),
}

/// What a change does, as far as the replay has to know it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The result depends on the keys of the change, and no deadline is set.
    #[default]
    Edits,
    /// The change may remove the last element of its key.
    Shrinks,
    /// The change moves an element from its first list to its second one.
    Passes,
    /// The change replaces its written key with a result from its other keys.
    Stores,
    /// The change deletes its key.
    Deletes,
    /// The result does not depend on the earlier value of the key.
    Overwrites(Option<Expiry>),
    /// The change only sets the deadline of its key.
    Expires(Expiry),
    /// The change may set the deadlines of its keys.
    MayExpire(Option<Expiry>),
    /// The change may set the deadlines of fields.
    MayExpireFields,
    /// The second key gets the value and the deadlines of the first key.
    Duplicates,
    /// A consumer group has read entries. Before Redis 7.4, their number is not replicated.
    Delivers(Vec<u8>),
    /// The change sets the number of entries that a consumer group has read.
    Counts(Vec<u8>),
    /// The result depends on keys that the change does not name.
    Unknown,
}

/// A replicated request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Change<'a> {
    pub(crate) database: u32,
    /// The name of its command.
    pub(crate) command: Cow<'static, str>,
    pub(crate) request: Cow<'a, [u8]>,
    /// Its keys, and whether it writes each.
    pub(crate) keys: Vec<(KeyId, bool)>,
    pub(crate) effect: Effect,
    /// The fields of a hash on which its result depends.
    pub(crate) fields: Vec<Vec<u8>>,
    pub(crate) growth: Growth,
}

impl Change<'_> {
    /// Whether its result is the same for every earlier value of the key with this index.
    pub(crate) fn replaces(&self, index: usize) -> bool {
        match self.effect {
            Effect::Deletes | Effect::Overwrites(_) => true,
            Effect::Stores => self.keys.get(index).is_some_and(|(_, is_written)| *is_written),
            Effect::Duplicates => index == 1 && self.command != "move",
            _ => false,
        }
    }

    /// Whether the key with this index may be missing afterwards.
    pub(crate) fn may_remove(&self, index: usize) -> bool {
        match self.effect {
            Effect::Shrinks | Effect::Passes | Effect::Duplicates => index == 0,
            Effect::Stores => self.replaces(index),
            _ => false,
        }
    }
}

/// Finds out what each replicated request does to keys.
#[derive(Default)]
pub(crate) struct Changes {
    spans: Vec<Span>,
    known: OtherCommands,
}

/// For each command that the table lacks: whether its only key is its first argument.
#[derive(Default)]
pub(crate) struct OtherCommands(BTreeMap<Vec<u8>, bool>);

impl OtherCommands {
    /// Describes a request whose command the table lacks, with the keys that a server finds in it.
    pub(crate) async fn describe<'a>(
        &mut self,
        database: u32,
        request: &'a [u8],
        args: &Args<'_>,
        conn: &mut ServerConn,
    ) -> Result<Change<'a>, ServerError> {
        let keys = ask_keys(args, &mut self.0, conn).await?;
        Ok(Change {
            database,
            command: key_text(args.get(0).unwrap_or_default()).into(),
            request: request.into(),
            keys: keys.into_iter().map(|key| ((database, key), true)).collect(),
            effect: Effect::MayExpire(None),
            fields: Vec::new(),
            growth: Growth::UNKNOWN,
        })
    }
}

impl Changes {
    /// The changes of a request: one for each key if it can be split.
    pub(crate) async fn read<'a>(
        &mut self,
        database: u32,
        request: &'a [u8],
        source: &mut CopySource,
        context: &FormContext<'_>,
    ) -> Result<Vec<Change<'a>>, TransferError> {
        let args = arguments(request, &mut self.spans)?;
        if let Some(reason) = script_refusal(&args, source.conn.addr(), source.version.redis) {
            return Err(source.transfer.cannot_copy(reason));
        }
        let changes = match described_by_table(database, request, &args, context) {
            Some(changes) => changes,
            None => {
                source.keep_connected().await?;
                vec![self.known.describe(database, request, &args, &mut source.conn).await?]
            }
        };
        // A change without keys, such as FLUSHALL, may concern any key, so it ends the copy.
        if changes.iter().all(|change| !change.keys.is_empty()) {
            return Ok(changes);
        }
        let addr = source.conn.addr();
        let command = key_text(args.get(0).unwrap_or_default());
        let text = format!("{addr} has executed `{}`", command.to_uppercase());
        Err(if source.transfer.is_inbound {
            failed(text)
        } else {
            unfit(format!("{text}, which a copy cannot follow: avoid it during the move"))
        })
    }
}

/// The arguments of a request that was complete when it was stored.
pub(crate) fn arguments<'a>(
    request: &'a [u8],
    spans: &'a mut Vec<Span>,
) -> Result<Args<'a>, TransferError> {
    match framer().next(request, spans) {
        Ok(Framed::Request { .. }) => Ok(Args::new(request, spans)),
        _ => Err(failed("the spool of the copy is damaged".to_owned())),
    }
}

/// Why a change that is a script cannot be repeated.
pub(crate) fn script_refusal(
    args: &Args<'_>,
    addr: &BackendAddr,
    version: (u32, u32),
) -> Option<String> {
    let remedy = if version >= (5, 0) {
        "CONFIG SET lua-replicate-commands yes"
    } else {
        "DEBUG lua-always-replicate-commands 1"
    };
    (args.is_word(0, "eval") || args.is_word(0, "evalsha")).then(|| {
        format!("{addr} replicates scripts instead of their effects: run `{remedy}` on it")
    })
}

/// The changes of a request, if the table has its command.
pub(crate) fn described_by_table<'a>(
    database: u32,
    request: &'a [u8],
    args: &Args<'_>,
    context: &FormContext<'_>,
) -> Option<Vec<Change<'a>>> {
    let change = described(database, args)?;
    let Some(requests) = rewrite(&change.command, args, context) else {
        return Some(vec![Change { request: request.into(), ..change }]);
    };
    let mut spans = Vec::new();
    let changes = requests.iter().map(|words| {
        let mut request = Vec::new();
        resp::encode::request(&mut request, words);
        framer().next(&request, &mut spans).ok()?;
        let change = described(database, &Args::new(&request, &spans))?;
        Some(Change { request: request.into(), ..change })
    });
    changes.collect()
}

/// Describes a request by the table of commands. The field `request` of the result stays empty.
fn described(database: u32, args: &Args<'_>) -> Option<Change<'static>> {
    let (command, used) = command_table()?.replicated(args)?;
    let argument = |index| args.get(index).unwrap_or_default();
    let key = |index, database| (database, argument(index).to_vec());
    let mut keys: Vec<_> =
        used.iter().map(|one| (key(one.index, database), one.is_written)).collect();
    let other = |index| u32::try_from(number(args, index)?).ok();
    match command.name() {
        "move" => keys.push((key(1, other(2)?), true)),
        "copy" => {
            let database = option(args, 3, &["db"]).map_or(Some(database), |at| other(at + 1))?;
            keys = vec![keys.first()?.clone(), (key(2, database), true)];
        }
        _ => {}
    }
    let effect = effect(command, args);
    let fields = fields(command.name(), args);
    let growth =
        Growth::of(command.name(), || number(args, 2), used.iter().any(|key| !key.is_written));
    let command = command.name().into();
    let request = Cow::default();
    Some(Change { database, command, request, keys, effect, fields, growth })
}

fn effect(command: &Command, args: &Args<'_>) -> Effect {
    // `unit` is a command or an option of SET. Its name begins with `p` for milliseconds, and ends
    // with `at` for an absolute time.
    let expiry = |unit: &str, index| {
        let time = number(args, index)?;
        let time = if unit.starts_with('p') { time } else { time.saturating_mul(1000) };
        Some(if unit.ends_with("at") { Expiry::At(time) } else { Expiry::After(time) })
    };
    let argument = |index| args.get(index).unwrap_or_default().to_vec();
    let units = ["ex", "px", "exat", "pxat"];
    match command.name() {
        "set" => {
            let found = units.iter().find_map(|unit| expiry(unit, option(args, 3, &[unit])? + 1));
            let words_without_other_options = if found.is_some() { 5 } else { 3 };
            if args.len() == words_without_other_options {
                Effect::Overwrites(found)
            } else if found.is_some() {
                Effect::MayExpire(found)
            } else {
                Effect::Edits
            }
        }
        unit @ ("setex" | "psetex") => Effect::Overwrites(expiry(unit, 2)),
        unit @ ("expire" | "pexpire" | "expireat" | "pexpireat") => {
            expiry(unit, 2).map_or(Effect::MayExpire(None), Effect::Expires)
        }
        "del" | "unlink" => Effect::Deletes,
        "lpop" | "rpop" | "lrem" | "ltrim" | "srem" | "hdel" | "ardel" | "ardelrange" => {
            Effect::Shrinks
        }
        name if name.starts_with("zrem") || name.starts_with("zpop") => Effect::Shrinks,
        "lmove" | "rpoplpush" => Effect::Passes,
        "rename" | "move" | "copy" => Effect::Duplicates,
        "xclaim" if option(args, 6, &["lastid"]).is_some() => Effect::Delivers(argument(2)),
        _ if args.is_word(0, "xgroup") && args.is_word(1, "setid") => Effect::Counts(argument(3)),
        "sort" if option(args, 2, &["by", "get"]).is_some() => Effect::Unknown,
        // The payload may have fields with deadlines, and a relative deadline would be late.
        "restore" | "restore-asking" => Effect::Unknown,
        name if name.ends_with("store")
            || name.starts_with("georadius")
            || matches!(name, "bitop" | "sort") =>
        {
            Effect::Stores
        }
        name if command.is_newer() && name.starts_with('h') => Effect::MayExpireFields,
        name if command.is_newer() || name == "getex" => Effect::MayExpire(None),
        _ => Effect::Edits,
    }
}

/// The fields on whose values or deadlines the result of a request depends.
fn fields(name: &str, args: &Args<'_>) -> Vec<Vec<u8>> {
    let (first, step, count) = match name {
        "hincrby" | "hincrbyfloat" => (2, 1, 1),
        "hsetex" | "hgetex" | "hpersist" | "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" => {
            let Some(at) = option(args, 2, &["fields"]) else { return Vec::new() };
            let count = number(args, at + 1).and_then(|count| usize::try_from(count).ok());
            (at + 2, if name == "hsetex" { 2 } else { 1 }, count.unwrap_or(0))
        }
        _ => return Vec::new(),
    };
    args.iter().skip(first).step_by(step).take(count).map(<[u8]>::to_vec).collect()
}

/// The index of the first argument from `from` on that is one of the options `names`.
pub(crate) fn option(args: &Args<'_>, from: usize, names: &[&str]) -> Option<usize> {
    (from..args.len()).find(|index| names.iter().any(|name| args.is_word(*index, name)))
}

pub(crate) fn number(args: &Args<'_>, index: usize) -> Option<u64> {
    std::str::from_utf8(args.get(index)?).ok()?.parse().ok()
}

/// The indexes of the keys of a request, if they are known without a server.
pub(crate) fn key_positions(args: &Args<'_>) -> Option<Vec<usize>> {
    let known = command_table().and_then(|table| table.replicated(args));
    known
        .map(|(_, keys)| keys.iter().map(|key| key.index).collect())
        .or_else(|| command::module_keys(args))
}

/// Asks a server for the keys of a request.
async fn ask_keys(
    args: &Args<'_>,
    described: &mut BTreeMap<Vec<u8>, bool>,
    conn: &mut ServerConn,
) -> Result<Vec<Vec<u8>>, ServerError> {
    if let Some(positions) = command::module_keys(args) {
        return Ok(positions.into_iter().filter_map(|at| Some(args.get(at)?.to_vec())).collect());
    }
    let name = args.get(0).unwrap_or_default();
    if !described.contains_key(name) && described.len() < DESCRIBED_MAX {
        let reply = conn.expect(&[b"COMMAND", b"INFO", name]).await?;
        let has_one_key = reply.as_array().and_then(<[_]>::first).is_some_and(has_one_key);
        described.insert(name.to_vec(), has_one_key);
    }
    if described.get(name) == Some(&true) {
        return Ok(Vec::from_iter(args.get(1).map(<[u8]>::to_vec)));
    }
    let request: Vec<&[u8]> =
        [b"COMMAND".as_slice(), b"GETKEYS"].into_iter().chain(args.iter()).collect();
    let reply = conn.ask(&request, crate::server::ANSWER_TIMEOUT).await?;
    let keys = reply.as_array().unwrap_or_default().iter().filter_map(Value::as_bytes);
    Ok(keys.map(<[u8]>::to_vec).collect())
}

/// Whether an entry of `COMMAND INFO` describes one key, in the first argument.
fn has_one_key(entry: &Value) -> bool {
    let Some([_, _, flags, first, last, ..]) = entry.as_array() else { return false };
    let flags = flags.as_array().unwrap_or_default();
    (first.as_integer(), last.as_integer()) == (Some(1), Some(1))
        && flags.iter().all(|flag| flag.as_str() != Some("movablekeys"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys, the effect and the fields of each change. Keys that are only read are in brackets.
    fn describe(text: &str) -> String {
        let (mut request, mut spans) = (Vec::new(), Vec::new());
        resp::encode::request(
            &mut request,
            &text.split(' ').map(str::as_bytes).collect::<Vec<_>>(),
        );
        framer().next(&request, &mut spans).unwrap();
        let context = FormContext { version: (7, 0), has_field_deadlines: &|_| true };
        let changes =
            described_by_table(0, &request, &Args::new(&request, &spans), &context).unwrap();
        let line = |change: &Change<'_>| {
            let keys = change.keys.iter().map(|((database, key), is_written)| match is_written {
                true => format!("{database}:{}", key_text(key)),
                false => format!("({})", key_text(key)),
            });
            let fields = change.fields.iter().map(|field| key_text(field));
            keys.chain([format!("{:?}", change.effect)]).chain(fields).collect::<Vec<_>>().join(" ")
        };
        changes.iter().map(line).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn requests_have_keys_and_effects() {
        for (request, expected) in [
            ("UNLINK a b", "0:a Deletes, 0:b Deletes"),
            ("MSET a 1 b 2", "0:a Overwrites(None), 0:b Overwrites(None)"),
            ("SET a ex PXAT 5", "0:a Overwrites(Some(At(5)))"),
            ("SET a 1 NX EX 5", "0:a Overwrites(Some(After(5000)))"),
            ("SET a 1 KEEPTTL", "0:a Edits"),
            ("PSETEX a 7 1", "0:a Overwrites(Some(After(7)))"),
            ("EXPIREAT a 7", "0:a Expires(At(7000))"),
            ("PEXPIREAT a 7 GT", "0:a Expires(At(7))"),
            ("MOVE a 3", "0:a 3:a Duplicates"),
            ("COPY a b DB 3 REPLACE", "(a) 3:b Duplicates"),
            ("ZUNIONSTORE a 2 b c", "0:a (b) (c) Stores"),
            ("LMOVE a b LEFT LEFT", "0:a 0:b Passes"),
            ("SORT a BY w* STORE b", "(a) 0:b Unknown"),
            ("XGROUP SETID a g 1-1", "0:a Counts([103])"),
            ("XCLAIM a g c 0 1-1 FORCE JUSTID LASTID 1-1", "0:a Delivers([103])"),
            ("HINCRBY a f 1", "0:a Edits f"),
            ("HPEXPIREAT a 5 FIELDS 2 f g", "0:a MayExpireFields f g"),
            ("HSETEX a KEEPTTL FIELDS 2 f 1 g 2", "0:a MayExpireFields f g"),
            ("HSETEX a PXAT 5 FIELDS 1 f 1", "0:a Edits, 0:a MayExpireFields f"),
            ("FLUSHALL", "Edits"),
        ] {
            assert_eq!(describe(request), expected, "{request}");
        }
    }
}
