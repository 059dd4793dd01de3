//! The functions that a server gives to scripts, as far as they handle keys or tables.
//!
//! Any other function is taken to return anything, and its arguments escape.

use super::flow::{Field, Flow};
use super::uses::Doubt;
use super::values::{Origin, Value, Values};

/// With these globals, a script can reach the API or its own variables without naming them.
const INDIRECT: [&str; 9] = [
    "_G",
    "arg",
    "debug",
    "getfenv",
    "setfenv",
    "getmetatable",
    "setmetatable",
    "load",
    "loadstring",
];

/// The number of results of `unpack` that are told apart.
const UNPACKED_MAX: u32 = 4;

/// A library or a function of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Builtin {
    /// `redis` or `server`
    Api,
    /// `table`
    Tables,
    /// `string`
    Strings,
    /// `cjson` or `cmsgpack`
    Codecs,
    /// `redis.call` or `redis.pcall`
    Call,
    /// The `pcall` of Lua.
    ProtectedCall,
    Unpack,
    /// `pairs` or `ipairs`
    Pairs,
    Next,
    Insert,
    Remove,
    Sort,
    Concat,
    Format,
    /// A function that returns a text that probably begins like its first argument, such as `string.lower`.
    Convert,
    Decode,
    /// A function that neither changes its arguments nor keeps them.
    Pure,
}

impl Builtin {
    /// Whether unknown code could run commands with it, or replace one of its functions.
    pub(super) fn must_not_escape(self) -> bool {
        matches!(self, Self::Call | Self::Api | Self::Tables | Self::Strings | Self::Codecs)
    }
}

/// The value of a global variable.
pub(super) fn global(flow: &mut Flow<'_>, name: &[u8]) -> Origin {
    Origin::Builtin(match name {
        b"redis" | b"server" => Builtin::Api,
        b"table" => Builtin::Tables,
        b"string" => Builtin::Strings,
        b"cjson" | b"cmsgpack" => Builtin::Codecs,
        b"pcall" => Builtin::ProtectedCall,
        b"unpack" => Builtin::Unpack,
        b"pairs" | b"ipairs" => Builtin::Pairs,
        b"next" => Builtin::Next,
        b"tostring" => Builtin::Convert,
        b"type" | b"tonumber" => Builtin::Pure,
        _ => {
            if let Some(name) = INDIRECT.into_iter().find(|known| known.as_bytes() == name) {
                flow.uses.doubt(Doubt::Reflection(name), flow.line);
            }
            return Origin::Computed;
        }
    })
}

/// The value of a field of a library.
pub(super) fn member(flow: &mut Flow<'_>, library: Builtin, field: &Field) -> Origin {
    let Field::Named(name) = field else {
        if library == Builtin::Api {
            flow.uses.doubt(Doubt::IndirectCall, flow.line);
        }
        return Origin::Computed;
    };
    Origin::Builtin(match (library, &name[..]) {
        (Builtin::Api, b"call" | b"pcall") => Builtin::Call,
        (Builtin::Tables, b"insert") => Builtin::Insert,
        (Builtin::Tables, b"remove") => Builtin::Remove,
        (Builtin::Tables, b"sort") => Builtin::Sort,
        (Builtin::Tables, b"concat") => Builtin::Concat,
        (Builtin::Strings, b"format") => Builtin::Format,
        (Builtin::Strings, b"lower" | b"upper" | b"gsub") => Builtin::Convert,
        (Builtin::Codecs, b"decode" | b"unpack") => Builtin::Decode,
        (Builtin::Tables, b"getn" | b"maxn") | (Builtin::Codecs, b"encode" | b"pack") => {
            Builtin::Pure
        }
        _ => return Origin::Computed,
    })
}

/// The results of a call.
pub(super) fn call(flow: &mut Flow<'_>, function: Builtin, arguments: &Values) -> Values {
    let first = arguments.get(0);
    match function {
        Builtin::Call => {
            flow.uses.add_call(arguments, flow.line);
            Values::exactly([Origin::Reply.into()])
        }
        Builtin::ProtectedCall => protected_call(flow, arguments),
        Builtin::Unpack => {
            let mut results = Values::repeated(flow.read(&first, &Field::Unknown));
            let has_range = arguments.first.len() > 1 || arguments.others.is_some();
            if !has_range {
                let item = |position| flow.read(&first, &Field::Position(position));
                results.first = (1..=UNPACKED_MAX).map(item).collect();
            }
            results
        }
        Builtin::Pairs => Values::exactly([Origin::Builtin(Builtin::Next).into(), first]),
        Builtin::Next => {
            Values::exactly([Origin::Computed.into(), flow.read(&first, &Field::Unknown)])
        }
        Builtin::Insert => {
            insert(flow, arguments);
            Values::default()
        }
        Builtin::Remove => Values::exactly([shuffle(flow, &first)]),
        Builtin::Sort => {
            let items = shuffle(flow, &first);
            let comparison = arguments.get(1);
            if comparison != Value::default() {
                flow.escape(&comparison);
                flow.escape(&items);
            }
            Values::default()
        }
        Builtin::Concat => Values::exactly([concat(flow, arguments)]),
        Builtin::Format => Values::exactly([format(flow, arguments)]),
        Builtin::Convert => {
            flow.escape(&arguments.any_from(1));
            Values::repeated(converted(&first))
        }
        Builtin::Decode => Values::repeated(decoded(&first)),
        Builtin::Pure => Values::exactly([Origin::Computed.into()]),
        Builtin::Api | Builtin::Tables | Builtin::Strings | Builtin::Codecs => {
            flow.call_unknown(arguments)
        }
    }
}

/// `pcall` returns whether a function has succeeded, and then its results or an error.
fn protected_call(flow: &mut Flow<'_>, arguments: &Values) -> Values {
    let function = arguments.get(0);
    // `pcall(pcall, ...)` would make this function recurse, possibly without end, so it counts as a
    // call of unknown code.
    if function.origins().any(|origin| *origin == Origin::Builtin(Builtin::ProtectedCall)) {
        return flow.call_unknown(arguments);
    }
    let first = arguments.first.iter().skip(1).cloned().collect();
    let results = flow.call(&function, &Values { first, others: arguments.others.clone() });
    let mut results = results.or(&Values::exactly([Origin::Computed.into()]));
    results.first.insert(0, Value::default());
    results
}

/// Lets each item of a table get any position, and returns what they may be.
fn shuffle(flow: &mut Flow<'_>, table: &Value) -> Value {
    let items = flow.read(table, &Field::Unknown);
    flow.write(table, &Field::Unknown, &items);
    items
}

fn insert(flow: &mut Flow<'_>, arguments: &Values) {
    let table = arguments.get(0);
    let item = match (&arguments.first[..], &arguments.others) {
        ([_, item], None) => return flow.write(&table, &Field::Unknown, item),
        ([_, _position, item], None) => item.clone(),
        _ => arguments.any_from(1),
    };
    shuffle(flow, &table);
    flow.write(&table, &Field::Unknown, &item);
}

/// `table.concat` counts as any text. One that begins with a literal text also shows a namespace that the script uses.
fn concat(flow: &mut Flow<'_>, arguments: &Values) -> Value {
    let mut result = Value::from(Origin::Computed);
    let mut separator = arguments.get(1);
    if separator == Value::default() {
        separator = Origin::literal(b"").into();
    }
    let first = flow.read(&arguments.get(0), &Field::Position(1));
    let items = flow.read(&arguments.get(0), &Field::Unknown);
    let may_add_tag = |origin: &Origin| origin.has_brace() || origin.contains_declared_key();
    if !items.origins().any(may_add_tag) {
        result.add(&flow.concatenate(&[first, separator, Origin::Computed.into()]));
    }
    result
}

/// `string.format` with a literal pattern is a concatenation.
fn format(flow: &mut Flow<'_>, arguments: &Values) -> Value {
    let mut result = Value::default();
    for origin in arguments.get(0).origins() {
        match origin {
            Origin::Literal(pattern) => {
                result.add(&flow.concatenate(&parts_of(pattern, arguments)))
            }
            _ => result.add(&converted(&origin.clone().into())),
        };
    }
    result
}

fn parts_of(mut pattern: &[u8], arguments: &Values) -> Vec<Value> {
    let mut parts = Vec::new();
    let mut argument = 0;
    while let Some(percent) = memchr::memchr(b'%', pattern) {
        let (text, conversion) = pattern.split_at(percent);
        parts.push(Origin::literal(text).into());
        let is_end = |byte: &u8| byte.is_ascii_alphabetic() || *byte == b'%';
        // The `%`, any flags and digits, and the letter that ends the conversion.
        let len = 2 + conversion.iter().skip(1).take_while(|byte| !is_end(byte)).count();
        let (conversion, later) = conversion.split_at(len.min(conversion.len()));
        argument += usize::from(conversion != b"%%");
        parts.push(match conversion {
            b"%%" => Origin::literal(b"%").into(),
            b"%s" => arguments.get(argument),
            _ => Origin::Computed.into(),
        });
        pattern = later;
    }
    parts.push(Origin::literal(pattern).into());
    parts
}

/// A converted text may be anything. Its literal beginning still shows a namespace that the script uses.
fn converted(text: &Value) -> Value {
    let mut value = Value::from(Origin::Computed);
    for origin in text.origins() {
        if matches!(origin, Origin::Prefixed(_) | Origin::PrefixedKey(_)) {
            value.insert(origin.clone());
        }
    }
    value
}

/// What is decoded from an argument or a reply has the same origin.
fn decoded(encoded: &Value) -> Value {
    let mut value = Value::default();
    for origin in encoded.origins() {
        let is_kept = matches!(origin, Origin::Argument | Origin::Reply);
        value.insert(if is_kept { origin.clone() } else { Origin::Computed });
    }
    value
}
