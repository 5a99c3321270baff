//! Automatic certificates with ACME (RFC 8555): settings, state, and orders on request.
//!
//! | to find | look in |
//! |---|---|
//! | schedule of orders | `plan` |
//! | state, as operators see it | `info` |
//! | encrypted keys and accounts | `vault` |
//! | functions for the background task that orders | `work` |

mod info;
mod plan;
mod settings;
mod vault;
mod work;

use std::sync::Arc;

use storage::{AcmeOrder, CertificateOrigin, Host, Storage, StoredCertificate};
use text::{Text, Translatable, text};

pub use info::{AcmeConsent, AcmeDirectory, AcmeFailed, AcmeHost, AcmeState, AcmeStatus, AcmeUpdate};
pub use settings::{AcmeSettings, LETS_ENCRYPT, LETS_ENCRYPT_STAGING};
pub use vault::Vault;
pub use work::{AcmeRefusal, AcmeWork, DueHost};

use crate::{Actor, CertificateRefusal, NodeReply, NotSet, OpsError, Properties, audit::AuditAction};

/// Operations on automatic certificates.
#[derive(Clone)]
pub struct Acme {
    storage: Storage,
    properties: Properties,
    here: Arc<dyn LocalAcme>,
}

/// Connection to authorities, and configuration of this server.
pub trait LocalAcme: Send + Sync {
    /// Requirements of the authority with this directory. The error is a clause for the operator.
    fn requirements<'a>(&'a self, directory: &'a str) -> NodeReply<'a, Result<AcmeDirectory, Text>>;

    /// Whether this server answers challenges.
    fn is_listening(&self) -> bool;

    /// Whether the configuration names this host's certificate.
    fn is_configured(&self, host: &str) -> bool;
}

/// All data about orders, read from the database at once.
struct Found {
    settings: AcmeSettings,
    consent: Option<AcmeConsent>,
    hosts: Vec<Host>,
    orders: Vec<AcmeOrder>,
    kept: Vec<StoredCertificate>,
}

impl Acme {
    /// Operations on automatic certificates; `here` is this server.
    #[must_use]
    pub fn new(storage: Storage, properties: Properties, here: Arc<dyn LocalAcme>) -> Self {
        Self {
            storage,
            properties,
            here,
        }
    }

    /// Returns settings and state.
    ///
    /// # Errors
    /// If the actor may not see the whole server, or the database fails.
    #[crate::boxed]
    pub async fn status(&self, actor: &Actor) -> Result<AcmeStatus, OpsError> {
        actor.require_server()?;
        let found = Box::pin(self.found()).await?;
        let now = self.storage.now_micros();
        Ok(AcmeStatus {
            hosts: found.hosts.iter().map(|host| self.host(&found, host, now)).collect(),
            is_enabled: found.settings.is_enabled,
            directory: found.settings.directory,
            contact: found.settings.contact,
            wanted: found.settings.hosts,
            binding_id: found.settings.binding_id,
            consent: found.consent,
            is_listening: self.here.is_listening(),
        })
    }

    /// Hosts with failed orders or without consent to the terms.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn failing_hosts(&self) -> Result<Vec<AcmeHost>, OpsError> {
        if !Box::pin(self.settings()).await?.is_enabled {
            return Ok(Vec::new());
        }
        let found = Box::pin(self.found()).await?;
        let now = self.storage.now_micros();
        let hosts = found.hosts.iter().map(|host| self.host(&found, host, now));
        Ok(hosts
            .filter(|host| matches!(host.state, AcmeState::Failed | AcmeState::NoConsent))
            .collect())
    }

    /// Asks an authority for its requirements.
    ///
    /// # Errors
    /// If the actor is not an owner, or the authority does not answer.
    #[crate::boxed]
    pub async fn requirements(&self, actor: &Actor, directory: &str) -> Result<AcmeDirectory, OpsError> {
        actor.require_owner_to_read()?;
        let reply = self.here.requirements(directory).await;
        reply.map_err(|why| refusal("directory", why))
    }

    /// Enables automatic orders and agrees to the authority's terms, whose URL must be in the request.
    ///
    /// # Errors
    /// If the actor is not an owner, the authority does not answer, or a required value is missing.
    #[crate::boxed]
    pub async fn turn_on(&self, actor: &Actor, params: AcmeUpdate) -> Result<AcmeStatus, OpsError> {
        let work = self.turn_on_now(actor, params);
        let record = self.properties.record();
        record
            .record(actor, AuditAction::new("acme.turn-on", "all servers"), work)
            .await
    }

    async fn turn_on_now(&self, actor: &Actor, params: AcmeUpdate) -> Result<AcmeStatus, OpsError> {
        actor.require_owner()?;
        let settings = Box::pin(self.settings()).await?;
        let directory = params
            .directory
            .as_deref()
            .unwrap_or(&settings.directory)
            .trim()
            .to_owned();
        if let Some(error) = self.properties.refusal("acme.directory_url", &directory) {
            return Err(refusal("directory", error.text()));
        }
        let requirements = self.requirements(actor, &directory).await?;
        let has_binding = !params.binding_id.as_deref().unwrap_or(&settings.binding_id).is_empty();
        if requirements.needs_binding && !has_binding {
            let why = text!("this authority requires external account binding (EAB): enter the key that it gave you");
            return Err(refusal("eab_key_id", why));
        }
        self.check_hosts(params.hosts.as_deref().unwrap_or_default()).await?;
        self.agree(actor, &directory, &requirements.terms, params.agreed_terms.as_deref())
            .await?;
        let texts = [
            ("acme.directory_url", params.directory.map(|_| directory)),
            ("acme.contact", params.contact.map(|contact| contact.trim().to_owned())),
            ("acme.hosts", params.hosts.map(|hosts| hosts.join(","))),
            ("acme.eab_key_id", params.binding_id.map(|id| id.trim().to_owned())),
            (
                "acme.eab_secret",
                params.binding_secret.map(|secret| secret.reveal().trim().to_owned()),
            ),
            ("acme.enabled", Some("true".to_owned())),
        ];
        let values: Vec<(String, String)> = texts
            .into_iter()
            .filter_map(|(name, text)| Some((name.to_owned(), text?)))
            .collect();
        match Box::pin(self.properties.set_all(actor, &values)).await {
            Ok(()) => self.status(actor).await,
            Err(NotSet::Other(error)) => Err(error),
            Err(NotSet::Values(wrong)) => Err(of_field(&wrong)),
        }
    }

    /// Checks that this server has all these hosts.
    async fn check_hosts(&self, wanted: &[String]) -> Result<(), OpsError> {
        let hosts = self.storage.hosts().list().await?;
        let is_known = |name: &&String| hosts.iter().any(|host| host.domain.eq_ignore_ascii_case(name));
        match wanted.iter().find(|name| !is_known(name)) {
            Some(stranger) => Err(refusal("hosts", text!("this server has no host {stranger}"))),
            None => Ok(()),
        }
    }

    /// Agrees to the present terms of the authority, if orders are enabled and nobody has agreed to its terms yet. The
    /// server does this by itself for the setting `acme.agree_to_terms`, so the audit log names the configuration.
    ///
    /// # Errors
    /// If the authority does not answer, or the database fails.
    #[crate::boxed]
    pub async fn agree_as_configured(&self) -> Result<(), OpsError> {
        let user = "configuration".to_owned();
        let actor = &Actor::Local { user };
        let settings = Box::pin(self.settings()).await?;
        if !settings.is_enabled || self.storage.acme().account(&settings.directory).await?.is_some() {
            return Ok(());
        }
        let terms = self.requirements(actor, &settings.directory).await?.terms;
        self.agree(actor, &settings.directory, &terms, Some(&terms)).await
    }

    /// Agrees to the terms, unless somebody has done so before.
    async fn agree(&self, actor: &Actor, directory: &str, terms: &str, agreed: Option<&str>) -> Result<(), OpsError> {
        let before = self.storage.acme().account(directory).await?;
        if before.is_some_and(|account| account.terms == terms) {
            return Ok(());
        }
        if !terms.is_empty() && agreed.map(str::trim) != Some(terms) {
            let why = text!("the authority's terms are at {terms}: read them and agree to them");
            return Err(refusal("agreed", why));
        }
        let action = AuditAction {
            after: Some(terms.to_owned()),
            ..AuditAction::new("acme.agree", directory)
        };
        let work = async {
            let acme = self.storage.acme();
            Ok(acme.agree(directory, terms, &actor.to_string()).await?)
        };
        self.properties.record().record(actor, action, work).await
    }

    /// Disables automatic orders. Existing certificates stay.
    ///
    /// # Errors
    /// If the actor is not an owner, or the configuration pins the setting.
    #[crate::boxed]
    pub async fn turn_off(&self, actor: &Actor) -> Result<AcmeStatus, OpsError> {
        let values = [("acme.enabled".to_owned(), "false".to_owned())];
        match Box::pin(self.properties.set_all(actor, &values)).await {
            Ok(()) => self.status(actor).await,
            Err(NotSet::Other(error)) => Err(error),
            Err(NotSet::Values(wrong)) => Err(of_field(&wrong)),
        }
    }

    /// Orders a certificate for a host now, even if it is not due. Any server of the cluster may carry the order out.
    ///
    /// # Errors
    /// If the actor is not an owner, there is no such host, its certificate is not ordered, or the authority demands a
    /// pause.
    #[crate::boxed]
    pub async fn order_now(&self, actor: &Actor, host: &str) -> Result<(), OpsError> {
        let work = async {
            actor.require_owner()?;
            let found = Box::pin(self.found()).await?;
            let Some(known) = found.hosts.iter().find(|known| known.domain == host) else {
                let hosts = found.hosts.iter().map(|host| host.domain.clone());
                return Err(OpsError::no_host(host, hosts));
            };
            let now = self.storage.now_micros();
            let why = match self.host(&found, known, now).state {
                AcmeState::Off => text!("no certificate is ordered for it: turn ACME on for it first"),
                AcmeState::Configured => text!("the configuration names its certificate: change it there"),
                AcmeState::NoConsent => text!("nobody has agreed to the authority's terms yet"),
                AcmeState::Ordering => text!("a certificate is already being ordered"),
                _ if found.order(known).is_some_and(|order| order.held_until > now) => {
                    text!("the authority accepts no new order before the next attempt")
                }
                _ => return Ok(self.storage.acme().request_order(known.id).await?),
            };
            Err(OpsError::Refused(why))
        };
        let record = self.properties.record();
        record.record(actor, AuditAction::new("acme.order", host), work).await
    }

    /// State of a host.
    fn host(&self, found: &Found, host: &Host, now: i64) -> AcmeHost {
        let (kept, order) = (found.kept(host), found.order(host));
        let present = kept.and_then(work::present).filter(|present| present.until > now);
        let failed = order.and_then(|order| {
            Some(AcmeFailed {
                at: order.failed_at?,
                why: order.why.clone().unwrap_or_default(),
                times: order.failures,
            })
        });
        let is_requested = order.is_some_and(|order| order.requested_at.is_some());
        let next_at = plan::next_order_at(present, order);
        let state = match (&failed, present) {
            _ if !found.settings.wants(&host.domain) => AcmeState::Off,
            _ if self.here.is_configured(&host.domain) => AcmeState::Configured,
            _ if found.consent.is_none() => AcmeState::NoConsent,
            _ if order.is_some_and(|order| order.is_claimed) => AcmeState::Ordering,
            _ if is_requested => AcmeState::Waiting,
            (Some(_), _) => AcmeState::Failed,
            (None, Some(_)) => AcmeState::Valid,
            (None, None) => AcmeState::Waiting,
        };
        AcmeHost {
            host: host.domain.clone(),
            state,
            valid_until: present.map(|present| present.until),
            is_ordered: kept.is_some_and(|kept| kept.source == CertificateOrigin::Acme),
            next_at: matches!(state, AcmeState::Failed | AcmeState::Valid).then_some(next_at),
            failed,
        }
    }

    async fn settings(&self) -> Result<AcmeSettings, OpsError> {
        Ok(AcmeSettings::of(&self.properties.effective_values().await?))
    }

    async fn found(&self) -> Result<Found, OpsError> {
        let settings = Box::pin(self.settings()).await?;
        let account = self.storage.acme().account(&settings.directory).await?;
        let mut hosts = self.storage.hosts().list().await?;
        hosts.retain(|host| host.disabled_at.is_none());
        Ok(Found {
            settings,
            consent: account.map(|account| AcmeConsent {
                terms: account.terms,
                by: account.agreed_by,
                at: account.agreed_at,
            }),
            hosts,
            orders: self.storage.acme().orders().await?,
            kept: self.storage.stored_certificates().list().await?,
        })
    }
}

impl Found {
    fn order(&self, host: &Host) -> Option<&AcmeOrder> {
        self.orders.iter().find(|order| order.host == host.id)
    }

    fn kept(&self, host: &Host) -> Option<&StoredCertificate> {
        self.kept.iter().find(|kept| kept.host == host.id)
    }
}

fn refusal(field: &str, why: Text) -> OpsError {
    OpsError::Certificate(CertificateRefusal::of(field, why))
}

/// Error about a property, assigned to the form field of that property.
fn of_field(wrong: &std::collections::HashMap<String, OpsError>) -> OpsError {
    let fields = [
        ("acme.directory_url", "directory"),
        ("acme.contact", "contact"),
        ("acme.hosts", "hosts"),
        ("acme.eab_key_id", "eab_key_id"),
        ("acme.eab_secret", "eab_secret"),
    ];
    let found = fields.iter().find_map(|(name, field)| Some((field, wrong.get(*name)?)));
    match found {
        Some((field, error)) => refusal(field, error.text()),
        None => wrong
            .values()
            .next()
            .cloned()
            .unwrap_or(OpsError::Field(text!("nothing was set"))),
    }
}
