//! Requests with an empty `Host` header.
//!
//! HTTP/1.1 allows an empty header if a client knows no name of the server, as in the health check of a load balancer.
//! The parser of actix refuses such a request, so the header gets a name before the parser sees it.

/// Stands for the missing name. Servers accept every IP address as their name.
const ANY_ADDRESS: &[u8] = b" 0.0.0.0";

/// Inserts [`ANY_ADDRESS`] if `received` begins with the head of a request whose `Host` is empty.
pub(super) fn give_name(received: &mut Vec<u8>) {
    let mut lines = received.split_inclusive(|byte| *byte == b'\n');
    let Some(request_line) = lines.next() else { return };
    if !request_line.ends_with(b" HTTP/1.1\r\n") {
        return;
    }
    let mut offset = request_line.len();
    for line in lines {
        // The head ends with an empty line. The value of an incomplete line may still arrive.
        if line == b"\r\n" || !line.ends_with(b"\r\n") {
            return;
        }
        let header = line.trim_ascii_end();
        if header.eq_ignore_ascii_case(b"host:") {
            let after_colon = offset + header.len();
            received.splice(after_colon..after_colon, ANY_ADDRESS.iter().copied());
            return;
        }
        offset += line.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(received: &str) -> String {
        let mut received = received.as_bytes().to_vec();
        give_name(&mut received);
        String::from_utf8(received).unwrap()
    }

    #[test]
    fn an_empty_host_gets_a_name() {
        assert_eq!(
            named("GET /readyz HTTP/1.1\r\nAccept: */*\r\nhost:\r\n\r\n"),
            "GET /readyz HTTP/1.1\r\nAccept: */*\r\nhost: 0.0.0.0\r\n\r\n"
        );
        assert_eq!(
            named("GET / HTTP/1.1\r\nHost: \r\n\r\n"),
            "GET / HTTP/1.1\r\nHost: 0.0.0.0 \r\n\r\n"
        );
    }

    #[test]
    fn names_bodies_and_incomplete_lines_stay() {
        for received in [
            "",
            "GET / HTTP/1.1\r\nHost: proxy\r\n\r\n",
            "GET / HTTP/1.1\r\nHost: ",
            "GET / HTTP/1.0\r\nHost:\r\n\r\n",
            "PUT / HTTP/1.1\r\nHost: proxy\r\nContent-Length: 7\r\n\r\nHost:\r\n",
            "text\r\nHost:\r\n",
        ] {
            assert_eq!(named(received), received);
        }
    }
}
