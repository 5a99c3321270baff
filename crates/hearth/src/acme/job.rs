//! Task that orders certificates, one after the other. In a cluster only the senior node orders. Servers that share a
//! database without clustering claim each host first, so that only one of them orders.

use std::{sync::Arc, time::Duration};

use acme::{Account, BoxFuture, Challenges, ExternalAccountBinding, Failure, Issued, Kind, NewAccount};
use cluster::Fence;
use ops::{Acme, AcmeRefusal, AcmeSettings, AcmeWork, Clustering, DueHost, LocalCertificates, OpsError, Vault};
use rustls::ClientConfig;
use storage::{Changes, Clock, Host, SystemClock};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use transport::{check_chain, parse_pair};

use super::AcmeLocal;
use crate::maintenance;

/// Task that orders certificates.
pub(crate) struct AcmeJob {
    pub(crate) acme: Acme,
    pub(crate) vault: Vault,
    pub(crate) handler: AcmeLocal,
    pub(crate) clustering: Clustering,
    pub(crate) fence: Arc<Fence>,
    /// Name of this server in the cluster.
    pub(crate) node: String,
    /// The configuration agrees to the terms of the authority.
    pub(crate) agrees_to_terms: bool,
    pub(crate) changes: Changes,
}

/// Timeout for one order, from account to certificate. Shorter than a claim lasts.
const ORDER_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Longest time between two checks for due orders: clocks are changed, and another node may become senior.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Shortest time between two checks for due orders.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(500);

impl AcmeJob {
    /// Orders due certificates until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        if stop.run_until_cancelled(self.fence.opened()).await.is_none() {
            return;
        }
        loop {
            let next = self.order_due(&stop).await;
            let soonest = Instant::now() + CHECK_INTERVAL_MIN;
            let wait = async {
                tokio::select! {
                    _ = self.changes.changed() => {}
                    () = sleep_until(next) => {}
                }
                sleep_until(soonest).await;
            };
            if stop.run_until_cancelled(wait).await.is_none() {
                return;
            }
        }
    }

    /// Orders all due certificates if this server is responsible. Returns the time of the next check.
    async fn order_due(&self, stop: &CancellationToken) -> Instant {
        let latest = Instant::now() + CHECK_INTERVAL_MAX;
        if !self.fence.is_open() || !maintenance::is_responsible(&self.clustering, &self.node).await {
            return latest;
        }
        if self.agrees_to_terms
            && let Err(error) = self.acme.agree_as_configured().await
        {
            tracing::warn!(target: "acme", %error, "could not agree to the terms of the authority; retrying");
        }
        let work = match self.acme.work().await {
            Ok(work) => work,
            Err(error) => {
                tracing::debug!(target: "acme", %error, "could not read which certificates are due");
                return latest;
            }
        };
        if work.due.is_empty() {
            return next_check(&work, latest);
        }
        if let Err(error) = self.vault.check_key().await {
            // Without the key, an issued certificate could not be stored encrypted. Another server may have the key.
            tracing::debug!(target: "acme", %error, "no certificates ordered: the key for secrets is missing");
            return latest;
        }
        let mut refused = None;
        for wanted in &work.due {
            if stop.is_cancelled() || !self.fence.is_open() {
                return latest;
            }
            if let Err(error) = self.order_host(&work.settings, wanted, &mut refused, stop).await {
                tracing::warn!(target: "acme", host = wanted.host.domain, %error, "could not order a certificate");
            }
        }
        next_check(&work, latest)
    }

    /// Orders the certificate of one host, unless another server has claimed it. `refused` keeps a failure of the
    /// authority's account or directory: it applies to all hosts, so the remaining ones fail without another request.
    async fn order_host(
        &self,
        settings: &AcmeSettings,
        wanted: &DueHost,
        refused: &mut Option<Failure>,
        stop: &CancellationToken,
    ) -> Result<(), OpsError> {
        let (host, claim_id) = (&wanted.host, secure_random::hex_id());
        if !self.acme.claim(host, &claim_id).await? {
            return Ok(());
        }
        let order = timeout(ORDER_TIMEOUT, self.order(settings, host, refused));
        let Some(ordered) = stop.run_until_cancelled(order).await else {
            return self.acme.give_up(host, &claim_id).await;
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
            why: failure.why,
            held_micros: failure
                .retry_after
                .and_then(|wait| i64::try_from(wait.as_micros()).ok()),
        };
        self.acme.failed(wanted, &claim_id, &refusal).await?;
        tracing::error!(target: "acme", host = host.domain, why = refusal.why, "certificate order failed");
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
            .map_err(|_| Failure::new(format!("{} is not a valid DNS name", host.domain)))?;
        tracing::info!(target: "acme", host = host.domain, directory = settings.directory, "ordering a certificate");
        let services = self.handler.certificates.service_domains(&host.domain);
        let issued = account.order(&name, &services, &ChallengeStore(&self.acme)).await;
        if let Err(failure) = &issued
            && failure.kind == Kind::NoAccount
        {
            // The next attempt registers a new account.
            let forgotten = self.vault.keep_account(&settings.directory, None).await;
            forgotten.map_err(|error| Failure::new(error.to_string()))?;
        }
        let issued = issued?;
        check(&host.domain, &issued)
            .map_err(|why| Failure::new(format!("the issued certificate cannot be used: {why}")))?;
        Ok(issued)
    }

    /// The account at the authority: the stored one, or a new one.
    async fn account(&self, settings: &AcmeSettings) -> Result<Account, Failure> {
        let failed = |error: OpsError| Failure::new(error.to_string());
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

/// Time of the next check: when the next certificate is due, but not after `latest`.
fn next_check(work: &AcmeWork, latest: Instant) -> Instant {
    let until = work.next_at.map(|at| at.saturating_sub(SystemClock.now_micros()));
    let until = until.map(|micros| Duration::from_micros(u64::try_from(micros).unwrap_or_default()));
    until.map_or(latest, |until| latest.min(Instant::now() + until))
}

fn account_binding(settings: &AcmeSettings) -> Result<Option<ExternalAccountBinding>, Failure> {
    if settings.binding_id.is_empty() {
        return Ok(None);
    }
    let binding = ExternalAccountBinding::parse(&settings.binding_id, &settings.binding_secret);
    let missing =
        || Failure::new("acme.eab_key_id is set and acme.eab_secret has no key: set both, as the authority gave them");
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

/// Stores challenge answers in the database, so that every server can answer the authority.
struct ChallengeStore<'a>(&'a Acme);

impl Challenges for ChallengeStore<'_> {
    fn put<'a>(&'a self, token: &'a str, answer: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let put = self.0.put_challenge(token, answer).await;
            put.map_err(|error| error.to_string())
        })
    }

    fn remove<'a>(&'a self, token: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // On an error the answer stays until it expires.
            let _ = self.0.end_challenge(token).await;
        })
    }
}
