//! Loads certificate chains and private keys from PEM files, with errors that name the offending file.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use i18n::{StaticText, Text, Translatable, text};
use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::{self, PemObject, SectionKind};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::certificate_info::CertificateInfo;
use super::certificates::normalize_domain;

/// Maximum file size in bytes, which no legitimate chain or key exceeds.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Paths to a certificate chain and its private key, which may be in the same file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// PEM file with the leaf certificate followed by its intermediates.
    pub chain: PathBuf,
    /// PEM file with the unencrypted private key in PKCS #8, PKCS #1 or SEC 1 format.
    pub key: PathBuf,
    /// Domain for which this certificate is preferred, if any.
    pub host: Option<String>,
}

/// A certificate chain with its matching key.
#[derive(Debug, Clone)]
pub struct CertificateAndKey {
    pub(super) key: Arc<CertifiedKey>,
    pub(super) info: CertificateInfo,
    pub(super) chain_file: PathBuf,
    /// Domain for which this certificate is preferred, in ASCII.
    pub(super) host: Option<String>,
}

/// An error loading, generating or storing a certificate, key or CRL.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The file cannot be read.
    Read(PathBuf, #[source] io::Error),
    /// The file cannot be written.
    Write(PathBuf, #[source] io::Error),
    /// The file is too large to be a chain or key.
    TooLong(PathBuf),
    /// A PEM block is malformed.
    Pem(PathBuf, StaticText),
    /// The file contains no certificate.
    NoCertificate {
        /// Path to the offending file.
        file: PathBuf,
        /// Describes what was found instead, if known.
        hint: Option<StaticText>,
    },
    /// The file contains no private key.
    NoKey {
        /// Path to the offending file.
        file: PathBuf,
        /// Describes what was found instead, if known.
        hint: Option<StaticText>,
    },
    /// The certificate cannot be parsed.
    Malformed(PathBuf, String),
    /// The file contains no revocation list.
    NoRevocationList(PathBuf),
    /// The revocation list cannot be parsed.
    RevocationList(PathBuf, String),
    /// The certificate contains no domain name.
    NoDomain(PathBuf),
    /// The key type is unsupported.
    UnusableKey(PathBuf, String),
    /// The key does not match the certificate.
    Mismatch {
        /// Path to the chain file.
        chain: PathBuf,
        /// Path to the key file.
        key: PathBuf,
    },
    /// The certificate has expired.
    Expired(PathBuf),
    /// The certificate is not valid yet.
    NotYetValid(PathBuf),
    /// The list of certificates is empty.
    None,
    /// Generating a key, certificate or signing request failed. Holds the name it was for, and the reason.
    Generate(String, String),
}

impl Translatable for CertificateError {
    fn text(&self) -> Text {
        match self {
            Self::Read(file, reason) => text!("cannot read {file}: {reason}", file = file.display()),
            Self::Write(file, reason) => text!("cannot write {file}: {reason}", file = file.display()),
            Self::TooLong(file) => {
                text!(
                    "{file} is larger than 1 MiB, so it cannot be a certificate chain or key",
                    file = file.display()
                )
            }
            Self::Pem(file, reason) => text!("{file} contains a malformed PEM block: {reason}", file = file.display()),
            Self::NoCertificate { file, hint: None } => {
                text!("no CERTIFICATE block in {file}", file = file.display())
            }
            Self::NoCertificate { file, hint: Some(hint) } => {
                text!("no CERTIFICATE block in {file}; found {hint}", file = file.display())
            }
            Self::NoKey { file, hint: None } => text!("no PRIVATE KEY block in {file}", file = file.display()),
            Self::NoKey { file, hint: Some(hint) } => {
                text!("no PRIVATE KEY block in {file}; found {hint}", file = file.display())
            }
            Self::Malformed(file, reason) => {
                text!(
                    "failed to parse the certificate in {file}: {reason}",
                    file = file.display()
                )
            }
            Self::NoRevocationList(file) => text!("no X509 CRL block in {file}", file = file.display()),
            Self::RevocationList(file, reason) => {
                text!("invalid revocation list in {file}: {reason}", file = file.display())
            }
            Self::NoDomain(file) => text!(
                "the certificate in {file} has no domain in its subject alternative names or common name",
                file = file.display()
            ),
            Self::UnusableKey(file, reason) => text!(
                "unsupported key in {file}: {reason}; use ECDSA (P-256, P-384), RSA (2048 bits or more) or Ed25519",
                file = file.display()
            ),
            Self::Mismatch { chain, key } => text!(
                "the key in {key} does not match the first certificate in {chain}",
                key = key.display(),
                chain = chain.display()
            ),
            Self::Expired(file) => {
                text!("the certificate in {file} has expired; renew it", file = file.display())
            }
            Self::NotYetValid(file) => text!(
                "the certificate in {file} is not valid yet; check the system clock",
                file = file.display()
            ),
            Self::None => text!("no certificate is configured"),
            Self::Generate(name, reason) => text!("failed to generate a certificate for {name}: {reason}"),
        }
    }
}

i18n::impl_display!(CertificateError);

impl CertificateFiles {
    /// Creates a pair of paths with no preferred domain.
    pub fn new(chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self {
            chain: chain.into(),
            key: key.into(),
            host: None,
        }
    }

    /// Prefers this certificate for `domain`.
    #[must_use]
    pub fn for_host(self, domain: &str) -> Self {
        Self {
            host: Some(normalize_domain(domain)),
            ..self
        }
    }

    /// Reads both files and checks that they match. Use [`CertificateAndKey::check_dates`] to check the validity
    /// period.
    ///
    /// # Errors
    /// Fails if a file is unreadable or not valid PEM, or if the key does not match the certificate.
    pub fn read(&self) -> Result<CertificateAndKey, CertificateError> {
        self.parse(&read(&self.chain)?, &read(&self.key)?)
    }

    /// Like `read`, but takes the file contents. The paths are only used for reporting.
    pub(super) fn parse(&self, chain: &[u8], key: &[u8]) -> Result<CertificateAndKey, CertificateError> {
        let chain = parse_chain(&self.chain, chain)?;
        let key = parse_key(&self.key, key)?;
        let info = CertificateInfo::parse(&chain[0])
            .map_err(|reason| CertificateError::Malformed(self.chain.clone(), reason))?;
        if info.subject_names.is_empty() {
            return Err(CertificateError::NoDomain(self.chain.clone()));
        }

        let key = aws_lc_rs::sign::any_supported_type(&key)
            .map_err(|error| CertificateError::UnusableKey(self.key.clone(), error.to_string()))?;
        let certified = CertifiedKey::new(chain, key);
        certified.keys_match().map_err(|error| self.mismatch(&error))?;
        Ok(CertificateAndKey {
            key: Arc::new(certified),
            info,
            chain_file: self.chain.clone(),
            host: self.host.clone(),
        })
    }

    fn mismatch(&self, error: &rustls::Error) -> CertificateError {
        match error {
            rustls::Error::InconsistentKeys(_) => CertificateError::Mismatch {
                chain: self.chain.clone(),
                key: self.key.clone(),
            },
            other => CertificateError::Malformed(self.chain.clone(), other.to_string()),
        }
    }
}

impl CertificateAndKey {
    /// Returns the leaf certificate's names and validity period.
    pub fn info(&self) -> &CertificateInfo {
        &self.info
    }

    /// Returns whether the certificate covers `domain`, which need not be normalized.
    pub fn is_for(&self, domain: &str) -> bool {
        self.info.covers(&normalize_domain(domain))
    }

    /// Returns the chain as sent to clients, leaf first.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.key.cert
    }

    /// Returns the path that the chain was loaded from.
    pub fn chain_file(&self) -> &Path {
        &self.chain_file
    }

    /// Checks that the certificate is valid at `now`.
    ///
    /// # Errors
    /// Returns [`CertificateError::NotYetValid`] or [`CertificateError::Expired`].
    pub fn check_dates(&self, now: SystemTime) -> Result<(), CertificateError> {
        if now < self.info.not_before {
            return Err(CertificateError::NotYetValid(self.chain_file.clone()));
        }
        if now > self.info.not_after {
            return Err(CertificateError::Expired(self.chain_file.clone()));
        }
        Ok(())
    }
}

/// Reads all certificates from a PEM file, failing if there are none.
pub(super) fn read_chain(file: &Path) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    parse_chain(file, &read(file)?)
}

/// Like `read_chain`, but takes the file contents.
pub(super) fn parse_chain(file: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(text)
        .collect::<Result<_, _>>()
        .map_err(|error| pem_error(file, &error))?;
    if chain.is_empty() {
        let hint = contains_key(text).then_some(StaticText("a key: are the chain and key swapped?"));
        return Err(CertificateError::NoCertificate {
            file: file.to_owned(),
            hint,
        });
    }
    Ok(chain)
}

fn parse_key(file: &Path, text: &[u8]) -> Result<PrivateKeyDer<'static>, CertificateError> {
    PrivateKeyDer::from_pem_slice(text).map_err(|error| match error {
        pem::Error::NoItemsFound => CertificateError::NoKey {
            file: file.to_owned(),
            hint: missing_key_hint(text),
        },
        // Legacy encrypted keys have headers (RFC 1421 §4.6.1.1) that fail to parse as base64.
        _ if is_encrypted(text) => CertificateError::NoKey {
            file: file.to_owned(),
            hint: missing_key_hint(text),
        },
        other => pem_error(file, &other),
    })
}

/// Converts a PEM error, discarding the library's message because the line it quotes could be an entire private key.
pub(super) fn pem_error(file: &Path, error: &pem::Error) -> CertificateError {
    let reason = match error {
        pem::Error::MissingSectionEnd { .. } => StaticText("missing END line"),
        pem::Error::IllegalSectionStart { .. } => {
            StaticText("the BEGIN line must end with five hyphens and a line break")
        }
        _ => StaticText("the content is not valid Base64"),
    };
    CertificateError::Pem(file.to_owned(), reason)
}

pub(super) fn read(file: &Path) -> Result<Vec<u8>, CertificateError> {
    let read_error = |error| CertificateError::Read(file.to_owned(), error);
    if fs::metadata(file).map_err(read_error)?.len() > MAX_FILE_BYTES {
        return Err(CertificateError::TooLong(file.to_owned()));
    }
    fs::read(file).map_err(read_error)
}

fn contains_key(text: &[u8]) -> bool {
    PrivateKeyDer::from_pem_slice(text).is_ok()
}

fn is_encrypted(text: &[u8]) -> bool {
    let markers: [&[u8]; 2] = [b"-----BEGIN ENCRYPTED PRIVATE KEY-----", b"Proc-Type: 4,ENCRYPTED"];
    let has = |marker: &[u8]| text.windows(marker.len()).any(|window| window == marker);
    markers.into_iter().any(has)
}

fn missing_key_hint(text: &[u8]) -> Option<StaticText> {
    if is_encrypted(text) {
        return Some(StaticText(
            "an encrypted key: decrypt it first (openssl pkey -in … -out …)",
        ));
    }
    let has_certificate = pem::SliceIter::<(SectionKind, Vec<u8>)>::new(text)
        .any(|block| matches!(block, Ok((SectionKind::Certificate, _))));
    has_certificate.then_some(StaticText("a certificate: are the chain and key swapped?"))
}
