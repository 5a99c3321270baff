//! SOCKS5 Bytestreams (XEP-0065): a proxy for files between clients that cannot connect to each other.
//!
//! | topic | module |
//! |---|---|
//! | requests of clients, at `proxy.` and the domain of a host | `service` |
//! | beginning of a connection (RFC 1928) | `socks` |
//! | connections that wait until the sender of the file joins them | `waiting` |
//! | passing on the file | `relay` |
//!
//! Both clients connect to the server that the sender of the file uses. So no other server of a cluster is involved.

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
use transport::{Accepted, Listener};

pub use settings::Settings;

use waiting::{Client, WaitingClients};

/// Limits that this module enforces.
pub const LIMITS: &[&base::limits::Limit] = &[];

/// XEPs about the proxy.
pub const XEPS: &[Xep] = &[Xep(65, "1.8.2")];

/// Timeout for a client to say what it connects to.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the sender of the file to join two connections.
const WAITING_MAX: Duration = Duration::from_secs(120);

/// The proxy.
pub struct Proxy {
    settings: ArcSwap<Settings>,
    /// Port that clients connect to.
    port: u16,
    waiting: WaitingClients,
    stop: CancellationToken,
}

impl Proxy {
    /// Subdomain of the service, below the domain of its host.
    pub const PREFIX: &'static str = "proxy.";

    /// Creates the proxy. It closes all connections when `stop` is cancelled.
    #[must_use]
    pub fn new(settings: Settings, port: u16, stop: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            settings: ArcSwap::from_pointee(settings),
            port,
            waiting: WaitingClients::default(),
            stop,
        })
    }

    /// Changes the settings. Files that are being sent keep the former settings.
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

/// Holds the connection of a client until it is joined with another one.
async fn serve_client(proxy: Arc<Proxy>, accepted: Accepted) {
    let Accepted { mut socket, permit, .. } = accepted;
    let Ok(Ok(destination)) = timeout(HANDSHAKE_TIMEOUT, socks::accept(&mut socket)).await else {
        return;
    };
    if let Some(id) = proxy.waiting.add(&destination, Client { socket, permit }) {
        sleep(WAITING_MAX).await;
        proxy.waiting.remove(&destination, id);
    }
}
