//! The operating system facilities that a server depends on, which tests and simulations can replace.

use std::{cell::Cell, marker::PhantomData, sync::Arc};

use auth::{Authenticator, Random, SystemRandom, TokenPepper};
use storage::{
    Clock, Options, Storage, StorageError, SystemClock,
    virtual_database::{self, VirtualDatabase},
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::Instant,
};
use transport::VirtualNetwork;

thread_local! {
    static IS_INSTALLED: Cell<bool> = const { Cell::new(false) };
}

/// The clock, randomness, network and runtime of a server. Timers, and all tasks outside the cluster engine, use the
/// caller's tokio runtime.
///
/// Some code reads the clock, randomness or network without going through this struct. To replace them for the whole
/// server, call [`Platform::install_on_this_thread`].
#[derive(Clone)]
pub struct Platform {
    /// Wall clock returned by [`Storage::clock`]. Used for message IDs, stored timestamps, expiry and logins.
    pub clock: Arc<dyn Clock>,
    /// Source of IDs, jitter, nonces, salts and tokens.
    pub random: Arc<dyn Random>,
    /// Replaces TCP for listeners, s2s and cluster links once the platform is installed.
    pub network: Option<Arc<dyn VirtualNetwork>>,
    /// Replaces the connections to PostgreSQL or MySQL once the platform is installed.
    pub database: Option<Arc<dyn VirtualDatabase>>,
    /// Runtime for the cluster engine. If `None`, the engine gets dedicated threads so that load cannot delay lease
    /// renewals. An installed platform always uses the caller's runtime.
    pub cluster_runtime: Option<Handle>,
}

impl Platform {
    /// Returns a platform that uses the operating system's clock, randomness, network and threads.
    #[must_use]
    pub fn system() -> Self {
        Self {
            clock: Arc::new(SystemClock),
            random: Arc::new(SystemRandom),
            network: None,
            database: None,
            cluster_runtime: None,
        }
    }

    /// Makes all code on this thread use this platform instead of the operating system, until the guard is dropped.
    /// Cluster leases are then timed by tokio's clock.
    ///
    /// This is meant only for tests and simulations. Install the platform before starting a server, and keep the guard
    /// until the server has stopped.
    ///
    /// # Panics
    /// Panics if this thread already has a platform, or if it belongs to a multi-threaded runtime, where tasks could
    /// run on threads that lack the platform.
    #[must_use]
    pub fn install_on_this_thread(&self) -> PlatformGuard {
        if let Ok(runtime) = Handle::try_current() {
            assert_single_thread(&runtime);
        }
        let was_installed = IS_INSTALLED.replace(true);
        assert!(!was_installed, "this thread already has a platform");

        storage::substitute_clock(Some(Arc::clone(&self.clock)));
        cluster::substitute_lease_clock(Some(Instant::now()));
        let random = Arc::clone(&self.random);
        base::random::substitute_random(Some(Box::new(move |buffer: &mut [u8]| random.fill(buffer))));
        transport::substitute_network(self.network.clone());
        virtual_database::substitute_database(self.database.clone());
        base::blocking::substitute_thread_pool(true);
        PlatformGuard(PhantomData)
    }

    /// Returns whether the server runs on a simulated machine, and so must not inspect or listen on the real one.
    #[must_use]
    pub fn is_simulated(&self) -> bool {
        self.network.is_some()
    }

    /// Selects the runtime for the cluster engine.
    ///
    /// If a platform is installed, the engine must run on this thread. The substituted clock is thread-local, and the
    /// engine, which renews the node's lease, must see the same time as the fence, which checks that lease.
    pub(crate) fn engine_runtime(&self) -> Option<Handle> {
        if !IS_INSTALLED.get() {
            assert!(self.network.is_none(), "a virtual network needs an installed platform");
            return self.cluster_runtime.clone();
        }
        let runtime = Handle::current();
        assert_single_thread(&runtime);
        Some(runtime)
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

    /// Creates the authenticator. Login tokens are disabled if `token_pepper` is `None`.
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

fn assert_single_thread(runtime: &Handle) {
    assert_eq!(
        runtime.runtime_flavor(),
        RuntimeFlavor::CurrentThread,
        "an installed platform needs a current-thread runtime"
    );
}

/// Uninstalls a [`Platform`] when dropped. Not `Send`, because the installation is thread-local.
pub struct PlatformGuard(PhantomData<*const ()>);

impl Drop for PlatformGuard {
    fn drop(&mut self) {
        storage::substitute_clock(None);
        cluster::substitute_lease_clock(None);
        base::random::substitute_random(None);
        transport::substitute_network(None);
        virtual_database::substitute_database(None);
        base::blocking::substitute_thread_pool(false);
        IS_INSTALLED.set(false);
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests may panic")]

    use std::net::Ipv4Addr;

    use base::settings::CurrentProperties;
    use cluster::link::LinkSettings;
    use jiff::Timestamp;
    use protocol::{ns, xep::datetime};
    use testkit::{server::HOST, virtual_network::LocalNetwork};
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

    use super::*;
    use crate::{PendingNode, Server, ServerParts};

    const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

    struct FixedSource;

    impl Clock for FixedSource {
        fn now(&self) -> Timestamp {
            NOW
        }
    }

    impl Random for FixedSource {
        fn fill(&self, buffer: &mut [u8]) {
            buffer.fill(7);
        }
    }

    #[tokio::test]
    async fn node_starts_and_stops_on_substituted_platform() {
        let platform = Platform {
            clock: Arc::new(FixedSource),
            random: Arc::new(FixedSource),
            network: None,
            database: None,
            cluster_runtime: Some(Handle::current()),
        };
        let storage = platform.open_storage(&Options::new("sqlite::memory:")).await.unwrap();
        let hosts = storage.hosts().seed(&["localhost"]).await.unwrap();
        let authenticator = platform
            .authenticator(&storage, auth::Settings::default(), None)
            .await
            .unwrap();
        let server = Server::assemble(storage.clone(), hosts, authenticator, ServerParts::default())
            .await
            .unwrap();
        let options = cluster::Options {
            node_key: "key".to_owned(),
            name: "node".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            links: LinkSettings::default(),
            local_address: Ipv4Addr::LOCALHOST.into(),
            advertise: None,
            secret: None,
        };
        let pending = PendingNode::new(&server, &CurrentProperties::default());
        let node = pending.start(&platform, options).await.unwrap();
        node.spawn_routing_tasks();

        assert!(node.cluster.fence().is_open());
        assert_eq!(server.router.storage().clock().now(), NOW);
        let secret = storage.secrets().get_or_create("auth.tokens", Vec::new).await.unwrap();
        assert_eq!(secret, [7; 32]);

        node.stop(std::future::pending()).await.unwrap();
        assert!(node.background.tasks.is_empty());
    }

    #[tokio::test]
    async fn clients_see_installed_clock() {
        let server = testkit::server::Server::start().await;
        let mut romeo = server.user("romeo").await;
        let platform = Platform {
            clock: Arc::new(FixedSource),
            ..Platform::system()
        };
        let guard = platform.install_on_this_thread();

        let response = romeo.send_iq("get", Some(HOST), "<time xmlns='urn:xmpp:time'/>").await;
        let utc = response.find("time", ns::TIME).unwrap().find("utc", ns::TIME).unwrap();
        assert_eq!(datetime::parse(&utc.own_text()), Some(NOW));

        drop(guard);
        assert_ne!(SystemClock.now(), NOW);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    #[should_panic(expected = "needs a current-thread runtime")]
    async fn install_panics_on_multi_thread_runtime() {
        let _guard = Platform::system().install_on_this_thread();
    }

    #[tokio::test]
    async fn stream_ids_use_installed_randomness() {
        let server = testkit::server::Server::start().await;
        let platform = Platform {
            random: Arc::new(FixedSource),
            ..Platform::system()
        };
        let guard = platform.install_on_this_thread();

        let socket = tokio::net::TcpStream::connect(server.starttls).await.unwrap();
        let header = open_stream(socket).await;
        assert!(header.contains("BwcHBwcHBwcHBwcHBwcHBw"), "{header}");
        let on_other_thread = std::thread::spawn(base::random::bytes::<16>).join().unwrap();
        assert_ne!(on_other_thread, [7; 16]);

        drop(guard);
        assert_ne!(base::random::bytes::<16>(), [7; 16]);
    }

    #[tokio::test]
    async fn clients_connect_through_installed_network() {
        let network: Arc<dyn VirtualNetwork> = Arc::new(LocalNetwork::default());
        let platform = Platform {
            network: Some(Arc::clone(&network)),
            ..Platform::system()
        };
        let guard = platform.install_on_this_thread();
        let server = testkit::server::Server::start().await;

        let socket = network.connect(server.starttls).await.unwrap();
        assert!(open_stream(socket).await.contains(HOST));

        drop(guard);
        assert!(transport::installed_network().is_none());
    }

    /// Opens a client stream, and returns the server's response up to its features.
    async fn open_stream(mut socket: impl AsyncRead + AsyncWrite + Unpin) -> String {
        let namespaces = "xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'";
        let header = format!("<stream:stream {namespaces} to='{HOST}' version='1.0'>");
        socket.write_all(header.as_bytes()).await.unwrap();

        let mut response = String::new();
        while !response.ends_with("features") {
            response.push(char::from(socket.read_u8().await.unwrap()));
        }
        response
    }
}
