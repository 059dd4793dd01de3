use std::net::SocketAddr;

use tokio::net::TcpListener;

use super::*;
use crate::connector::Connector;

const REPLY_BYTES_MAX: usize = 1024;

/// A server that sends `replies` in pieces of `piece` bytes. Returns the bytes that it received before
/// the client closed the connection.
async fn serve(listener: TcpListener, replies: Vec<u8>, piece: usize) -> String {
    let (mut io, _) = listener.accept().await.unwrap();
    io.set_nodelay(true).unwrap();
    for piece in replies.chunks(piece) {
        io.write_all(piece).await.unwrap();
    }
    io.shutdown().await.unwrap();
    let mut received = String::new();
    // A client that refuses a reply may reset the connection.
    let _ = io.read_to_string(&mut received).await;
    received
}

/// Runs a client against a server with these replies. Returns what the server received.
async fn run<T>(
    credentials: &Credentials,
    replies: impl Into<Vec<u8>>,
    piece: usize,
    client: impl AsyncFnOnce(Result<RedisClient, ClientError>) -> T,
) -> (T, String) {
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
    let addr = listener.local_addr().unwrap().to_string().parse().unwrap();
    let server = tokio::spawn(serve(listener, replies.into(), piece));
    let connected = Connector::new(&addr).with_credentials(credentials).connect(REPLY_BYTES_MAX);
    let result = client(connected.await).await;
    (result, server.await.unwrap())
}

fn credentials(user: &str, password: &str) -> Credentials {
    Credentials { user: user.to_owned(), password: Secret::new(password) }
}

#[tokio::test]
async fn the_credentials_decide_how_the_client_authenticates() {
    for (user, password, expected) in [
        ("", "", ""),
        ("u", "", ""),
        ("", "p", "*2\r\n$4\r\nAUTH\r\n$1\r\np\r\n"),
        ("u", "p", "*3\r\n$4\r\nAUTH\r\n$1\r\nu\r\n$1\r\np\r\n"),
    ] {
        let connect = async |client: Result<RedisClient, ClientError>| drop(client.unwrap());
        let ((), received) = run(&credentials(user, password), "+OK\r\n", 100, connect).await;
        assert_eq!(received, expected, "{user} {password}");
    }
}

#[tokio::test]
async fn an_error_never_contains_the_password() {
    let connect = async |client: Result<RedisClient, ClientError>| client.unwrap_err().to_string();
    let refused = run(&credentials("u", "secret"), "-WRONGPASS no\r\n", 100, connect).await;
    assert_eq!(refused.0, "answered `AUTH` with `WRONGPASS no`");
}

#[tokio::test]
async fn replies_are_decoded_however_they_are_split() {
    for piece in 1..12 {
        let replies = "*2\r\n$3\r\nfoo\r\n:7\r\n+OK\r\n-ERR no\r\n";
        let read = async |client: Result<RedisClient, ClientError>| {
            let mut client = client.unwrap();
            let array = client.read_reply().await.unwrap();
            assert_eq!(array, Value::Array(vec![Value::Bulk(b"foo".to_vec()), Value::Integer(7)]));
            assert_eq!(client.read_reply().await.unwrap().as_str(), Some("OK"));
            assert_eq!(client.read_reply().await.unwrap().as_error(), Some("ERR no"));
            assert!(matches!(client.read_reply().await, Err(ClientError::Closed)));
        };
        run(&Credentials::default(), replies, piece, read).await;
    }
}

#[tokio::test]
async fn a_reply_beyond_the_limit_is_refused() {
    let read = async |client: Result<RedisClient, ClientError>| client.unwrap().read_reply().await;
    let reply = [b"$9999\r\n".as_slice(), &[b'x'; 5000]].concat();
    let (result, _) = run(&Credentials::default(), reply, 5007, read).await;
    assert!(matches!(result, Err(ClientError::ReplyTooLarge(REPLY_BYTES_MAX))), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_conversation_ends_at_its_deadline() {
    let limit = Duration::from_secs(3);
    let result = within::<()>(limit, std::future::pending()).await;
    assert!(matches!(result, Err(ClientError::Timeout(after)) if after == limit), "{result:?}");
}

#[test]
fn a_replica_serves_reads_if_it_has_ever_synchronized() {
    let problem = |info: &str| check_replica(info).err().map(|error| error.to_string());
    let replica = |link: &str| problem(&format!("# Replication\r\nrole:slave\r\n{link}\r\n"));
    assert_eq!(replica("master_link_status:up"), None);
    assert_eq!(replica("master_link_status:down\r\nmaster_link_down_since_seconds:7"), None);
    for never in ["-1", "1798016205", ""] {
        let reason = replica(&format!("master_link_down_since_seconds:{never}"));
        assert!(reason.unwrap().ends_with("it has not synchronized with its primary yet"));
    }
    assert!(problem("role:master\r\n").unwrap().ends_with("it has the role of a primary"));
    assert_eq!(problem(""), None, "not a Redis server");
}
