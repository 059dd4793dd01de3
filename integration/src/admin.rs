//! A small HTTP client for the admin API, with a persistent connection like a dashboard.
//!
//! It only supports what the tests need: requests with or without a body, and responses with a
//! length or in chunks. It computes the xauth from the model of the proxy, independent of the code
//! of the proxy. Every response has a timeout.

use std::fmt::Write as _;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::proxy::{KeywayProxy, ProxyOptions};
use crate::redis_server::RedisServer;
use crate::wait::{DEADLINE, Deadline};

/// A response of the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpReply {
    /// The status.
    pub status: u16,
    /// Names in lower case, and values.
    pub headers: Vec<(String, String)>,
    /// The body, without chunks.
    pub body: Vec<u8>,
}

impl HttpReply {
    /// Returns the value of a header. The name must be in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let header = self.headers.iter().find(|(known, _)| known == name);
        header.map(|(_, value)| value.as_str())
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// When it is not valid JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("read JSON: {error}: {}", self.text()))
    }

    /// Returns the cause of a refused request.
    ///
    /// # Panics
    /// When the request was not refused.
    #[must_use]
    pub fn cause(&self) -> String {
        assert_eq!(self.status, 800, "{}", self.text());
        let body = self.json();
        assert!(body.get("Stack").is_some_and(Value::is_null), "{body}");
        let cause = body.get("Cause").and_then(Value::as_str);
        cause.map_or_else(|| panic!("no cause: {body}"), str::to_owned)
    }

    /// Checks that the request was successful.
    ///
    /// # Panics
    /// When it was not.
    pub fn expect_ok(&self) {
        assert_eq!((self.status, self.text().as_str()), (200, "\"OK\""));
    }
}

/// A connection to the admin API.
#[derive(Debug)]
pub struct AdminClient {
    stream: TcpStream,
    addr: SocketAddr,
    unread: Vec<u8>,
    xauth: String,
}

impl AdminClient {
    /// Connects, reads the model, and computes the xauth for a password.
    ///
    /// # Panics
    /// When there is no proxy.
    #[must_use]
    pub fn connect(addr: SocketAddr, product_auth: &str) -> Self {
        let mut client = Self::anonymous(addr);
        let model = client.get("/api/proxy/model").json();
        let field = |name| model.get(name).and_then(Value::as_str).unwrap_or_default();
        client.xauth = xauth(field("product_name"), product_auth, field("token"));
        client
    }

    /// Connects without a request. The xauth is invalid.
    ///
    /// # Panics
    /// When nobody listens there.
    #[must_use]
    pub fn anonymous(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect_timeout(&addr, DEADLINE)
            .and_then(|stream| stream.set_nodelay(true).map(|()| stream))
            .unwrap_or_else(|error| panic!("connect to the admin API on {addr}: {error}"));
        Self { stream, addr, unread: Vec::new(), xauth: "0".repeat(32) }
    }

    /// Fills slots of a proxy that may stop at any time.
    ///
    /// # Errors
    /// What the system says, and the cause of a refusal.
    pub fn try_fill(addr: SocketAddr, slots: &Value) -> io::Result<()> {
        let (mut client, model) = Self::try_model(addr)?;
        let field = |name| model.get(name).and_then(Value::as_str).unwrap_or_default();
        client.xauth = xauth(field("product_name"), "", field("token"));
        let body = slots.to_string();
        client.try_begin("PUT", "/api/proxy/fillslots/{x}", &[], body.as_bytes())?;
        let reply = client.finish(false)?;
        if reply.status == 200 { Ok(()) } else { Err(io::Error::other(reply.text())) }
    }

    /// Sends a request to a server that may stop at any time.
    ///
    /// # Errors
    /// What the system says.
    pub fn try_request(
        addr: SocketAddr,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> io::Result<HttpReply> {
        Self::try_once(addr, method, path, &[], body)
    }

    /// The same for a page that may need the admin password.
    pub(crate) fn try_read(addr: SocketAddr, path: &str, password: &str) -> io::Result<HttpReply> {
        Self::try_once(addr, "GET", path, &[&format!("Authorization: Bearer {password}")], b"")
    }

    fn try_once(
        addr: SocketAddr,
        method: &str,
        path: &str,
        headers: &[&str],
        body: &[u8],
    ) -> io::Result<HttpReply> {
        let stream = TcpStream::connect_timeout(&addr, DEADLINE)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        let mut client = Self { stream, addr, unread: Vec::new(), xauth: String::new() };
        client.try_begin(method, path, headers, body)?;
        client.finish(false)
    }

    /// Returns the xauth of this client.
    #[must_use]
    pub fn xauth(&self) -> &str {
        &self.xauth
    }

    /// Sends a GET request. `{x}` in the path is replaced with the xauth.
    ///
    /// # Panics
    /// When there is no reply at the deadline.
    pub fn get(&mut self, path: &str) -> HttpReply {
        self.request("GET", path, &[], b"")
    }

    /// Sends a PUT request without a body, in the same way as Go.
    ///
    /// # Panics
    /// As [`Self::get`].
    pub fn put(&mut self, path: &str) -> HttpReply {
        self.request("PUT", path, &[], b"")
    }

    /// Sends a POST request.
    ///
    /// # Panics
    /// As [`Self::get`].
    pub fn post_body(&mut self, path: &str, body: &[u8]) -> HttpReply {
        self.request("POST", path, &["Content-Type: application/json"], body)
    }

    /// Sends a PUT request with a body.
    ///
    /// # Panics
    /// As [`Self::get`].
    pub fn put_body(&mut self, path: &str, body: &[u8]) -> HttpReply {
        self.request("PUT", path, &["Content-Type: application/json; charset=utf-8"], body)
    }

    /// Fills slots.
    ///
    /// # Panics
    /// As [`Self::get`].
    pub fn fill(&mut self, slots: &Value) -> HttpReply {
        self.put_body("/api/proxy/fillslots/{x}", slots.to_string().as_bytes())
    }

    /// Connects and returns the description of the proxy.
    ///
    /// # Errors
    /// There is no proxy, or it ends.
    pub fn try_model(addr: SocketAddr) -> io::Result<(Self, Value)> {
        let stream = TcpStream::connect_timeout(&addr, DEADLINE)?;
        let mut client = Self { stream, addr, unread: Vec::new(), xauth: String::new() };
        client.try_begin("GET", "/api/proxy/model", &[], b"")?;
        let model = client.finish(false)?.json();
        Ok((client, model))
    }

    /// Returns the slots.
    ///
    /// # Panics
    /// When they are refused.
    pub fn slots(&mut self) -> Value {
        let reply = self.get("/api/proxy/slots/{x}");
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.json()
    }

    /// Returns the stats of the proxy.
    ///
    /// # Panics
    /// When they are refused.
    pub fn stats(&mut self) -> Value {
        let reply = self.get("/api/proxy/stats/{x}");
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.json()
    }

    /// Sends a request and reads the response.
    ///
    /// # Panics
    /// As [`Self::get`].
    pub fn request(
        &mut self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: &[u8],
    ) -> HttpReply {
        self.begin(method, path, headers, body);
        self.finish(method == "HEAD").unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Sends a request. [`Self::finish`] reads the response.
    ///
    /// # Panics
    /// When the connection was closed.
    pub fn begin(&mut self, method: &str, path: &str, headers: &[&str], body: &[u8]) {
        self.try_begin(method, path, headers, body)
            .unwrap_or_else(|error| panic!("send {method} {path}: {error}"));
    }

    fn try_begin(
        &mut self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: &[u8],
    ) -> io::Result<()> {
        let path = path.replace("{x}", &self.xauth);
        let mut head = format!("{method} {path} HTTP/1.1\r\nHost: {}\r\n", self.addr);
        for header in headers {
            head.push_str(header);
            head.push_str("\r\n");
        }
        if method != "GET" && method != "HEAD" {
            let _ = write!(head, "Content-Length: {}\r\n", body.len());
        }
        head.push_str("\r\n");
        let mut request = head.into_bytes();
        request.extend_from_slice(body);
        self.stream.write_all(&request)
    }

    /// Reads the response.
    ///
    /// # Errors
    /// What the system says, and `TimedOut` after a minute, the patience of a dashboard.
    pub fn finish(&mut self, is_head: bool) -> io::Result<HttpReply> {
        let deadline = Deadline::after(DEADLINE);
        let head = self.read_until(b"\r\n\r\n", &deadline)?;
        let head = String::from_utf8_lossy(&head).into_owned();
        let mut lines = head.lines();
        let status = lines.next().and_then(|line| line.split(' ').nth(1)?.parse().ok());
        let status = status.ok_or_else(|| io::Error::other(format!("no status: {head}")))?;
        let headers: Vec<(String, String)> = lines
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .collect();
        let mut reply = HttpReply { status, headers, body: Vec::new() };
        if is_head {
            return Ok(reply);
        }
        reply.body = match reply.header("content-length").and_then(|text| text.parse().ok()) {
            Some(length) => self.read_exactly(length, &deadline)?,
            None if reply.header("transfer-encoding").is_some() => self.read_chunks(&deadline)?,
            None => Vec::new(),
        };
        Ok(reply)
    }

    /// Sends bytes as they are.
    ///
    /// # Panics
    /// When the connection was closed.
    pub fn send_raw(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap_or_else(|error| panic!("send: {error}"));
    }

    fn read_chunks(&mut self, deadline: &Deadline) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let line = self.read_until(b"\r\n", deadline)?;
            let length = String::from_utf8_lossy(&line);
            let length = usize::from_str_radix(length.trim(), 16).map_err(io::Error::other)?;
            let chunk = self.read_exactly(length + 2, deadline)?;
            if length == 0 {
                return Ok(body);
            }
            body.extend(chunk.iter().take(length));
        }
    }

    fn read_until(&mut self, end: &[u8], deadline: &Deadline) -> io::Result<Vec<u8>> {
        loop {
            let found = self.unread.windows(end.len()).position(|bytes| bytes == end);
            if let Some(at) = found {
                return Ok(self.unread.drain(..at + end.len()).collect());
            }
            self.read_some(deadline)?;
        }
    }

    fn read_exactly(&mut self, length: usize, deadline: &Deadline) -> io::Result<Vec<u8>> {
        while self.unread.len() < length {
            self.read_some(deadline)?;
        }
        Ok(self.unread.drain(..length).collect())
    }

    fn read_some(&mut self, deadline: &Deadline) -> io::Result<()> {
        let left = deadline.remaining().ok_or(io::ErrorKind::TimedOut)?;
        self.stream.set_read_timeout(Some(left))?;
        let mut chunk = [0; 64 * 1024];
        match self.stream.read(&mut chunk)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            read => {
                self.unread.extend(chunk.iter().take(read));
                Ok(())
            }
        }
    }
}

/// Returns a slot update that assigns all slots to one server.
#[must_use]
pub fn all_slots_on(server: &RedisServer) -> Value {
    let addr = server.addr().to_string();
    let slot = |id| json!({"id": id, "backend_addr": addr, "backend_addr_group_id": 1, "forward_method": 1});
    (0..1024).map(slot).collect()
}

/// Starts a proxy with one server and brings it online like a dashboard.
///
/// # Panics
/// When the proxy does not start or refuses.
#[must_use]
pub fn online_over(server: &RedisServer, options: ProxyOptions) -> KeywayProxy {
    let proxy = options.start();
    let mut admin = proxy.admin();
    admin.fill(&all_slots_on(server)).expect_ok();
    admin.put("/api/proxy/start/{x}").expect_ok();
    proxy.wait_settled();
    proxy
}

/// Returns the xauth of a proxy for a password.
#[must_use]
pub fn xauth(product: &str, product_auth: &str, token: &str) -> String {
    digest(&format!("Codis-XAuth-[{product}]-[{product_auth}]-[{token}]"))
}

/// Returns the xauth of a dashboard.
#[must_use]
pub fn dashboard_xauth(product: &str) -> String {
    digest(&format!("Codis-XAuth-[{product}]"))
}

fn digest(text: &str) -> String {
    let digest = Sha256::digest(text);
    digest.iter().take(16).fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
