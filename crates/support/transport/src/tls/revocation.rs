//! Revocation checking against certificate revocation list (CRL) files (RFC 5280 §5).

use std::cmp::Reverse;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::{OtherError, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use webpki::{
    CertRevocationList, EndEntityCert, KeyUsage, OwnedCertRevocationList, RevocationOptionsBuilder, UnknownStatusPolicy,
};
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::time::ASN1Time;

use super::certified_key::{CertificateError, pem_error};
use super::config::provider;

/// Maximum file size in bytes. CRLs from large CAs reach 10 MB.
const MAX_FILE_BYTES: u64 = 32 << 20;
/// The ASN.1 SEQUENCE tag, with which every DER-encoded CRL starts.
const DER_TAG: u8 = 0x30;

/// A set of CRLs, sorted newest first because only the first CRL that applies to a certificate is consulted.
#[derive(Debug, Clone, Default)]
pub struct RevocationLists(Arc<[CertRevocationList<'static>]>);

impl RevocationLists {
    /// Loads PEM or DER CRLs from the given files and directories.
    ///
    /// # Errors
    /// Fails if any file is unreadable or is not a valid CRL.
    pub fn read(paths: &[PathBuf]) -> Result<Self, CertificateError> {
        let mut lists = Vec::new();
        for file in Self::files(paths)? {
            for der in read_file(&file)? {
                lists.push(parse(&file, &der)?);
            }
        }
        lists.sort_by_key(|(issued_at, _)| Reverse(*issued_at));
        Ok(Self(lists.into_iter().map(|(_, list)| list).collect()))
    }

    /// Expands the directories in `paths`, returning the files that [`read`](Self::read) would load.
    ///
    /// # Errors
    /// Fails if a directory cannot be read.
    pub fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, CertificateError> {
        let mut files = Vec::new();
        for path in paths {
            if path.is_dir() {
                let found = files_in(path).map_err(|error| CertificateError::Read(path.clone(), error))?;
                files.extend(found);
            } else {
                files.push(path.clone());
            }
        }
        Ok(files)
    }

    /// Checks an otherwise trusted chain for revoked certificates. Certificates whose CA has no CRL are accepted.
    pub(super) fn check(
        &self,
        roots: &RootCertStore,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let lists: Vec<&CertRevocationList<'_>> = self.0.iter().collect();
        let Ok(options) = RevocationOptionsBuilder::new(&lists) else {
            // No CRLs are configured.
            return Ok(());
        };
        let options = options.with_status_policy(UnknownStatusPolicy::Allow).build();
        let algorithms = provider().signature_verification_algorithms.all;
        let leaf = EndEntityCert::try_from(leaf).map_err(to_rustls_error)?;
        let checked = leaf.verify_for_usage(algorithms, &roots.roots, intermediates, now, usage, Some(options), None);
        checked.map(|_| ()).map_err(to_rustls_error)
    }
}

/// Lists the non-hidden files in a directory, sorted by name.
fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let is_hidden = path
            .file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        if path.is_file() && !is_hidden {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

pub(super) fn read_file(file: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, CertificateError> {
    let read_error = |error| CertificateError::Read(file.to_owned(), error);
    if fs::metadata(file).map_err(read_error)?.len() > MAX_FILE_BYTES {
        return Err(read_error(io::Error::other("the file is larger than 32 MiB")));
    }
    let bytes = fs::read(file).map_err(read_error)?;
    if bytes.first() == Some(&DER_TAG) {
        return Ok(vec![bytes.into()]);
    }
    let lists = CertificateRevocationListDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    let lists = lists.map_err(|error| pem_error(file, &error))?;
    if lists.is_empty() {
        return Err(CertificateError::NoRevocationList(file.to_owned()));
    }
    Ok(lists)
}

/// Parses a CRL, returning its issue date in Unix time along with the list.
fn parse(file: &Path, der: &[u8]) -> Result<(i64, CertRevocationList<'static>), CertificateError> {
    let invalid_crl = |reason| CertificateError::RevocationList(file.to_owned(), reason);
    let (_, parsed) = CertificateRevocationList::from_der(der).map_err(|error| invalid_crl(error.to_string()))?;
    if parsed.next_update().is_some_and(|next| next < ASN1Time::now()) {
        let file = file.display();
        tracing::warn!(target: "transport", %file, "revocation list is out of date; download the current one from the CA");
    }
    let list = OwnedCertRevocationList::from_der(der).map_err(|error| invalid_crl(error.to_string()))?;
    Ok((parsed.last_update().timestamp(), list.into()))
}

fn to_rustls_error(error: webpki::Error) -> rustls::Error {
    match error {
        webpki::Error::CertRevoked => rustls::CertificateError::Revoked.into(),
        error => rustls::CertificateError::Other(OtherError(Arc::new(error))).into(),
    }
}
