//! Revocation checking with CRLs.

use std::path::Path;

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair};
use rustls::version::TLS13;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use transport::{Certificates, ClientCertificate, RevocationLists, TlsServer, TlsSettings, Verdict};

use super::support::{TestCa, client_with_certificate, test_ca};

/// Presents a certificate for `example.org` with the given serial number, and returns the server's verification result.
async fn present_certificate(
    server: &TlsServer,
    ca: &TestCa,
    serial: u64,
    usage: ExtendedKeyUsagePurpose,
) -> ClientCertificate {
    let mut parameters = CertificateParams::new(vec!["example.org".to_owned()]).unwrap();
    parameters.serial_number = Some(serial.into());
    parameters.extended_key_usages = vec![usage];
    let key = KeyPair::generate().unwrap();
    let files = ca.issue_with("client", &parameters, &key);
    let leaf = CertificateDer::from_pem_slice(&std::fs::read(files.chain).unwrap()).unwrap();
    let client = client_with_certificate(&[&TLS13], vec![leaf], &key);
    let (_client, _io, info) = client.connect_to(server).await;
    *info.client.unwrap()
}

#[tokio::test]
async fn certificate_revoked_in_newest_crl_is_untrusted() {
    let ca = test_ca();
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| std::fs::write(directory.path().join(name), bytes).unwrap();
    write("1.pem", ca.revoke(&[1], 2024).pem().unwrap().as_bytes());
    write("2.crl", ca.revoke(&[1, 2], 2025).der());
    write(".3.crl", b"a download that is not complete");
    let lists = RevocationLists::read(&[directory.path().to_owned()]).unwrap();
    let certificates = Certificates::new(vec![ca.pair(&["localhost"])]).unwrap();
    let anchors = ca.anchors().with_revocations(&lists);
    let server = TlsServer::new(&certificates, anchors, &TlsSettings::default()).unwrap();

    for (usage, trusted) in [
        (ExtendedKeyUsagePurpose::ClientAuth, Verdict::Client),
        (ExtendedKeyUsagePurpose::ServerAuth, Verdict::ServerOnly),
    ] {
        let revoked = present_certificate(&server, &ca, 2, usage.clone()).await;
        let Verdict::Untrusted(reason) = &revoked.verdict else {
            panic!("{revoked:?}")
        };
        assert!(reason.contains("Revoked"), "{reason}");
        assert!(!revoked.is_for_server("example.org"));
        assert_eq!(present_certificate(&server, &ca, 3, usage).await.verdict, trusted);
    }
}

#[tokio::test]
async fn ca_without_crl_is_still_trusted() {
    let trusted = test_ca();
    let other = test_ca();
    let file = other.path().join("other.crl");
    std::fs::write(&file, other.revoke(&[1], 2025).der()).unwrap();
    let anchors = trusted
        .anchors()
        .with_revocations(&RevocationLists::read(&[file]).unwrap());
    let certificates = Certificates::new(vec![trusted.pair(&["localhost"])]).unwrap();
    let server = TlsServer::new(&certificates, anchors, &TlsSettings::default()).unwrap();
    let seen = present_certificate(&server, &trusted, 1, ExtendedKeyUsagePurpose::ClientAuth).await;
    assert_eq!(seen.verdict, Verdict::Client);
}

#[test]
fn invalid_crl_error_names_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("authority.crl");
    let error = |file: &Path| RevocationLists::read(&[file.to_owned()]).unwrap_err().to_string();
    assert!(error(&file).contains("cannot read"), "{}", error(&file));
    for (content, reason) in [
        (&b"nothing"[..], "no X509 CRL block"),
        (&b"0nothing"[..], "invalid revocation list"),
    ] {
        std::fs::write(&file, content).unwrap();
        let error = error(&file);
        assert!(error.contains("authority.crl") && error.contains(reason), "{error}");
    }
}
