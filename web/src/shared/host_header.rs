//! `Host` headers that the parser of actix refuses, but that the health check of a load balancer may send.
//!
//! The header is empty if the client knows no name of the server, and a URL if its operator has entered one. Health
//! checks are served under every name, so such a header is repaired before the parser sees it. Only a head that arrives
//! in one piece is repaired, as that of a health check does.

const NAME: &[u8] = b"host:";

/// Stands for a missing name. Servers accept every IP address as their name.
const ANY_ADDRESS: &[u8] = b" 0.0.0.0";

/// These belong to a URL, but not to a host.
const URL_DELIMITERS: &[u8] = b"@/?#";

/// Repairs the `Host` header if `received` begins with the head of a request.
pub(super) fn repair(received: &mut Vec<u8>) {
    let Some((start, value)) = find_value(received) else { return };
    if value.is_empty() {
        received.splice(start..start, ANY_ADDRESS.iter().copied());
        return;
    }
    let len = value.len();
    // The result is an unknown name, as the URL was.
    for byte in received.iter_mut().skip(start).take(len) {
        if URL_DELIMITERS.contains(byte) {
            *byte = b'_';
        }
    }
}

/// Returns the position and the value of the header, without the white space at its end.
fn find_value(received: &[u8]) -> Option<(usize, &[u8])> {
    let mut lines = received.split_inclusive(|byte| *byte == b'\n');
    let request_line = lines.next()?;
    let version = request_line.trim_ascii_end().rsplit(|byte| *byte == b' ').next()?;
    if !version.starts_with(b"HTTP/1.") {
        return None;
    }
    let mut offset = request_line.len();
    for line in lines {
        let header = line.strip_suffix(b"\n")?.trim_ascii_end();
        // An empty line ends the head.
        if header.is_empty() {
            return None;
        }
        if let Some((name, value)) = header.split_at_checked(NAME.len())
            && name.eq_ignore_ascii_case(NAME)
        {
            return Some((offset + NAME.len(), value));
        }
        offset += line.len();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repaired(received: &str) -> String {
        let mut received = received.as_bytes().to_vec();
        repair(&mut received);
        String::from_utf8(received).unwrap()
    }

    #[test]
    fn an_empty_host_gets_a_name() {
        assert_eq!(
            repaired("GET /readyz HTTP/1.1\r\nAccept: */*\r\nhost:\r\n\r\n"),
            "GET /readyz HTTP/1.1\r\nAccept: */*\r\nhost: 0.0.0.0\r\n\r\n"
        );
        assert_eq!(repaired("GET / HTTP/1.1\nHost: \n\n"), "GET / HTTP/1.1\nHost: 0.0.0.0 \n\n");
    }

    #[test]
    fn a_url_loses_its_delimiters() {
        assert_eq!(
            repaired("GET / HTTP/1.0\r\nHost: http://a@b/?#\r\nAccept: */*\r\n\r\n"),
            "GET / HTTP/1.0\r\nHost: http:__a_b___\r\nAccept: */*\r\n\r\n"
        );
    }

    #[test]
    fn names_bodies_and_incomplete_lines_stay() {
        for received in [
            "",
            "GET / HTTP/1.1\r\nHost: proxy\r\n\r\n",
            "GET / HTTP/1.1\r\nHost: ",
            "PUT / HTTP/1.0\r\nContent-Length: 7\r\n\r\nHost:\r\n",
            "text\r\nHost:\r\n",
        ] {
            assert_eq!(repaired(received), received);
        }
    }
}
