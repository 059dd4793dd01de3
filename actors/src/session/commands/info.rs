//! INFO: the sections and fields of Redis 7.0, for the proxy and all its servers together.
//!
//! | file         | contents                                                                      |
//! |--------------|-------------------------------------------------------------------------------|
//! | `fields.rs`  | the table of all fields with a fixed name, and where each value comes from     |
//! | `values.rs`  | computes a value: of the proxy, or of the INFO of all primaries                |
//! | `lines.rs`   | sections with one line per command, error code or database                     |
//!
//! Connections, requests and the process are those of the proxy. Keys, memory and persistence are
//! those of the servers: the ServerInfoActor asks all primaries, within a deadline. A server that does not
//! answer is left out, and `servers_missing` in the section of the proxy counts it. Sections about the
//! proxy only are answered without asking a server.

mod fields;
mod lines;
mod values;

use std::fmt::Write as _;
use std::sync::Arc;

use fields::Field;
use values::Values;

use super::Call;
use crate::queries::server_info::ServersAnswer;
use crate::session::reply_writer::ReplyWriter;

pub(super) fn info(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let names = call.args.iter().skip(1).map(<[u8]>::to_ascii_lowercase).collect::<Vec<_>>();
    let sections = selected(&names);
    let shared = Arc::clone(&call.worker.shared);
    if !sections.iter().any(|section| section.has_servers) {
        return reply.text(&text(&sections, &Values::new(&shared, &ServersAnswer::default())));
    }
    call.ask(call.links.workers.ask_servers(), move |answer, reply| {
        reply.text(&text(&sections, &Values::new(&shared, &answer)));
    });
}

/// A section of INFO.
struct Section {
    name: &'static str,
    /// Whether INFO without arguments shows this section.
    is_default: bool,
    /// Whether some values of this section come from the servers.
    has_servers: bool,
    content: Content,
}

enum Content {
    Fields(&'static [Field]),
    /// Writes lines whose names depend on the data.
    Lines(fn(&Values<'_>, &mut String)),
}

impl Section {
    const fn fields(name: &'static str, has_servers: bool, fields: &'static [Field]) -> Self {
        Self { name, is_default: true, has_servers, content: Content::Fields(fields) }
    }

    const fn lines(name: &'static str, write: fn(&Values<'_>, &mut String)) -> Self {
        Self { name, is_default: true, has_servers: false, content: Content::Lines(write) }
    }

    /// Leaves the section out of INFO without arguments.
    const fn hidden(self) -> Self {
        Self { is_default: false, ..self }
    }

    const fn of_servers(self) -> Self {
        Self { has_servers: true, ..self }
    }
}

/// The sections, in the order of Redis.
const SECTIONS: &[Section] = &[
    Section::fields("Server", false, fields::SERVER),
    Section::fields("Clients", false, fields::CLIENTS),
    Section::fields("Memory", true, fields::MEMORY),
    Section::fields("Persistence", true, fields::PERSISTENCE),
    Section::fields("Stats", true, fields::STATS),
    Section::fields("Replication", false, fields::REPLICATION),
    Section::fields("CPU", false, fields::CPU),
    Section::fields("Modules", false, &[]),
    Section::lines("Commandstats", lines::commands).hidden(),
    Section::lines("Errorstats", lines::errors),
    Section::lines("Latencystats", lines::latencies).hidden(),
    Section::fields("Cluster", false, fields::CLUSTER),
    Section::lines("Keyspace", lines::databases).of_servers(),
    Section::fields("Keyway", true, fields::KEYWAY),
];

/// The sections with these names in lower case, or the default ones if there are no names.
fn selected(names: &[Vec<u8>]) -> Vec<&'static Section> {
    let has = |name: &str| names.iter().any(|given| *given == name.as_bytes());
    let is_default = names.is_empty() || has("default");
    let is_all = has("all") || has("everything");
    let is_selected = |section: &&Section| {
        is_all || is_default && section.is_default || has(&section.name.to_ascii_lowercase())
    };
    SECTIONS.iter().filter(is_selected).collect()
}

fn text(sections: &[&Section], values: &Values<'_>) -> String {
    let mut text = String::new();
    for section in sections {
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        // Writing to a `String` cannot fail.
        let _ = write!(text, "# {}\r\n", section.name);
        match section.content {
            Content::Fields(fields) => {
                for (name, source) in fields {
                    let _ = write!(text, "{name}:{}\r\n", values.of(name, source));
                }
            }
            Content::Lines(write) => write(values, &mut text),
        }
    }
    text
}

#[cfg(test)]
mod tests;
