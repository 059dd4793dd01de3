//! HELLO: selects the protocol version, authenticates and names the client in one request.
//!
//! Later requests use backend connections with the same protocol version, so that the proxy can
//! forward their replies unchanged.

use command::{Args, Protocol};

use super::{Call, auth, cluster, parse_client_text, parse_integer};
use crate::message::client_error::text;
use crate::session::reply_writer::{ReplyFormat, ReplyWriter};

/// The arguments after the protocol version.
#[derive(Default)]
struct Options<'a> {
    auth: Option<(&'a [u8], &'a [u8])>,
    name: Option<&'a str>,
}

/// Why HELLO fails.
enum Failure {
    WrongPassword,
    Error(String),
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Error(text)
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Self {
        Self::Error(text.to_owned())
    }
}

pub(super) fn hello(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    match apply(call) {
        Ok(()) => describe_server(call, reply),
        Err(Failure::WrongPassword) => auth::refuse_password(call),
        Err(Failure::Error(text)) => reply.error(&text),
    }
}

/// The user name and the password in a request.
pub(in crate::session) fn login_of_hello<'a>(args: &Args<'a>) -> Option<(&'a [u8], &'a [u8])> {
    Options::parse(args).ok()?.auth
}

fn apply(call: &mut Call<'_>) -> Result<(), Failure> {
    let protocol = match call.args.get(1) {
        Some(version) => parse_protocol(version)?,
        None => call.client.record.protocol.get(),
    };
    let options = Options::parse(call.args)?;
    if let Some((user, password)) = options.auth
        && !auth::authenticate(call, Some(user), password)?
    {
        return Err(Failure::WrongPassword);
    }
    if !call.client.is_authenticated() {
        return Err(text::HELLO_NO_AUTH.into());
    }
    if let Some(name) = options.name {
        *call.client.record.name.borrow_mut() = name.into();
    }
    call.client.record.protocol.set(protocol);
    Ok(())
}

fn parse_protocol(version: &[u8]) -> Result<Protocol, &'static str> {
    match parse_integer(version) {
        Some(2) => Ok(Protocol::Resp2),
        Some(3) => Ok(Protocol::Resp3),
        Some(_) => Err(text::NO_PROTO),
        None => Err(text::PROTO_NOT_INTEGER),
    }
}

/// Encodes the reply in the protocol version that the request has selected.
fn describe_server(call: &Call<'_>, reply: &mut ReplyWriter<'_>) {
    let protocol = call.client.record.protocol.get();
    let format = ReplyFormat { protocol, ..call.format };
    let mut reply = ReplyWriter::new(reply.buffer(), format);
    reply.map(7);
    reply.bulk(b"server");
    reply.bulk(b"redis");
    reply.bulk(b"version");
    reply.bulk(call.worker.shared.redis_version().as_bytes());
    reply.bulk(b"proto");
    reply.integer(protocol.version().into());
    reply.bulk(b"id");
    reply.unsigned(call.client.record.id);
    reply.bulk(b"mode");
    reply.bulk(cluster::mode(&call.worker.settings.config).as_bytes());
    reply.bulk(b"role");
    reply.bulk(b"master");
    reply.bulk(b"modules");
    reply.array(0);
}

impl<'a> Options<'a> {
    fn parse(args: &Args<'a>) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut index = 2;
        while let Some(option) = args.get(index) {
            let first = args.get(index + 1);
            let second = args.get(index + 2);
            if option.eq_ignore_ascii_case(b"AUTH")
                && let (Some(user), Some(password)) = (first, second)
            {
                options.auth = Some((user, password));
                index += 3;
            } else if option.eq_ignore_ascii_case(b"SETNAME")
                && let Some(name) = first
            {
                options.name = Some(parse_client_text(name).ok_or(text::CLIENT_NAME)?);
                index += 2;
            } else {
                let shown = String::from_utf8_lossy(option);
                return Err(Failure::Error(format!("ERR Syntax error in HELLO option '{shown}'")));
            }
        }
        Ok(options)
    }
}
