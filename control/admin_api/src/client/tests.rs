use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use super::*;

/// The error for a server that sends these bytes.
fn error_for(sent: &'static str) -> ApiError {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let _ = stream.read(&mut [0; 4096]).unwrap();
        stream.write_all(sent.as_bytes()).unwrap();
    });
    let client = ProxyClient::new(HttpClient::new(Duration::from_secs(5)), &addr);
    let password = Secret::default();
    let authenticated = client.authenticate(None, &password);
    let error = actix_rt::System::new().block_on(authenticated).err().unwrap();
    server.join().unwrap();
    error
}

#[test]
fn other_servers_are_detected() {
    let not_found = "HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\n{}";
    assert_eq!(error_for(not_found), ApiError::Status(404));
    let redirect =
        "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n";
    assert_eq!(error_for(redirect), ApiError::Status(302));
    let no_model = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";
    assert_eq!(error_for(no_model), ApiError::Body);
    let incomplete = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{";
    let error = error_for(incomplete);
    assert!(matches!(error, ApiError::Http(HttpError::Response(_))), "{error}");
    let error = error_for("-ERR unknown command\r\n\r\n");
    assert!(matches!(error, ApiError::Http(HttpError::Response(_))), "{error}");
}

#[test]
fn the_cause_of_a_refusal_is_reported() {
    let check = |body: &str, expected: &str| {
        let response = Response { status: STATUS_REFUSED, body: body.to_owned().into() };
        assert_eq!(successful(response), Err(ApiError::Refused(expected.to_owned())));
    };
    check("{\"Cause\": \"invalid xauth\", \"Stack\": null}", "invalid xauth");
    check("{\"Cause\": \"two\\nlines\"}", "two lines");
    check("overloaded", "overloaded");
    check(&"x".repeat(1000), &"x".repeat(1000));
    check(&"x".repeat(2 * CAUSE_CHARS_MAX), &"x".repeat(CAUSE_CHARS_MAX));
    check("{\"Cause\": 7}", "{\"Cause\": 7}");
}

#[test]
fn an_unfinished_request_is_no_refusal() {
    let body = "{\"Cause\": \"timed out\", \"Unfinished\": true}".into();
    let error = successful(Response { status: STATUS_REFUSED, body });
    assert_eq!(error, Err(ApiError::Unfinished("timed out".to_owned())));
}
