//! One health check of one endpoint.
//!
//! Bounds: the time limit of the check. It keeps at most [`READ_BYTES`] and one expected text of the answers.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::io::Errno;
use samaritan::{Checker, Exchange};
use thiserror::Error;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The size of one read, and of the longest line of Redis or packet of MySQL.
const READ_BYTES: usize = 4096;

/// The capabilities `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH` of
/// MySQL. Without the last one, a server refuses users with another method of login, as all users
/// of MySQL 9 have, instead of offering that method.
const MYSQL_CAPABILITIES: u32 = 0x0200 | 0x8000 | 0x0008_0000;
const MYSQL_LOGIN_METHOD: &[u8] = b"mysql_native_password\0";
const MYSQL_PACKET_BYTES_MAX: u32 = 1 << 24;
const MYSQL_UTF8: u8 = 33;
const MYSQL_QUIT: u8 = 1;

/// The first byte of a MySQL packet that reports success. The next two constants are first bytes,
/// too.
const MYSQL_OK: u8 = 0;
const MYSQL_OTHER_LOGIN_METHOD: u8 = 0xfe;
const MYSQL_ERROR: u8 = 0xff;

/// Why a check has failed.
#[derive(Debug, Error)]
pub(crate) enum ProbeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("no answer in time")]
    Timeout,
    #[error("it closed the connection before the text that action {0} expects")]
    NotFound(usize),
    #[error("it answered `{}`", .0.escape_ascii())]
    Answer(Vec<u8>),
}

impl ProbeError {
    /// Whether this machine had no file, port or memory for the check, which says nothing about the
    /// endpoint.
    pub(crate) fn is_local(&self) -> bool {
        let Self::Io(error) = self else { return false };
        matches!(
            Errno::from_io_error(error),
            Some(Errno::MFILE | Errno::NFILE | Errno::ADDRNOTAVAIL | Errno::NOBUFS | Errno::NOMEM)
        )
    }

    /// With the beginning of an answer.
    fn answer(bytes: &[u8]) -> Self {
        const SHOWN_BYTES_MAX: usize = 200;
        Self::Answer(bytes.iter().copied().take(SHOWN_BYTES_MAX).collect())
    }
}

/// A connection to an endpoint.
trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// Checks an endpoint.
pub(crate) async fn probe(
    addr: SocketAddr,
    checker: &Checker,
    limit: Duration,
) -> Result<(), ProbeError> {
    let check = async { talk(TcpStream::connect(addr).await?, checker).await };
    timeout(limit, check).await.map_err(|_| ProbeError::Timeout)?
}

async fn talk(stream: impl Stream, checker: &Checker) -> Result<(), ProbeError> {
    match checker {
        Checker::Connect {} => Ok(()),
        Checker::Exchange { steps } => exchange(stream, steps).await,
        Checker::Mysql { username } => log_in_to_mysql(stream, username).await,
        Checker::Redis { password } => ping_redis(stream, password.expose()).await,
    }
}

async fn exchange(mut stream: impl Stream, steps: &[Exchange]) -> Result<(), ProbeError> {
    let mut unsearched = Vec::new();
    for (step, number) in steps.iter().zip(1..) {
        stream.write_all(step.send.bytes()).await?;
        let expected = step.expect.bytes();
        loop {
            if let Some(start) = memchr::memmem::find(&unsearched, expected) {
                unsearched.drain(..start + expected.len());
                break;
            }
            // Only the last bytes are kept, in which the expected text may have begun.
            unsearched.drain(..unsearched.len().saturating_sub(expected.len()));
            if (&mut stream).take(READ_BYTES as u64).read_buf(&mut unsearched).await? == 0 {
                return Err(ProbeError::NotFound(number));
            }
        }
    }
    Ok(())
}

async fn ping_redis(stream: impl Stream, password: &str) -> Result<(), ProbeError> {
    let mut stream = BufReader::with_capacity(READ_BYTES, stream);
    if !password.is_empty() {
        // Samaritan never sends the password, so it may be there for a server that has none. The reply to PING decides.
        ask_redis(
            &mut stream,
            &format!("*2\r\n$4\r\nAUTH\r\n${}\r\n{password}\r\n", password.len()),
        )
        .await?;
    }
    let reply = ask_redis(&mut stream, "*1\r\n$4\r\nPING\r\n").await?;
    if reply == b"+PONG\r\n" { Ok(()) } else { Err(ProbeError::answer(reply.trim_ascii_end())) }
}

/// Sends a request whose reply is one line.
async fn ask_redis(stream: &mut BufReader<impl Stream>, request: &str) -> io::Result<Vec<u8>> {
    stream.write_all(request.as_bytes()).await?;
    let mut line = Vec::new();
    match stream.take(READ_BYTES as u64).read_until(b'\n', &mut line).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line),
    }
}

/// Completes a login, because MySQL blocks a machine that abandons too many.
async fn log_in_to_mysql(mut stream: impl Stream, username: &str) -> Result<(), ProbeError> {
    // A server with too many connections sends an error instead of its greeting.
    read_mysql_packet(&mut stream).await?;
    let mut login = Vec::new();
    login.extend(MYSQL_CAPABILITIES.to_le_bytes());
    login.extend(MYSQL_PACKET_BYTES_MAX.to_le_bytes());
    login.push(MYSQL_UTF8);
    // A filler that the protocol reserves.
    login.extend([0; 23]);
    login.extend(username.as_bytes());
    // The end of the name, and the length of the empty password.
    login.extend([0, 0]);
    login.extend(MYSQL_LOGIN_METHOD);
    // The packets of a login are numbered: the greeting is 0, this one 1, the reply 2. A new
    // command begins at 0 again.
    write_mysql_packet(&mut stream, 1, &login).await?;
    let reply = read_mysql_packet(&mut stream).await?;
    match reply.first() {
        Some(&MYSQL_OK) => Ok(write_mysql_packet(&mut stream, 0, &[MYSQL_QUIT]).await?),
        // As in Samaritan, a server that asks for the password in another form is healthy.
        Some(&MYSQL_OTHER_LOGIN_METHOD) => Ok(write_mysql_packet(&mut stream, 3, &[]).await?),
        _ => Err(ProbeError::answer(&reply)),
    }
}

/// The content of the next packet, unless it is an error.
async fn read_mysql_packet(stream: &mut impl Stream) -> Result<Vec<u8>, ProbeError> {
    let mut header = [0; 4];
    stream.read_exact(&mut header).await?;
    let [low, middle, high, _sequence] = header;
    let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
    if length > READ_BYTES {
        return Err(ProbeError::answer(&header));
    }
    let mut packet = vec![0; length];
    stream.read_exact(&mut packet).await?;
    match packet.as_slice() {
        [MYSQL_ERROR, _, _, message @ ..] => Err(ProbeError::answer(message)),
        _ => Ok(packet),
    }
}

async fn write_mysql_packet(
    stream: &mut impl Stream,
    sequence: u8,
    content: &[u8],
) -> io::Result<()> {
    let [low, middle, high, ..] = content.len().to_le_bytes();
    stream.write_all(&[&[low, middle, high, sequence], content].concat()).await
}

#[cfg(test)]
mod tests {
    use config::Secret;
    use samaritan::Payload;

    use super::*;

    /// The error of a check whose endpoint sends these bytes one by one, and then closes the connection.
    async fn error_of(checker: &Checker, answers: &[u8]) -> Option<String> {
        let (mut endpoint, reader) = tokio::io::duplex(1);
        let send = async move {
            let _ = endpoint.write_all(answers).await;
        };
        let (result, ()) =
            tokio::join!(talk(tokio::io::join(reader, tokio::io::sink()), checker), send);
        result.err().map(|error| error.to_string())
    }

    #[tokio::test]
    async fn each_text_is_searched_behind_the_previous_one() {
        let payload = |text: &str| Payload::parse(format!("{text:?}").as_bytes()).unwrap();
        let steps =
            ["aab", "ab"].map(|text| Exchange { send: payload("x"), expect: payload(text) });
        let checker = Checker::Exchange { steps: steps.into() };
        assert_eq!(error_of(&checker, b"zaaab-ab").await, None);
        assert!(error_of(&checker, b"zaaab-a").await.unwrap().contains("action 2"));
    }

    #[test]
    fn a_lack_of_local_ports_is_no_fault_of_the_endpoint() {
        assert!(ProbeError::Io(Errno::ADDRNOTAVAIL.into()).is_local());
        assert!(!ProbeError::Io(Errno::CONNREFUSED.into()).is_local());
    }

    #[tokio::test]
    async fn only_the_reply_to_ping_decides() {
        let checker = Checker::Redis { password: Secret::new("unused") };
        assert_eq!(error_of(&checker, b"-ERR no password is set\r\n+PONG\r\n").await, None);
        assert_eq!(
            error_of(&checker, b"+OK\r\n-LOADING\r\n").await.unwrap(),
            "it answered `-LOADING`"
        );
    }

    #[tokio::test]
    async fn mysql_has_to_greet_and_to_accept_the_login() {
        let checker = Checker::mysql("probe").unwrap();
        assert_eq!(error_of(&checker, b"\x01\0\0\0\x0a\x01\0\0\x02\0").await, None);
        assert_eq!(
            error_of(&checker, b"\x07\0\0\0\xff\x10\x04full").await.unwrap(),
            "it answered `full`"
        );
        assert!(error_of(&checker, b"\x01\0\0\0\x0a\0\0\0\x02").await.is_some());
        assert!(error_of(&checker, b"HTTP/1.1 400").await.unwrap().contains("HTTP"));
    }
}
