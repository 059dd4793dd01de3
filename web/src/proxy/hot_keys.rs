//! `/keyway/hotkeys`: the keys with the most requests.

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, HttpResponse, web};
use admin_api::hot_keys::{HotKeyLine, HotKeysReport};
use config::Config;
use hot_keys::{HotKeyRate, Window};
use routing::SlotTable;
use serde::Deserialize;

use crate::proxy::admin::Admin;
use crate::proxy::key_names::replacement;
use crate::proxy::queries::slot_table;
use crate::shared::reply;
use crate::shared::reply::Response;
use crate::shared::security::{may_see_keys, unauthorized};

/// The number of keys on the live page and in the metrics, and without the parameter `n`.
pub(crate) const COUNT: usize = 10;

/// The most keys in a response.
const COUNT_MAX: usize = 512;

/// The parameters of the URL.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Parameters {
    n: Option<usize>,
    window: Option<u64>,
}

impl Parameters {
    /// The requested number of keys and the window, or their defaults. `None`: the window is invalid.
    pub(crate) fn count_and_window(&self) -> Option<(usize, Window)> {
        let seconds = self.window.unwrap_or(Window::default().seconds());
        let window = Window::ALL.into_iter().find(|window| window.seconds() == seconds)?;
        Some((self.n.unwrap_or(COUNT).min(COUNT_MAX), window))
    }
}

/// The response to a request with an invalid window.
pub(crate) fn invalid_window() -> HttpResponse {
    HttpResponse::build(StatusCode::BAD_REQUEST).body("`window` must be 10, 60 or 300 seconds\n")
}

/// Serves `/keyway/hotkeys`.
pub(crate) async fn page(
    request: HttpRequest,
    parameters: web::Query<Parameters>,
    admin: web::Data<Admin>,
) -> Response {
    if !may_see_keys(&request, &admin) {
        return Ok(unauthorized());
    }
    let Some((count, window)) = parameters.count_and_window() else {
        return Ok(invalid_window());
    };
    let keys = admin.workers.hot_keys(count, window).await;
    let keys = lines(&keys, &slot_table(&admin).await?, &admin.shared.settings.config);
    Ok(reply::json(&HotKeysReport {
        window_seconds: window.seconds(),
        keys,
        missing_proxies: Vec::new(),
    }))
}

/// Adds the servers of the keys.
pub(crate) fn lines(keys: &[HotKeyRate], table: &SlotTable, config: &Config) -> Vec<HotKeyLine> {
    let rounded = |rate: f64| (rate * 10.0).round() / 10.0;
    let line = |hot: &HotKeyRate| {
        let slot = table.key_space().slot(hot.slot);
        let server = slot.and_then(|slot| table.assignment(slot).primary.as_ref());
        HotKeyLine {
            key: replacement(config, &hot.key.name()).unwrap_or_else(|| text(&hot.key.name())),
            key_bytes: hot.key.full_len(),
            requests_per_second: rounded(hot.requests),
            reads_per_second: rounded(hot.reads),
            writes_per_second: rounded(hot.writes),
            bytes_per_second: hot.bytes.round(),
            slot: hot.slot,
            server: server.map(ToString::to_string),
        }
    };
    keys.iter().map(line).collect()
}

/// A key as text. Different keys have different texts, because only texts with escapes contain a backslash.
pub(crate) fn text(key: &[u8]) -> String {
    match str::from_utf8(key) {
        Ok(text) if !text.contains(|c: char| c.is_control() || is_invisible(c) || c == '\\') => {
            text.to_owned()
        }
        _ => key.escape_ascii().to_string(),
    }
}

/// Whether a character has no width, or changes the direction of the text.
fn is_invisible(c: char) -> bool {
    matches!(
        c,
        '\u{61c}'
            | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{feff}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_shown_as_text_if_possible() {
        for (key, expected) in
            [(&b"user:1"[..], "user:1"), ("ключ".as_bytes(), "ключ"), (b"a\n\xff", "a\\n\\xff")]
        {
            assert_eq!(text(key), expected);
        }
        assert_eq!(text("a\u{202e}b".as_bytes()), r"a\xe2\x80\xaeb");
    }
}
