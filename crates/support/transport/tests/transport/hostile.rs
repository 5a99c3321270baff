//! Malformed and malicious TLS clients.

use std::process::Stdio;
use std::sync::Arc;

use bytes::BytesMut;
use proptest::prelude::*;
use rustls::ClientConnection;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use transport::TlsServer;

use super::support::{client, server, socket_pair, with_timeout};

/// Returns a valid `ClientHello` record.
fn hello() -> Vec<u8> {
    let name = ServerName::try_from("localhost").unwrap();
    let mut bytes = Vec::new();
    let mut session = ClientConnection::new(Arc::new(client().config), name).unwrap();
    session.write_tls(&mut bytes).unwrap();
    bytes
}

/// Sends `pieces` one by one to a server, closes the connection and expects the handshake to fail.
async fn assert_handshake_fails(server: &TlsServer, pieces: &[Vec<u8>]) {
    let (mut client, socket) = socket_pair().await;
    client.set_nodelay(true).unwrap();
    let sending = async {
        for piece in pieces {
            if client.write_all(piece).await.is_err() {
                return;
            }
            tokio::task::yield_now().await;
        }
        let _ = client.shutdown().await;
        let _ = client.read_to_end(&mut Vec::new()).await;
    };
    let (outcome, ()) = with_timeout(async { tokio::join!(server.accept(socket), sending) }).await;
    assert!(outcome.is_err(), "an incomplete handshake fails");
}

/// Wraps bytes in a TLS handshake record.
fn record(bytes: &[u8]) -> Vec<u8> {
    let length = u16::try_from(bytes.len()).unwrap().to_be_bytes();
    [&[22, 3, 1], &length[..], bytes].concat()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    /// A corrupted `ClientHello` must fail its handshake without causing a panic or hang.
    #[test]
    fn malformed_hello_fails_cleanly(
        changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..6),
        cuts in proptest::collection::vec(any::<prop::sample::Index>(), 0..5),
        fragment in proptest::option::of(1_usize..200),
        garbage in proptest::collection::vec(any::<u8>(), 0..40),
    ) {
        let mut bytes = hello();
        if let Some(size) = fragment {
            bytes = bytes[5..].chunks(size).flat_map(record).collect();
        }
        for (at, value) in changes {
            let at = at.index(bytes.len());
            bytes[at] = value;
        }
        bytes.extend(garbage);
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
        cuts.extend([0, bytes.len()]);
        cuts.sort_unstable();
        let pieces: Vec<Vec<u8>> = cuts.windows(2).map(|ends| bytes[ends[0]..ends[1]].to_vec()).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(assert_handshake_fails(&server(), &pieces));
    }
}

/// See RFC 9325 §3.5. `openssl s_client` renegotiates when it reads `R` on stdin.
#[tokio::test]
#[ignore = "needs openssl"]
async fn renegotiation_is_rejected() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut child = Command::new(testenv::Prerequisite::Utilities.program("openssl").unwrap())
        .args([
            "s_client",
            "-tls1_2",
            "-connect",
            &listener.local_addr().unwrap().to_string(),
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let (socket, _) = listener.accept().await.unwrap();
    let (mut io, info) = with_timeout(server().accept(socket)).await.unwrap();
    assert_eq!(info.version, transport::TlsVersion::Tls12);
    stdin.write_all(b"R\n").await.unwrap();
    let mut received = BytesMut::new();
    let ended = with_timeout(io.fill(&mut received, 4096)).await;
    assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}: {received:?}");
    let mut errors = String::new();
    with_timeout(child.stderr.take().unwrap().read_to_string(&mut errors))
        .await
        .unwrap();
    assert!(errors.contains("no renegotiation"), "{errors}");
}
