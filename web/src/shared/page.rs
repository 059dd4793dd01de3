//! The live page: the static files of `web/page`, which are part of the program.
//!
//! The page needs no build step and no other host. The content security policy forbids everything else,
//! including inline scripts.
//!
//! The files contain no data, so they need no authentication. The page asks the user for the read
//! token if the data routes require it.

use actix_web::http::header::{ACCEPT, HeaderValue};
use actix_web::{HttpRequest, HttpResponse};

use crate::shared::reply;

/// The content security policy.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; object-src 'none'";

/// A file of the page.
pub(crate) struct File {
    pub(crate) name: &'static str,
    pub(crate) content_type: &'static str,
    pub(crate) content: &'static str,
}

const INDEX: File = File {
    name: "index.html",
    content_type: "text/html; charset=utf-8",
    content: include_str!("../../page/index.html"),
};

pub(crate) const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

/// The other files.
static FILES: [File; 11] = [
    File {
        name: "style.css",
        content_type: "text/css; charset=utf-8",
        content: include_str!("../../page/style.css"),
    },
    File { name: "page.js", content_type: JAVASCRIPT, content: include_str!("../../page/page.js") },
    File {
        name: "charts.js",
        content_type: JAVASCRIPT,
        content: include_str!("../../page/charts.js"),
    },
    File {
        name: "coordinator.js",
        content_type: JAVASCRIPT,
        content: include_str!("../../page/coordinator.js"),
    },
    File {
        name: "elements.js",
        content_type: JAVASCRIPT,
        content: include_str!("../../page/elements.js"),
    },
    File {
        name: "history.js",
        content_type: JAVASCRIPT,
        content: include_str!("../../page/history.js"),
    },
    File { name: "load.js", content_type: JAVASCRIPT, content: include_str!("../../page/load.js") },
    File {
        name: "problems.js",
        content_type: JAVASCRIPT,
        content: include_str!("../../page/problems.js"),
    },
    File {
        name: "slots.js",
        content_type: JAVASCRIPT,
        content: include_str!("../../page/slots.js"),
    },
    File {
        name: "numbers.js",
        content_type: JAVASCRIPT,
        content: include_str!("../../page/numbers.js"),
    },
    File {
        name: "icon.svg",
        content_type: "image/svg+xml",
        content: include_str!("../../page/icon.svg"),
    },
];

/// `/`: the page for browsers. Other clients, such as Codis' programs, are redirected to `/proxy`.
pub(crate) async fn root(request: HttpRequest) -> HttpResponse {
    let mut response =
        if wants_html(&request) { answer_with(&INDEX) } else { reply::found("/proxy") };
    let vary = HeaderValue::from_static("accept");
    response.headers_mut().insert(actix_web::http::header::VARY, vary);
    response
}

/// `/page/{file}`.
pub(crate) async fn file(request: HttpRequest) -> HttpResponse {
    let name = request.match_info().get("file").unwrap_or_default();
    live_page_file(name).map_or_else(reply::not_found, answer_with)
}

/// The file of the live page with this name.
pub(crate) fn live_page_file(name: &str) -> Option<&'static File> {
    FILES.iter().find(|file| file.name == name)
}

/// Whether the client is a browser that opens a page.
pub(crate) fn wants_html(request: &HttpRequest) -> bool {
    let accepted = request.headers().get_all(ACCEPT).filter_map(|value| value.to_str().ok());
    accepted.flat_map(|text| text.split(',')).any(|kind| {
        let kind = kind.split(';').next().unwrap_or_default();
        kind.trim().eq_ignore_ascii_case("text/html")
    })
}

/// The response with a file.
pub(crate) fn answer_with(file: &File) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(file.content_type)
        .insert_header(("Content-Security-Policy", POLICY))
        .insert_header(("X-Content-Type-Options", "nosniff"))
        .insert_header(("Referrer-Policy", "no-referrer"))
        // The page changes with the version of the proxy.
        .insert_header(("Cache-Control", "no-cache"))
        .body(file.content)
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn only_clients_that_accept_html_receive_the_page() {
        let check = |accept: &str, expected: bool| {
            let request = TestRequest::default().insert_header((ACCEPT, accept)).to_http_request();
            assert_eq!(wants_html(&request), expected, "{accept}");
        };
        check("text/html,application/xhtml+xml,*/*;q=0.8", true);
        check("application/json, Text/HTML;q=0.5", true);
        check("*/*", false);
        check("application/json", false);
        assert!(!wants_html(&TestRequest::default().to_http_request()));
    }

    #[test]
    fn the_page_uses_only_its_own_files() {
        for file in &FILES {
            let reference = format!("/page/{}", file.name);
            let importers = FILES.iter().chain([&INDEX]);
            let is_used = importers.map(|file| file.content).any(|text| {
                text.contains(&reference) || text.contains(&format!("\"./{}\"", file.name))
            });
            assert!(is_used, "{} is not used", file.name);
        }
        for file in FILES.iter().chain([&INDEX]) {
            let text = file.content.replace("http://www.w3.org/2000/svg", "");
            assert!(!text.contains("http:") && !text.contains("https:"), "{}", file.name);
        }
        assert!(!INDEX.content.contains("style=") && !INDEX.content.contains("<script>"));
    }
}
