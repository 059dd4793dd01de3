use std::process::Command;
use std::sync::Arc;
use std::task::Waker;

use config::{ClientCertificates, TlsFiles, TlsSettings};
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use super::*;
use crate::tls::Tls;
use crate::watched::WatchedFiles;

fn configs() -> (Arc<ClientConfig>, Arc<ServerConfig>) {
    let dir = tempfile::tempdir().unwrap();
    let arguments = "req -x509 -newkey ed25519 -nodes -subj /CN=a -keyout key -out cert";
    assert!(
        Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(&dir)
            .output()
            .unwrap()
            .status
            .success()
    );
    let own = TlsFiles {
        cert: Some(dir.path().join("cert")),
        key: Some(dir.path().join("key")),
        ..TlsFiles::default()
    };
    let tls =
        Tls::load(&TlsSettings { own, ..TlsSettings::default() }, &mut WatchedFiles::default())
            .unwrap();
    (tls.admin.for_itself().config(), tls.server(ClientCertificates::Off).unwrap().0)
}

/// Both ends of a connection through a pipe of this size.
async fn pair(room: usize) -> [TlsStream<DuplexStream>; 2] {
    connect(configs(), room).await
}

async fn connect(
    (client, server): (Arc<ClientConfig>, Arc<ServerConfig>),
    room: usize,
) -> [TlsStream<DuplexStream>; 2] {
    let client = ClientConnection::new(client, "a".try_into().unwrap()).unwrap();
    let server = ServerConnection::new(server).unwrap();
    let (near, far) = duplex(room);
    let (mut near, mut far) =
        (TlsStream::new(near, client.into()), TlsStream::new(far, server.into()));
    tokio::try_join!(near.handshake(), far.handshake()).unwrap();
    [near, far]
}

#[tokio::test]
async fn all_bytes_arrive_without_a_flush() {
    let mut random = fastrand::Rng::with_seed(1);
    for room in [7, 4096, 1 << 20] {
        let [mut near, mut far] = pair(room).await;
        let sent: Vec<u8> = (0..room.min(300) * 1000).map(|_| random.u8(..)).collect();
        let mut sizes = random.fork();
        let writing = async {
            let mut rest = &sent[..];
            while !rest.is_empty() {
                let most = 1 << sizes.u32(..18);
                let (piece, later) = rest.split_at(sizes.usize(1..=most).min(rest.len()));
                near.write_all(piece).await.unwrap();
                rest = later;
            }
            // Without an alert.
            drop(near);
        };
        let reading = async {
            let mut received = Vec::<u8>::new();
            loop {
                let mut buffer = vec![0; 1 << random.u32(..17)];
                match far.read(&mut buffer).await.unwrap() {
                    0 => return received,
                    count => received.extend(&buffer[..count]),
                }
            }
        };
        assert!(tokio::join!(writing, reading).1 == sent, "{room}");
    }
}

#[tokio::test]
async fn the_bytes_before_an_invalid_record_arrive_before_its_error() {
    let invalid_record = [&[0x17, 3, 3, 0, 19][..], &[0; 19]].concat();
    for (sent, read_size) in
        [(0, 100), (10, 1), (10, 10), (10, 100), (40_000, 999), (40_000, 1 << 16)]
    {
        let [mut near, mut far] = pair(1 << 20).await;
        near.write_all(&vec![1; sent]).await.unwrap();
        near.io.write_all(&invalid_record).await.unwrap();
        let (mut buffer, mut received) = (vec![0; read_size], 0);
        let error = loop {
            match far.read(&mut buffer).await {
                Ok(0) => panic!("an invalid record is no ordinary end"),
                Ok(count) => received += count,
                Err(error) => break error,
            }
        };
        assert_eq!(received, sent, "with reads of {read_size} bytes");
        assert_eq!(error.to_string(), "TLS: cannot decrypt peer's message");
    }
}

#[tokio::test]
async fn a_peer_never_has_more_than_was_reported_as_written() {
    let [mut near, mut far] = pair(20_000).await;
    let mut cx = Context::from_waker(Waker::noop());
    let Poll::Ready(Ok(reported)) = Pin::new(&mut near).poll_write(&mut cx, &vec![1; 40_000])
    else {
        panic!("the peer can decrypt the first record");
    };
    assert!(Pin::new(&mut near).poll_write(&mut cx, &[1]).is_pending());
    drop(near);
    let received = far.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!((reported, received), (39_999, 16_384));
}

#[tokio::test]
async fn version_1_2_gets_a_cipher_without_a_limit_of_records() {
    // These peers prefer AES.
    let (usual, versions) =
        (Arc::new(rustls::crypto::aws_lc_rs::default_provider()), [&rustls::version::TLS12]);
    let (client, server) = configs();
    let trusting = TlsSettings { trusts_all_backends: true, ..TlsSettings::default() };
    let verifier = Arc::new(Tls::load(&trusting, &mut WatchedFiles::default()).unwrap().backend);
    let old = ClientConfig::builder_with_provider(Arc::clone(&usual))
        .with_protocol_versions(&versions)
        .unwrap();
    let old_client =
        old.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    let old = ServerConfig::builder_with_provider(usual).with_protocol_versions(&versions).unwrap();
    let old_server =
        old.with_no_client_auth().with_cert_resolver(Arc::clone(&server.cert_resolver));
    for configs in [(Arc::new(old_client), server), (client, Arc::new(old_server))] {
        let [near, _] = connect(configs, 4096).await;
        let suite = near.tls.negotiated_cipher_suite().unwrap().suite();
        assert_eq!(suite, rustls::CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256);
    }
}
