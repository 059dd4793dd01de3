use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use command::CommandTable;

use super::fields::Source;
use super::*;
use crate::queries::server_info::{ServerInfo, ServersReport};
use crate::worker::{Settings, Shared};

const DOCUMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/info.md");
const BEGIN: &str = "<!-- fields: written by the tests of `actors` -->\n";

fn shared() -> Shared {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 19000));
    Shared::new(Settings::default(), CommandTable::load().unwrap(), 2, listen)
}

/// The answer of these servers, and of `missing` others that were silent.
fn answer(servers: &[(&str, &str)], missing: usize) -> ServersAnswer {
    let answers = servers.iter().map(|(host, text)| ServerInfo::parse(host, text)).collect();
    let servers = Arc::new(ServersReport { count: servers.len() + missing, answers });
    ServersAnswer { servers, ..ServersAnswer::default() }
}

fn names(arguments: &str) -> Vec<&'static str> {
    let arguments: Vec<_> = arguments.split_whitespace().map(|name| name.into()).collect();
    selected(&arguments).iter().map(|section| section.name).collect()
}

#[test]
fn sections_are_selected_as_in_redis() {
    assert_eq!(names("clients nosuch server clients"), ["Server", "Clients"]);
    assert_eq!(names("nosuch"), [""; 0]);
    assert_eq!(names("").len(), 12);
    assert_eq!(names("default"), names(""));
    assert_eq!(names("all").len(), SECTIONS.len());
    assert_eq!(names("everything"), names("all"));
    assert_eq!(names("default commandstats").len(), 13);
}

#[test]
fn values_of_servers_are_merged() {
    let first = "used_memory:1000\r\nmaxmemory:4096\r\ntotal_system_memory:50\r\n\
                 mem_allocator:jemalloc\r\nused_memory_rss:3000\r\nrdb_last_save_time:90\r\n\
                 rdb_last_bgsave_status:ok\r\nexpired_stale_perc:0.50\r\n";
    let second = "used_memory:2000\r\nmaxmemory:4096\r\ntotal_system_memory:50\r\n\
                  mem_allocator:libc\r\nused_memory_rss:3000\r\nrdb_last_save_time:80\r\n\
                  rdb_last_bgsave_status:err\r\nexpired_stale_perc:12.00\r\n";
    let answer = answer(&[("a", first), ("a", second), ("b", "total_system_memory:7")], 1);
    let shared = shared();
    let values = Values::new(&shared, &answer);
    let all = text(&selected(&[b"all".to_vec()]), &values);
    for line in [
        "used_memory:3000",
        "used_memory_human:2.93K",
        "maxmemory:8192",
        "maxmemory_human:8.00K",
        "total_system_memory:57",
        "mem_allocator:jemalloc",
        "mem_fragmentation_ratio:2.00",
        "rdb_last_save_time:80",
        "rdb_last_bgsave_status:err",
        "aof_last_write_status:ok",
        "expired_stale_perc:12.00",
        "keyspace_hits:0",
        "servers:4",
        "servers_missing:1",
    ] {
        assert!(all.contains(&format!("\r\n{line}\r\n")), "{line} is missing in {all}");
    }
}

#[test]
fn a_server_without_a_limit_makes_the_sum_unlimited() {
    let answer = answer(&[("a", "maxmemory:0"), ("b", "maxmemory:100")], 0);
    assert_eq!(Values::new(&shared(), &answer).memory_max(), 0);
}

#[test]
fn sizes_are_shown_as_in_redis() {
    let sizes = [0, 1023, 1024, 990_880, 25_275_936_768].map(values::human);
    assert_eq!(sizes, ["0B", "1023B", "1.00K", "967.66K", "23.54G"]);
}

#[test]
fn only_sections_with_values_of_servers_ask_them() {
    for section in SECTIONS {
        if let Content::Fields(fields) = section.content {
            let is_of_servers =
                |(_, source): &Field| !matches!(source, Source::Fixed(_) | Source::Proxy(_));
            let has_servers = fields.iter().any(is_of_servers) || section.name == "Keyway";
            assert_eq!(has_servers, section.has_servers, "{}", section.name);
        }
    }
}

fn description(source: &Source) -> String {
    match source {
        Source::Fixed("") => "always empty".to_owned(),
        Source::Fixed(value) => format!("always `{value}`"),
        Source::Proxy(_) => "proxy".to_owned(),
        Source::Servers(_) => "servers: computed".to_owned(),
        Source::Sum => "servers: sum".to_owned(),
        Source::Largest => "servers: largest value".to_owned(),
        Source::Smallest => "servers: smallest value".to_owned(),
        Source::First => "servers: value of the first one".to_owned(),
        Source::Status => "servers: `ok`, or the value of one that reports a problem".to_owned(),
        Source::Ratio(part, whole) | Source::Percent(part, whole) => {
            format!("servers: `{part}` / `{whole}`")
        }
        Source::Human(field) => format!("`{field}` with a unit"),
    }
}

// With UPDATE_DOCS=1 in the environment, this test writes the table instead of comparing it.
#[test]
fn the_document_describes_every_field() {
    let document = std::fs::read_to_string(DOCUMENT).unwrap();
    let (head, table) = document.split_once(BEGIN).unwrap();
    let mut expected = String::from("\n| section | field | value |\n|---|---|---|\n");
    let mut seen = BTreeSet::new();
    for section in SECTIONS {
        if let Content::Fields(fields) = section.content {
            for (name, source) in fields {
                assert!(seen.insert(name), "{name} occurs twice");
                // The version changes with every release.
                let value = match *name {
                    "keyway_version" => "proxy".to_owned(),
                    _ => description(source),
                };
                expected.push_str(&format!("| {} | `{name}` | {value} |\n", section.name));
            }
        }
    }
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(DOCUMENT, format!("{head}{BEGIN}{expected}")).unwrap();
    } else {
        let command = "UPDATE_DOCS=1 cargo test -p keyway-actors the_document";
        assert!(table == expected, "docs/reference/info.md is out of date, run: {command}");
    }
}
