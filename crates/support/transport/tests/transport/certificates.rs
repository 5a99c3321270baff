//! Certificate selection, reloading and generation.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};
use rustls::HandshakeKind;
use rustls_pki_types::CertificateDer;
use sha2::{Digest, Sha256, Sha384};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use transport::{
    CertificateAndKey, CertificateDirectory, CertificateFiles, CertificateInfo, Certificates, Io, TlsServer,
    TlsSettings, TrustAnchors,
};

use super::support::{Client, TestCa, client, client_with_versions, socket_pair, test_ca, with_timeout};

fn server_with(pairs: Vec<CertificateAndKey>) -> TlsServer {
    let certificates = Certificates::new(pairs).unwrap();
    TlsServer::new(&certificates, TrustAnchors::default(), &TlsSettings::default()).unwrap()
}

/// Returns the first name in the certificate presented to `client`.
async fn received_name(client: &Client, server: &TlsServer) -> String {
    let (client, _io, info) = client.connect_to(server).await;
    let leaf = &client.get_ref().1.peer_certificates().unwrap()[0];
    assert_eq!(
        info.bindings.server_end_point.as_deref(),
        Some(Sha256::digest(leaf).as_slice())
    );
    CertificateInfo::parse(leaf).unwrap().subject_names[0].clone()
}

fn client_for(name: &'static str) -> Client {
    Client { name, ..client() }
}

#[tokio::test]
async fn sni_selects_certificate() {
    let ca = test_ca();
    let server = server_with(vec![
        ca.pair(&["example.org", "conference.example.org"]),
        ca.pair(&["*.example.org"]),
        ca.pair(&["xn--bcher-kva.example", "*.xn--bcher-kva.example"]),
    ]);
    for (name, expected) in [
        ("example.org", "example.org"),
        ("conference.example.org", "example.org"),
        ("chat.example.org", "*.example.org"),
        ("CHAT.Example.ORG", "*.example.org"),
        ("a.chat.example.org", "example.org"),
        ("xn--bcher-kva.example", "xn--bcher-kva.example"),
        ("a.xn--bcher-kva.example", "xn--bcher-kva.example"),
        ("elsewhere.test", "example.org"),
        ("127.0.0.1", "example.org"),
    ] {
        assert_eq!(received_name(&client_for(name), &server).await, expected, "{name}");
    }
}

#[tokio::test]
async fn stream_to_attribute_selects_certificate_without_sni() {
    let ca = test_ca();
    let server = server_with(vec![ca.pair(&["example.org"]), ca.pair(&["xn--bcher-kva.example"])]);
    let mut client = client();
    client.config.enable_sni = false;
    for (host, expected) in [
        (None, "example.org"),
        (Some("example.org"), "example.org"),
        (Some("xn--bcher-kva.example"), "xn--bcher-kva.example"),
        (Some("b\u{fc}cher.example"), "xn--bcher-kva.example"),
        (Some("elsewhere.test"), "example.org"),
    ] {
        let (client_socket, server_socket) = socket_pair().await;
        let (connected, started) = with_timeout(async {
            tokio::join!(
                client.connect(client_socket),
                server.start_tls(Io::from(server_socket), b"", host)
            )
        })
        .await;
        let (_, info) = started.unwrap();
        assert_eq!(info.sni, None);
        let connected = connected.unwrap();
        let leaf = &connected.get_ref().1.peer_certificates().unwrap()[0];
        assert_eq!(
            CertificateInfo::parse(leaf).unwrap().subject_names[0],
            expected,
            "{host:?}"
        );
    }
}

#[tokio::test]
async fn client_gets_supported_key_type() {
    let ca = test_ca();
    let names = vec!["example.org".to_owned()];
    let edwards = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let edwards = ca.issue_with("edwards", &CertificateParams::new(names.clone()).unwrap(), &edwards);
    let plain = ca.issue("plain", &["example.org"]);
    let server = server_with(vec![edwards.read().unwrap(), plain.read().unwrap()]);
    // rustls clients support both key types, so the first certificate in the list is used.
    let (connected, _io, info) = client_for("example.org").connect_to(&server).await;
    let leaf = connected.get_ref().1.peer_certificates().unwrap()[0].clone();
    assert_eq!(leaf, first_certificate(&edwards));
    // The CA signs with ECDSA and SHA-256, so the channel binding uses SHA-256.
    assert_eq!(
        info.bindings.server_end_point.as_deref(),
        Some(Sha256::digest(&leaf).as_slice())
    );
}

#[test]
fn server_end_point_uses_signature_hash_algorithm() {
    for (algorithm, hash) in [
        (
            &rcgen::PKCS_ECDSA_P256_SHA256,
            (|der| Some(Sha256::digest(der).to_vec())) as fn(&[u8]) -> Option<Vec<u8>>,
        ),
        (&PKCS_ECDSA_P384_SHA384, |der| Some(Sha384::digest(der).to_vec())),
        (&PKCS_ED25519, |_| None),
    ] {
        let key = KeyPair::generate_for(algorithm).unwrap();
        let certificate = CertificateParams::new(vec!["example.org".to_owned()])
            .unwrap()
            .self_signed(&key)
            .unwrap();
        let info = CertificateInfo::parse(certificate.der()).unwrap();
        assert_eq!(info.end_point.map(Vec::from), hash(certificate.der()), "{algorithm:?}");
        assert!(info.self_signed);
    }
}

#[tokio::test]
async fn reload_affects_new_connections_only() {
    let ca = test_ca();
    let files = ca.issue("site", &["example.org", "old.example"]);
    let certificates = Certificates::read(std::slice::from_ref(&files)).unwrap();
    let server = TlsServer::new(&certificates, TrustAnchors::default(), &TlsSettings::default()).unwrap();
    let client = client_with_versions(&[&rustls::version::TLS13]);
    let (mut old, mut io, before) = client.connect_to(&server).await;
    io.send(|batch| batch.push(b'1')).unwrap();
    assert_eq!(with_timeout(old.read_u8()).await.unwrap(), b'1');

    ca.issue("site", &["example.org", "new.example"]);
    certificates.reload(std::slice::from_ref(&files)).unwrap();
    assert!(certificates.covers("new.example") && !certificates.covers("old.example"));

    let (new, _io, after) = client.connect_to(&server).await;
    let session = new.get_ref().1;
    assert_eq!(
        session.handshake_kind(),
        Some(HandshakeKind::Full),
        "the old ticket is invalid"
    );
    let leaf = &session.peer_certificates().unwrap()[0];
    assert_eq!(
        CertificateInfo::parse(leaf).unwrap().subject_names,
        ["example.org", "new.example"]
    );
    assert_ne!(before.bindings.server_end_point, after.bindings.server_end_point);

    old.write_all(b"2").await.unwrap();
    io.send(|batch| batch.push(b'3')).unwrap();
    assert_eq!(with_timeout(old.read_u8()).await.unwrap(), b'3');
}

#[test]
fn failed_reload_names_file_and_keeps_certificates() {
    let ca = test_ca();
    let good = ca.issue("good", &["example.org"]);
    let certificates = Certificates::read(std::slice::from_ref(&good)).unwrap();
    let bad = |chain: &str, key: &str| CertificateFiles::new(ca.path().join(chain), ca.path().join(key));
    let write = |name: &str, text: &[u8]| fs::write(ca.path().join(name), text).unwrap();
    write("empty", b"");
    write("text", b"this is not PEM");
    write(
        "broken",
        b"-----BEGIN CERTIFICATE-----\n!!!!\n-----END CERTIFICATE-----\n",
    );
    write("cut", b"-----BEGIN CERTIFICATE-----\nMIIB\n");
    write(
        "nonsense",
        b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
    );
    write(
        "locked",
        b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
    );
    write("odd", b"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n");
    write("long", &vec![b'\n'; (1 << 20) + 1]);
    ca.issue("other", &["example.org"]);
    ca.issue("nameless", &[]);
    issue_expired_and_not_yet_valid(&ca);

    for (files, file, reason) in [
        (bad("absent", "good.key"), "absent", "cannot read"),
        (bad("empty", "good.key"), "empty", "no CERTIFICATE block"),
        (bad("text", "good.key"), "text", "no CERTIFICATE block"),
        (bad("good.key", "good.crt"), "good.key", "are the chain and key swapped"),
        (bad("broken", "good.key"), "broken", "malformed PEM"),
        (bad("cut", "good.key"), "cut", "malformed PEM"),
        (
            bad("nonsense", "good.key"),
            "nonsense",
            "failed to parse the certificate",
        ),
        (bad("long", "good.key"), "long", "larger than 1 MiB"),
        (bad("good.crt", "absent"), "absent", "cannot read"),
        (bad("good.crt", "empty"), "empty", "no PRIVATE KEY block"),
        (bad("good.crt", "good.crt"), "good.crt", "are the chain and key swapped"),
        (bad("good.crt", "locked"), "locked", "decrypt it first"),
        (bad("good.crt", "odd"), "odd", "unsupported key"),
        (bad("good.crt", "other.key"), "other.key", "does not match"),
        (bad("nameless.crt", "nameless.key"), "nameless.crt", "has no domain"),
        (bad("expired.crt", "expired.key"), "expired.crt", "has expired"),
        (bad("early.crt", "early.key"), "early.crt", "not valid yet"),
    ] {
        let error = certificates
            .reload(std::slice::from_ref(&files))
            .unwrap_err()
            .to_string();
        assert!(error.contains(reason), "{file}: {error}");
        assert!(
            error.contains(ca.path().join(file).to_str().unwrap()),
            "{file}: {error}"
        );
        assert!(certificates.covers("example.org"));
    }
    assert!(certificates.reload(&[]).is_err());
}

fn issue_expired_and_not_yet_valid(ca: &TestCa) {
    let day = Duration::from_secs(86_400);
    let now = SystemTime::now();
    for (stem, from, until) in [
        ("expired", now - 3 * day, now - day),
        ("early", now + day, now + 3 * day),
    ] {
        let mut parameters = CertificateParams::new(vec!["example.org".to_owned()]).unwrap();
        (parameters.not_before, parameters.not_after) = (from.into(), until.into());
        ca.issue_with(stem, &parameters, &KeyPair::generate().unwrap());
    }
}

#[test]
fn server_starts_with_expired_certificate() {
    let ca = test_ca();
    issue_expired_and_not_yet_valid(&ca);
    let files = CertificateFiles::new(ca.path().join("expired.crt"), ca.path().join("expired.key"));
    assert!(Certificates::read(&[files]).unwrap().covers("example.org"));
}

#[test]
fn self_signed_certificate_is_generated_once() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().join("certs");
    let files = CertificateDirectory::new(&directory)
        .ensure("b\u{fc}cher.example")
        .unwrap();
    let pair = files.read().unwrap();
    let info = pair.info();
    assert_eq!(info.subject_names, ["xn--bcher-kva.example"]);
    assert!(info.self_signed);
    assert!(info.not_before < SystemTime::now());
    assert!(info.not_after > SystemTime::now() + Duration::from_secs(9 * 365 * 86_400));
    assert_eq!(fs::metadata(&files.key).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::metadata(&directory).unwrap().permissions().mode() & 0o777, 0o700);

    let generated = first_certificate(&files);
    assert_eq!(
        first_certificate(
            &CertificateDirectory::new(&directory)
                .ensure("B\u{dc}CHER.example")
                .unwrap()
        ),
        generated,
        "the existing certificate is reused"
    );
    fs::write(&files.key, "").unwrap();
    assert_ne!(
        first_certificate(
            &CertificateDirectory::new(&directory)
                .ensure("b\u{fc}cher.example")
                .unwrap()
        ),
        generated,
        "an unusable certificate is replaced"
    );
    assert_eq!(
        fs::read_dir(&directory).unwrap().count(),
        2,
        "no temporary files remain"
    );
    files.read().unwrap();
}

#[test]
fn malicious_domain_cannot_escape_directory() {
    let directory = tempfile::tempdir().unwrap();
    for domain in ["../../etc/passwd", "..", "/etc/x", "a/b", ".hidden"] {
        if let Ok(files) = CertificateDirectory::new(directory.path()).ensure(domain) {
            assert_eq!(files.key.parent(), Some(directory.path()), "{domain}");
            assert!(
                !files.key.file_name().unwrap().to_str().unwrap().starts_with('.'),
                "{domain}"
            );
        }
    }
}

fn first_certificate(files: &CertificateFiles) -> CertificateDer<'static> {
    use rustls_pki_types::pem::PemObject;
    CertificateDer::from_pem_slice(&fs::read(&files.chain).unwrap()).unwrap()
}
