//! Failed logins, shared by all servers of the cluster. Without that, an attacker would have as many attempts on each
//! server.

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

/// Maximum number of addresses, the same as on a standalone server.
const ENTRIES_MAX: u64 = 16_384;
/// Maximum number of queued logins. When the queue is full, only this server counts them.
const QUEUE_MAX: usize = 4_096;
/// Maximum number of logins written in one batch. Those from the same address are combined.
const BATCH_MAX: usize = 512;

type FailureCache = Entries<LoginSource, SourceFailures>;

/// Failed logins of all servers, as this one knows them.
struct SharedCounter {
    failures: FailureCache,
    logins: mpsc::Sender<CountedLogin>,
}

/// Removes failed logins: those that all servers share, and those that each server keeps in its own memory.
#[derive(Clone)]
pub struct FailedLogins {
    shared: FailureCache,
    authenticator: Authenticator,
}

/// Forgets the failed logins that a node itself has counted: from one address, or all.
#[derive(Serialize, Deserialize)]
pub struct ForgetFailures(pub Option<IpAddr>);

base::rpc::requests! {
    "hearth.forget-failures": ForgetFailures => ();
}

impl FailedLogins {
    /// From now on, counts failed logins in the clustered cache.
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

    /// Registers the handler that forgets the failures in this server's memory.
    pub(super) fn register(&self, handlers: &Handlers) {
        let authenticator = self.authenticator.clone();
        handlers.register(move |_, ForgetFailures(address)| {
            authenticator.forget_failures(address);
            std::future::ready(Ok(()))
        });
    }

    /// Removes the shared failures from an address.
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
            lifetime: StaticText("until the failed logins no longer count"),
            // Clearing is allowed: it unlocks blocked addresses and starts counting from zero.
            kept: None,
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
            .map(|(source, cached)| (source, cached.value, cached.until.unwrap_or(Timestamp::MAX)))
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
    let change = |held: Option<&CachedValue<SourceFailures>>| {
        let mut failures = held.map(|held| held.value.clone()).unwrap_or_default();
        logins.iter().for_each(|login| failures.count(login));
        // The time window starts with the first failure; later ones do not extend it.
        let until = held
            .and_then(|held| held.until)
            .or_else(|| logins.iter().map(|login| login.until).max());
        (!failures.is_empty()).then(|| (failures, until.map_or(Ttl::ForEver, Ttl::Until)))
    };
    if let Err(error) = failures.update(source, change).await {
        tracing::debug!(target: "auth", %error, "could not share failed logins with other nodes");
    }
}
