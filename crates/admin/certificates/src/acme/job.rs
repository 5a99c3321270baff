//! The scheduled job that orders certificates, one host at a time.
//!
//! In a cluster, only the leader places orders. Before ordering, the job also claims the host, which is a lock in the
//! database with a timeout. The claim prevents duplicate orders from nodes that share a database without being
//! clustered.

use std::{sync::Arc, time::Duration};

use base::jobs::{Job, JobSuccess, Outcome};
use cluster::Fence;
use i18n::{StaticText, Translatable, text};
use jiff::Timestamp;
use ops::{OpsError, Services};
use rustls::ClientConfig;
use storage::{ChangeSubscription, Host};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use transport::{check_chain, parse_pair};

use super::{
    Account, ExternalAccountBinding, Failure, FailureKind, IssuedCertificate, NewAccount, NodeAcme,
    operations::agree_as_configured,
};
use crate::{Acme, AcmeSettings, DueHost, DueOrders, LocalCertificates as _, OrderFailure, Vault};

/// Dependencies of the certificate ordering job.
pub struct AcmeJob {
    /// Provides the shared order state.
    pub services: Arc<Services>,
    /// Stores private keys and account credentials.
    pub vault: Vault,
    /// Provides this node's TLS client configuration and service domains.
    pub local: NodeAcme,
    /// Closed while this node is cut off from its cluster. No order is started during that time.
    pub fence: Arc<Fence>,
    /// Whether `acme.agree_to_terms` is set in the configuration.
    pub agree_to_terms: bool,
    /// Cancels the order in progress on shutdown.
    pub stop: CancellationToken,
}

/// End-to-end timeout for an order, including account setup. Must be shorter than the claim timeout.
const ORDER_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Maximum interval between checks for due orders, so that clock and leadership changes are noticed.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum interval between checks for due orders.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl AcmeJob {
    /// Builds the job, which is also woken by database changes.
    ///
    /// The scheduler never cancels this job. Instead, it watches `stop` and releases its claim on shutdown, so that
    /// another node can place the order immediately.
    pub fn job(self, changes: ChangeSubscription) -> Job {
        let job = Job::new(
            StaticText("Order certificates"),
            MAX_CHECK_INTERVAL,
            Arc::new(self),
            Self::order_due,
        );
        job.non_cancellable().woken_by(changes.into_stream())
    }

    async fn order_due(self: Arc<Self>) -> Outcome {
        if !self.fence.is_open() {
            return Ok(JobSuccess::skipped());
        }
        if self.agree_to_terms
            && let Err(error) = agree_as_configured(&self.services).await
        {
            tracing::warn!(target: "acme", %error, "failed to accept the CA's terms of service; will retry");
        }

        let work = self.services.subsystem::<Acme>().due_orders().await?;
        if work.due.is_empty() {
            return Ok(JobSuccess::skipped().with_next_delay(next_check(&work)));
        }

        // An issued certificate cannot be stored without the encryption key, so leave the order to a node that has it.
        self.vault.check_key().await?;
        let mut account_failure = None;
        for due_host in &work.due {
            if self.stop.is_cancelled() || !self.fence.is_open() {
                return Ok(JobSuccess::skipped());
            }
            if let Err(error) = self.order_host(&work.settings, due_host, &mut account_failure).await {
                tracing::warn!(target: "acme", host = due_host.host.domain, %error, "failed to order certificate");
            }
        }
        Ok(JobSuccess::without_summary().with_next_delay(next_check(&work)))
    }

    /// Orders one host's certificate, unless another node has claimed it.
    ///
    /// `account_failure` remembers an error from setting up the ACME account. Such an error affects every host, so the
    /// remaining hosts in this run fail without contacting the CA again.
    async fn order_host(
        &self,
        settings: &AcmeSettings,
        due_host: &DueHost,
        account_failure: &mut Option<Failure>,
    ) -> Result<(), OpsError> {
        let host = &due_host.host;
        let claim_id = base::random::hex_id();
        if !self.services.subsystem::<Acme>().claim(host, &claim_id).await? {
            return Ok(());
        }

        let order = timeout(ORDER_TIMEOUT, self.order(settings, host, account_failure));
        let Some(result) = self.stop.run_until_cancelled(order).await else {
            return self.services.subsystem::<Acme>().release_claim(host, &claim_id).await;
        };

        let failure = match result.unwrap_or_else(|_| Err(Failure::timed_out())) {
            Ok(IssuedCertificate { chain, key }) => {
                match self.vault.store_issued(host, &claim_id, &chain, &key).await {
                    Ok(true) => {
                        tracing::info!(target: "acme", host = host.domain, "certificate issued");
                        return Ok(());
                    }
                    Ok(false) => {
                        tracing::warn!(
                            target: "acme",
                            host = host.domain,
                            "certificate order took too long: another node has claimed it"
                        );
                        return Ok(());
                    }
                    Err(error) => Failure::new(error.to_string()),
                }
            }
            Err(failure) => failure,
        };

        let order_failure = OrderFailure {
            reason: failure.reason.on_node(self.services.node_name()),
            retry_after: failure.retry_after,
        };
        self.services
            .subsystem::<Acme>()
            .record_failure(due_host, &claim_id, &order_failure)
            .await?;
        tracing::error!(target: "acme", host = host.domain, why = order_failure.reason.to_string(), "certificate order failed");
        Ok(())
    }

    async fn order(
        &self,
        settings: &AcmeSettings,
        host: &Host,
        account_failure: &mut Option<Failure>,
    ) -> Result<IssuedCertificate, Failure> {
        if let Some(failure) = account_failure {
            return Err(failure.clone());
        }
        let account = match self.account(settings).await {
            Ok(account) => account,
            Err(failure) => return Err(account_failure.insert(failure).clone()),
        };

        let name = idna::domain_to_ascii(&host.domain)
            .map_err(|_| Failure::translatable(text!("{name} is not a valid DNS name", name = host.domain)))?;
        tracing::info!(target: "acme", host = host.domain, directory = settings.directory, "ordering a certificate");
        let service_domains = self.local.certificates.service_domains(&host.domain);
        let issued = account
            .order(&name, &service_domains, self.services.subsystem::<Acme>())
            .await;
        if let Err(failure) = &issued
            && failure.kind == FailureKind::NoAccount
        {
            // The next attempt registers a new account.
            let cleared = self.vault.store_account(&settings.directory, None).await;
            cleared.map_err(|error| Failure::new(error.to_string()))?;
        }

        let issued = issued?;
        verify_issued(&host.domain, &issued)
            .map_err(|reason| Failure::translatable(text!("the issued certificate cannot be used: {reason}")))?;
        Ok(issued)
    }

    /// Opens the stored ACME account, or registers a new one.
    async fn account(&self, settings: &AcmeSettings) -> Result<Account, Failure> {
        let to_failure = |error: OpsError| Failure::translatable(error.text());
        let tls: Arc<ClientConfig> = self
            .local
            .certificates
            .client_tls()
            .map_err(|error| Failure::new(error.to_string()))?;
        let directory = &settings.directory;

        if let Some(stored) = self.vault.account(directory).await.map_err(to_failure)? {
            match Account::restore(&stored, &settings.contact, Arc::clone(&tls)).await {
                Ok((account, updated)) => {
                    if let Some(updated) = updated {
                        self.vault
                            .store_account(directory, Some(&updated))
                            .await
                            .map_err(to_failure)?;
                    }
                    return Ok(account);
                }
                Err(failure) if failure.kind == FailureKind::NoAccount => {}
                Err(failure) => return Err(failure),
            }
        }

        let new = NewAccount {
            directory,
            contact: &settings.contact,
            binding: account_binding(settings)?,
        };
        let (account, stored) = Account::create(new, tls).await?;
        self.vault
            .store_account(directory, Some(&stored))
            .await
            .map_err(to_failure)?;
        tracing::info!(target: "acme", directory, "registered ACME account");
        Ok(account)
    }
}

/// Returns the time until the next order is due, clamped to the check interval bounds.
fn next_check(work: &DueOrders) -> Duration {
    let until = work
        .next_at
        .map(|at| Timestamp::now().duration_until(at).try_into().unwrap_or_default());
    until
        .unwrap_or(Duration::MAX)
        .clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL)
}

fn account_binding(settings: &AcmeSettings) -> Result<Option<ExternalAccountBinding>, Failure> {
    if settings.binding_id.is_empty() {
        return Ok(None);
    }
    let binding = ExternalAccountBinding::parse(&settings.binding_id, &settings.binding_secret);
    let missing = || {
        Failure::translatable(text!(
            "acme.eab_key_id is set but acme.eab_secret has no valid key: set both"
        ))
    };
    binding.map(Some).ok_or_else(missing)
}

/// Verifies that the key matches the certificate and that the chain is valid for `host`.
fn verify_issued(host: &str, issued: &IssuedCertificate) -> Result<(), String> {
    let pair = parse_pair(&issued.chain, &issued.key).map_err(|error| error.to_string())?;
    if !pair.is_for(host) {
        return Err(format!("it is valid for {} only", pair.info().subject_names.join(", ")));
    }
    check_chain(pair.chain()).map_err(|error| error.to_string())
}
