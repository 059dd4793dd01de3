//! The relay between two pairs of real sockets.

use std::net::Ipv4Addr;
use std::sync::atomic::Ordering;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

const LONG: Duration = Duration::from_secs(60);

async fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (near, listener.accept().await.unwrap().0)
}

/// Runs a client and a server with a relay between them, until all three have ended.
async fn through_relay(idle_timeout: Duration, peers: impl AsyncFnOnce(TcpStream, TcpStream)) {
    let (client, from_client) = pair().await;
    let (to_server, server) = pair().await;
    let stats = SideStats::default();
    let buffer = Buffer::default();
    let relayed = relay(
        Side::new(from_client, &stats),
        Side::new(to_server, &stats),
        &buffer,
        idle_timeout,
        None,
    );
    let all = async { tokio::join!(relayed, peers(client, server)) };
    tokio::time::timeout(LONG / 2, all).await.expect("the relay ends with its peers");
}

async fn all_of(socket: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    socket.read_to_end(&mut bytes).await.map(|_| bytes)
}

#[tokio::test]
async fn more_than_all_buffers_passes_both_ways_around_a_half_close() {
    let mut sent = vec![0; 16 << 20];
    fastrand::Rng::with_seed(1).fill(&mut sent);
    through_relay(LONG, async |mut client, mut server| {
        let ask = async {
            client.write_all(&sent).await.unwrap();
            client.shutdown().await.unwrap();
            assert!(all_of(&mut client).await.unwrap() == sent);
        };
        let answer = async move {
            let received = all_of(&mut server).await.unwrap();
            server.write_all(&received).await.unwrap();
        };
        tokio::join!(ask, answer);
    })
    .await;
}

#[tokio::test]
async fn a_reset_does_not_look_like_the_end_of_a_stream() {
    // With a write, the relay may find the reset by writing.
    for client_writes in [false, true] {
        through_relay(LONG, async |mut client, mut server| {
            server.write_all(b"part").await.unwrap();
            server.set_zero_linger().unwrap();
            drop(server);
            if client_writes {
                client.write_all(b"request").await.unwrap();
            }
            let mut part = [0; 4];
            client.read_exact(&mut part).await.unwrap();
            assert_eq!(&part, b"part");
            assert_eq!(
                all_of(&mut client).await.unwrap_err().kind(),
                io::ErrorKind::ConnectionReset
            );
        })
        .await;
    }
}

#[tokio::test]
async fn a_slow_receiver_gets_all_bytes_before_a_reset() {
    // More than the client's socket holds, and less than those of the relay.
    let sent = vec![7; 300_000];
    let (mut client, from_client) = pair().await;
    let (to_server, mut server) = pair().await;
    socket2::SockRef::from(&from_client).set_send_buffer_size(200_000).unwrap();
    let stats = SideStats::default();
    let buffer = Buffer::default();
    let relayed =
        relay(Side::new(from_client, &stats), Side::new(to_server, &stats), &buffer, LONG, None);
    let peers = async {
        server.write_all(&sent).await.unwrap();
        while stats.received_bytes.load(Ordering::Relaxed) < sent.len() as u64 {
            tokio::task::yield_now().await;
        }
        server.set_zero_linger().unwrap();
        drop(server);
        // The relay gets its turns, and finds the reset while the client has read nothing.
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
        let mut received = Vec::new();
        let end = client.read_to_end(&mut received).await.unwrap_err();
        assert_eq!((received.len(), end.kind()), (sent.len(), io::ErrorKind::ConnectionReset));
    };
    tokio::time::timeout(LONG / 2, async { tokio::join!(relayed, peers) }).await.unwrap();
}

#[tokio::test]
async fn a_silent_client_stays_while_its_server_sends() {
    let idle_timeout = Duration::from_millis(1000);
    through_relay(idle_timeout, async |mut client, mut server| {
        let begun = Instant::now();
        while begun.elapsed() < 2 * idle_timeout {
            server.write_u8(7).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 7);
        }
        client.write_all(b"late").await.unwrap();
        // Then both are silent, and the time limit ends both normally.
        assert_eq!(all_of(&mut server).await.unwrap(), b"late");
        assert_eq!(all_of(&mut client).await.unwrap(), b"");
    })
    .await;
}

#[tokio::test]
async fn a_client_that_has_left_an_unhealthy_endpoint_does_not_wait_for_the_idle_timeout() {
    let (mut client, from_client) = pair().await;
    let (to_server, mut server) = pair().await;
    let endpoint = crate::stats::EndpointStats::new(server.local_addr().unwrap());
    endpoint.set_healthy(Some(false));
    client.write_all(b"request").await.unwrap();
    client.shutdown().await.unwrap();
    let stats = SideStats::default();
    let buffer = Buffer::default();
    let [client_side, server_side] = [from_client, to_server].map(|io| Side::new(io, &stats));
    let watch = EndpointWatch::new(&endpoint, LONG);
    let relayed = relay(client_side, server_side, &buffer, LONG, Some(watch));
    tokio::time::timeout(LONG / 2, relayed).await.expect("the relay gives up");
    assert_eq!(all_of(&mut client).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    assert_eq!(all_of(&mut server).await.unwrap(), b"request");
}
