//! Finds the programs that use the keys of a server without the proxies of a move. Their writes would be lost after it.
//!
//! `CLIENT LIST` has the last command of each connection. MONITOR adds those of short connections.
//!
//! | connection                                              | counts                        |
//! |---------------------------------------------------------|-------------------------------|
//! | a proxy of Keyway                                       | unless it takes part          |
//! | a replica, a Sentinel, an exporter, a driver of Keyway  | never                         |
//! | any other                                               | if it reads or writes values  |
//! | one that is only kept alive with PING                   | as uncertain                  |
//!
//! Bounds: [`WATCH_TIME`] and those of `server/monitor.rs`; [`SEARCH_TIMEOUT`]; [`CLIENTS_MAX`] results for a server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admin_api::readiness::{OtherClient, PROXY_NAME_PREFIX, ReadinessReport};
use command::monitor::MonitorLine;
use futures_util::future::join_all;
use net::ClientError;
use routing::BackendAddr;
use tokio::time::timeout;

use crate::copy::command_table;
use crate::request::TransferContext;
use crate::server::ServerError;
use crate::server::monitor;

const WATCH_TIME: Duration = Duration::from_millis(200);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const CLIENTS_MAX: usize = 100;

/// The age from which a connection that sends PING counts as kept alive. Younger ones are health checks.
const KEPT_SECONDS_MIN: u64 = 3;

/// The argument of a PING that shows in MONITOR when the first list of connections was made.
const MARKER: &str = "keyway-listed";

/// How many clients a refusal names.
const NAMED_MAX: usize = 5;

/// Commands with which tools inspect keys, and servers migrate them.
const HARMLESS: &str = "dbsize dump exists hlen keys llen memory object pttl randomkey \
    restore restore-asking scan scard strlen ttl type xinfo xlen zcard";

/// The other clients of some servers.
#[derive(Debug, Default)]
pub struct OtherClients {
    /// The clients that were found.
    pub found: Vec<OtherClient>,
    /// Why servers could not be examined.
    pub errors: Vec<String>,
}

impl OtherClients {
    /// Examines all servers at the same time. `proxies` are those that take part in the move, so they do not
    /// count as other clients.
    pub async fn find(
        servers: impl IntoIterator<Item = BackendAddr>,
        proxies: &[ReadinessReport],
        context: &TransferContext,
    ) -> Self {
        let search =
            async |server| (timeout(SEARCH_TIMEOUT, connections(&server, context)).await, server);
        let mut all = Self::default();
        for (result, server) in join_all(BTreeSet::from_iter(servers).into_iter().map(search)).await
        {
            match result {
                Ok(Ok((connections, refusal))) => {
                    all.errors.extend(refusal.map(|error| {
                        format!("the short connections to {server} are unknown: {error}")
                    }));
                    all.found.extend(others(server.as_str(), connections, proxies));
                }
                Ok(Err(error)) => {
                    all.errors.push(format!("the other clients of a server are unknown: {error}"));
                }
                Err(_) => all
                    .errors
                    .push(format!("the other clients of {server} are unknown: it does not answer")),
            }
        }
        all.found.sort_unstable();
        all
    }

    /// What an operator has to confirm before a move.
    #[must_use]
    pub fn risk(&self) -> Option<String> {
        self.text(false)
    }

    /// What an operator should know.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        self.text(true)
            .into_iter()
            .chain(self.errors.first().cloned())
            .reduce(|first, second| format!("{first}; {second}"))
    }

    fn text(&self, is_uncertain: bool) -> Option<String> {
        let mut all = self.found.iter().filter(|one| one.is_uncertain == is_uncertain);
        let named =
            Vec::from_iter(all.by_ref().take(NAMED_MAX).map(ToString::to_string)).join("; ");
        let more = all.next().map_or("", |_| "; `keyway admin readiness` lists more");
        (!named.is_empty()).then(|| {
            format!(
                "{named}{more}. After the move, such a program misses keys, and its writes are \
                 lost: let all applications use proxies that take part"
            )
        })
    }
}

/// What is known of a connection.
#[derive(Default)]
struct SeenConn {
    name: String,
    library: String,
    /// A command that uses values.
    command: Option<String>,
    /// Whether the connection is kept open, and PING has replaced its last real command.
    is_kept_alive: bool,
    is_server: bool,
}

#[derive(Default)]
struct SeenConns {
    by_addr: BTreeMap<String, SeenConn>,
    has_marker: bool,
}

impl SeenConns {
    fn read_list(&mut self, list: &str, has_commands: bool) {
        for line in list.lines() {
            let field =
                |key| line.split(' ').find_map(|field| field.strip_prefix(key)).unwrap_or_default();
            // All clients of a Unix socket have the same address.
            let addr = if field("flags=").contains('U') {
                format!("localhost:{}", field("id="))
            } else {
                field("addr=").to_owned()
            };
            let conn = self.by_addr.entry(addr).or_default();
            field("name=").clone_into(&mut conn.name);
            field("lib-name=").clone_into(&mut conn.library);
            // The flags of a replica, of a primary, and of a client in MONITOR mode.
            conn.is_server = field("flags=").contains(['S', 'M', 'O']);
            if has_commands {
                conn.note_command(field("cmd="));
                conn.is_kept_alive = field("cmd=") == "ping"
                    && field("age=").parse().is_ok_and(|age: u64| age >= KEPT_SECONDS_MIN);
            }
        }
    }

    fn read_line(&mut self, MonitorLine { client, args, .. }: &MonitorLine<'_>) {
        let word = |index| String::from_utf8_lossy(args.get(index).unwrap_or_default());
        if *client != "lua" {
            let addr = if client.starts_with("unix:") { "localhost:0" } else { client };
            let conn = self.by_addr.entry(addr.to_owned()).or_default();
            if args.is_word(0, "client") && args.is_word(1, "setname") {
                conn.name = word(2).into_owned();
            }
            conn.note_command(&word(0).to_lowercase());
        }
        // Commands before the marker are forgotten. Their connection may have closed before the
        // first list, so its name is unknown, and it could be one of the proxies.
        if args.is_word(1, MARKER) && !std::mem::replace(&mut self.has_marker, true) {
            self.by_addr.values_mut().for_each(|conn| conn.command = None);
        }
    }
}

impl SeenConn {
    fn note_command(&mut self, name: &str) {
        let uses_values = match command_table().and_then(|table| table.lookup_full(name.as_bytes()))
        {
            Some(command) => {
                command.is_write()
                    || command.is_readonly()
                    || command.runs_script()
                    || name == "exec"
            }
            // An unknown command counts if it has a dot in its name, like those of modules.
            None => name.contains('.'),
        };
        if uses_values
            && !HARMLESS.split(' ').any(|harmless| name.split('|').next() == Some(harmless))
        {
            self.command = Some(name.to_uppercase());
        }
    }
}

/// Lists and watches the connections of a server. Also returns the error if it could not be monitored.
async fn connections(
    server: &BackendAddr,
    context: &TransferContext,
) -> Result<(SeenConns, Option<ClientError>), ServerError> {
    let mut conn = context.connect(server, None).await?;
    // ORDER: each connection that MONITOR shows after the marker is in the first list, or gets its name later.
    let monitor = monitor::begin(server, context).await;
    let mut seen = SeenConns::default();
    seen.read_list(&conn.client_list().await?, false);
    // If the server refuses the marker, the earlier commands count, too.
    let _ = conn.expect(&[b"PING", MARKER.as_bytes()]).await;
    let mut refusal = None;
    match monitor {
        Ok(monitor) => monitor::read(monitor, WATCH_TIME, |line| seen.read_line(line)).await,
        Err(error) => refusal = Some(error),
    }
    seen.read_list(&conn.client_list().await?, true);
    Ok((seen, refusal))
}

fn others(
    server: &str,
    seen: SeenConns,
    proxies: &[ReadinessReport],
) -> impl Iterator<Item = OtherClient> + use<> {
    let has_unnamed = proxies.iter().any(|proxy| {
        proxy.connection_name.is_empty() || proxy.unnamed_on.iter().any(|on| on == server)
    });
    let token_of =
        |name: &'_ str| Some(name.strip_prefix(PROXY_NAME_PREFIX)?.split_once('@')?.0.to_owned());
    let expected =
        Vec::from_iter(proxies.iter().filter_map(|proxy| token_of(&proxy.connection_name)));
    let mut found = BTreeMap::new();
    for (addr, SeenConn { name, library, command, is_kept_alive, is_server }) in seen.by_addr {
        let mut client = OtherClient { server: server.to_owned(), ..OtherClient::default() };
        let is_tool = name.starts_with("keyway-")
            || name.starts_with("sentinel-")
            || name.ends_with("exporter");
        if token_of(&name).is_some_and(|token| !expected.contains(&token)) {
            client.addr = format!("{:.100}", name.split_once('@').unwrap_or_default().1);
            client.is_proxy = true;
        } else if (command.is_some() || is_kept_alive) && !is_server && !is_tool {
            client.addr = addr.rsplit_once(':').unwrap_or_default().0.to_owned();
            client.name = format!("{:.100}", if name.is_empty() { library } else { name });
            client.is_uncertain = command.is_none() || (has_unnamed && client.name.is_empty());
            client.command = command.unwrap_or_default();
        } else {
            continue;
        }
        found.insert(
            (
                client.is_uncertain,
                client.addr.clone(),
                client.name.clone(),
                client.command.is_empty(),
            ),
            client,
        );
    }
    found.into_values().take(CLIENTS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "addr=own:1 name=keyway-proxy:aa@own:9 flags=N cmd=set
        addr=left:1 name=keyway-proxy:bb@left:9 flags=N cmd=ping
        addr=replica:1 name= flags=S cmd=replconf
        addr=sentinel:1 name=sentinel-1a-cmd flags=N cmd=exec
        addr=metrics:1 name=redis_exporter flags=N cmd=get
        addr=metrics:2 name= flags=N cmd=memory|usage
        addr=server:1 name= flags=N cmd=restore
        addr=driver:1 name=keyway-transfer flags=N cmd=hgetall
        addr=app:1 name= flags=b cmd=blpop lib-name=redis-py
        addr=app:2 name= flags=b cmd=blpop lib-name=redis-py
        addr=check:1 name= age=0 flags=N cmd=ping
        addr=pool:1 name= age=60 flags=N cmd=ping
        addr=plain:1 name= flags=N cmd=incr";

    fn found(names: &[&str]) -> Vec<String> {
        let mut seen = SeenConns::default();
        seen.read_list(LIST, true);
        let report = |name: &&str| ReadinessReport {
            connection_name: (*name).to_owned(),
            ..ReadinessReport::default()
        };
        others("s:1", seen, &Vec::from_iter(names.iter().map(report)))
            .map(|one| one.to_string())
            .collect()
    }

    #[test]
    fn a_connection_that_closes_before_the_list_does_not_count() {
        let mut seen = SeenConns::default();
        for line in [
            "closed:1] blpop q 0",
            "own:1] ping keyway-listed",
            "short:1] incr k",
            "other:1] ping keyway-listed",
        ] {
            command::monitor::parse(format!("+1.0 [0 {line}\r\n").as_bytes(), |line| {
                seen.read_line(line);
            })
            .unwrap();
        }
        assert_eq!(Vec::from_iter(others("s:1", seen, &[]).map(|one| one.addr)), ["short"]);
    }

    #[test]
    fn applications_and_other_proxies_count() {
        let mut expected = [
            "the client redis-py on app sends BLPOP directly to s:1",
            "the proxy left:9 uses s:1, and does not take part",
            "a client on plain sends INCR directly to s:1",
            "a client on pool keeps an idle connection to s:1, and may be an application or an \
             older proxy",
        ]
        .map(str::to_owned);
        assert_eq!(found(&["keyway-proxy:aa@own:9"]), expected);
        expected[2] += ", unless it is a proxy that does not name its connections";
        assert_eq!(found(&["keyway-proxy:aa@own:9", ""]), expected);
    }
}
