//! Cluster-wide counting of failed logins. With per-node counters alone, an attacker would get a fresh set of attempts
//! on every node.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use auth::{Authenticator, CountedLogin, LoginKind, LoginSource, SharedFailures, SourceFailures};
use base::rpc::Handlers;
use cluster::{
    CacheDescription, CachedValue, ClusteredCache, Definition, Entries, ProposeError, Ttl, state::Bound, tables,
};
use futures_util::future::join_all;
use i18n::{StaticText, counted};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

/// Maximum number of IP addresses tracked. Matches the limit on a standalone node.
const ENTRIES_MAX: u64 = 16_384;
/// Maximum number of logins waiting to be replicated. Any excess is only counted locally.
const QUEUE_MAX: usize = 4_096;
/// Maximum number of logins per batch. Logins from the same IP address are coalesced into one write.
const BATCH_MAX: usize = 512;

type FailureCache = Entries<LoginSource, SourceFailures>;

/// Reads failure counts from the local replica and queues new logins for replication.
struct SharedCounter {
    failures: FailureCache,
    logins: mpsc::Sender<CountedLogin>,
}

/// Handle for clearing failed login counters, both cluster-wide and node-local.
#[derive(Clone)]
pub struct FailedLogins {
    shared: FailureCache,
    authenticator: Authenticator,
}

/// RPC that clears a node's local failure counters for one IP address, or for all if `None`.
#[derive(Serialize, Deserialize)]
pub struct ForgetFailures(pub Option<IpAddr>);

base::rpc::requests! {
    "hearth.forget-failures": ForgetFailures => ();
}

impl FailedLogins {
    /// Makes `authenticator` count failed logins in the clustered cache.
    pub(super) fn share(caches: &ClusteredCache, authenticator: &Authenticator) -> Self {
        let shared: FailureCache = caches.entries(definition());
        let (logins, receiver) = mpsc::channel(QUEUE_MAX);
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
        handlers.register(move |_, ForgetFailures(address)| {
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
        bound: Bound {
            entries: Some(ENTRIES_MAX),
            bytes: None,
        },
        description: CacheDescription {
            lifetime: StaticText("until the failed logins expire"),
            // Administrators may clear this cache, which lifts lockouts and resets the counters.
            protected_reason: None,
            describe: |key, value| {
                CacheDescription::decoded(key, value, |source: LoginSource, failures: SourceFailures| {
                    let LoginSource { kind, network } = source;
                    let accounts = counted(failures.accounts(), "account", "accounts");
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

    fn record(&self, login: CountedLogin) {
        if self.logins.try_send(login).is_err() {
            base::metrics::AUTH_LOGINS_NOT_SHARED.increment();
        }
    }
}

async fn write_batches(failures: FailureCache, mut receiver: mpsc::Receiver<CountedLogin>) {
    let mut logins = Vec::new();
    while receiver.recv_many(&mut logins, BATCH_MAX).await > 0 {
        let mut by_source: HashMap<LoginSource, Vec<CountedLogin>> = HashMap::new();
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

async fn write(failures: &FailureCache, source: &LoginSource, logins: &[CountedLogin]) {
    let change = |cached: Option<&CachedValue<SourceFailures>>| {
        let mut failures = cached.map(|cached| cached.value.clone()).unwrap_or_default();
        logins.iter().for_each(|login| failures.count(login));
        // The window starts at the first failure; later failures do not extend it.
        let until = cached
            .and_then(|cached| cached.expires_at)
            .or_else(|| logins.iter().map(|login| login.until).max());
        (!failures.is_empty()).then(|| (failures, until.map_or(Ttl::Forever, Ttl::Until)))
    };
    if let Err(error) = failures.update(source, change).await {
        tracing::debug!(target: "auth", %error, "failed to replicate login failures to peers");
    }
}
