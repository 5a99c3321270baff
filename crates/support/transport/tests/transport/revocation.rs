//! Revocation checking with CRLs.

use std::path::Path;

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair};
use rustls::version::TLS13;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use transport::{Certificates, ClientCertificate, RevocationLists, TlsServer, TlsSettings, Verdict};

use super::support::{Authority, authority, client_with_certificate};

/// Presents a certificate for `example.org` with the given serial number, and returns the server's verification result.
async fn checked(
    server: &TlsServer,
    authority: &Authority,
    serial: u64,
    usage: ExtendedKeyUsagePurpose,
) -> ClientCertificate {
    let mut parameters = CertificateParams::new(vec!["example.org".to_owned()]).unwrap();
    parameters.serial_number = Some(serial.into());
    parameters.extended_key_usages = vec![usage];
    let key = KeyPair::generate().unwrap();
    let files = authority.issue_with("client", &parameters, &key);
    let leaf = CertificateDer::from_pem_slice(&std::fs::read(files.chain).unwrap()).unwrap();
    let client = client_with_certificate(&[&TLS13], vec![leaf], &key);
    let (_client, _io, info) = client.connect_to(server).await;
    *info.client.unwrap()
}

#[tokio::test]
async fn a_certificate_in_the_newest_list_of_its_authority_is_not_trusted() {
    let (authority, folder) = (authority(), tempfile::tempdir().unwrap());
    let write = |name: &str, bytes: &[u8]| std::fs::write(folder.path().join(name), bytes).unwrap();
    write("1.pem", authority.revoke(&[1], 2024).pem().unwrap().as_bytes());
    write("2.crl", authority.revoke(&[1, 2], 2025).der());
    write(".3.crl", b"a download that is not complete");
    let lists = RevocationLists::read(&[folder.path().to_owned()]).unwrap();
    let certificates = Certificates::new(vec![authority.pair(&["localhost"])]).unwrap();
    let anchors = authority.anchors().with_revocations(&lists);
    let server = TlsServer::new(&certificates, anchors, &TlsSettings::default()).unwrap();

    for (usage, trusted) in [
        (ExtendedKeyUsagePurpose::ClientAuth, Verdict::Client),
        (ExtendedKeyUsagePurpose::ServerAuth, Verdict::ServerOnly),
    ] {
        let revoked = checked(&server, &authority, 2, usage.clone()).await;
        let Verdict::Untrusted(reason) = &revoked.verdict else {
            panic!("{revoked:?}")
        };
        assert!(reason.contains("Revoked"), "{reason}");
        assert!(!revoked.is_for_server("example.org"));
        assert_eq!(checked(&server, &authority, 3, usage).await.verdict, trusted);
    }
}

#[tokio::test]
async fn authorities_without_a_list_are_still_trusted() {
    let (trusted, other) = (authority(), authority());
    let file = other.path().join("other.crl");
    std::fs::write(&file, other.revoke(&[1], 2025).der()).unwrap();
    let anchors = trusted
        .anchors()
        .with_revocations(&RevocationLists::read(&[file]).unwrap());
    let certificates = Certificates::new(vec![trusted.pair(&["localhost"])]).unwrap();
    let server = TlsServer::new(&certificates, anchors, &TlsSettings::default()).unwrap();
    let seen = checked(&server, &trusted, 1, ExtendedKeyUsagePurpose::ClientAuth).await;
    assert_eq!(seen.verdict, Verdict::Client);
}

#[test]
fn errors_name_the_file_that_is_no_revocation_list() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("authority.crl");
    let error = |file: &Path| RevocationLists::read(&[file.to_owned()]).unwrap_err().to_string();
    assert!(error(&file).contains("cannot read"), "{}", error(&file));
    for (content, reason) in [
        (&b"nothing"[..], "holds no X509 CRL block"),
        (&b"0nothing"[..], "cannot be used"),
    ] {
        std::fs::write(&file, content).unwrap();
        let error = error(&file);
        assert!(error.contains("authority.crl") && error.contains(reason), "{error}");
    }
}
