//! Human-readable details of certificate revocation lists (CRLs).

use std::cmp::Reverse;
use std::path::PathBuf;

use jiff::Timestamp;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::time::ASN1Time;

use super::certified_key::CertificateError;
use super::revocation::{RevocationLists, read_file};

/// A CRL summary for display to administrators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevocationListDetails {
    /// Distinguished name of the issuing CA.
    pub issuer: String,
    /// The CRL's `thisUpdate` time.
    pub issued_at: Timestamp,
    /// Time by which the CA will issue the next CRL.
    pub next_update: Option<Timestamp>,
    /// Number of revoked certificates.
    pub revoked_count: usize,
    /// The most recent revocations, as pairs of hexadecimal serial number and revocation time.
    pub latest: Vec<(String, Timestamp)>,
}

/// Maximum number of entries in [`RevocationListDetails::latest`].
const MAX_LATEST: usize = 10;

impl RevocationListDetails {
    /// Summarizes the PEM or DER CRLs in the given files and directories.
    ///
    /// # Errors
    /// Fails if any file is unreadable or is not a valid CRL.
    pub fn read(paths: &[PathBuf]) -> Result<Vec<Self>, CertificateError> {
        let mut lists = Vec::new();
        for file in RevocationLists::files(paths)? {
            for der in read_file(&file)? {
                let (_, list) = CertificateRevocationList::from_der(&der)
                    .map_err(|error| CertificateError::RevocationList(file.clone(), error.to_string()))?;
                lists.push(Self::from_crl(&list));
            }
        }
        Ok(lists)
    }

    fn from_crl(list: &CertificateRevocationList<'_>) -> Self {
        let revoked = list.iter_revoked_certificates();
        let mut revoked: Vec<_> = revoked.map(|entry| (timestamp(entry.revocation_date), entry)).collect();
        revoked.sort_by_key(|(at, _)| Reverse(*at));
        let latest = revoked.iter().take(MAX_LATEST);
        Self {
            issuer: list.issuer().to_string(),
            issued_at: timestamp(list.last_update()),
            next_update: list.next_update().map(timestamp),
            revoked_count: revoked.len(),
            latest: latest.map(|(at, entry)| (entry.raw_serial_as_string(), *at)).collect(),
        }
    }
}

/// Converts an ASN.1 time, saturating because X.509 allows the last day of 9999 but `Timestamp` does not.
fn timestamp(time: ASN1Time) -> Timestamp {
    Timestamp::from_second(time.timestamp()).unwrap_or(Timestamp::MAX)
}
