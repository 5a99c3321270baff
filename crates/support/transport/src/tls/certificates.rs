//! The certificate store, and certificate selection during a TLS handshake.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::certified_key::{CertificateAndKey, CertificateError, CertificateFiles};
use super::exporter_key_log;
use super::tickets::Tickets;

/// The server's certificates, which can be replaced atomically while it accepts connections.
#[derive(Debug)]
pub struct Certificates {
    table: ArcSwap<Table>,
    pub(super) tickets: Arc<Tickets>,
}

/// Certificates indexed by name. A name may have several certificates with different key types.
#[derive(Debug)]
struct Table {
    pairs: Vec<Arc<CertificateAndKey>>,
    by_name: HashMap<String, Vec<Arc<CertificateAndKey>>>,
}

impl Certificates {
    /// Creates the store. The first certificate is the default for clients that request no name or an unknown one.
    ///
    /// # Errors
    /// Returns [`CertificateError::None`] if `pairs` is empty, or [`CertificateError::Generate`] if generating the
    /// session ticket key fails.
    pub fn new(pairs: Vec<CertificateAndKey>) -> Result<Arc<Self>, CertificateError> {
        let tickets = Tickets::new().map_err(|error| ticket_key_error(&error))?;
        Ok(Arc::new(Self {
            table: ArcSwap::from_pointee(Table::new(pairs)?),
            tickets: Arc::new(tickets),
        }))
    }

    /// Loads certificates from files. An expired certificate only causes a warning, since some clients prefer to decide
    /// for themselves.
    ///
    /// # Errors
    /// Returns any error from [`CertificateFiles::read`] or [`Self::new`].
    pub fn read(files: &[CertificateFiles]) -> Result<Arc<Self>, CertificateError> {
        let pairs = read_all(files)?;
        for pair in &pairs {
            if let Err(error) = pair.check_dates(SystemTime::now()) {
                tracing::warn!(target: "transport", "{error}");
            }
        }
        Self::new(pairs)
    }

    /// Reloads the certificates for new connections, without affecting existing ones.
    ///
    /// On error, nothing changes. Only new certificates have their validity period checked, so that one that expired
    /// while in use does not block the others.
    ///
    /// # Errors
    /// Fails like [`Self::read`], or with [`CertificateError::Expired`] or [`CertificateError::NotYetValid`] if a new
    /// certificate is outside its validity period.
    pub fn reload(&self, files: &[CertificateFiles]) -> Result<(), CertificateError> {
        let pairs = read_all(files)?;
        let current = self.pairs();
        let is_new = |pair: &&CertificateAndKey| !current.iter().any(|active| active.chain() == pair.chain());
        pairs
            .iter()
            .filter(is_new)
            .try_for_each(|pair| pair.check_dates(SystemTime::now()))?;
        self.replace(pairs)
    }

    /// Replaces all certificates without checking their validity periods.
    ///
    /// # Errors
    /// Fails like [`Self::new`], leaving the certificates unchanged.
    pub fn replace(&self, pairs: Vec<CertificateAndKey>) -> Result<(), CertificateError> {
        let table = Table::new(pairs)?;
        self.tickets.rotate_keys().map_err(|error| ticket_key_error(&error))?;
        self.table.store(Arc::new(table));
        Ok(())
    }

    /// Returns the active certificates in their original order.
    pub fn pairs(&self) -> Vec<Arc<CertificateAndKey>> {
        self.table.load().pairs.clone()
    }

    /// Returns the preferred certificate for `domain` regardless of key type, or `None` if none covers it.
    pub fn for_host(&self, domain: &str) -> Option<Arc<CertificateAndKey>> {
        let table = self.table.load();
        table.lookup(&normalize_domain(domain))?.first().cloned()
    }

    /// Returns whether any active certificate covers `domain`.
    pub fn covers(&self, domain: &str) -> bool {
        let domain = normalize_domain(domain);
        self.table.load().pairs.iter().any(|pair| pair.info.covers(&domain))
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let requested = hello
            .server_name()
            .map(str::to_owned)
            .or_else(exporter_key_log::expected_host)
            .map(|name| normalize_domain(&name));
        let table = self.table.load();
        let named = requested.as_deref().and_then(|name| table.lookup(name));
        let usable = |pair: &&Arc<CertificateAndKey>| pair.key.key.choose_scheme(hello.signature_schemes()).is_some();
        let pair = named
            .and_then(|pairs| pairs.iter().find(usable))
            .or_else(|| table.pairs.iter().find(usable))
            .or_else(|| table.pairs.first())?;
        exporter_key_log::record_certificate(hello.server_name(), pair);
        Some(Arc::clone(&pair.key))
    }
}

impl Table {
    fn new(pairs: Vec<CertificateAndKey>) -> Result<Self, CertificateError> {
        if pairs.is_empty() {
            return Err(CertificateError::None);
        }
        let pairs: Vec<Arc<CertificateAndKey>> = pairs.into_iter().map(Arc::new).collect();
        let mut by_name: HashMap<String, Vec<Arc<CertificateAndKey>>> = HashMap::new();
        for pair in &pairs {
            for name in &pair.info.subject_names {
                let candidates = by_name.entry(name.clone()).or_default();
                // A certificate installed for this host takes precedence over others that also cover it.
                let is_for_this_host = pair.host.as_deref() == Some(name);
                let index = if is_for_this_host { 0 } else { candidates.len() };
                candidates.insert(index, Arc::clone(pair));
            }
        }
        Ok(Self { pairs, by_name })
    }

    /// Returns the certificates that match `name` exactly, falling back to wildcard matches.
    fn lookup(&self, name: &str) -> Option<&[Arc<CertificateAndKey>]> {
        let wildcard = || {
            let (label, parent) = name.split_once('.')?;
            if label.is_empty() {
                None
            } else {
                self.by_name.get(&format!("*.{parent}"))
            }
        };
        self.by_name.get(name).or_else(wildcard).map(Vec::as_slice)
    }
}

/// Normalizes a domain to the form used in certificates and SNI: lowercase ASCII (Punycode) without a trailing dot.
pub(super) fn normalize_domain(domain: &str) -> String {
    let domain = domain.strip_suffix('.').unwrap_or(domain);
    idna::domain_to_ascii(domain).unwrap_or_else(|_| domain.to_ascii_lowercase())
}

fn read_all(files: &[CertificateFiles]) -> Result<Vec<CertificateAndKey>, CertificateError> {
    files.iter().map(CertificateFiles::read).collect()
}

fn ticket_key_error(error: &rustls::Error) -> CertificateError {
    CertificateError::Generate("session tickets".to_owned(), error.to_string())
}
