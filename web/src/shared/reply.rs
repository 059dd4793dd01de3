//! HTTP responses of the admin protocol: 200 with JSON, 800 with the cause of a refusal, 404 as text.
//!
//! Codis' programs only read a cause from a response with status 800. JSON is indented by four spaces, as
//! by Codis.

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, ResponseError};
use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};

/// The status of refused requests.
const STATUS_REFUSED: u16 = 800;

const JSON: &str = "application/json; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// The reason why a request was refused. The request had no effect, unless it is unfinished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    cause: String,
    /// The request is executed if it is repeated with a confirmation.
    pub(crate) needs_confirmation: bool,
    /// The request has failed after it had begun.
    is_unfinished: bool,
    /// The request can succeed if it is repeated after another operation has ended.
    is_busy: bool,
}

impl Refusal {
    pub(crate) fn new(cause: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            needs_confirmation: false,
            is_unfinished: false,
            is_busy: false,
        }
    }

    /// A request that has failed, and may have had a part of its effect.
    pub(crate) fn unfinished(cause: impl Into<String>) -> Self {
        Self { is_unfinished: true, ..Self::new(cause) }
    }

    /// A request that has to wait for another operation.
    pub(crate) fn busy(cause: String) -> Self {
        Self { is_busy: true, ..Self::new(cause) }
    }

    /// A request that has this risk, and needs a confirmation.
    pub(crate) fn unconfirmed(risk: String) -> Self {
        Self { needs_confirmation: true, ..Self::new(risk) }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)
    }
}

/// The body of a refusal. Only here, keys are capitalized.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteError<'a> {
    cause: &'a str,
    /// Codis sends a stack trace here.
    stack: Option<()>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    confirm: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unfinished: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    busy: bool,
}

impl ResponseError for Refusal {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(STATUS_REFUSED).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn error_response(&self) -> HttpResponse {
        let body = RemoteError {
            cause: &self.cause,
            stack: None,
            confirm: self.needs_confirmation,
            unfinished: self.is_unfinished,
            busy: self.is_busy,
        };
        HttpResponse::build(self.status_code())
            .reason("refused")
            .content_type(JSON)
            .body(pretty(&body))
    }
}

/// The result of a handler.
pub(crate) type Response = Result<HttpResponse, Refusal>;

/// A JSON response.
pub(crate) fn json(value: &impl Serialize) -> HttpResponse {
    json_with(StatusCode::OK, value)
}

/// A JSON response with another status.
pub(crate) fn json_with(status: StatusCode, value: &impl Serialize) -> HttpResponse {
    HttpResponse::build(status).content_type(JSON).body(pretty(value))
}

/// A JSON response without whitespace, for frequent requests.
pub(crate) fn compact_json(value: &impl Serialize) -> HttpResponse {
    HttpResponse::Ok().content_type(JSON).json(value)
}

/// The response of successful commands: the JSON string `"OK"`.
pub(crate) fn ok() -> HttpResponse {
    json(&"OK")
}

/// A redirect.
pub(crate) fn found(location: &'static str) -> HttpResponse {
    HttpResponse::Found().insert_header(("Location", location)).finish()
}

/// A response with plain text.
pub(crate) fn text(status: StatusCode, body: &'static str) -> HttpResponse {
    HttpResponse::build(status).content_type(TEXT).body(body)
}

/// The response for unknown paths and methods.
pub(crate) fn not_found() -> HttpResponse {
    text(StatusCode::NOT_FOUND, "404 page not found\n")
}

fn pretty(value: &impl Serialize) -> Vec<u8> {
    let mut body = Vec::new();
    let mut serializer =
        Serializer::with_formatter(&mut body, PrettyFormatter::with_indent(b"    "));
    // Cannot fail: all map keys are strings, and so is the output.
    let _ = value.serialize(&mut serializer);
    body
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(value: &impl Serialize) -> String {
        String::from_utf8(pretty(value)).unwrap()
    }

    #[test]
    fn a_successful_command_returns_a_json_string() {
        assert_eq!(body(&"OK"), "\"OK\"");
        assert_eq!(ok().status(), 200);
    }

    #[test]
    fn a_refusal_has_status_800_and_capitalized_keys() {
        let refused = Refusal::new("use of closed proxy");
        assert_eq!(refused.status_code().as_u16(), 800);
        let form = RemoteError {
            busy: false,
            cause: "use of closed proxy",
            stack: None,
            confirm: false,
            unfinished: false,
        };
        let expected = "{\n    \"Cause\": \"use of closed proxy\",\n    \"Stack\": null\n}";
        assert_eq!(body(&form), expected);
    }
}
