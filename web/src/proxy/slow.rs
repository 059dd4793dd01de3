//! The slowest recent requests for the live page.
//!
//! Only the command and its first argument, the key, are shown: more people may read the page than the data.
//!
//! Bounds: [`LINES_MAX`] requests with [`TEXT_CHARS_MAX`] characters each.

use actors::stats::slow_log::SlowRequest;
use serde::Serialize;

use crate::proxy::admin::Admin;
use crate::proxy::key_names::replacement;

/// The maximum number of recent requests to search. The workers build the list again for each
/// query, so it is kept short.
const RECENT_MAX: usize = 128;

/// The maximum number of listed requests.
const LINES_MAX: usize = 20;

/// The maximum number of characters of a command and its key.
const TEXT_CHARS_MAX: usize = 64;

/// A slow request.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct SlowLine {
    id: u64,
    unix_s: u64,
    request: String,
    client: String,
    client_name: String,
    backend: String,
    total_us: u32,
    queue_us: u32,
    backend_us: u32,
    write_us: u32,
}

/// The slowest recent requests, slowest first.
pub(crate) async fn slowest(admin: &Admin) -> Vec<SlowLine> {
    let mut requests = admin.workers.slow_requests(RECENT_MAX).await;
    for key in requests.iter_mut().filter_map(|request| request.argv.get_mut(1)) {
        if let Some(name) = replacement(&admin.shared.settings.config, key) {
            *key = name.into();
        }
    }
    slowest_of(requests)
}

fn slowest_of(mut requests: Vec<SlowRequest>) -> Vec<SlowLine> {
    // The sort is stable: of equal requests, the newer one comes first.
    requests.sort_by_key(|request| std::cmp::Reverse(request.parts.total_us()));
    requests.truncate(LINES_MAX);
    requests.iter().map(SlowLine::of).collect()
}

impl SlowLine {
    fn of(request: &SlowRequest) -> Self {
        let parts = request.parts;
        Self {
            id: request.id,
            unix_s: request.unix_s,
            request: shown(&request.argv),
            client: request.peer.to_string(),
            client_name: request.client_name.clone(),
            backend: request.backend.as_ref().map(ToString::to_string).unwrap_or_default(),
            total_us: parts.total_us(),
            queue_us: parts.queue_us,
            backend_us: parts.backend_us,
            write_us: parts.write_us,
        }
    }
}

/// The command and its first argument, truncated. An ellipsis replaces the rest.
fn shown(argv: &[Vec<u8>]) -> String {
    let words = argv.iter().take(2).map(|arg| arg.escape_ascii().to_string());
    let text = words.collect::<Vec<_>>().join(" ");
    let mut cut: String = text.chars().take(TEXT_CHARS_MAX).collect();
    if cut.len() < text.len() {
        cut.push('…');
    }
    if argv.len() > 2 {
        cut.push_str(" …");
    }
    cut
}

#[cfg(test)]
mod tests {
    use actors::stats::slow_log::Parts;

    use super::*;

    fn request(id: u64, backend_us: u32) -> SlowRequest {
        SlowRequest {
            id,
            unix_s: 1,
            parts: Parts { backend_us, ..Parts::default() },
            argv: vec![b"GET".to_vec(), b"key".to_vec()],
            peer: ([127, 0, 0, 1], 1).into(),
            client_name: String::new(),
            backend: None,
        }
    }

    #[test]
    fn the_slowest_requests_are_listed_first() {
        let requests: Vec<_> =
            (0..100).map(|id| request(100 - id, (u32::try_from(id).unwrap() * 37) % 90)).collect();
        let lines = slowest_of(requests);
        assert_eq!(lines.len(), LINES_MAX);
        let key = |line: &SlowLine| std::cmp::Reverse((line.total_us, line.id));
        assert!(lines.is_sorted_by_key(key), "{lines:?}");
    }

    #[test]
    fn only_the_command_and_its_key_are_shown() {
        let check = |argv: &[&[u8]], expected: &str| {
            let argv: Vec<_> = argv.iter().map(|arg| arg.to_vec()).collect();
            assert_eq!(shown(&argv), expected);
        };
        check(&[b"PING"], "PING");
        check(&[b"SET", b"key", b"private"], "SET key …");
        check(&[b"GET", b"a\xff\n"], "GET a\\xff\\n");
        let long = [b'k'; 100];
        check(&[b"GET", &long], &format!("GET {}…", "k".repeat(60)));
        check(&[], "");
    }
}
