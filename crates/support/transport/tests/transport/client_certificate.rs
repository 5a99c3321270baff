//! Client certificate name extraction and verification. Only an oversized chain aborts the handshake.

use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, KeyPair, OtherNameValue, SanType};
use rustls::HandshakeKind;
use rustls::version::{TLS12, TLS13};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use tokio::io::AsyncReadExt;
use transport::{Certificates, ClientCertificate, TlsError, TlsServer, TlsSettings, TrustAnchors, Verdict};

use super::support::{TestCa, client_with_certificate, server, test_ca, with_timeout};

const XMPP_ADDR: [u64; 9] = [1, 3, 6, 1, 5, 5, 7, 8, 5];
const SRV_NAME: [u64; 9] = [1, 3, 6, 1, 5, 5, 7, 8, 7];

fn jid(name: &str) -> SanType {
    SanType::OtherName((XMPP_ADDR.to_vec(), OtherNameValue::Utf8String(name.to_owned())))
}

fn dns(name: &str) -> SanType {
    SanType::DnsName(name.try_into().unwrap())
}

fn params_with_sans(names: Vec<SanType>) -> CertificateParams {
    let mut parameters = CertificateParams::new(Vec::<String>::new()).unwrap();
    parameters.subject_alt_names = names;
    parameters
}

/// Presents a certificate from `issuer` to a server that trusts `trusted`, and returns the server's verification
/// result.
async fn present_certificate(
    trusted: &TestCa,
    issuer: &TestCa,
    parameters: CertificateParams,
    version: &'static rustls::SupportedProtocolVersion,
) -> ClientCertificate {
    let key = KeyPair::generate().unwrap();
    let files = issuer.issue_with("client", &parameters, &key);
    let leaf = CertificateDer::from_pem_slice(&std::fs::read(files.chain).unwrap()).unwrap();
    let fingerprint: [u8; 32] = Sha256::digest(&leaf).into();
    let certificates = Certificates::new(vec![trusted.pair(&["localhost"])]).unwrap();
    let server = TlsServer::new(&certificates, trusted.anchors(), &TlsSettings::default()).unwrap();
    let (_client, _io, info) = client_with_certificate(&[version], vec![leaf], &key)
        .connect_to(&server)
        .await;
    let seen = *info.client.unwrap();
    assert_eq!(seen.fingerprint, fingerprint);
    seen
}

#[tokio::test]
async fn names_are_extracted_and_chain_is_verified() {
    let ca = test_ca();
    for version in [&TLS12, &TLS13] {
        let names = vec![
            jid("romeo@example.org"),
            dns("Example.ORG"),
            jid("romeo@b\u{fc}cher.example"),
        ];
        let seen = present_certificate(&ca, &ca, params_with_sans(names), version).await;
        assert_eq!(seen.verdict, Verdict::Client);
        assert_eq!(seen.xmpp_addresses, ["romeo@example.org", "romeo@b\u{fc}cher.example"]);
        assert_eq!(seen.dns_names, ["example.org"]);
        assert!(seen.srv_names.is_empty());
    }
}

#[tokio::test]
async fn srv_names_are_parsed_separately_from_xmpp_addresses() {
    let ca = test_ca();
    // rcgen cannot write an IA5String into an otherName, so the extension is built by hand.
    let name = b"_xmpp-server.example.org";
    let string = der(0x16, name);
    let oid = [0x06, 8, 0x2b, 6, 1, 5, 5, 7, 8, 7];
    let other = der(0xa0, &[&oid[..], &der(0xa0, &string)].concat());
    let wrong_type = der(0xa0, &[&oid[..], &der(0xa0, &der(0x0c, name))].concat());
    let mut parameters = params_with_sans(Vec::new());
    let content = der(0x30, &[other, wrong_type].concat());
    parameters
        .custom_extensions
        .push(CustomExtension::from_oid_content(&[2, 5, 29, 17], content));
    let seen = present_certificate(&ca, &ca, parameters, &TLS13).await;
    assert_eq!(
        seen.srv_names,
        ["_xmpp-server.example.org"],
        "names with the wrong string type are ignored"
    );
    assert!(seen.xmpp_addresses.is_empty() && seen.dns_names.is_empty());
    assert_eq!(SRV_NAME.last(), Some(&7));
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag, u8::try_from(content.len()).unwrap()], content].concat()
}

#[tokio::test]
async fn untrusted_certificate_is_accepted_and_marked() {
    let ca = test_ca();
    let unknown_ca = test_ca();
    let day = Duration::from_secs(86_400);
    let with = |change: fn(&mut CertificateParams, Duration)| {
        let mut parameters = params_with_sans(vec![jid("romeo@example.org")]);
        change(&mut parameters, day);
        parameters
    };
    let unchanged = || with(|_, _| {});
    for (issuer, parameters, verdict) in [
        (&unknown_ca, unchanged(), "UnknownIssuer"),
        (
            &ca,
            with(|it, day| it.not_after = (SystemTime::now() - day).into()),
            "expired",
        ),
        (
            &ca,
            with(|it, day| it.not_before = (SystemTime::now() + day).into()),
            "not valid yet",
        ),
        (
            &ca,
            with(|it, _| it.subject_alt_names = vec![jid("romeo@example.org"); 600]),
            "too large",
        ),
    ] {
        let seen = present_certificate(&ca, issuer, parameters, &TLS13).await;
        let Verdict::Untrusted(reason) = &seen.verdict else {
            panic!("{verdict}: {seen:?}")
        };
        assert!(reason.contains(verdict), "{verdict}: {reason}");
        assert!(seen.xmpp_addresses.len() <= 100);
    }
    let many = with(|it, _| it.subject_alt_names = (0..150).map(|n| jid(&format!("user{n}@example.org"))).collect());
    let seen = present_certificate(&ca, &ca, many, &TLS13).await;
    assert_eq!((seen.verdict, seen.xmpp_addresses.len()), (Verdict::Client, 100));
}

#[tokio::test]
async fn server_certificate_is_not_trusted_for_clients() {
    let ca = test_ca();
    let mut parameters = params_with_sans(vec![dns("example.org")]);
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    assert_eq!(
        present_certificate(&ca, &ca, parameters.clone(), &TLS13).await.verdict,
        Verdict::ServerOnly
    );
    parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    assert_eq!(
        present_certificate(&ca, &ca, parameters, &TLS13).await.verdict,
        Verdict::Client
    );
}

#[test]
fn any_san_type_can_identify_server() {
    let certificate = |dns: &str, srv: &str, xmpp: &str, verdict: Verdict| {
        let list = |name: &str| {
            if name.is_empty() {
                Vec::new()
            } else {
                vec![name.to_owned()]
            }
        };
        ClientCertificate {
            verdict,
            fingerprint: [0; 32],
            xmpp_addresses: list(xmpp),
            dns_names: list(dns),
            srv_names: list(srv),
        }
    };
    for (dns, srv, xmpp, expected) in [
        ("chat.example.org", "", "", true),
        ("*.example.org", "", "", true),
        ("", "_xmpp-server.chat.example.org", "", true),
        ("", "", "Chat.example.org", true),
        ("example.org", "", "", false),
        ("*.org", "", "", false),
        ("", "_xmpp-client.chat.example.org", "", false),
        ("", "", "romeo@chat.example.org", false),
        ("", "", "", false),
    ] {
        for verdict in [Verdict::Client, Verdict::ServerOnly] {
            let is_named = certificate(dns, srv, xmpp, verdict).is_for_server("chat.example.org");
            assert_eq!(is_named, expected, "{dns} {srv} {xmpp}");
        }
        let untrusted = certificate(dns, srv, xmpp, Verdict::Untrusted("expired".to_owned()));
        assert!(!untrusted.is_for_server("chat.example.org"), "{dns} {srv} {xmpp}");
    }
}

#[tokio::test]
async fn trust_anchors_can_be_added_later() {
    let ca = test_ca();
    let key = KeyPair::generate().unwrap();
    let files = ca.issue_with("client", &params_with_sans(vec![jid("romeo@example.org")]), &key);
    let leaf = CertificateDer::from_pem_slice(&std::fs::read(files.chain).unwrap()).unwrap();
    let client = client_with_certificate(&[&TLS13], vec![leaf], &key);
    let server = server();
    let (mut stream, mut io, info) = client.connect_to(&server).await;
    assert!(matches!(info.client.unwrap().verdict, Verdict::Untrusted(_)));
    io.send(|batch| batch.push(b'!')).unwrap();
    with_timeout(stream.read_u8()).await.unwrap();

    server.set_trust_anchors(ca.anchors());
    let (stream, _io, info) = client.connect_to(&server).await;
    assert_eq!(stream.get_ref().1.handshake_kind(), Some(HandshakeKind::Resumed));
    assert_eq!(
        info.client.unwrap().verdict,
        Verdict::Client,
        "a resumed session is verified against the current anchors"
    );
}

#[tokio::test]
async fn oversized_chain_aborts_handshake() {
    let ca = test_ca();
    let key = KeyPair::generate().unwrap();
    let files = ca.issue_with("client", &params_with_sans(vec![jid("romeo@example.org")]), &key);
    let leaf = CertificateDer::from_pem_slice(&std::fs::read(files.chain).unwrap()).unwrap();
    let chain = vec![leaf.clone(); 60 * 1024 / leaf.len()];
    let (_, outcome) = client_with_certificate(&[&TLS13], chain, &key)
        .try_connect_to(&server())
        .await;
    assert!(matches!(outcome, Err(TlsError::TooLarge)), "{outcome:?}");
    let chain = vec![leaf.clone(); 12];
    let (_client, _io, info) = client_with_certificate(&[&TLS13], chain, &key)
        .connect_to(&server())
        .await;
    assert_eq!(
        info.client.unwrap().verdict,
        Verdict::Untrusted("the chain is too large".to_owned())
    );
}

#[tokio::test]
async fn certificate_request_can_be_disabled() {
    let key = KeyPair::generate().unwrap();
    let ca = test_ca();
    let files = ca.issue_with("client", &params_with_sans(vec![jid("romeo@example.org")]), &key);
    let leaf = CertificateDer::from_pem_slice(&std::fs::read(files.chain).unwrap()).unwrap();
    let settings = TlsSettings {
        request_client_certificate: false,
        ..TlsSettings::default()
    };
    let server = super::support::server_with(&settings);
    let (_client, _io, info) = client_with_certificate(&[&TLS13], vec![leaf], &key)
        .connect_to(&server)
        .await;
    assert!(info.client.is_none());
}

#[test]
fn trust_anchors_are_read_from_files() {
    assert!(TrustAnchors::read(&[], false).unwrap().is_empty());
    assert_eq!(test_ca().anchors().len(), 1);
    let error = TrustAnchors::read(&["/nonexistent/ca.pem".into()], false).unwrap_err();
    assert!(error.to_string().contains("/nonexistent/ca.pem"), "{error}");
}
