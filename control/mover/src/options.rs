//! The request for a move, with its checks.

use admin_api::moves::MoveRequest;
use routing::{BackendAddr, KeySpace};

use crate::error::MoverError;

/// The most proxies in one move.
pub const PROXIES_MAX: usize = 64;

/// Checks the request itself. Returns the target.
pub(crate) fn check(request: &MoveRequest, key_space: KeySpace) -> Result<BackendAddr, MoverError> {
    let wrong = |text: String| Err(MoverError::Request { text });
    if request.slots.is_empty() {
        return wrong("no slots given".to_owned());
    }
    if let Err(text) = request.slots.check(key_space) {
        return wrong(text);
    }
    request.options.check(key_space).map_err(|text| MoverError::Request { text })?;
    // The list does not include this proxy, which counts, too.
    if request.proxies.len() >= PROXIES_MAX {
        return wrong(format!("more than {PROXIES_MAX} proxies"));
    }
    for (place, addr) in request.proxies.iter().enumerate() {
        config::check_connectable(addr)
            .map_err(|error| MoverError::Request { text: format!("proxy: {error}") })?;
        if request.proxies.iter().skip(place + 1).any(|other| other == addr) {
            return wrong(format!("proxy `{addr}` is given twice"));
        }
    }
    let text = |error: routing::RoutingError| MoverError::Request { text: error.to_string() };
    request.to.parse().map_err(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_requests_are_refused() {
        let expect = |order: serde_json::Value, expected: Option<&str>| {
            let order: MoveRequest = serde_json::from_value(order).unwrap();
            let error = check(&order, KeySpace::Codis).err().map(|error| error.to_string());
            assert_eq!(error.as_deref(), expected);
        };
        let order = |options: serde_json::Value| serde_json::json!({"slots": "1", "to": "h:1", "options": options});
        expect(order(serde_json::json!({})), None);
        let text = "`slots_at_once` is 1 to 1024";
        expect(order(serde_json::json!({"slots_at_once": 0})), Some(text));
        let text = "`max_key_bytes` needs the method `migrate`: a Codis server chooses the keys";
        let codis = serde_json::json!({"method": "codis-sync", "max_key_bytes": 1});
        expect(order(codis), Some(text));
        let unknown = serde_json::json!({"slots": "1,1024", "to": "h:1"});
        expect(unknown, Some("`1024` is not a slot, slots are 0 to 1023"));
        let twice = serde_json::json!({"slots": "1", "to": "h:1", "proxies": ["a:1", "a:1"]});
        expect(twice, Some("proxy `a:1` is given twice"));
    }
}
