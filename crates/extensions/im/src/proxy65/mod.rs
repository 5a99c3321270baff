//! XEP-0065: SOCKS5 Bytestreams. Proxies file transfers between clients that cannot connect to each other directly.
//!
//! 1. The sender gets the proxy's network address from `proxy.<host>` (see the `service` module).
//! 2. Both clients connect and complete a SOCKS5 handshake, as defined in RFC 1928 (see `socks`).
//! 3. Their connections are parked until the sender activates the bytestream (see `waiting`).
//! 4. The proxy copies data between the two connections (see `relay`).
//!
//! Both clients connect to the sender's node, so a transfer never involves the rest of the cluster.

mod relay;
mod service;
mod settings;
mod socks;
mod waiting;

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use protocol::xep::Xep;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use transport::{AcceptedConnection, Listener};

pub use settings::Settings;

use waiting::{Client, WaitingClients};

/// Limits that this module enforces.
pub const LIMITS: &[&base::limits::Limit] = &[];

/// XEPs that this module implements.
pub const XEPS: &[Xep] = &[Xep(65, "1.8.2")];

/// Time allowed for a client to complete the SOCKS5 handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time a connection waits for the sender to activate the bytestream.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The file transfer proxy, which acts as both a SOCKS5 server and an XMPP service.
pub struct Proxy {
    settings: ArcSwap<Settings>,
    /// Port that clients connect to.
    port: u16,
    waiting: WaitingClients,
    stop: CancellationToken,
}

impl Proxy {
    /// Prefix added to a host's domain to form the service's domain.
    pub const PREFIX: &'static str = "proxy.";

    /// Creates a proxy that closes all of its connections when `stop` is canceled.
    #[must_use]
    pub fn new(settings: Settings, port: u16, stop: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            settings: ArcSwap::from_pointee(settings),
            port,
            waiting: WaitingClients::default(),
            stop,
        })
    }

    /// Replaces the settings. Transfers in progress are unaffected.
    pub fn configure(&self, settings: Settings) {
        self.settings.store(Arc::new(settings));
    }

    /// Accepts clients until the proxy stops.
    pub async fn serve(self: &Arc<Self>, listener: Listener) {
        let proxy = Arc::clone(self);
        let accept = move |accepted| {
            let client = serve_client(Arc::clone(&proxy), accepted);
            tokio::spawn(proxy.stop.clone().run_until_cancelled_owned(client));
        };
        listener.serve(self.stop.clone(), accept).await;
    }
}

/// Performs the handshake, then parks the connection until it is activated or times out.
async fn serve_client(proxy: Arc<Proxy>, accepted: AcceptedConnection) {
    let AcceptedConnection { mut socket, permit, .. } = accepted;
    let Ok(Ok(destination)) = timeout(HANDSHAKE_TIMEOUT, socks::accept(&mut socket)).await else {
        return;
    };
    if let Some(id) = proxy.waiting.add(&destination, Client { socket, permit }) {
        sleep(ACTIVATION_TIMEOUT).await;
        proxy.waiting.remove(&destination, id);
    }
}
