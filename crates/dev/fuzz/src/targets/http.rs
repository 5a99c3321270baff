//! The HTTP fixture shared by the `bosh` and `websocket` targets.
//!
//! The fuzzed client can log in as `romeo@localhost`, or anonymously on `example.net`. `juliet@localhost` is online and
//! echoes every chat message. Both targets support these steps:
//!
//! | Step | Action |
//! |---|---|
//! | `header LINE` | Adds a header to subsequent requests. The server trusts forwarding headers from this client. |
//! | `balancer BYTES` | Prefixes subsequent connections with this PROXY header, as a load balancer would. |
//! | `wait SECONDS` | Advances the clock. |
//!
//! Invariant: Juliet receives stanzas only from Romeo and from anonymous users.

use std::{net::SocketAddr, sync::Arc};

use arc_swap::ArcSwap;
use assembly::{C2sConfig, ServerParts};
use http_server::{Bosh, ClientHttpState, ClientListener, DirectTlsPorts, HttpSettings};
use protocol::{Kind, MessageType};
use testkit::test_router::jid;
use tokio_util::sync::CancellationToken;
use transport::{ConnectionLimiter, ConnectionLimits, ListenerSettings, Network};

use crate::{
    runtime::{self, SimulatedClock, settle},
    server::{self, Client, Server},
    socket::{self, Socket},
};

/// A server with an HTTP listener.
pub(super) struct HttpFixture {
    _server: Server,
    pages: ClientHttpState,
    address: SocketAddr,
    juliet: Client,
    headers: Vec<u8>,
    proxy_header: Vec<u8>,
    /// Whether Juliet has received a message.
    pub(super) has_delivered: bool,
}

impl HttpFixture {
    pub(super) async fn start(time: &SimulatedClock) -> Self {
        let streams = ServerParts {
            clients: Some(C2sConfig {
                tls: server::tls().1,
                settings: Arc::default(),
            }),
            ..ServerParts::default()
        };
        let server = Server::with_streams(time.open_database().await, streams).await;
        server.account(&jid("romeo@localhost")).await;
        let clients = Arc::clone(server.assembled.clients());
        let pages = ClientHttpState {
            bosh: Bosh::new(clients.clone(), ConnectionLimiter::new(ConnectionLimits::default())),
            clients,
            settings: Arc::new(ArcSwap::from_pointee(HttpSettings {
                proxies: Network::loopback(),
                ..HttpSettings::default()
            })),
            direct_tls: DirectTlsPorts::default(),
            extra_routes: Default::default(),
            browser_routes: Default::default(),
        };
        Self {
            address: listen(&pages, ListenerSettings::default()),
            pages,
            juliet: server.online("juliet@localhost/balcony").await,
            headers: Vec::new(),
            proxy_header: Vec::new(),
            has_delivered: false,
            _server: server,
        }
    }

    /// Executes one of the shared steps, ignoring unknown commands.
    pub(super) async fn step(&mut self, command: &str, argument: &[u8]) {
        match command {
            "header" => self.headers.extend([argument, b"\r\n"].concat()),
            "balancer" if self.proxy_header.is_empty() => {
                let settings = ListenerSettings {
                    balancers: Network::loopback(),
                    ..ListenerSettings::default()
                };
                (self.address, self.proxy_header) = (listen(&self.pages, settings), argument.to_vec());
            }
            "wait" => runtime::wait(argument).await,
            _ => {}
        }
    }

    pub(super) fn connect(&self) -> Socket {
        let mut socket = Socket::connect(self.address);
        socket.send(&self.proxy_header);
        socket
    }

    /// Sends a request on a new connection. `head` holds the request line and any request-specific headers.
    pub(super) fn request(&self, head: &str, body: &[u8]) -> Socket {
        let mut socket = self.connect();
        socket.send(&[head.as_bytes(), b"Host: localhost\r\n", &self.headers, b"\r\n", body].concat());
        socket
    }

    /// Lets the server settle, then checks and echoes the stanzas that Juliet received.
    pub(super) async fn settle(&mut self) {
        settle().await;
        for mut stanza in self.juliet.receive() {
            let from = stanza.from.take().expect("stanza has no sender");
            let is_expected = from.bare_str() == "romeo@localhost" || from.domain() != "localhost";
            assert!(
                is_expected,
                "Juliet received a stanza from unexpected sender {from}: {}",
                stanza.to_xml()
            );
            if stanza.kind == Kind::Message(MessageType::Chat) {
                self.has_delivered = true;
                self.juliet.send(stanza.to(from)).await;
            }
        }
    }
}

fn listen(pages: &ClientHttpState, settings: ListenerSettings) -> SocketAddr {
    let listener = socket::listener(settings);
    let address = listener.local_addr();
    let listener = ClientListener { listener, tls: None };
    tokio::spawn(http_server::serve_clients(
        listener,
        pages.clone(),
        CancellationToken::new(),
    ));
    address
}
