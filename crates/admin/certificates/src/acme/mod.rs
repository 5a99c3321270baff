//! Automatic certificate issuance and renewal through ACME (RFC 8555).
//!
//! Order state lives in the database. Before ordering a certificate for a host, a node claims that host, which acts as
//! a lock with a timeout. The node can store the issued certificate only if no other node has claimed the host since.
//! Challenge responses are also in the database, so any node can serve them.
//!
//! - `job`: the scheduled job that places orders.
//! - `plan`, `work`: the renewal schedule, and claiming due orders.
//! - `directory`, `account`, `order`: the ACME protocol.
//! - `client`, `failure`: the HTTPS client and its errors.
//! - `challenge`: the http-01 endpoint.
//! - `vault`: encrypted storage for private keys and account credentials.
//! - `operations`, `info`: administrative operations and the status they report.
//! - `local`: node-local support for those operations.

mod account;
mod challenge;
mod client;
mod directory;
mod failure;
mod info;
mod job;
mod local;
mod operations;
mod order;
mod plan;
mod settings;
mod vault;
mod work;

use ops::{Subsystem, certificates::Severity, cluster::NodeReply, prelude::*, properties::Properties};
use storage::{AcmeOrder, CertificateOrigin, Host, Storage, StoredCertificate};

use account::{Account, ExternalAccountBinding, NewAccount};
use directory::fetch_directory;
use failure::{Failure, FailureKind};
use order::IssuedCertificate;

pub use self::{info::*, operations::*, settings::*, vault::*, work::*};
pub use challenge::{CHALLENGE_LIMITS, challenge_router};
pub use job::AcmeJob;
pub use local::NodeAcme;

/// Handle to the ACME state shared by all nodes.
#[derive(Clone)]
pub struct Acme {
    storage: Storage,
    properties: Properties,
    local: Arc<dyn LocalAcme>,
}

/// The node-local parts of ACME: CA access and configuration.
pub trait LocalAcme: Send + Sync {
    /// Fetches a CA's requirements from its directory URL. The error is a sentence fragment for display to
    /// administrators.
    fn requirements<'a>(&'a self, directory: &'a str) -> NodeReply<'a, Result<AcmeDirectory, Text>>;

    /// Returns whether this node listens for http-01 challenges.
    fn is_listening(&self) -> bool;

    /// Returns whether this host's certificate is set in the configuration.
    fn is_configured(&self, host: &str) -> bool;
}

/// All ACME state, loaded from the database together.
struct Snapshot {
    settings: AcmeSettings,
    /// Who accepted the CA's terms of service, or `None` if they have not been accepted.
    consent: Option<Consent>,
    hosts: Vec<Host>,
    orders: Vec<AcmeOrder>,
    certificates: Vec<StoredCertificate>,
}

impl Subsystem for Acme {}

impl Acme {
    /// Creates a handle that uses `local` for node-local state.
    #[must_use]
    pub fn new(storage: Storage, properties: Properties, local: Arc<dyn LocalAcme>) -> Self {
        Self {
            storage,
            properties,
            local,
        }
    }

    /// Returns the hosts whose last order failed or that are waiting for the terms of service to be accepted.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn failing_hosts(&self) -> Result<Vec<AcmeHostStatus>, OpsError> {
        if !self.settings().await?.is_enabled {
            return Ok(Vec::new());
        }
        let snapshot = self.load_snapshot().await?;
        let now = self.storage.now();
        let hosts = snapshot.hosts.iter().map(|host| self.host_status(&snapshot, host, now));
        Ok(hosts
            .filter(|host| matches!(host.state, AcmeState::Failed | AcmeState::NoConsent))
            .collect())
    }

    /// Derives a host's ACME status as of `now`.
    fn host_status(&self, snapshot: &Snapshot, host: &Host, now: Timestamp) -> AcmeHostStatus {
        let stored = snapshot.certificate(host);
        let order = snapshot.order(host);
        let current = stored.and_then(parse_validity).filter(|current| current.until > now);
        let failed_at = order.and_then(|order| order.failed_at);
        let failed = order.filter(|order| order.failed_at.is_some());
        let is_requested = order.is_some_and(|order| order.requested_at.is_some());
        let next_at = plan::next_order_at(current, order);

        let state = match (&failed, current) {
            _ if !snapshot.settings.is_enabled_for(&host.domain) => AcmeState::Off,
            _ if self.local.is_configured(&host.domain) => AcmeState::Configured,
            _ if snapshot.consent.is_none() => AcmeState::NoConsent,
            _ if order.is_some_and(|order| order.is_claimed) => AcmeState::Ordering,
            _ if is_requested => AcmeState::Waiting,
            (Some(_), _) => AcmeState::Failed,
            (None, Some(_)) => AcmeState::Valid,
            (None, None) => AcmeState::Waiting,
        };

        let mut host = AcmeHostStatus {
            host: host.domain.clone(),
            state,
            severity: Severity::Good,
            description: Text::default(),
            valid_until: current.map(|current| current.until),
            is_acme_issued: stored.is_some_and(|stored| stored.origin == CertificateOrigin::Acme),
            next_at: matches!(state, AcmeState::Failed | AcmeState::Valid).then(|| next_at),
            failed_at,
            reason: failed.map(|order| storage::decode_text(order.error.as_deref().unwrap_or_default())),
            failures: failed.map_or(0, |order| order.failures),
        };
        (host.severity, host.description) = host.describe(&format_timestamp);
        host
    }

    async fn settings(&self) -> Result<AcmeSettings, OpsError> {
        Ok(self.properties.values().await?.read())
    }

    async fn load_snapshot(&self) -> Result<Snapshot, OpsError> {
        let settings = self.settings().await?;
        let account = self.storage.acme().account(&settings.directory).await?;
        let mut hosts = self.storage.hosts().list().await?;
        hosts.retain(|host| host.disabled_at.is_none());
        Ok(Snapshot {
            settings,
            consent: account.map(|account| Consent {
                terms: account.terms,
                by: account.agreed_by,
                at: account.agreed_at,
            }),
            hosts,
            orders: self.storage.acme().orders().await?,
            certificates: self.storage.stored_certificates().list().await?,
        })
    }
}

impl Snapshot {
    fn order(&self, host: &Host) -> Option<&AcmeOrder> {
        self.orders.iter().find(|order| order.host == host.id)
    }

    fn certificate(&self, host: &Host) -> Option<&StoredCertificate> {
        self.certificates.iter().find(|stored| stored.host == host.id)
    }
}
