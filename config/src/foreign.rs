//! Recognizes the settings of twemproxy and predixy, and explains what Keyway can do for their users.
//!
//! Both place keys differently from Keyway. So Keyway cannot serve the data of their standalone servers, and
//! a conversion of the file would hide keys. Only the first word of each line is examined.

/// The explanation for the operator, if the text is a file of twemproxy or predixy.
pub(crate) fn explanation(text: &str) -> Option<String> {
    let lines: Vec<Vec<&str>> = text
        .lines()
        .map(|line| line.split_whitespace().take_while(|word| !word.starts_with('#')).collect())
        .collect();
    let starts = |word: &str| lines.iter().filter(|line| line.first() == Some(&word)).count();
    let opens = |name: &str| starts(name) + starts(&format!("{name}{{")) > 0;
    let listed = |mark: &str| {
        let addrs = lines.iter().filter_map(|line| match line.as_slice() {
            [first, addr, ..] if *first == mark => Some(without_weight(addr)),
            _ => None,
        });
        let addrs: Vec<&str> = addrs.collect();
        if addrs.is_empty() { SERVERS.to_owned() } else { addrs.join(" ") }
    };
    if starts("listen:") > 0 && starts("servers:") > 0 {
        let is_redis = lines.iter().any(|line| line.as_slice() == ["redis:", "true"]);
        // With several pools, their servers would be mixed in one list, so none are named.
        let servers = if starts("listen:") == 1 { listed("-") } else { SERVERS.to_owned() };
        if !is_redis {
            let text = "this is a file of twemproxy for memcached, which Keyway does not support";
            return Some(text.to_owned());
        }
        return Some(of_standalone_servers("twemproxy", &servers));
    }
    if opens("ClusterServerPool") {
        return Some(format!(
            "this is a file of predixy, which Keyway cannot read. It describes a Redis Cluster, \
             so Keyway finds all keys: run `keyway proxy --cluster {}`",
            listed("+")
        ));
    }
    if opens("StandaloneServerPool") || opens("SentinelServerPool") {
        // The list of the file can also contain replicas and Sentinels, so the advice has a
        // placeholder instead of its addresses.
        return Some(of_standalone_servers("predixy", SERVERS));
    }
    let has_value = |word| {
        lines.iter().any(
            |line| matches!(line[..], [first, value] if first == word && !value.starts_with('=')),
        )
    };
    (has_value("Include") || has_value("Bind") && has_value("WorkerThreads")).then(|| {
        "this is a file of predixy, which Keyway cannot read. Run `keyway check` with the \
         included file that has the server pool to see what is possible"
            .to_owned()
    })
}

/// The placeholder for the servers in a suggested command.
const SERVERS: &str = "PRIMARY...";

fn of_standalone_servers(program: &str, servers: &str) -> String {
    format!(
        "this is a file of {program}, which Keyway cannot read. {program} places keys \
         differently: with the same servers, clients would miss many existing keys. Keyway can \
         replace it for empty servers, for caches that you flush first, and for a single \
         server: run `keyway proxy {servers}`, one proxy per pool. To keep keys that are spread \
         over several servers, run `keyway serve` with new servers, and copy them with `keyway \
         admin import start`: see docs/switching/import-keys.md"
    )
}

/// twemproxy has `host:port:weight`.
fn without_weight(addr: &str) -> &str {
    let addr = addr.trim_matches(['"', '\'']);
    addr.rsplit_once(':').map(|(rest, _)| rest).filter(|rest| rest.contains(':')).unwrap_or(addr)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &str) {
        let explanation = explanation(text).unwrap_or_default();
        assert!(explanation.contains(expected), "{explanation}");
    }

    #[test]
    fn files_of_twemproxy_are_explained() {
        let pool =
            "a:\n  listen: h:1\n  redis: true # x\n  servers:\n   - h:2:1 one\n   - 'h:3:1'\n";
        check(pool, "twemproxy places keys differently");
        check(pool, "run `keyway proxy h:2 h:3`");
        check(&pool.repeat(2), "run `keyway proxy PRIMARY...`, one proxy per pool");
        check(&pool.replace("true", "false"), "for memcached, which Keyway does not support");
    }

    #[test]
    fn files_of_predixy_are_explained() {
        check("ClusterServerPool {\n Servers {\n  + h:1\n }\n}", "`keyway proxy --cluster h:1`");
        check(
            "StandaloneServerPool{\n Group a {\n + h:1\n }\n}",
            "predixy places keys differently",
        );
        check("Name x\nInclude cluster.conf\n", "with the included file");
    }

    #[test]
    fn other_files_are_not_recognized() {
        for text in
            ["", "servers = [\"h:1\"]\n# listen: x\n# servers:", "Include =1", "admin:\n  bind: x"]
        {
            assert_eq!(explanation(text), None, "{text}");
        }
    }
}
