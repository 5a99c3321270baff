//! Cluster-wide counting of failed logins. With per-node counters alone, an attacker would get a fresh set of attempts
//! on every node.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use auth::{Authenticator, LoginEvent, LoginKind, LoginSource, SharedFailures, SourceFailures};
use base::rpc::Handlers;
use cluster::{
    CacheDescription, CachedValue, ClusteredCache, Definition, Entries, ProposeError, Ttl, state::SizeLimits, tables,
};
use futures_util::future::join_all;
use i18n::{StaticText, counted};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

/// Maximum number of IP addresses tracked. Matches the limit on a standalone node.
const MAX_ENTRIES: u64 = 16_384;
/// Maximum number of logins waiting to be replicated. Any excess is only counted locally.
const MAX_QUEUED_LOGINS: usize = 4_096;
/// Maximum number of logins per batch. Logins from the same IP address are coalesced into one write.
const MAX_BATCH_SIZE: usize = 512;

type FailureCache = Entries<LoginSource, SourceFailures>;

/// Reads failure counts from the local replica and queues new logins for replication.
struct SharedCounter {
    failures: FailureCache,
    logins: mpsc::Sender<LoginEvent>,
}

/// Handle for clearing failed login counters, both cluster-wide and node-local.
#[derive(Clone)]
pub struct FailedLogins {
    shared: FailureCache,
    authenticator: Authenticator,
}

/// RPC that clears a node's local failure counters for one IP address, or for all if `None`.
#[derive(Serialize, Deserialize)]
pub struct ClearLoginFailures(pub Option<IpAddr>);

base::rpc::requests! {
    "hearth.forget-failures": ClearLoginFailures => ();
}

impl FailedLogins {
    /// Makes `authenticator` count failed logins in the clustered cache.
    pub(super) fn share(caches: &ClusteredCache, authenticator: &Authenticator) -> Self {
        let shared: FailureCache = caches.entries(definition());
        let (logins, receiver) = mpsc::channel(MAX_QUEUED_LOGINS);
        tokio::spawn(write_batches(shared.clone(), receiver));
        authenticator.share_failures(Arc::new(SharedCounter {
            failures: shared.clone(),
            logins,
        }));
        Self {
            shared,
            authenticator: authenticator.clone(),
        }
    }

    /// Registers the RPC handler that clears this node's local counters.
    pub(super) fn register(&self, handlers: &Handlers) {
        let authenticator = self.authenticator.clone();
        handlers.register(move |_, ClearLoginFailures(address)| {
            authenticator.clear_failures(address);
            std::future::ready(Ok(()))
        });
    }

    /// Clears the cluster-wide counters for an IP address.
    pub async fn remove_shared(&self, address: IpAddr) -> Result<(), ProposeError> {
        for kind in LoginKind::ALL {
            self.shared.remove(&LoginSource::new(kind, address)).await?;
        }
        Ok(())
    }
}

fn definition() -> Definition {
    Definition {
        table: tables::FAILED_LOGINS,
        limits: SizeLimits {
            entries: Some(MAX_ENTRIES),
            bytes: None,
        },
        description: CacheDescription {
            lifetime: StaticText("until the failed logins expire"),
            // Administrators may clear this cache, which lifts lockouts and resets the counters.
            protected_reason: None,
            describe: |key, value| {
                CacheDescription::describe_decoded(key, value, |source: LoginSource, failures: SourceFailures| {
                    let LoginSource { kind, network } = source;
                    let accounts = counted(failures.account_count(), "account", "accounts");
                    (format!("{network} ({kind})"), format!("failed logins to {accounts}"))
                })
            },
        },
    }
}

impl SharedFailures for SharedCounter {
    fn failures(&self, source: LoginSource) -> SourceFailures {
        self.failures.get(&source).unwrap_or_default()
    }

    fn all(&self) -> Vec<(LoginSource, SourceFailures, Timestamp)> {
        let entries = self.failures.entries().into_iter();
        entries
            .map(|(source, cached)| (source, cached.value, cached.expires_at.unwrap_or(Timestamp::MAX)))
            .collect()
    }

    fn record(&self, login: LoginEvent) {
        if self.logins.try_send(login).is_err() {
            base::metrics::AUTH_LOGINS_NOT_SHARED.increment();
        }
    }
}

async fn write_batches(failures: FailureCache, mut receiver: mpsc::Receiver<LoginEvent>) {
    let mut logins = Vec::new();
    while receiver.recv_many(&mut logins, MAX_BATCH_SIZE).await > 0 {
        let mut by_source: HashMap<LoginSource, Vec<LoginEvent>> = HashMap::new();
        for login in logins.drain(..) {
            by_source.entry(login.source).or_default().push(login);
        }
        join_all(
            by_source
                .iter()
                .map(|(source, logins)| write(&failures, source, logins)),
        )
        .await;
    }
}

async fn write(failures: &FailureCache, source: &LoginSource, logins: &[LoginEvent]) {
    let change = |cached: Option<&CachedValue<SourceFailures>>| {
        let mut failures = cached.map_or_default(|cached| cached.value.clone());
        logins.iter().for_each(|login| failures.apply(login));
        // The window starts at the first failure; later failures do not extend it.
        let expires_at = cached
            .and_then(|cached| cached.expires_at)
            .or_else(|| logins.iter().map(|login| login.until).max());
        (!failures.is_empty()).then(|| (failures, expires_at.map_or(Ttl::Forever, Ttl::Until)))
    };
    if let Err(error) = failures.update(source, change).await {
        tracing::debug!(target: "auth", %error, "failed to replicate login failures to peers");
    }
}
