//! What a server takes from its environment.

use std::sync::Arc;

use auth::{Authenticator, Random, SystemRandom, TokenPepper};
use storage::{Clock, Options, Storage, StorageError, SystemClock};
use tokio::runtime::Handle;

/// The clock, randomness and runtime of a server. Timers, and all tasks outside the cluster engine, use the caller's
/// tokio runtime.
#[derive(Clone)]
pub struct Platform {
    /// Wall clock behind [`Storage::clock`]: message IDs, stored times, expiry and logins.
    pub clock: Arc<dyn Clock>,
    /// Source of authentication nonces, salts and tokens.
    pub random: Arc<dyn Random>,
    /// Runtime of the cluster engine. With `None`, it gets dedicated threads, so that load cannot delay its leases.
    pub cluster_runtime: Option<Handle>,
}

impl Platform {
    /// The operating system's clock, randomness and threads.
    #[must_use]
    pub fn system() -> Self {
        Self {
            clock: Arc::new(SystemClock),
            random: Arc::new(SystemRandom),
            cluster_runtime: None,
        }
    }

    /// Opens the database with this platform's clock.
    ///
    /// # Errors
    /// See [`Storage::open`].
    pub async fn open_storage(&self, options: &Options) -> Result<Storage, StorageError> {
        let options = Options {
            clock: Arc::clone(&self.clock),
            ..options.clone()
        };
        Storage::open(&options).await
    }

    /// Creates the authenticator. Without a pepper, there are no login tokens.
    ///
    /// # Errors
    /// If the database is unavailable.
    pub async fn authenticator(
        &self,
        storage: &Storage,
        settings: auth::Settings,
        token_pepper: Option<Arc<dyn TokenPepper>>,
    ) -> Result<Authenticator, StorageError> {
        let clock = storage.clock().clone();
        Authenticator::new(storage.clone(), settings, token_pepper, clock, Arc::clone(&self.random)).await
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "a failed step ends the test")]

    use std::net::Ipv4Addr;

    use cluster::link::LinkSettings;
    use jiff::Timestamp;
    use setting::Current;

    use super::*;
    use crate::{Parts, PendingNode, Server};

    const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

    struct Fixed;

    impl Clock for Fixed {
        fn now(&self) -> Timestamp {
            NOW
        }
    }

    impl Random for Fixed {
        fn fill(&self, buffer: &mut [u8]) {
            buffer.fill(7);
        }
    }

    #[tokio::test]
    async fn node_starts_and_stops_on_a_substituted_platform() {
        let platform = Platform {
            clock: Arc::new(Fixed),
            random: Arc::new(Fixed),
            cluster_runtime: Some(Handle::current()),
        };
        let storage = platform.open_storage(&Options::new("sqlite::memory:")).await.unwrap();
        let hosts = storage.hosts().seed(&["localhost"]).await.unwrap();
        let authenticator = platform
            .authenticator(&storage, auth::Settings::default(), None)
            .await
            .unwrap();
        let server = Server::assemble(storage.clone(), hosts, authenticator, Parts::default())
            .await
            .unwrap();
        let options = cluster::Options {
            server_key: "key".to_owned(),
            name: "node".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            links: LinkSettings::default(),
            local_address: Ipv4Addr::LOCALHOST.into(),
            advertise: None,
            secret: None,
        };
        let pending = PendingNode::new(&server, &Current::default());
        let node = pending.start(&platform, options).await.unwrap();
        node.spawn_routing_tasks();

        assert!(node.cluster.fence().is_open());
        assert_eq!(server.router.storage().clock().now(), NOW);
        let secret = storage.secrets().get_or_create("auth.tokens", Vec::new).await.unwrap();
        assert_eq!(secret, [7; 32]);

        node.stop(std::future::pending()).await.unwrap();
        assert!(node.background.tasks.is_empty());
    }
}
