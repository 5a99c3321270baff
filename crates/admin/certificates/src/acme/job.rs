//! Task that orders certificates, one after the other. In a cluster only the senior node orders. Servers that share a
//! database without clustering claim each host first, so that only one of them orders.

use std::{sync::Arc, time::Duration};

use base::jobs::{Done, Job, Outcome};
use cluster::Fence;
use i18n::{StaticText, Translatable, text};
use jiff::Timestamp;
use ops::{OpsError, Services};
use rustls::ClientConfig;
use storage::{Changes, Host};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use transport::{check_chain, parse_pair};

use super::{
    Account, AcmeLocal, ExternalAccountBinding, Failure, Issued, Kind, NewAccount, operations::agree_as_configured,
};
use crate::{Acme, AcmeRefusal, AcmeSettings, AcmeWork, DueHost, LocalCertificates as _, Vault};

/// Task that orders certificates.
pub struct AcmeJob {
    /// State of the orders.
    pub services: Arc<Services>,
    /// Store for keys and accounts.
    pub vault: Vault,
    /// This server.
    pub handler: AcmeLocal,
    /// Nothing is ordered while it is closed.
    pub fence: Arc<Fence>,
    /// The configuration agrees to the terms of the authority.
    pub agrees_to_terms: bool,
    /// Ends an order.
    pub stop: CancellationToken,
}

/// Timeout for one order, from account to certificate. Shorter than a claim lasts.
const ORDER_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Longest time between two checks for due orders: clocks are changed, and another node may become senior.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Shortest time between two checks for due orders.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(500);

impl AcmeJob {
    /// The job, which also runs after each change in the database. When the server stops, it gives up its order, so
    /// that another server can make it at once.
    pub fn job(self, changes: Changes) -> Job {
        let job = Job::new(
            StaticText("Order certificates"),
            CHECK_INTERVAL_MAX,
            Arc::new(self),
            Self::order_due,
        );
        job.never_cancelled().woken_by(changes.into_stream())
    }

    async fn order_due(self: Arc<Self>) -> Outcome {
        if !self.fence.is_open() {
            return Ok(Done::skipped());
        }
        if self.agrees_to_terms
            && let Err(error) = agree_as_configured(&self.services).await
        {
            tracing::warn!(target: "acme", %error, "could not agree to the terms of the authority; retrying");
        }
        let work = self.services.subsystem::<Acme>().work().await?;
        if work.due.is_empty() {
            return Ok(Done::skipped().again_in(next_check(&work)));
        }
        // Without the key, an issued certificate could not be stored encrypted. Another server may have the key.
        self.vault.check_key().await?;
        let mut refused = None;
        for wanted in &work.due {
            if self.stop.is_cancelled() || !self.fence.is_open() {
                return Ok(Done::skipped());
            }
            if let Err(error) = self.order_host(&work.settings, wanted, &mut refused).await {
                tracing::warn!(target: "acme", host = wanted.host.domain, %error, "could not order a certificate");
            }
        }
        Ok(Done::quietly().again_in(next_check(&work)))
    }

    /// Orders the certificate of one host, unless another server has claimed it. `refused` keeps a failure of the
    /// authority's account or directory: it applies to all hosts, so the remaining ones fail without another request.
    async fn order_host(
        &self,
        settings: &AcmeSettings,
        wanted: &DueHost,
        refused: &mut Option<Failure>,
    ) -> Result<(), OpsError> {
        let (host, claim_id) = (&wanted.host, base::random::hex_id());
        if !self.services.subsystem::<Acme>().claim(host, &claim_id).await? {
            return Ok(());
        }
        let order = timeout(ORDER_TIMEOUT, self.order(settings, host, refused));
        let Some(ordered) = self.stop.run_until_cancelled(order).await else {
            return self.services.subsystem::<Acme>().give_up(host, &claim_id).await;
        };
        let failure = match ordered.unwrap_or_else(|_| Err(Failure::timed_out())) {
            Ok(Issued { chain, key }) => match self.vault.issued(host, &claim_id, &chain, &key).await {
                Ok(true) => {
                    tracing::info!(target: "acme", host = host.domain, "certificate issued");
                    return Ok(());
                }
                Ok(false) => {
                    tracing::warn!(
                        target: "acme",
                        host = host.domain,
                        "certificate order took too long: another server has claimed it"
                    );
                    return Ok(());
                }
                Err(error) => Failure::new(error.to_string()),
            },
            Err(failure) => failure,
        };
        let refusal = AcmeRefusal {
            why: failure.why.on_node(self.services.node_name()),
            retry_after: failure.retry_after,
        };
        self.services
            .subsystem::<Acme>()
            .failed(wanted, &claim_id, &refusal)
            .await?;
        tracing::error!(target: "acme", host = host.domain, why = refusal.why.to_string(), "certificate order failed");
        Ok(())
    }

    async fn order(
        &self,
        settings: &AcmeSettings,
        host: &Host,
        refused: &mut Option<Failure>,
    ) -> Result<Issued, Failure> {
        if let Some(failure) = refused {
            return Err(failure.clone());
        }
        let account = match self.account(settings).await {
            Ok(account) => account,
            Err(failure) => return Err(refused.insert(failure).clone()),
        };
        let name = idna::domain_to_ascii(&host.domain)
            .map_err(|_| Failure::translatable(text!("{name} is not a valid DNS name", name = host.domain)))?;
        tracing::info!(target: "acme", host = host.domain, directory = settings.directory, "ordering a certificate");
        let services = self.handler.certificates.service_domains(&host.domain);
        let issued = account.order(&name, &services, self.services.subsystem::<Acme>()).await;
        if let Err(failure) = &issued
            && failure.kind == Kind::NoAccount
        {
            // The next attempt registers a new account.
            let forgotten = self.vault.keep_account(&settings.directory, None).await;
            forgotten.map_err(|error| Failure::new(error.to_string()))?;
        }
        let issued = issued?;
        check(&host.domain, &issued)
            .map_err(|why| Failure::translatable(text!("the issued certificate cannot be used: {why}")))?;
        Ok(issued)
    }

    /// The account at the authority: the stored one, or a new one.
    async fn account(&self, settings: &AcmeSettings) -> Result<Account, Failure> {
        let failed = |error: OpsError| Failure::translatable(error.text());
        let tls: Arc<ClientConfig> = self
            .handler
            .certificates
            .client_tls()
            .map_err(|why| Failure::new(why.to_string()))?;
        let directory = &settings.directory;
        if let Some(kept) = self.vault.account(directory).await.map_err(failed)? {
            match Account::restore(&kept, &settings.contact, Arc::clone(&tls)).await {
                Ok((account, others)) => {
                    if let Some(others) = others {
                        self.vault
                            .keep_account(directory, Some(&others))
                            .await
                            .map_err(failed)?;
                    }
                    return Ok(account);
                }
                Err(failure) if failure.kind == Kind::NoAccount => {}
                Err(failure) => return Err(failure),
            }
        }
        let new = NewAccount {
            directory,
            contact: &settings.contact,
            binding: account_binding(settings)?,
        };
        let (account, kept) = Account::create(new, tls).await?;
        self.vault.keep_account(directory, Some(&kept)).await.map_err(failed)?;
        tracing::info!(target: "acme", directory, "registered an account at the certificate authority");
        Ok(account)
    }
}

/// Time until the next certificate is due, within the limits for the interval.
fn next_check(work: &AcmeWork) -> Duration {
    let until = work
        .next_at
        .map(|at| Timestamp::now().duration_until(at).try_into().unwrap_or_default());
    until
        .unwrap_or(Duration::MAX)
        .clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
}

fn account_binding(settings: &AcmeSettings) -> Result<Option<ExternalAccountBinding>, Failure> {
    if settings.binding_id.is_empty() {
        return Ok(None);
    }
    let binding = ExternalAccountBinding::parse(&settings.binding_id, &settings.binding_secret);
    let missing = || Failure::translatable(text!("acme.eab_key_id is set and acme.eab_secret has no key: set both"));
    binding.map(Some).ok_or_else(missing)
}

/// Checks that certificate and key belong together and are valid for the host.
fn check(host: &str, issued: &Issued) -> Result<(), String> {
    let pair = parse_pair(&issued.chain, &issued.key).map_err(|error| error.to_string())?;
    if !pair.is_for(host) {
        return Err(format!("it is valid for {} only", pair.info().subject_names.join(", ")));
    }
    check_chain(pair.chain()).map_err(|error| error.to_string())
}
