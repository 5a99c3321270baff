//! Certificates that their authorities have revoked: certificate revocation lists (CRL, RFC 5280 §5) in files.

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

use super::certified_key::{CertificateError, damaged};
use super::config::provider;

/// Largest accepted file in bytes. Large authorities have lists of 10 MB.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// First byte of a list in DER: the tag of a SEQUENCE.
const DER_TAG: u8 = 0x30;

/// Revocation lists, the newest first: of several lists for one certificate, only the first counts.
#[derive(Debug, Clone, Default)]
pub struct RevocationLists(Arc<[CertRevocationList<'static>]>);

impl RevocationLists {
    /// Reads the lists (PEM or DER) in these files, and in the files of these directories.
    ///
    /// # Errors
    /// If one of them cannot be read, or is no revocation list.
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

    /// The files that [`read`](Self::read) reads.
    ///
    /// # Errors
    /// If a directory cannot be read.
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

    /// Checks a chain that is trusted otherwise. Certificates of authorities without a list here are accepted.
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
            // There are no lists.
            return Ok(());
        };
        let options = options.with_status_policy(UnknownStatusPolicy::Allow).build();
        let algorithms = provider().signature_verification_algorithms.all;
        let leaf = EndEntityCert::try_from(leaf).map_err(invalid)?;
        let checked = leaf.verify_for_usage(algorithms, &roots.roots, intermediates, now, usage, Some(options), None);
        checked.map(|_| ()).map_err(invalid)
    }
}

/// Files in a directory, without hidden ones.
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
    let failed = |error| CertificateError::Read(file.to_owned(), error);
    if fs::metadata(file).map_err(failed)?.len() > FILE_BYTES_MAX {
        return Err(failed(io::Error::other("it is longer than 32 MiB")));
    }
    let bytes = fs::read(file).map_err(failed)?;
    if bytes.first() == Some(&DER_TAG) {
        return Ok(vec![bytes.into()]);
    }
    let lists = CertificateRevocationListDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    let lists = lists.map_err(|error| damaged(file, &error))?;
    if lists.is_empty() {
        return Err(CertificateError::NoRevocationList(file.to_owned()));
    }
    Ok(lists)
}

/// Parses a list, and returns it after the time of its issue.
fn parse(file: &Path, der: &[u8]) -> Result<(i64, CertRevocationList<'static>), CertificateError> {
    let unusable = |why| CertificateError::RevocationList(file.to_owned(), why);
    let (_, parsed) = CertificateRevocationList::from_der(der).map_err(|error| unusable(error.to_string()))?;
    if parsed.next_update().is_some_and(|next| next < ASN1Time::now()) {
        let file = file.display();
        tracing::warn!(target: "transport", %file, "revocation list is out of date; get the authority's present one");
    }
    let list = OwnedCertRevocationList::from_der(der).map_err(|error| unusable(error.to_string()))?;
    Ok((parsed.last_update().timestamp(), list.into()))
}

fn invalid(error: webpki::Error) -> rustls::Error {
    match error {
        webpki::Error::CertRevoked => rustls::CertificateError::Revoked.into(),
        error => rustls::CertificateError::Other(OtherError(Arc::new(error))).into(),
    }
}
