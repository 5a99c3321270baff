//! Clients over HTTP: WebSocket (RFC 7395) and BOSH (XEP-0206).

mod bosh;
mod chunked;
mod discovery;
mod frames;
mod plaintext;
mod proxy;

use std::{net::SocketAddr, sync::Arc};

use arc_swap::ArcSwap;
use http_server::{Bosh, ClientHttpState, ClientListener, DirectTlsPorts, HttpSettings};
use protocol::{Jid, ns};
use testkit::{
    client::{Client, authenticate},
    server::{HOST, PASSWORD, Server, Setup},
    sm_client::{SmClient, bodies, condition},
    web_client,
    wire::{Wire, WireEvent},
};
use tokio_util::sync::CancellationToken;
use transport::{ConnectionLimiter, ConnectionLimits, Listener, ListenerSettings, TlsServer};

/// Starts a plaintext HTTP listener for WebSocket and BOSH clients.
pub(crate) fn listen(server: &Server, settings: HttpSettings) -> (SocketAddr, Arc<Bosh>) {
    listen_with(server, settings, None)
}

fn listen_with(server: &Server, settings: HttpSettings, tls: Option<TlsServer>) -> (SocketAddr, Arc<Bosh>) {
    listen_with_limits(server, settings, tls, ConnectionLimits::default())
}

pub(crate) fn listen_with_limits(
    server: &Server,
    settings: HttpSettings,
    tls: Option<TlsServer>,
    limits: ConnectionLimits,
) -> (SocketAddr, Arc<Bosh>) {
    let limiter = ConnectionLimiter::new(limits);
    let address = (std::net::Ipv4Addr::LOCALHOST, 0).into();
    let listener = Listener::bind(address, ListenerSettings::default(), limiter.clone()).expect("a free port");
    let address = listener.local_addr();
    let bosh = Bosh::new(server.clients.clone(), limiter);
    let pages = ClientHttpState {
        clients: server.clients.clone(),
        bosh: bosh.clone(),
        settings: Arc::new(ArcSwap::from_pointee(settings)),
        direct_tls: DirectTlsPorts::default(),
        extra_routes: Default::default(),
        browser_routes: Default::default(),
    };
    let listener = ClientListener { listener, tls };
    tokio::spawn(http_server::serve_clients(listener, pages, CancellationToken::new()));
    (address, bosh)
}

#[derive(Debug, Clone, Copy)]
enum Transport {
    WebSocket,
    Bosh,
}

const TRANSPORTS: [Transport; 2] = [Transport::WebSocket, Transport::Bosh];

impl Transport {
    async fn connect(self, address: SocketAddr) -> Wire {
        match self {
            Self::WebSocket => web_client::websocket(address).await,
            Self::Bosh => web_client::bosh(&[address]),
        }
    }
}

/// Logs in on a new connection and binds a resource.
pub(crate) async fn log_in(mut wire: Wire, account: &Jid) -> Client {
    wire.open(HOST).await;
    let unbound = authenticate(wire, account, PASSWORD).await;
    let unbound = unbound.expect("login should succeed");
    unbound.bind("balcony").await.expect("bind should succeed")
}

#[tokio::test]
async fn web_clients_log_in_chat_and_resume() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let mut romeo = SmClient::user(&server, "romeo").await;
    for transport in TRANSPORTS {
        let account = server.account("juliet").await;
        let mut juliet = log_in(transport.connect(address).await, &account).await;
        juliet.send_initial_presence().await;
        let mut juliet = SmClient::enable(juliet).await;
        juliet.send_numbered(&romeo.jid, [1, 2, 3]).await;
        juliet.settle().await;
        assert_eq!(romeo.bodies(3).await, [1, 2, 3], "{transport:?}");
        romeo.send_numbered(&juliet.jid, 4..=50).await;
        assert_eq!(juliet.bodies(47).await, (4..=50).collect::<Vec<_>>(), "{transport:?}");
        juliet.acknowledge().await;

        let lost = juliet.drop_connection();
        romeo.send_numbered(&lost.jid, [51, 52]).await;
        romeo.settle().await;
        let mut wire = transport.connect(address).await;
        wire.open(HOST).await;
        let unbound = authenticate(wire, &account, PASSWORD).await;
        let mut wire = unbound.expect("login should succeed").wire;
        let reply = lost.request_resume_on(&mut wire).await;
        assert!(
            reply.is("resumed", ns::STREAM_MANAGEMENT),
            "{transport:?}: {}",
            reply.to_xml()
        );
        let mut juliet = lost.into_client(wire);
        assert_eq!(bodies(&juliet.receive_all().await), [51, 52], "{transport:?}");
    }
}

#[tokio::test]
async fn oversized_stanza_is_rejected_without_closing_stream() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let mut romeo = SmClient::user(&server, "romeo").await;
    let long = "x".repeat(server.clients.settings().limits.stanza_bytes);
    for transport in TRANSPORTS {
        let account = server.account("juliet").await;
        let mut juliet = SmClient::enable(log_in(transport.connect(address).await, &account).await).await;
        let message = format!("<message to='{}' id='long'><body>{long}</body></message>", romeo.jid);
        juliet.send(&message).await;
        juliet.send_numbered(&romeo.jid, [1]).await;
        let rejection = juliet.stanza().await;
        let header = (rejection.get("id"), rejection.get("type"));
        assert_eq!(header, (Some("long"), Some("error")), "{transport:?}");
        assert_eq!(romeo.bodies(1).await, [1], "{transport:?}");
    }
}

#[tokio::test]
async fn web_clients_are_notified_of_shutdown() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let mut clients = Vec::new();
    for transport in TRANSPORTS {
        let account = server.account("juliet").await;
        clients.push(log_in(transport.connect(address).await, &account).await);
    }
    let stopping = async {
        for mut client in clients {
            let error = client.wait_for_close().await.expect("a stream error");
            assert!(
                error.find("system-shutdown", ns::STREAM_ERRORS).is_some(),
                "{}",
                error.to_xml()
            );
        }
    };
    tokio::join!(server.stop(), stopping);
}

#[tokio::test]
async fn oldest_pending_login_is_evicted_across_transports() {
    let mut setup = Setup::default();
    setup.c2s.max_pending_logins = 3;
    let server = Server::start_with(setup).await;
    let (address, _) = listen(&server, HttpSettings::default());
    let mut websocket = Transport::WebSocket.connect(address).await;
    websocket.open(HOST).await;
    let mut tcp = Wire::plain(server.starttls).await.expect("the server listens");
    tcp.open(HOST).await;
    let mut bosh = Transport::Bosh.connect(address).await;
    bosh.open(HOST).await;

    let mut newer = Vec::new();
    for oldest in [&mut websocket, &mut tcp] {
        let mut new = Transport::Bosh.connect(address).await;
        new.open(HOST).await;
        newer.push(new);
        assert_eq!(condition(&oldest.element().await), "resource-constraint");
    }
    // This login takes the BOSH session's slot.
    server.user("juliet").await;
    while !matches!(bosh.next().await, WireEvent::Close | WireEvent::Disconnected) {}
}
