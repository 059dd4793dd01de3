//! Reads the body of a request.
//!
//! Bounds: [`BODY_BYTES_MAX`], [`VALUES_MAX`] and [`BODY_TIMEOUT`]. All are checked before the body is parsed.

use std::rc::Rc;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::web::{Bytes, Payload};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::shared::audit;
use crate::shared::reply::Refusal;
use crate::shared::server::ConnectionState;

/// The largest body. 1024 slots with ten replicas each need less than a tenth of it.
const BODY_BYTES_MAX: usize = 8 << 20;

/// The most values in a body. A value of two bytes can take hundreds of bytes once it is parsed.
const VALUES_MAX: usize = 1 << 17;

/// The timeout for a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the body of a request.
pub(crate) async fn read(request: &HttpRequest, body: Payload) -> Result<Bytes, Refusal> {
    let too_large = || Refusal::new(format!("the body has more than {BODY_BYTES_MAX} bytes"));
    let length = request.headers().get("content-length").and_then(|value| value.to_str().ok());
    let length = length.and_then(|text| text.parse::<usize>().ok());
    if length.is_some_and(|length| length > BODY_BYTES_MAX) {
        return Err(too_large());
    }
    let connection = request.conn_data::<Rc<ConnectionState>>();
    if let Some(connection) = connection {
        connection.set_reading_body(true);
    }
    let read = timeout(BODY_TIMEOUT, body.to_bytes_limited(BODY_BYTES_MAX)).await;
    if let Some(connection) = connection {
        connection.set_reading_body(false);
    }
    // The results are, from the outside: the timeout, the limit of the size, and the read itself.
    match read {
        Ok(Ok(Ok(body))) if values_in(&body) > VALUES_MAX => {
            Err(Refusal::new(format!("the body has more than {VALUES_MAX} values")))
        }
        Ok(Ok(Ok(body))) => {
            audit::note(request, |notes| notes.body_bytes = body.len());
            Ok(body)
        }
        Ok(Ok(Err(_))) => Err(Refusal::new("the body cannot be read")),
        Ok(Err(_)) => Err(too_large()),
        Err(_) => Err(Refusal::new(format!("the body did not arrive within {BODY_TIMEOUT:?}"))),
    }
}

/// Reads and parses the body of a request, and notes the value for the audit log.
pub(crate) async fn read_json<T: DeserializeOwned + Serialize>(
    request: &HttpRequest,
    body: Payload,
) -> Result<T, Refusal> {
    let body = read(request, body).await?;
    let value = serde_json::from_slice(&body).map_err(|error| invalid("body", &error))?;
    audit::note_parsed(request, &value);
    Ok(value)
}

/// The refusal of a body. serde quotes a string that is in the wrong place, which may be a URL with a password.
pub(crate) fn invalid(subject: &str, error: &serde_json::Error) -> Refusal {
    let text = error.to_string();
    let parts = text
        .split_once("string \"")
        .and_then(|(start, rest)| Some((start, rest.rsplit_once('"')?.1)));
    Refusal::new(match parts {
        Some((start, end)) => format!("{subject}: {start}string{end}"),
        None => format!("{subject}: {text}"),
    })
}

/// An upper bound for the values in a JSON text: each follows one of these characters.
fn values_in(body: &[u8]) -> usize {
    body.iter().filter(|byte| matches!(byte, b',' | b'[' | b'{')).count()
}
