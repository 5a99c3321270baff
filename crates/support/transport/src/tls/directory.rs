//! On-disk storage for installed and generated certificates.
//!
//! | File | Contents |
//! |---|---|
//! | `<domain>.pem` | installed key and chain, in one file so that they are always read together |
//! | `<domain>.shared` | version of the last cluster-wide certificate that was installed |
//! | `<domain>.previous.pem` | the previously installed certificate |
//! | `<domain>.crt`, `<domain>.key` | self-signed certificate from first startup, kept for clients that pinned it |
//! | `<domain>.csr`, `<domain>.csr.key` | pending certificate signing request (CSR) and its key |
//!
//! The recorded version keeps a node from installing the same cluster-wide certificate twice, which would overwrite any
//! certificate that has since been installed on this node only.

use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::certificates::normalize_domain;
use super::certified_key::{CertificateAndKey, CertificateError, CertificateFiles, parse_chain};
use super::details::CertificateDetails;
use super::generate::{self, CertificateSubject, GeneratedPem, KeyKind};

/// A directory of certificates, keys and signing requests, named by domain.
#[derive(Debug, Clone)]
pub struct CertificateDirectory {
    path: PathBuf,
}

/// A signing request whose certificate has not been installed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SigningRequest {
    /// The PEM-encoded request.
    pub pem: String,
    /// Creation time.
    pub created_at: SystemTime,
}

/// Stands in for the file name in errors about a submitted chain. Not translated.
const SUBMITTED_CHAIN: &str = "the chain";
/// Stands in for the file name in errors about a submitted key. Not translated.
pub const SUBMITTED_KEY: &str = "the key";

impl CertificateDirectory {
    /// Wraps `path`. The directory is created on first write.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Returns the installed certificate for `domain`, falling back to a self-signed one.
    ///
    /// An unusable installed certificate is logged and skipped. The self-signed certificate is regenerated if it is
    /// missing, unreadable or outside its validity period.
    ///
    /// # Errors
    /// Fails if a new certificate cannot be generated or written.
    pub fn ensure(&self, domain: &str) -> Result<CertificateFiles, CertificateError> {
        if let Some(files) = self.installed(domain) {
            match files.read() {
                Ok(_) => return Ok(files),
                Err(error) => {
                    tracing::error!(target: "transport", %error, "failed to load the installed certificate; falling back to a self-signed one");
                }
            }
        }

        let name = normalize_domain(domain);
        let files = self.self_signed(domain);
        let now = SystemTime::now();
        let is_usable = files
            .read()
            .is_ok_and(|pair| pair.check_dates(now).is_ok() && pair.info().covers(&name));
        if !is_usable {
            let GeneratedPem { public, key } = generate::self_signed(domain)?;
            self.write(&files.key, &key, 0o600)?;
            self.write(&files.chain, &public, 0o644)?;
        }
        Ok(files)
    }

    /// Returns the installed certificate for `domain`, if any.
    #[must_use]
    pub fn installed(&self, domain: &str) -> Option<CertificateFiles> {
        let file = self.file(domain, "pem");
        file.exists()
            .then(|| CertificateFiles::new(&file, &file).for_host(domain))
    }

    /// Installs a chain and key for `domain`, keeping a copy of the previous certificate. Validate the input with
    /// [`parse_pair`] first.
    ///
    /// # Errors
    /// Returns [`CertificateError::Write`] if the directory is not writable.
    pub fn install(&self, domain: &str, chain: &str, key: &str) -> Result<CertificateFiles, CertificateError> {
        let file = self.file(domain, "pem");
        let previous = self.file(domain, "previous.pem");
        let saved = match fs::copy(&file, &previous) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(CertificateError::Write(previous, error)),
            _ => Ok(()),
        };
        saved?;

        let key = extract_key(key).unwrap_or(key).trim();
        self.write(&file, &format!("{key}\n{}", extract_certificates(chain)), 0o600)?;
        Ok(CertificateFiles::new(&file, &file).for_host(domain))
    }

    /// Installs the cluster-wide certificate for `domain` and records its version.
    ///
    /// # Errors
    /// Returns [`CertificateError::Write`] if the directory is not writable.
    pub fn install_shared(&self, domain: &str, chain: &str, key: &str, version: &str) -> Result<(), CertificateError> {
        let is_installed = fs::read_to_string(self.file(domain, "pem"))
            .is_ok_and(|text| extract_certificates(&text) == extract_certificates(chain));
        if !is_installed {
            self.install(domain, chain, key)?;
        }
        self.write(&self.file(domain, "shared"), version, 0o600)
    }

    /// Returns the version of the last cluster-wide certificate installed for `domain`.
    #[must_use]
    pub fn shared_version(&self, domain: &str) -> Option<String> {
        fs::read_to_string(self.file(domain, "shared")).ok()
    }

    /// Generates and installs a new self-signed certificate for `domain`.
    ///
    /// # Errors
    /// Returns [`CertificateError::Generate`] or [`CertificateError::Write`].
    pub fn install_self_signed(&self, domain: &str) -> Result<CertificateFiles, CertificateError> {
        let GeneratedPem { public, key } = generate::self_signed(domain)?;
        self.install(domain, &public, &key)
    }

    /// Creates a signing request for `domains` and stores it under the first domain, replacing any earlier request.
    ///
    /// # Errors
    /// Returns [`CertificateError::None`] if `domains` is empty, [`CertificateError::Generate`] if a name cannot be
    /// encoded, or [`CertificateError::Write`] if the directory is not writable.
    pub fn create_request(
        &self,
        domains: &[String],
        kind: KeyKind,
        subject: &CertificateSubject,
    ) -> Result<SigningRequest, CertificateError> {
        let Some(domain) = domains.first() else {
            return Err(CertificateError::None);
        };
        let GeneratedPem { public, key } = generate::request(domains, kind, subject)?;
        // Write the key first: a request is useless without its key, whereas an orphaned key is harmless.
        self.write(&self.file(domain, "csr.key"), &key, 0o600)?;
        self.write(&self.file(domain, "csr"), &public, 0o644)?;
        Ok(SigningRequest {
            pem: public,
            created_at: SystemTime::now(),
        })
    }

    /// Returns the pending signing request for `domain`, if any.
    #[must_use]
    pub fn pending_request(&self, domain: &str) -> Option<SigningRequest> {
        let file = self.file(domain, "csr");
        let pem = fs::read_to_string(&file).ok()?;
        let created_at = fs::metadata(&file).and_then(|metadata| metadata.modified()).ok()?;
        Some(SigningRequest { pem, created_at })
    }

    /// Returns the candidate keys for a chain submitted without one: those of the pending request, the installed
    /// certificate and the self-signed certificate.
    #[must_use]
    pub fn keys(&self, domain: &str) -> Vec<String> {
        let files = [
            self.file(domain, "csr.key"),
            self.file(domain, "pem"),
            self.self_signed(domain).key,
        ];
        let texts = files.iter().filter_map(|file| fs::read_to_string(file).ok());
        texts.filter_map(|text| extract_key(&text).map(str::to_owned)).collect()
    }

    /// Removes the pending signing request for `domain` if it was created with `key`.
    pub fn remove_request(&self, domain: &str, key: &str) {
        let file = self.file(domain, "csr.key");
        if fs::read_to_string(&file).is_ok_and(|text| text.trim() == key.trim()) {
            // Failure is harmless: the request merely continues to show as pending.
            let _ = fs::remove_file(self.file(domain, "csr"));
            let _ = fs::remove_file(file);
        }
    }

    fn self_signed(&self, domain: &str) -> CertificateFiles {
        CertificateFiles::new(self.file(domain, "crt"), self.file(domain, "key")).for_host(domain)
    }

    fn file(&self, domain: &str, extension: &str) -> PathBuf {
        self.path
            .join(format!("{}.{extension}", file_stem(&normalize_domain(domain))))
    }

    /// Writes a file atomically by renaming a temporary file into place.
    fn write(&self, file: &Path, text: &str, mode: u32) -> Result<(), CertificateError> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.path)
            .map_err(|error| CertificateError::Write(self.path.clone(), error))?;

        let temporary = file.with_extension("new");
        let written = (|| {
            let mut out = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(mode)
                .open(&temporary)?;
            // The mode above applies only if the file did not exist.
            out.set_permissions(Permissions::from_mode(mode))?;
            out.write_all(text.as_bytes())?;
            out.sync_all()?;
            fs::rename(&temporary, file)
        })();
        written.map_err(|error| CertificateError::Write(file.to_owned(), error))
    }
}

/// Parses a submitted PEM chain and key and checks that they match. Errors refer to them as "the chain" and "the key".
///
/// # Errors
/// Fails if either input is not valid PEM, or if the key is unsupported or does not match the certificate.
pub fn parse_pair(chain: &str, key: &str) -> Result<CertificateAndKey, CertificateError> {
    CertificateFiles::new(SUBMITTED_CHAIN, SUBMITTED_KEY).parse(chain.as_bytes(), key.as_bytes())
}

/// Returns the details of each certificate in a submitted PEM chain, which errors refer to as "the chain".
///
/// # Errors
/// Fails if the chain is empty or contains a malformed certificate.
pub fn read_chain(chain: &str) -> Result<Vec<CertificateDetails>, CertificateError> {
    let chain = parse_chain(Path::new(SUBMITTED_CHAIN), chain.as_bytes())?;
    let malformed = |reason| CertificateError::Malformed(SUBMITTED_CHAIN.into(), reason);
    chain
        .iter()
        .map(|certificate| CertificateDetails::parse(certificate).map_err(malformed))
        .collect()
}

/// Returns the first private key block in PEM input, ignoring other blocks.
#[must_use]
pub fn extract_key(text: &str) -> Option<&str> {
    const LABEL_END: &str = "PRIVATE KEY-----";
    let label = text.find(LABEL_END)?;
    let begin = text[..label].rfind("-----BEGIN")?;
    let end = label + LABEL_END.len();
    let end = end + text[end..].find(LABEL_END)? + LABEL_END.len();
    Some(&text[begin..end])
}

/// Returns the concatenated certificate blocks in PEM input, ignoring other blocks.
#[must_use]
pub fn extract_certificates(mut text: &str) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let mut blocks = String::new();
    while let Some(begin) = text.find("-----BEGIN CERTIFICATE-----") {
        let Some(end) = text[begin..].find(END) else { break };
        let end = begin + end + END.len();
        blocks.push_str(&text[begin..end]);
        blocks.push('\n');
        text = &text[end..];
    }
    blocks
}

/// Converts a domain to a safe file stem, replacing characters that are invalid in hostnames with underscores.
fn file_stem(name: &str) -> String {
    let stem: String = name
        .chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || "-.".contains(c) {
                c
            } else {
                '_'
            }
        })
        .collect();
    match stem.trim_matches('.') {
        "" => "nameless".to_owned(),
        stem => stem.to_owned(),
    }
}
