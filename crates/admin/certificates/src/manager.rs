//! Manages this node's certificate files. A new certificate applies to new connections immediately.

use std::{path::PathBuf, sync::Arc};

use arc_swap::ArcSwap;
use i18n::{Text, Translatable, quoted, text};
use ops::{
    accounts::Password,
    certificates::{
        CertificateAction, CertificateFacts, CertificateRejection, CertificateResponse, CertificateSource, ChainTrust,
        CsrRequest, HostCertificate, ImportRequest, KeyAlgorithm, PendingCsr, RevocationListInfo, RevokedCertificate,
    },
    cluster::NodeReply,
    timestamp,
};
use parking_lot::Mutex;
use router::Router;
use rustls::ClientConfig;
use transport::{
    CertificateAndKey, CertificateDetails, CertificateError, CertificateSubject, Certificates, KeyKind,
    RevocationListDetails, TrustAnchors, TrustStatus, check_chain, extract_key, parse_pair, tls_client_config,
    trust_status,
};

use super::{
    CertificateSources, read_trust_anchors,
    rejection::{check_dates, is_domain, is_key_error, reject, reject_without_field},
};
use crate::LocalCertificates;

/// Lists, imports, generates and activates this node's certificates.
#[derive(Clone)]
pub struct CertificateManager {
    /// Certificate locations as of the last configuration reload.
    pub sources: Arc<ArcSwap<CertificateSources>>,
    /// Domains of all enabled hosts.
    pub domains: Arc<ArcSwap<Vec<String>>>,
    /// Certificates being served, or `None` if the server is not running.
    pub served: Option<Arc<Certificates>>,
    /// Used to look up each host's service domains. `None` if the server is not running.
    pub router: Option<Arc<Router>>,
    /// Serializes changes to the certificate files.
    pub(crate) change_lock: Arc<Mutex<()>>,
}

type Outcome = Result<CertificateResponse, CertificateRejection>;

/// Maximum number of service domains per certificate. Public CAs allow at least 25 names.
const MAX_SERVICE_DOMAINS: usize = 20;

impl LocalCertificates for CertificateManager {
    fn handle(&self, action: CertificateAction) -> NodeReply<'_, Outcome> {
        let manager = self.clone();
        Box::pin(async move {
            // File I/O, fsync and RSA key generation all block.
            let result = base::blocking::spawn(move || manager.perform(action)).await;
            result.unwrap_or_else(|_| Err(reject_without_field(text!("unexpected error; see the log"))))
        })
    }

    fn key_for(&self, chain: &str) -> Option<Password> {
        self.matching_key(chain).map(|(key, _)| Password::new(key))
    }

    fn service_domains(&self, host: &str) -> Vec<String> {
        let services = self.router.as_ref().map(|router| router.services().list());
        let services = services.into_iter().flatten();
        let domains = services.filter_map(|(domain, service)| service.needs_certificate().then_some(domain));
        let hosts = self.domains.load();
        domains
            .filter(|domain| parent_host(domain, &hosts) == Some(host))
            .filter_map(|domain| idna::domain_to_ascii(&domain).ok())
            .take(MAX_SERVICE_DOMAINS)
            .collect()
    }
}

impl CertificateManager {
    /// Creates a manager for `domains`. Pass `served` to apply changes to a running server.
    pub fn new(sources: CertificateSources, domains: Vec<String>, served: Option<&Arc<Certificates>>) -> Self {
        Self {
            sources: Arc::new(ArcSwap::from_pointee(sources)),
            domains: Arc::new(ArcSwap::from_pointee(domains)),
            served: served.cloned(),
            router: None,
            change_lock: Arc::default(),
        }
    }

    /// Builds a TLS client configuration for outbound HTTPS that trusts the system roots and `tls.trust`. The roots are
    /// reloaded on every call.
    ///
    /// # Errors
    /// Fails if a `tls.trust` file cannot be read or there are no root certificates.
    pub fn client_tls(&self) -> Result<Arc<ClientConfig>, Text> {
        let anchors = read_trust_anchors(&self.sources.load().tls).map_err(|error| error.text())?;
        let config = tls_client_config(&anchors).map_err(Text::untranslated)?;
        config.ok_or_else(|| {
            text!(
                "this machine has no root certificates: install ca-certificates, or add the CA's root certificate to \
                 tls.trust"
            )
        })
    }

    /// Returns the CA files that are trusted in addition to the system roots.
    pub fn ca_files(&self) -> Vec<PathBuf> {
        self.sources.load().tls.trust.clone()
    }

    /// Returns whether there is no need to install this version of a cluster-wide certificate, either because it was
    /// already installed or because the host's certificate cannot be changed.
    ///
    /// A version still counts as installed after an administrator imports a different certificate on this node, so that
    /// the import is not overwritten.
    pub(crate) fn has_installed_shared(&self, host: &str, version: &str) -> bool {
        self.changeable_host(host).is_err()
            || self.sources.load().directory().shared_version(host).as_deref() == Some(version)
    }

    /// Installs and activates a host's cluster-wide certificate. The error is a sentence fragment.
    pub(crate) fn install_shared(&self, host: &str, chain: &str, key: &str, version: &str) -> Result<(), Text> {
        let _guard = self.change_lock.lock();
        let pair = parse_pair(chain, key).map_err(reject);
        if let Err(rejection) = pair.and_then(|pair| check_dates(&pair)) {
            return Err(text!("certificate for {host}: {error}", error = rejection.reason));
        }
        let directory = self.sources.load().directory();
        directory
            .install_shared(host, chain, key, version)
            .map_err(|error| error.text())?;
        self.activate(vec![host.to_owned()])
            .map_err(|rejection| rejection.reason)?;
        tracing::info!(target: "acme", host, "installed cluster-wide certificate");
        Ok(())
    }

    /// Returns whether the configured certificate is valid for this host.
    pub(crate) fn is_configured(&self, host: &str) -> bool {
        let configured = self.sources.load().configured().and_then(|files| files.read().ok());
        configured.is_some_and(|pair| pair.is_for(host))
    }

    fn perform(&self, action: CertificateAction) -> Outcome {
        let _guard = self.change_lock.lock();
        match action {
            CertificateAction::List => Ok(CertificateResponse::Hosts(self.list())),
            CertificateAction::Import(action) => self.import(&action),
            CertificateAction::SelfSigned(host) => self.self_signed(&host),
            CertificateAction::Request(action) => self.create_csr(&action),
            CertificateAction::Revocations => self.revocations(),
        }
    }

    fn list(&self) -> Vec<HostCertificate> {
        let sources = self.sources.load();
        let domains = self.domains.load();
        let anchors = read_trust_anchors(&sources.tls).unwrap_or_default();
        let active = match &self.served {
            Some(served) => Some(Arc::clone(served)),
            None => self.certificates_on_disk(),
        };
        let info = |host: &String| {
            let pair = active.as_ref().and_then(|active| active.for_host(host));
            let request = sources.directory().pending_request(host).map(|request| PendingCsr {
                pem: request.pem,
                created_at: timestamp(request.created_at),
            });
            HostCertificate {
                request,
                ..self.describe(host, pair.as_deref(), &anchors)
            }
        };
        domains.iter().map(info).collect()
    }

    fn describe(&self, host: &str, pair: Option<&CertificateAndKey>, anchors: &TrustAnchors) -> HostCertificate {
        let Some(pair) = pair else {
            return HostCertificate {
                host: host.to_owned(),
                ..HostCertificate::default()
            };
        };
        let details = pair
            .chain()
            .iter()
            .filter_map(|der| CertificateDetails::parse(der).ok());
        HostCertificate {
            host: host.to_owned(),
            source: self.source(pair),
            chain: details.map(certificate_facts).collect(),
            covers_host: pair.is_for(host),
            trust: match trust_status(pair.chain(), anchors) {
                TrustStatus::SelfSigned => ChainTrust::SelfSigned,
                TrustStatus::Trusted => ChainTrust::Complete,
                TrustStatus::Unknown(issuer) => ChainTrust::Incomplete(issuer),
                TrustStatus::NoAnchors => ChainTrust::Unknown,
            },
            ..HostCertificate::default()
        }
    }

    fn source(&self, pair: &CertificateAndKey) -> CertificateSource {
        let sources = self.sources.load();
        if sources.tls.certificate.as_deref() == Some(pair.chain_file()) {
            return CertificateSource::Configuration(sources.configured_by.clone());
        }
        match pair.chain_file().extension() {
            Some(kind) if kind == "pem" => CertificateSource::Imported,
            _ => CertificateSource::Generated,
        }
    }

    /// Loads the certificates that the node would serve if it started now.
    fn certificates_on_disk(&self) -> Option<Arc<Certificates>> {
        let files = self.sources.load().files(&self.domains.load()).ok()?;
        Certificates::read(&files).ok()
    }

    fn import(&self, params: &ImportRequest) -> Outcome {
        let submitted_key = params
            .key
            .as_ref()
            .map(Password::reveal)
            .filter(|key| !key.trim().is_empty());
        let (key, pair) = match submitted_key.or_else(|| extract_key(&params.chain)) {
            Some(key) => (key.to_owned(), parse_pair(&params.chain, key).map_err(reject)?),
            None => self
                .matching_key(&params.chain)
                .ok_or_else(|| self.missing_key_error(&params.chain))?,
        };
        check_chain(pair.chain()).map_err(|error| CertificateRejection::new("chain", error.text()))?;
        check_dates(&pair)?;

        let hosts = self.hosts_for(&pair, params.host.as_deref())?;
        let directory = self.sources.load().directory();
        for host in &hosts {
            directory
                .install(host, &params.chain, &key)
                .map_err(reject_without_field)?;
            directory.remove_request(host, &key);
        }
        self.activate(hosts)
    }

    /// Returns the hosts to install a certificate for: the requested one, or else all that it covers.
    fn hosts_for(
        &self,
        pair: &CertificateAndKey,
        requested: Option<&str>,
    ) -> Result<Vec<String>, CertificateRejection> {
        let names = pair.info().subject_names.join(", ");
        if let Some(host) = requested {
            let host = self.changeable_host(host)?;
            if !pair.is_for(&host) {
                let reason = text!("the certificate does not cover {host}, only {names}");
                return Err(CertificateRejection::new("chain", reason));
            }
            return Ok(vec![host]);
        }

        let domains = self.domains.load();
        let covered: Vec<&String> = domains.iter().filter(|host| pair.is_for(host)).collect();
        let Some(first) = covered.first() else {
            let reason = text!(
                "the certificate covers none of the hosts ({hosts}), only {names}",
                hosts = domains.join(", ")
            );
            return Err(CertificateRejection::new("chain", reason));
        };
        let changeable: Vec<String> = covered
            .iter()
            .filter_map(|host| self.changeable_host(host).ok())
            .collect();
        if changeable.is_empty() {
            self.changeable_host(first).map(|host| vec![host])
        } else {
            Ok(changeable)
        }
    }

    /// Returns the host's canonical domain. Fails if the host is unknown or its certificate is set in the
    /// configuration.
    fn changeable_host(&self, host: &str) -> Result<String, CertificateRejection> {
        let sources = self.sources.load();
        let domains = self.domains.load();
        let Some(host) = domains
            .iter()
            .find(|candidate| candidate.eq_ignore_ascii_case(host.trim()))
        else {
            let reason = text!(
                "this server has no host {domain}; its hosts are {hosts}",
                domain = host.trim(),
                hosts = domains.join(", ")
            );
            return Err(CertificateRejection::new("host", reason));
        };
        if self.is_configured(host) {
            let reason = text!(
                "the certificate for {host} is set by {place}: replace that file, and the node will reload it \
                 within seconds",
                place = sources.configured_by
            );
            return Err(CertificateRejection::new("host", reason));
        }
        Ok(host.clone())
    }

    /// Finds the stored private key that matches a certificate chain.
    fn matching_key(&self, chain: &str) -> Option<(String, CertificateAndKey)> {
        let directory = self.sources.load().directory();
        let domains = self.domains.load();
        let mut keys = domains.iter().flat_map(|host| directory.keys(host));
        keys.find_map(|key| parse_pair(chain, &key).ok().map(|pair| (key, pair)))
    }

    fn missing_key_error(&self, chain: &str) -> CertificateRejection {
        // Errors in the chain itself are reported first.
        match parse_pair(chain, "") {
            Err(error) if !is_key_error(&error) => reject(error),
            _ => CertificateRejection::new(
                "key",
                text!("this node has no private key for this certificate: provide the key as well"),
            ),
        }
    }

    fn self_signed(&self, host: &str) -> Outcome {
        let host = self.changeable_host(host)?;
        let directory = self.sources.load().directory();
        directory.install_self_signed(&host).map_err(reject_without_field)?;
        self.activate(vec![host])
    }

    fn create_csr(&self, params: &CsrRequest) -> Outcome {
        let host = self.changeable_host(&params.host)?;
        let names = params
            .names
            .iter()
            .map(|name| name.trim())
            .filter(|name| !name.is_empty());
        let mut domains = vec![host.clone()];
        for name in names {
            if !is_domain(name.strip_prefix("*.").unwrap_or(name)) {
                let reason = text!(
                    "{name} is not a valid domain: use a name like chat.example.org or *.example.org",
                    name = quoted(name)
                );
                return Err(CertificateRejection::new("names", reason));
            }
            if !domains.iter().any(|existing| existing == name) {
                domains.push(name.to_owned());
            }
        }

        let kind = match params.key {
            KeyAlgorithm::EcdsaP256 => KeyKind::P256,
            KeyAlgorithm::EcdsaP384 => KeyKind::P384,
            KeyAlgorithm::Rsa3072 => KeyKind::Rsa3072,
        };
        let subject = CertificateSubject {
            organization: params.organization.clone(),
            unit: params.unit.clone(),
            city: params.city.clone(),
            state: params.state.clone(),
            country: params.country.clone(),
        };
        let directory = self.sources.load().directory();
        let request = directory
            .create_request(&domains, kind, &subject)
            .map_err(reject_without_field)?;
        Ok(CertificateResponse::Request(request.pem))
    }

    fn revocations(&self) -> Outcome {
        let lists = RevocationListDetails::read(&self.sources.load().tls.crl).map_err(reject_without_field)?;
        Ok(CertificateResponse::Revocations(
            lists.into_iter().map(revocation_list).collect(),
        ))
    }

    /// Loads the certificate files into the running server.
    fn activate(&self, hosts: Vec<String>) -> Outcome {
        let files = self.sources.load().files(&self.domains.load());
        let not_loaded = |error: CertificateError| {
            reject_without_field(text!("the certificate was saved, but could not be loaded: {error}"))
        };
        if let Some(served) = &self.served {
            files.and_then(|files| served.reload(&files)).map_err(not_loaded)?;
        }

        let directory = self.sources.load().directory();
        let installed_files = hosts.first().and_then(|host| directory.installed(host));
        let leaf = installed_files.and_then(|files| files.read().ok());
        let leaf = leaf.and_then(|pair| CertificateDetails::parse(pair.chain().first()?).ok());
        Ok(CertificateResponse::Installed {
            hosts,
            fingerprint: leaf.map_or_default(|leaf| leaf.fingerprint),
        })
    }
}

/// Returns the host that a service domain belongs to, preferring the longest suffix match.
fn parent_host<'a>(service: &str, hosts: &'a [String]) -> Option<&'a str> {
    let is_parent = |host: &&String| {
        let label = service.strip_suffix(host.as_str());
        label.is_some_and(|label| label.ends_with('.'))
    };
    hosts
        .iter()
        .filter(is_parent)
        .max_by_key(|host| host.len())
        .map(String::as_str)
}

fn certificate_facts(details: CertificateDetails) -> CertificateFacts {
    CertificateFacts {
        subject: details.subject,
        issuer: details.issuer,
        serial: details.serial,
        names: details.names,
        not_before: timestamp(details.not_before),
        not_after: timestamp(details.not_after),
        key: details.key,
        signature: details.signature,
        fingerprint: details.fingerprint,
        is_self_signed: details.self_signed,
    }
}

fn revocation_list(details: RevocationListDetails) -> RevocationListInfo {
    let latest = details.latest.into_iter();
    RevocationListInfo {
        issuer: details.issuer,
        issued_at: details.issued_at,
        next_at: details.next_update,
        certificates: details.revoked_count as u64,
        latest: latest.map(|(serial, at)| RevokedCertificate { serial, at }).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_belongs_to_closest_host() {
        let hosts = ["example.org", "staff.example.org"].map(str::to_owned);
        let host = |service: &str| parent_host(service, &hosts).map(str::to_owned);
        assert_eq!(host("conference.example.org").as_deref(), Some("example.org"));
        assert_eq!(
            host("conference.staff.example.org").as_deref(),
            Some("staff.example.org")
        );
        assert_eq!(host("myexample.org"), None);
        assert_eq!(host("gateway.example.net"), None);
    }
}
