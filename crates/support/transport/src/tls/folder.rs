//! Folder with installed and generated certificates, by domain.
//!
//! | file | content |
//! |---|---|
//! | `<domain>.pem` | installed key and chain in one file, so that they are always read together |
//! | `<domain>.shared` | version mark of the cluster-wide certificate installed last; a later local one stays |
//! | `<domain>.previous.pem` | the replaced certificate |
//! | `<domain>.crt`, `<domain>.key` | self-signed certificate of the first start; kept for clients that pinned it |
//! | `<domain>.csr`, `<domain>.csr.key` | pending signing request and its key |

use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::certificates::ascii;
use super::certified_key::{CertificateAndKey, CertificateError, CertificateFiles, parse_chain};
use super::details::CertificateDetails;
use super::generate::{self, CertificateSubject, Generated, KeyKind};

/// Folder with certificates by domain.
#[derive(Debug, Clone)]
pub struct CertificateFolder {
    path: PathBuf,
}

/// A signing request whose certificate has not been installed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SigningRequest {
    /// The request, PEM.
    pub pem: String,
    /// Time of creation.
    pub made_at: SystemTime,
}

/// Name of a submitted chain in errors, instead of the name of a file. It is not translated.
const SUBMITTED_CHAIN: &str = "the chain";
/// Name of a submitted key in errors, instead of the name of a file. It is not translated.
pub const SUBMITTED_KEY: &str = "the key";

impl CertificateFolder {
    /// Uses this folder. It is created with its first file.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Returns the installed certificate for `domain`, otherwise a self-signed one. Generates that if it is missing,
    /// unreadable or out of date.
    ///
    /// # Errors
    /// A new certificate cannot be generated or written. An installed one that is unusable is logged and passed over.
    pub fn ensure(&self, domain: &str) -> Result<CertificateFiles, CertificateError> {
        if let Some(files) = self.installed(domain) {
            match files.read() {
                Ok(_) => return Ok(files),
                Err(error) => {
                    tracing::error!(target: "transport", %error, "cannot use the installed certificate; using a self-signed one");
                }
            }
        }
        let (name, files) = (ascii(domain), self.self_signed(domain));
        let now = SystemTime::now();
        let is_usable = files
            .read()
            .is_ok_and(|pair| pair.check_dates(now).is_ok() && pair.info().covers(&name));
        if !is_usable {
            let Generated { public, key } = generate::self_signed(domain)?;
            self.write(&files.key, &key, 0o600)?;
            self.write(&files.chain, &public, 0o644)?;
        }
        Ok(files)
    }

    /// Installed certificate for `domain`, if any.
    #[must_use]
    pub fn installed(&self, domain: &str) -> Option<CertificateFiles> {
        let file = self.file(domain, "pem");
        file.exists()
            .then(|| CertificateFiles::new(&file, &file).for_host(domain))
    }

    /// Installs a chain and its key for `domain`. Keeps a copy of the replaced certificate.
    ///
    /// # Errors
    /// [`CertificateError::Write`] if the folder cannot be written. The texts are not checked: see [`parse_pair`].
    pub fn install(&self, domain: &str, chain: &str, key: &str) -> Result<CertificateFiles, CertificateError> {
        let file = self.file(domain, "pem");
        let previous = self.file(domain, "previous.pem");
        let saved = match fs::copy(&file, &previous) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(CertificateError::Write(previous, error)),
            _ => Ok(()),
        };
        saved?;
        let key = key_in(key).unwrap_or(key).trim();
        self.write(&file, &format!("{key}\n{}", certificates_in(chain)), 0o600)?;
        Ok(CertificateFiles::new(&file, &file).for_host(domain))
    }

    /// Installs the cluster-wide certificate for `domain`, and stores the mark of its version.
    ///
    /// # Errors
    /// [`CertificateError::Write`] if the folder cannot be written.
    pub fn install_shared(&self, domain: &str, chain: &str, key: &str, mark: &str) -> Result<(), CertificateError> {
        let is_installed = fs::read_to_string(self.file(domain, "pem"))
            .is_ok_and(|text| certificates_in(&text) == certificates_in(chain));
        if !is_installed {
            self.install(domain, chain, key)?;
        }
        self.write(&self.file(domain, "shared"), mark, 0o600)
    }

    /// Mark of the cluster-wide certificate installed last for `domain`.
    #[must_use]
    pub fn shared_mark(&self, domain: &str) -> Option<String> {
        fs::read_to_string(self.file(domain, "shared")).ok()
    }

    /// Generates and installs a new self-signed certificate for `domain`.
    ///
    /// # Errors
    /// [`CertificateError::Generate`] or [`CertificateError::Write`].
    pub fn install_self_signed(&self, domain: &str) -> Result<CertificateFiles, CertificateError> {
        let Generated { public, key } = generate::self_signed(domain)?;
        self.install(domain, &public, &key)
    }

    /// Creates a signing request for these domains and stores it for the first one. Replaces an older request.
    ///
    /// # Errors
    /// [`CertificateError::None`] without a domain. [`CertificateError::Generate`] if a name does not fit into a
    /// request. [`CertificateError::Write`] if the folder cannot be written.
    pub fn create_request(
        &self,
        domains: &[String],
        kind: KeyKind,
        subject: &CertificateSubject,
    ) -> Result<SigningRequest, CertificateError> {
        let Some(domain) = domains.first() else {
            return Err(CertificateError::None);
        };
        let Generated { public, key } = generate::request(domains, kind, subject)?;
        // The key is written first: a request without its key is useless, a key without its request is harmless.
        self.write(&self.file(domain, "csr.key"), &key, 0o600)?;
        self.write(&self.file(domain, "csr"), &public, 0o644)?;
        Ok(SigningRequest {
            pem: public,
            made_at: SystemTime::now(),
        })
    }

    /// Pending signing request for `domain`.
    #[must_use]
    pub fn pending_request(&self, domain: &str) -> Option<SigningRequest> {
        let file = self.file(domain, "csr");
        let pem = fs::read_to_string(&file).ok()?;
        let made_at = fs::metadata(&file).and_then(|metadata| metadata.modified()).ok()?;
        Some(SigningRequest { pem, made_at })
    }

    /// Known keys for `domain`, to match a chain that is submitted without one: of the pending request and those in
    /// use.
    #[must_use]
    pub fn keys(&self, domain: &str) -> Vec<String> {
        let files = [
            self.file(domain, "csr.key"),
            self.file(domain, "pem"),
            self.self_signed(domain).key,
        ];
        let texts = files.iter().filter_map(|file| fs::read_to_string(file).ok());
        texts.filter_map(|text| key_in(&text).map(str::to_owned)).collect()
    }

    /// Removes the pending signing request for `domain` if it has this key.
    pub fn remove_request(&self, domain: &str, key: &str) {
        let file = self.file(domain, "csr.key");
        if fs::read_to_string(&file).is_ok_and(|text| text.trim() == key.trim()) {
            // If a file cannot be removed, the old request is only shown again.
            let _ = fs::remove_file(self.file(domain, "csr"));
            let _ = fs::remove_file(file);
        }
    }

    fn self_signed(&self, domain: &str) -> CertificateFiles {
        CertificateFiles::new(self.file(domain, "crt"), self.file(domain, "key")).for_host(domain)
    }

    fn file(&self, domain: &str, kind: &str) -> PathBuf {
        self.path.join(format!("{}.{kind}", file_stem(&ascii(domain))))
    }

    /// Writes a temporary file and renames it, so that nobody reads half of it.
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

/// Parses a submitted chain and key (PEM) and checks that they match. Errors call them "the chain" and "the key".
///
/// # Errors
/// A text is not PEM, the key is of an unsupported type, or it does not match the certificate.
pub fn parse_pair(chain: &str, key: &str) -> Result<CertificateAndKey, CertificateError> {
    CertificateFiles::new(SUBMITTED_CHAIN, SUBMITTED_KEY).parse(chain.as_bytes(), key.as_bytes())
}

/// Contents of each certificate in a submitted chain (PEM). Errors call it "the chain".
///
/// # Errors
/// The text contains no certificate, or one that cannot be parsed.
pub fn read_chain(chain: &str) -> Result<Vec<CertificateDetails>, CertificateError> {
    let chain = parse_chain(Path::new(SUBMITTED_CHAIN), chain.as_bytes())?;
    let unreadable = |why| CertificateError::Unreadable(SUBMITTED_CHAIN.into(), why);
    chain
        .iter()
        .map(|certificate| CertificateDetails::parse(certificate).map_err(unreadable))
        .collect()
}

/// Private key block of a PEM text, which may contain other blocks.
#[must_use]
pub fn key_in(text: &str) -> Option<&str> {
    const LABEL_END: &str = "PRIVATE KEY-----";
    let label = text.find(LABEL_END)?;
    let begin = text[..label].rfind("-----BEGIN")?;
    let end = label + LABEL_END.len();
    let end = end + text[end..].find(LABEL_END)? + LABEL_END.len();
    Some(&text[begin..end])
}

/// Certificate blocks of a PEM text.
#[must_use]
pub fn certificates_in(mut text: &str) -> String {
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

/// File name for a domain. Characters that a host name cannot contain become underscores.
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
