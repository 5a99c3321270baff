//! Outgoing TLS connections, against this crate's own server.

use std::time::Duration;

use rcgen::{CertificateParams, KeyPair, OtherNameValue, SanType, date_time_ymd};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use transport::{
    CertificateAndKey, Certificates, InvalidCertificatePolicy, Io, RevocationLists, TlsClient, TlsClientConnection,
    TlsError, TlsInfo, TlsServer, TlsSettings, TlsTarget, TrustAnchors, Verdict,
};

use crate::support::{TestCa, socket_pair, test_ca, with_timeout};

const TIMEOUT: Duration = Duration::from_secs(10);

fn server(ca: &TestCa, pair: CertificateAndKey) -> TlsServer {
    let certificates = Certificates::new(vec![pair]).unwrap();
    TlsServer::new(&certificates, ca.anchors(), &TlsSettings::default()).unwrap()
}

fn client(anchors: TrustAnchors) -> TlsClient {
    TlsClient::new(anchors, InvalidCertificatePolicy::Reject, TIMEOUT).unwrap()
}

fn target(domain: &str) -> TlsTarget<'_> {
    TlsTarget {
        domain,
        alpn: Some("xmpp-client"),
        certificate: None,
    }
}

async fn connect(
    client: &TlsClient,
    server: &TlsServer,
    target: TlsTarget<'_>,
) -> (Result<TlsClientConnection, TlsError>, Result<(Io, TlsInfo), TlsError>) {
    let (client_socket, server_socket) = socket_pair().await;
    with_timeout(async { tokio::join!(client.connect(client_socket, target), server.accept(server_socket)) }).await
}

#[tokio::test]
async fn both_ends_agree_on_parameters_and_exchange_data() {
    let ca = test_ca();
    let server = server(&ca, ca.pair(&["example.org"]));
    let (connected, accepted) = connect(&client(ca.anchors()), &server, target("example.org")).await;
    let TlsClientConnection {
        io: mut near,
        info,
        certificate_error,
        ..
    } = connected.unwrap();
    let (mut far, far_info) = accepted.unwrap();

    assert_eq!(certificate_error, None);
    assert_eq!(info.alpn.as_deref(), Some(&b"xmpp-client"[..]));
    assert_eq!(far_info.sni.as_deref(), Some("example.org"));
    assert!(info.bindings.exporter.is_some());
    assert_eq!(info.bindings.exporter, far_info.bindings.exporter);
    assert!(info.bindings.server_end_point.is_some());
    assert_eq!(info.bindings.server_end_point, far_info.bindings.server_end_point);

    // Larger than any internal buffer.
    let data: Vec<u8> = (0..1_000_000_u32).map(|number| number.to_le_bytes()[1]).collect();
    let exchange = async {
        let write = async {
            near.write_all(&data).await.unwrap();
            near.flush().await.unwrap();
        };
        let mut received = vec![0; data.len()];
        let (_, read) = tokio::join!(write, far.read_exact(&mut received));
        read.unwrap();
        assert!(received == data);
        let write = async {
            far.write_all(&data).await.unwrap();
            far.shutdown().await.unwrap();
        };
        let read = async {
            let mut received = bytes::BytesMut::new();
            while near.fill(&mut received, 100_000).await.unwrap() > 0 {}
            received
        };
        let ((), received) = tokio::join!(write, read);
        assert!(received == data);
    };
    with_timeout(exchange).await;
}

#[tokio::test]
async fn invalid_certificates_are_rejected_or_reported() {
    let trusted = test_ca();
    let unknown = test_ca();
    let mut expired = CertificateParams::new(vec!["example.org".to_owned()]).unwrap();
    expired.not_before = date_time_ymd(2020, 1, 1);
    expired.not_after = date_time_ymd(2021, 1, 1);
    let expired = trusted.issue_with("expired", &expired, &KeyPair::generate().unwrap());
    for (pair, reason) in [
        (trusted.pair(&["example.net"]), "not valid for name"),
        (expired.read().unwrap(), "expired"),
        (unknown.pair(&["example.org"]), "UnknownIssuer"),
    ] {
        let server = server(&trusted, pair);
        let (rejected, _) = connect(&client(trusted.anchors()), &server, target("example.org")).await;
        match rejected {
            Err(TlsError::Protocol(error @ rustls::Error::InvalidCertificate(_))) => {
                assert!(error.to_string().contains(reason), "{reason}: {error}");
            }
            other => panic!("{reason}: {other:?}"),
        }
        let lenient = TlsClient::new(trusted.anchors(), InvalidCertificatePolicy::Report, TIMEOUT).unwrap();
        let (reported, _) = connect(&lenient, &server, target("example.org")).await;
        let error = reported.unwrap().certificate_error.unwrap();
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[tokio::test]
async fn revoked_server_certificate_is_rejected() {
    let ca = test_ca();
    let mut parameters = CertificateParams::new(vec!["example.org".to_owned()]).unwrap();
    parameters.serial_number = Some(7_u64.into());
    let files = ca.issue_with("revoked", &parameters, &KeyPair::generate().unwrap());
    let server = server(&ca, files.read().unwrap());
    let (connected, _) = connect(&client(ca.anchors()), &server, target("example.org")).await;
    assert!(connected.is_ok(), "{connected:?}");

    let file = ca.path().join("revoked.crl");
    std::fs::write(&file, ca.revoke(&[7], 2025).der()).unwrap();
    let lists = RevocationLists::read(&[file]).unwrap();
    let client = client(ca.anchors().with_revocations(&lists));
    let (rejected, _) = connect(&client, &server, target("example.org")).await;
    let revoked = rustls::Error::InvalidCertificate(rustls::CertificateError::Revoked);
    assert!(
        matches!(&rejected, Err(TlsError::Protocol(error)) if *error == revoked),
        "{rejected:?}"
    );
}

/// RFC 6120 §13.7.1.2.
#[tokio::test]
async fn xmpp_addr_san_can_identify_server() {
    const XMPP_ADDR: [u64; 9] = [1, 3, 6, 1, 5, 5, 7, 8, 5];
    let ca = test_ca();
    let mut parameters = CertificateParams::new(vec!["other.example".to_owned()]).unwrap();
    let name = OtherNameValue::Utf8String("example.org".to_owned());
    parameters
        .subject_alt_names
        .push(SanType::OtherName((XMPP_ADDR.to_vec(), name)));
    let files = ca.issue_with("named", &parameters, &KeyPair::generate().unwrap());
    let server = server(&ca, files.read().unwrap());
    let client = client(ca.anchors());
    let (connected, _) = connect(&client, &server, target("example.org")).await;
    assert!(connected.is_ok(), "{connected:?}");
    let (rejected, _) = connect(&client, &server, target("example.net")).await;
    assert!(matches!(rejected, Err(TlsError::Protocol(_))), "{rejected:?}");
}

#[tokio::test]
async fn no_server_is_trusted_without_trust_anchors() {
    let ca = test_ca();
    let server = server(&ca, ca.pair(&["example.org"]));
    let (rejected, _) = connect(&client(TrustAnchors::default()), &server, target("example.org")).await;
    assert!(matches!(rejected, Err(TlsError::Protocol(_))));
}

#[tokio::test]
async fn client_certificate_is_presented_to_server() {
    let ca = test_ca();
    let server = server(&ca, ca.pair(&["example.org"]));
    let own = ca.pair(&["example.com"]);
    let target = TlsTarget {
        certificate: Some(&own),
        ..target("example.org")
    };
    let (connected, accepted) = connect(&client(ca.anchors()), &server, target).await;
    connected.unwrap();
    let certificate = accepted.unwrap().1.client.unwrap();
    assert_eq!(certificate.dns_names, ["example.com"]);
    assert!(!matches!(certificate.verdict, Verdict::Untrusted(_)));
}

#[tokio::test]
async fn starttls_upgrades_plaintext_connection() {
    let ca = test_ca();
    let server = server(&ca, ca.pair(&["example.org"]));
    let client = client(ca.anchors());
    let target = TlsTarget {
        alpn: None,
        ..target("example.org")
    };
    let (client_socket, server_socket) = socket_pair().await;
    let (connected, accepted) = with_timeout(async {
        tokio::join!(
            client.start_tls(client_socket.into(), b"", target),
            server.start_tls(server_socket.into(), b"", None)
        )
    })
    .await;
    assert!(connected.unwrap().io.is_encrypted());
    assert!(accepted.is_ok());

    let (client_socket, _server_socket) = socket_pair().await;
    let injected = client.start_tls(client_socket.into(), b"<features/>", target).await;
    assert!(matches!(injected, Err(TlsError::Pipelined)));
}

#[tokio::test]
async fn unresponsive_server_times_out() {
    let (client_socket, _server_socket) = socket_pair().await;
    let client = TlsClient::new(
        TrustAnchors::default(),
        InvalidCertificatePolicy::Reject,
        Duration::from_millis(50),
    )
    .unwrap();
    let silent = with_timeout(client.connect(client_socket, target("example.org"))).await;
    assert!(matches!(silent, Err(TlsError::Timeout)));
}

#[tokio::test]
async fn server_disconnect_during_handshake_reports_hung_up() {
    let (client_socket, mut server_socket) = socket_pair().await;
    server_socket.shutdown().await.unwrap();
    let client = client(TrustAnchors::default());
    let result = with_timeout(client.connect(client_socket, target("example.org"))).await;
    assert!(matches!(result, Err(TlsError::HungUp)), "{result:?}");
}

#[tokio::test]
async fn large_batch_is_fully_queued_and_close_notify_is_optional() {
    let ca = test_ca();
    let server = server(&ca, ca.pair(&["example.org"]));
    let (connected, accepted) = connect(&client(ca.anchors()), &server, target("example.org")).await;
    let mut near = connected.unwrap().io;
    let (mut far, _) = accepted.unwrap();

    let data = vec![7_u8; 200_000];
    near.queue(|batch| batch.extend_from_slice(&data)).unwrap();
    assert!(near.pending() > data.len());

    let mut received = vec![0_u8; data.len()];
    let (drained, read) = with_timeout(async { tokio::join!(near.drain(), far.read_exact(&mut received)) }).await;
    drained.unwrap();
    read.unwrap();
    assert!(received == data);

    drop(far);
    assert_eq!(with_timeout(near.read(&mut received)).await.unwrap(), 0);
}
