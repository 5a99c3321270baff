//! Contents of certificate revocation lists, for administrators.

use std::cmp::Reverse;
use std::path::PathBuf;

use jiff::Timestamp;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::time::ASN1Time;

use super::certified_key::CertificateError;
use super::revocation::{RevocationLists, read_file};

/// Contents of a revocation list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevocationListDetails {
    /// Distinguished name of the authority.
    pub issuer: String,
    /// Time of issue.
    pub issued_at: Timestamp,
    /// Time by which the authority issues the next list.
    pub next_at: Option<Timestamp>,
    /// Number of revoked certificates.
    pub certificates: usize,
    /// The certificates that were revoked last: serial number in hexadecimal, and time.
    pub latest: Vec<(String, Timestamp)>,
}

/// Certificates in [`RevocationListDetails::latest`].
const LATEST_MAX: usize = 10;

impl RevocationListDetails {
    /// Reads the lists (PEM or DER) in these files, and in the files of these directories.
    ///
    /// # Errors
    /// If one of them cannot be read, or is no revocation list.
    pub fn read(paths: &[PathBuf]) -> Result<Vec<Self>, CertificateError> {
        let mut lists = Vec::new();
        for file in RevocationLists::files(paths)? {
            for der in read_file(&file)? {
                let (_, list) = CertificateRevocationList::from_der(&der)
                    .map_err(|error| CertificateError::RevocationList(file.clone(), error.to_string()))?;
                lists.push(Self::of(&list));
            }
        }
        Ok(lists)
    }

    fn of(list: &CertificateRevocationList<'_>) -> Self {
        let revoked = list.iter_revoked_certificates();
        let mut revoked: Vec<_> = revoked.map(|one| (timestamp(one.revocation_date), one)).collect();
        revoked.sort_by_key(|(at, _)| Reverse(*at));
        let latest = revoked.iter().take(LATEST_MAX);
        Self {
            issuer: list.issuer().to_string(),
            issued_at: timestamp(list.last_update()),
            next_at: list.next_update().map(timestamp),
            certificates: revoked.len(),
            latest: latest.map(|(at, one)| (one.raw_serial_as_string(), *at)).collect(),
        }
    }
}

/// Saturates, because X.509 allows the last day of the year 9999 and `Timestamp` does not.
fn timestamp(time: ASN1Time) -> Timestamp {
    Timestamp::from_second(time.timestamp()).unwrap_or(Timestamp::MAX)
}
