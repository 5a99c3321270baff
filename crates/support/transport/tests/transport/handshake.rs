//! Incoming TLS handshakes: negotiation, rejection and timeouts.

use std::future::poll_fn;
use std::process::Stdio;
use std::task::Poll;
use std::time::Duration;

use bytes::BytesMut;
use rustls::HandshakeKind;
use rustls::crypto::aws_lc_rs::kx_group;
use rustls::version::{TLS12, TLS13};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use transport::{Io, TlsError, TlsSettings, TlsVersion};

use super::support::{
    client, client_with_provider, client_with_versions, server, server_with, socket_pair, with_timeout,
};

#[tokio::test]
async fn channel_bindings_match_client_in_both_tls_versions() {
    for (version, name) in [(&TLS12, TlsVersion::Tls12), (&TLS13, TlsVersion::Tls13)] {
        let (client, _io, info) = client_with_versions(&[version]).connect_to(&server()).await;
        let (_, session) = client.get_ref();
        let exported = session
            .export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(b""))
            .unwrap();
        let leaf = &session.peer_certificates().unwrap()[0];
        assert_eq!(info.version, name);
        assert_eq!(info.bindings.exporter, Some(exported), "{name:?}");
        assert_eq!(
            info.bindings.server_end_point.as_deref(),
            Some(Sha256::digest(leaf).as_slice()),
            "{name:?}"
        );
        assert_eq!(info.sni.as_deref(), Some("localhost"));
        assert_eq!(
            info.cipher,
            session.negotiated_cipher_suite().unwrap().suite().as_str().unwrap()
        );
        assert!(info.client.is_none());
    }
}

#[tokio::test]
async fn resumed_session_has_new_exporter_and_same_end_point() {
    for version in [&TLS12, &TLS13] {
        let server = server();
        let mut client = client_with_versions(&[version]);
        client.config.enable_early_data = true;
        let (mut first, mut io, before) = client.connect_to(&server).await;
        // The ticket arrives with the first bytes.
        io.send(|batch| batch.push(b'!')).unwrap();
        with_timeout(first.read_u8()).await.unwrap();
        let (second, _io, after) = client.connect_to(&server).await;
        let (_, session) = second.get_ref();
        assert!(!session.is_early_data_accepted());
        assert_eq!(session.handshake_kind(), Some(HandshakeKind::Resumed));
        let exported = session
            .export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(b""))
            .unwrap();
        assert_eq!(after.bindings.exporter, Some(exported));
        assert_ne!(after.bindings.exporter, before.bindings.exporter);
        assert_eq!(after.bindings.server_end_point, before.bindings.server_end_point);
    }
}

#[tokio::test]
async fn ticket_and_queued_data_are_coalesced_with_next_write() {
    for (version, is_delayed) in [(&TLS12, false), (&TLS13, true)] {
        let (mut client, mut io, _) = client_with_versions(&[version]).connect_to(&server()).await;
        assert_eq!(io.pending() > 0, is_delayed, "{version:?}");
        // Reading must not flush the ticket, whether or not data has arrived.
        let mut unread = BytesMut::new();
        poll_fn(|cx| {
            assert!(io.poll_fill(cx, &mut unread, 64).is_pending());
            Poll::Ready(())
        })
        .await;
        client.write_all(b"?").await.unwrap();
        client.flush().await.unwrap();
        with_timeout(io.fill(&mut unread, 64)).await.unwrap();
        assert_eq!((io.pending() > 0, &unread[..]), (is_delayed, &b"?"[..]), "{version:?}");
        io.send(|batch| batch.push(b'!')).unwrap();
        assert_eq!(io.pending(), 0, "{version:?}");
        with_timeout(client.read_u8()).await.unwrap();

        io.queue(|batch| batch.push(b'.')).unwrap();
        let pending = io.pending();
        assert!(pending > 0, "{version:?}");
        with_timeout(io.shutdown()).await.unwrap();
        assert_eq!(io.pending(), 0);
        let mut last = Vec::new();
        with_timeout(client.read_to_end(&mut last)).await.unwrap();
        assert_eq!(last, b".", "without close_notify this would be an error");
    }
}

#[tokio::test]
async fn channel_binding_works_after_hello_retry() {
    let provider = rustls::crypto::CryptoProvider {
        // The client sends a key share only for its first post-quantum group, which the server does not support.
        kx_groups: vec![kx_group::MLKEM768, kx_group::X25519MLKEM768],
        ..rustls::crypto::aws_lc_rs::default_provider()
    };
    let (client, _io, info) = client_with_provider(provider, &[&TLS13]).connect_to(&server()).await;
    assert_eq!(
        client.get_ref().1.handshake_kind(),
        Some(HandshakeKind::FullWithHelloRetryRequest)
    );
    let exported = client
        .get_ref()
        .1
        .export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(b""))
        .unwrap();
    assert_eq!(info.bindings.exporter, Some(exported));
}

#[tokio::test]
async fn alpn_must_match_when_offered() {
    for (offered, expected) in [
        (vec![], Some(None)),
        (vec!["xmpp-client"], Some(Some("xmpp-client"))),
        (vec!["h2", "xmpp-client"], Some(Some("xmpp-client"))),
        (vec!["http/1.1"], None),
    ] {
        let mut client = client();
        client.config.alpn_protocols = offered.iter().map(|name: &&str| name.as_bytes().to_vec()).collect();
        let (_client, outcome) = client.try_connect_to(&server()).await;
        match (outcome, expected) {
            (Ok((_, info)), Some(expected)) => assert_eq!(info.alpn.as_deref(), expected.map(str::as_bytes)),
            (Err(TlsError::Protocol(rustls::Error::NoApplicationProtocol)), None) => {}
            (outcome, _) => panic!("{offered:?}: {outcome:?}"),
        }
    }
}

#[tokio::test]
async fn versions_below_minimum_are_rejected() {
    let settings = TlsSettings {
        min_version: TlsVersion::Tls13,
        ..TlsSettings::default()
    };
    let (client, outcome) = client_with_versions(&[&TLS12])
        .try_connect_to(&server_with(&settings))
        .await;
    assert!(client.unwrap_err().to_string().contains("ProtocolVersion"));
    assert!(
        matches!(outcome, Err(TlsError::Protocol(rustls::Error::PeerIncompatible(_)))),
        "{outcome:?}"
    );
}

/// Uses OpenSSL because rustls has never supported these versions and ciphers.
#[tokio::test]
#[ignore = "needs openssl"]
async fn obsolete_versions_and_weak_ciphers_are_rejected() {
    for options in [
        &["-tls1_1"][..],
        &["-tls1"],
        &["-tls1_2", "-cipher", "AES128-SHA"],
        &["-tls1_2", "-cipher", "AES256-GCM-SHA384"],
        &["-tls1_2", "-cipher", "ECDHE-ECDSA-AES128-SHA"],
        &["-tls1_2", "-cipher", "aNULL"],
        &["-tls1_2", "-cipher", "eNULL"],
    ] {
        let outcome = openssl(options).await;
        assert!(outcome.is_err(), "{options:?}: {outcome:?}");
    }
    let good = openssl(&["-tls1_2", "-cipher", "ECDHE-ECDSA-AES128-GCM-SHA256"]).await;
    assert_eq!(good.unwrap().1.cipher, "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256");
}

/// Runs `openssl s_client` with `options` and returns the server's handshake result.
async fn openssl(options: &[&str]) -> Result<(Io, transport::TlsInfo), TlsError> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut child = tokio::process::Command::new(testenv::Prerequisite::Utilities.program("openssl").unwrap())
        .args(["s_client", "-connect", &listener.local_addr().unwrap().to_string()])
        // Lower the security level, or OpenSSL itself would reject these options.
        .args(options.iter().map(|option| match *option {
            "-cipher" => "-cipher".to_owned(),
            cipher if !cipher.starts_with('-') => format!("{cipher}:@SECLEVEL=0"),
            flag => flag.to_owned(),
        }))
        .args(if options.contains(&"-cipher") {
            &[][..]
        } else {
            &["-cipher", "ALL:@SECLEVEL=0"]
        })
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("failed to run openssl; cargo xtask test installs it");
    let accepted = async {
        let (socket, _) = listener.accept().await.unwrap();
        server().accept(socket).await
    };
    tokio::select! {
        outcome = with_timeout(accepted) => outcome,
        _ = child.wait() => Err(TlsError::HungUp),
    }
}

#[tokio::test]
async fn non_tls_input_is_rejected_immediately_with_alert() {
    for greeting in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        b"<?xml version='1.0'?><stream:stream",
        b"SSH-2.0-x\r\n",
    ] {
        let (mut client, socket) = socket_pair().await;
        client.write_all(greeting).await.unwrap();
        let outcome = with_timeout(server().accept(socket)).await;
        assert!(matches!(outcome, Err(TlsError::Protocol(_))), "{outcome:?}");
        let mut response = Vec::new();
        let _ = with_timeout(client.read_to_end(&mut response)).await;
        assert_eq!(response.first(), Some(&21), "expected an alert record");
    }
}

#[tokio::test]
async fn oversized_hello_is_rejected_at_size_limit() {
    let (mut client, socket) = socket_pair().await;
    let flood = tokio::spawn(async move {
        // A ClientHello of 65,535 bytes, split into 16 KiB records.
        let mut record = vec![22, 3, 1, 0x40, 0x00];
        record.resize(5 + 0x4000, 0);
        record[5..9].copy_from_slice(&[1, 0, 0xff, 0xff]);
        let mut sent = 0;
        while client.write_all(&record).await.is_ok() {
            sent += record.len();
            record[5..9].copy_from_slice(&[0; 4]);
        }
        sent
    });
    let outcome = with_timeout(server().accept(socket)).await;
    assert!(matches!(outcome, Err(TlsError::TooLarge)), "{outcome:?}");
    with_timeout(flood).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn slow_hello_times_out() {
    let (mut client, socket) = socket_pair().await;
    let started = tokio::time::Instant::now();
    let slow_client = tokio::spawn(async move {
        let mut second = tokio::time::interval(Duration::from_secs(1));
        for byte in [22, 3, 1, 0x40, 0].into_iter().chain(std::iter::repeat(0)) {
            second.tick().await;
            if client.write_all(&[byte]).await.is_err() {
                return;
            }
        }
    });
    let outcome = server().accept(socket).await;
    assert!(matches!(outcome, Err(TlsError::Timeout)), "{outcome:?}");
    assert_eq!(started.elapsed().as_secs(), 10);
    slow_client.abort();
}

#[tokio::test]
async fn disconnect_before_and_during_handshake_are_distinguished() {
    let (client, socket) = socket_pair().await;
    drop(client);
    let outcome = with_timeout(server().accept(socket)).await;
    assert!(matches!(outcome, Err(TlsError::NoData)), "{outcome:?}");

    let (mut client, socket) = socket_pair().await;
    client.write_all(&[0x16, 3, 1]).await.unwrap();
    drop(client);
    let outcome = with_timeout(server().accept(socket)).await;
    assert!(matches!(outcome, Err(TlsError::HungUp)), "{outcome:?}");
}

#[tokio::test]
async fn starttls_rejects_pipelined_plaintext_and_second_upgrade() {
    let (_client, socket) = socket_pair().await;
    let outcome = server().start_tls(Io::from(socket), b"<message/>", None).await;
    assert!(matches!(outcome, Err(TlsError::Pipelined)), "{outcome:?}");

    let (client_socket, socket) = socket_pair().await;
    let server = server();
    let client = client();
    let (connected, started) = with_timeout(async {
        tokio::join!(
            client.connect(client_socket),
            server.start_tls(Io::from(socket), b"", None)
        )
    })
    .await;
    connected.unwrap();
    let (io, _) = started.unwrap();
    assert!(io.is_encrypted());
    let outcome = server.start_tls(io, b"", None).await;
    assert!(matches!(outcome, Err(TlsError::AlreadyEncrypted)), "{outcome:?}");
}
