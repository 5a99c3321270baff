//! Certificates of the hosts. Each server keeps its own in files, so in a cluster each server is asked for them.
//! Certificates for all servers are in the database as well, and every server updates its files from there.

mod advice;
mod expiry;
mod info;

use std::sync::Arc;

pub use advice::Severity;
pub use expiry::Expiry;
pub use info::{
    CertificateAction, CertificateAnswer, CertificateFacts, CertificateRefusal, CertificateSource, ChainTrust,
    CsrRequest, HostCertificate, ImportRequest, KeyAlgorithm, RequestInfo, RevocationListInfo,
};

use storage::{CertificateOrigin, StoredCertificate};
use text::{Text, Translatable, text};

use crate::{Actor, ClusterLive, NodeReply, OpsError, Password, Properties, Vault, audit::AuditAction, server::covers};

/// Operations on certificates.
#[derive(Clone)]
pub struct Certificates {
    here: Arc<dyn LocalCertificates>,
    cluster: Arc<dyn ClusterLive>,
    properties: Properties,
    vault: Vault,
}

/// Certificate files of this server.
pub trait LocalCertificates: Send + Sync {
    /// Executes a request. Changes take effect at once.
    fn act(&self, params: CertificateAction) -> NodeReply<'_, Result<CertificateAnswer, CertificateRefusal>>;

    /// Finds the private key for a chain: the key of the open signing request, or the present key.
    fn key_for(&self, chain: &str) -> Option<Password>;

    /// Domains of the services of a host, such as its chat rooms, in ASCII. Other servers connect to them.
    fn service_domains(&self, host: &str) -> Vec<String>;
}

/// Result of installing a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Installed {
    /// Hosts that use the certificate now.
    pub hosts: Vec<String>,
    /// SHA-256 of the certificate.
    pub fingerprint: String,
    /// Servers that failed to install the certificate: node ID and reason.
    pub failed: Vec<(u64, Text)>,
}

/// Upper limit for a chain or a key in bytes; enough for dozens of certificates.
pub const PEM_BYTES_MAX: usize = 96 * 1024;
/// Upper limit for names in a signing request.
const NAMES_MAX: usize = 50;

impl Certificates {
    /// Operations on the certificates of this server (`here`) and of the other servers of its cluster. `vault` stores
    /// those for all servers.
    #[must_use]
    pub fn new(
        here: Arc<dyn LocalCertificates>,
        cluster: Arc<dyn ClusterLive>,
        properties: Properties,
        vault: Vault,
    ) -> Self {
        Self {
            here,
            cluster,
            properties,
            vault,
        }
    }

    /// Lists the certificates of the hosts that the actor may see, on this server or on the one with this node ID.
    ///
    /// # Errors
    /// If the other server does not answer.
    #[crate::boxed]
    pub async fn list(&self, actor: &Actor, node: Option<u64>) -> Result<Vec<HostCertificate>, OpsError> {
        match self.ask(node, CertificateAction::List).await? {
            CertificateAnswer::Hosts(mut hosts) => {
                hosts.retain(|host| actor.reaches(&host.host));
                self.mark_ordered(&mut hosts).await;
                self.find_uncovered_services(&mut hosts);
                Ok(hosts)
            }
            _ => Err(incompatible_version(node)),
        }
    }

    /// Lists the revoked certificates of clients and other servers that this server refuses, or the one with this node
    /// ID. Its configuration names the files (`tls.crl`).
    ///
    /// # Errors
    /// If the actor lacks permission, a file cannot be read, or the other server does not answer.
    #[crate::boxed]
    pub async fn revocations(&self, actor: &Actor, node: Option<u64>) -> Result<Vec<RevocationListInfo>, OpsError> {
        actor.require_server()?;
        match self.ask(node, CertificateAction::Revocations).await? {
            CertificateAnswer::Revocations(lists) => Ok(lists),
            _ => Err(incompatible_version(node)),
        }
    }

    /// Marks the certificates that were ordered automatically. If the database does not answer, none are marked; the
    /// list is useful without it.
    async fn mark_ordered(&self, hosts: &mut [HostCertificate]) {
        let kept = self.vault.certificates().await.unwrap_or_default();
        for host in hosts.iter_mut().filter(|host| host.source == CertificateSource::PutIn) {
            let print = host.chain.first().map(|leaf| leaf.fingerprint.as_str());
            let is_this = |kept: &&StoredCertificate| {
                let chain = transport::read_chain(&kept.chain).unwrap_or_default();
                kept.domain == host.host && chain.first().map(|leaf| leaf.fingerprint.as_str()) == print
            };
            let kept = kept.iter().find(is_this);
            if kept.is_some_and(|kept| kept.source == CertificateOrigin::Acme) {
                host.source = CertificateSource::Acme;
            }
        }
    }

    fn find_uncovered_services(&self, hosts: &mut [HostCertificate]) {
        for host in hosts {
            let Some(leaf) = host.chain.first() else { continue };
            let is_covered = |service: &String| leaf.names.iter().any(|name| covers(name, service));
            let mut services = self.here.service_domains(&host.host);
            services.retain(|service| !is_covered(service));
            host.uncovered_services = services;
        }
    }

    /// Names of the console (`console.hosts`), each with whether a certificate of this server covers it.
    ///
    /// # Errors
    /// If the actor lacks permission, or the database fails.
    #[crate::boxed]
    pub async fn console_names(
        &self,
        actor: &Actor,
        served: &[HostCertificate],
    ) -> Result<Vec<(String, bool)>, OpsError> {
        actor.require_server()?;
        let held = self.properties.effective_values().await?;
        let names = held.get("console.hosts").and_then(|held| held.value.as_list());
        let covered = |name: &str| {
            let leaves = served.iter().filter_map(|host| host.chain.first());
            leaves.flat_map(|leaf| &leaf.names).any(|known| covers(known, name))
        };
        let names = names.unwrap_or_default().iter();
        Ok(names.map(|name| (name.clone(), covered(name))).collect())
    }

    /// Installs a certificate on this server, on the one with this node ID, or on all servers of the cluster. The
    /// private key is written only to the server's disk. A certificate for all servers is also stored in the database,
    /// encrypted, for servers that join later.
    ///
    /// # Errors
    /// If the actor is not an owner, or the certificate is not valid. Nothing changes then.
    #[crate::boxed]
    pub async fn import(
        &self,
        actor: &Actor,
        params: ImportRequest,
        node: Option<u64>,
        is_everywhere: bool,
    ) -> Result<Installed, OpsError> {
        let target = params
            .host
            .clone()
            .unwrap_or_else(|| "all hosts in the certificate".to_owned());
        let work = async {
            actor.require_owner()?;
            check_length("chain", &params.chain)?;
            check_length("key", params.key.as_ref().map_or("", Password::reveal))?;
            // This server checks the certificate first. If it refuses it, no other server receives it.
            let first = if is_everywhere { None } else { node };
            let installed = self.ask(first, CertificateAction::Import(params.clone())).await?;
            let CertificateAnswer::Installed { hosts, fingerprint } = installed else {
                return Err(incompatible_version(first));
            };
            let failed = if is_everywhere {
                let failed = self.send_to_others(params.clone()).await;
                self.store(&params, &hosts).await?;
                failed
            } else {
                Vec::new()
            };
            tracing::info!(%actor, ?hosts, fingerprint, "a certificate was installed");
            Ok(Installed {
                hosts,
                fingerprint,
                failed,
            })
        };
        let outcome = |installed: &Installed| outcome_text(installed);
        let record = self.properties.record();
        record
            .record_with(actor, AuditAction::new("certificate.import", &target), work, outcome)
            .await
    }

    /// Stores a certificate for servers that join later or are offline now.
    async fn store(&self, params: &ImportRequest, hosts: &[String]) -> Result<(), OpsError> {
        let chain = transport::certificates_in(&params.chain);
        let kept = async {
            let key = self.here.key_for(&chain).ok_or_else(|| text!("its key is missing"))?;
            for host in hosts {
                let put_in = self.vault.put_in(host, &chain, &key).await;
                put_in.map_err(|error| error.text())?;
            }
            Ok::<(), Text>(())
        };
        kept.await.map_err(|why: Text| {
            OpsError::Refused(text!(
                "the certificate is active, but could not be stored for servers that join later: {why}"
            ))
        })
    }

    /// Sends the certificate to the other servers of the cluster. Returns the servers that failed.
    async fn send_to_others(&self, mut params: ImportRequest) -> Vec<(u64, Text)> {
        let here = self.cluster.here();
        let others: Vec<u64> = here
            .members
            .iter()
            .map(|member| member.node)
            .filter(|node| Some(*node) != here.node)
            .collect();
        if params.key.is_none() {
            // Other servers do not have this key.
            params.key = self.here.key_for(&params.chain);
        }
        let mut failed = Vec::new();
        for node in others {
            if let Err(error) = self.ask(Some(node), CertificateAction::Import(params.clone())).await {
                failed.push((node, error.text()));
            }
        }
        failed
    }

    /// Deletes shared certificates and ACME accounts that cannot be decrypted because their key is lost. No new key is
    /// created before that. Returns the number of deleted entries. The servers' own files stay.
    ///
    /// # Errors
    /// If the actor is not an owner, or the database fails.
    #[crate::boxed]
    pub async fn forget_unreadable(&self, actor: &Actor) -> Result<usize, OpsError> {
        let work = async {
            actor.require_owner()?;
            self.vault.forget_unreadable().await
        };
        let outcome = |count: &usize| format!("done: {count} forgotten");
        let action = AuditAction::new("certificate.forget-unreadable", "all servers");
        self.properties.record().record_with(actor, action, work, outcome).await
    }

    /// Creates a self-signed certificate for a host and installs it.
    ///
    /// # Errors
    /// If the actor is not an owner, there is no such host, or the configuration names its certificate.
    #[crate::boxed]
    pub async fn self_signed(&self, actor: &Actor, host: &str, node: Option<u64>) -> Result<Installed, OpsError> {
        let work = async {
            actor.require_owner()?;
            let params = CertificateAction::SelfSigned(host.to_owned());
            match self.ask(node, params).await? {
                CertificateAnswer::Installed { hosts, fingerprint } => Ok(Installed {
                    hosts,
                    fingerprint,
                    failed: Vec::new(),
                }),
                _ => Err(incompatible_version(node)),
            }
        };
        let record = self.properties.record();
        record
            .record_with(
                actor,
                AuditAction::new("certificate.self-signed", host),
                work,
                outcome_text,
            )
            .await
    }

    /// Creates a signing request and its private key, which stays on the server. Returns the request as PEM.
    ///
    /// # Errors
    /// If the actor is not an owner, or the request is not valid.
    #[crate::boxed]
    pub async fn request(&self, actor: &Actor, params: CsrRequest, node: Option<u64>) -> Result<String, OpsError> {
        let host = params.host.clone();
        let work = async {
            actor.require_owner()?;
            check_request(&params)?;
            match self.ask(node, CertificateAction::Request(params)).await? {
                CertificateAnswer::Request(pem) => Ok(pem),
                _ => Err(incompatible_version(node)),
            }
        };
        let record = self.properties.record();
        record
            .record(actor, AuditAction::new("certificate.request", &host), work)
            .await
    }

    /// Sends a request to this server, or to the one with this node ID.
    async fn ask(&self, node: Option<u64>, params: CertificateAction) -> Result<CertificateAnswer, OpsError> {
        let reply = match node {
            Some(node) if self.cluster.here().node != Some(node) => {
                let reply = self.cluster.certify(node, params).await;
                reply.map_err(|why| OpsError::NoAnswer { node, why })?
            }
            _ => self.here.act(params).await,
        };
        reply.map_err(OpsError::Certificate)
    }
}

/// Outcome for the audit log. It contains only what every client can see in a TLS handshake.
fn outcome_text(installed: &Installed) -> String {
    let mut text = format!("done: {} for {}", installed.fingerprint, installed.hosts.join(", "));
    for (node, why) in &installed.failed {
        text += &format!("; failed on server {node}: {why}");
    }
    text
}

fn incompatible_version(node: Option<u64>) -> OpsError {
    OpsError::NoAnswer {
        node: node.unwrap_or_default(),
        why: text!("it runs another version"),
    }
}

fn check_length(field: &'static str, text: &str) -> Result<(), OpsError> {
    if text.len() <= PEM_BYTES_MAX {
        return Ok(());
    }
    let max = PEM_BYTES_MAX / 1024;
    let why = match field {
        "key" => text!("the key is too long: the limit is {max} KiB"),
        _ => text!("the chain is too long: the limit is {max} KiB"),
    };
    Err(OpsError::Certificate(CertificateRefusal::of(field, why)))
}

/// Checks a signing request against the upper bounds of X.520 (RFC 5280 appendix A.1).
fn check_request(params: &CsrRequest) -> Result<(), OpsError> {
    let refuse = |field: &str, why: Text| Err(OpsError::Certificate(CertificateRefusal::of(field, why)));
    if params.names.len() > NAMES_MAX {
        return refuse("names", text!("a request has at most 50 names"));
    }
    for (field, text) in [
        ("organization", &params.organization),
        ("unit", &params.unit),
        ("city", &params.city),
        ("state", &params.state),
    ] {
        if text.chars().count() > 64 {
            return refuse(field, text!("this has at most 64 letters"));
        }
    }
    let country = params.country.as_bytes();
    let is_country = country.len() == 2 && country.iter().all(u8::is_ascii_uppercase);
    if !country.is_empty() && !is_country {
        return refuse("country", text!("a country is two capital letters, as in DE; or empty"));
    }
    Ok(())
}
