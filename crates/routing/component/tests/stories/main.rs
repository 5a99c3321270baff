//! Component stories. Components use real TCP connections, while clients are in-process sessions.
#![allow(clippy::unwrap_used, missing_docs)]

mod bursts;
mod disconnect;
mod privileges;

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use cluster::ClusteredCache;
use component::{LiveSettings, Server, Settings};
use protocol::{
    Condition, Stanza, StanzaError, StreamCondition, StreamError, ns,
    stream::{Frame, Limits},
    xep::component::handshake,
};
use stream::{Connection, SocketConnection};
use testkit::{
    test_rooms::{RoomHarness, join},
    test_router::{Client, Harness},
};
use tokio::{net::TcpStream, time::timeout};
use transport::{ConnectionLimiter, ConnectionLimits, Io, Listener, ListenerSettings};

const GATEWAY: &str = "gateway.localhost";
const SECRET: &str = "swordfish";
/// Per-step timeout, generous enough for a loaded machine.
const DEADLINE: Duration = Duration::from_secs(20);

struct TestServer {
    harness: Harness,
    server: Arc<Server>,
    settings: LiveSettings,
    address: SocketAddr,
}

/// A component driven by the test.
struct Gateway(Box<dyn Connection>);

impl TestServer {
    async fn start() -> Self {
        Self::with_harness(Harness::open().await)
    }

    fn with_harness(harness: Harness) -> Self {
        Self::with_shared_settings(harness, LiveSettings::default())
    }

    /// Starts the server with a settings handle that the caller can share with a feature.
    fn with_shared_settings(harness: Harness, live: LiveSettings) -> Self {
        let settings = Settings {
            components: vec![format!("{GATEWAY}={SECRET}").parse().unwrap()],
            ping_timeout: Duration::from_secs(1),
            ..Settings::default()
        };
        live.store(Arc::new(settings));
        let settings = live;
        let server = Server::new(
            &harness.router,
            harness.authenticator.clone(),
            &ClusteredCache::new(),
            settings.clone(),
        );
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let free_port = (Ipv4Addr::LOCALHOST, 0).into();
        let listener = Listener::bind(free_port, ListenerSettings::default(), limiter).unwrap();
        let address = listener.local_addr();
        let accepting = server.clone();
        tokio::spawn(async move { accepting.serve(listener).await });
        Self {
            harness,
            server,
            settings,
            address,
        }
    }

    /// Connects as the component for `domain`. Returns the stream error condition if the handshake is rejected.
    async fn connect(&self, domain: &str, secret: &str) -> Result<Gateway, StreamCondition> {
        let socket = TcpStream::connect(self.address).await.unwrap();
        let connection = SocketConnection::new(Io::from(socket), ns::COMPONENT, Limits::server());
        let mut gateway = Gateway(Box::new(connection));
        gateway
            .send(&format!(
                "<stream:stream xmlns='jabber:component:accept' xmlns:stream='http://etherx.jabber.org/streams' \
                 to='{domain}'>"
            ))
            .await;
        let Frame::Open(header) = gateway.next().await else {
            panic!("expected a stream header");
        };
        let handshake = handshake(&header.id.unwrap_or_default(), secret);
        gateway.send(&format!("<handshake>{handshake}</handshake>")).await;
        match gateway.next().await {
            Frame::Element(element) if element.name == "handshake" => Ok(gateway),
            Frame::Element(element) if element.is("error", ns::STREAM) => Err(StreamError::parse(&element).condition),
            other => panic!("unexpected response: {other:?}"),
        }
    }

    async fn connected(&self) -> (Gateway, Client) {
        let gateway = self.connect(GATEWAY, SECRET).await.unwrap();
        (gateway, self.harness.online("juliet@localhost/balcony").await)
    }
}

impl Gateway {
    async fn send(&mut self, xml: &str) {
        self.0.write_xml(xml.as_bytes());
        // The server may already have closed the connection, but its earlier output is still readable.
        let _ = self.0.flush().await;
    }

    async fn next(&mut self) -> Frame {
        let frame = timeout(DEADLINE, self.0.next_frame()).await;
        frame.expect("timed out waiting for a frame").unwrap()
    }

    async fn stanza(&mut self) -> Stanza {
        match self.next().await {
            Frame::Stanza(stanza) => stanza,
            other => panic!("expected a stanza, got {other:?}"),
        }
    }

    async fn stream_error(&mut self) -> StreamCondition {
        loop {
            if let Frame::Element(element) = self.next().await
                && element.is("error", ns::STREAM)
            {
                return StreamError::parse(&element).condition;
            }
        }
    }
}

#[tokio::test]
async fn component_and_user_exchange_stanzas() {
    let server = TestServer::start().await;
    let (mut gateway, mut juliet) = server.connected().await;
    juliet
        .sends("<message to='romeo@gateway.localhost' type='chat' id='a'><body>Art thou not Romeo?</body></message>")
        .await;
    let message = gateway.stanza().await;
    assert_eq!(message.from.as_ref().unwrap().as_str(), "juliet@localhost/balcony");
    assert!(
        message.to_xml().contains("<body>Art thou not Romeo?</body>"),
        "{}",
        message.to_xml()
    );

    // The second message omits `from`.
    for from in [" from='romeo@gateway.localhost'", ""] {
        gateway
            .send(&format!(
                "<message{from} to='juliet@localhost' type='chat'><body>Neither.</body></message>"
            ))
            .await;
        juliet.waits_for_stanza().await;
        let sender = if from.is_empty() {
            GATEWAY
        } else {
            "romeo@gateway.localhost"
        };
        juliet.receives(&format!(
            "<message from='{sender}' to='juliet@localhost' type='chat'><body>Neither.</body></message>"
        ));
    }
    assert_eq!(server.server.connected_node(GATEWAY), Some(0));
}

#[tokio::test]
async fn handshake_requires_known_domain_and_correct_secret() {
    let server = TestServer::start().await;
    for (domain, secret, expected) in [
        (GATEWAY, "Swordfish", StreamCondition::NotAuthorized),
        (GATEWAY, "", StreamCondition::NotAuthorized),
        ("other.localhost", SECRET, StreamCondition::HostUnknown),
        ("localhost", SECRET, StreamCondition::HostUnknown),
    ] {
        let rejected = server.connect(domain, secret).await.err();
        assert_eq!(rejected, Some(expected), "{domain} {secret:?}");
    }
}

#[tokio::test]
async fn component_cannot_send_from_another_domain() {
    let server = TestServer::start().await;
    for from in [
        "juliet@localhost",
        "localhost",
        "x.gateway.localhost",
        "romeo@example.org",
    ] {
        let (mut gateway, mut juliet) = server.connected().await;
        gateway
            .send(&format!(
                "<message from='{from}' to='juliet@localhost'><body>Hi</body></message>"
            ))
            .await;
        assert_eq!(gateway.stream_error().await, StreamCondition::InvalidFrom, "{from}");
        juliet.receives_nothing();
        juliet.leaves().await;
    }
}

#[tokio::test]
async fn messages_bounce_while_component_is_disconnected() {
    let server = TestServer::start().await;
    let mut juliet = server.harness.online("juliet@localhost/balcony").await;
    // These stanzas expect no response, so they are dropped without a bounce.
    for stanza in [
        "presence",
        "presence type='unavailable'",
        "presence type='probe'",
        "presence type='error'",
        "message type='headline'",
        "message type='error'",
        "iq type='result'",
        "iq type='error'",
    ] {
        let xml = format!("<{stanza} id='a' to='romeo@gateway.localhost'/>");
        juliet.sends(&xml).await;
        juliet.receives_nothing();
    }
    juliet
        .sends("<message to='romeo@gateway.localhost' type='chat'><body>Romeo?</body></message>")
        .await;
    let error = StanzaError::from_stanza(&juliet.next_stanza().unwrap()).unwrap();
    assert_eq!(error.condition, Condition::RemoteServerTimeout);
}

#[tokio::test]
async fn second_connection_is_rejected_while_first_is_responsive() {
    let server = TestServer::start().await;
    let (mut first, _juliet) = server.connected().await;
    let respond_to_ping = async {
        let ping = first.stanza().await;
        let response = ping.bounce(&Condition::ServiceUnavailable.into()).unwrap();
        first.send(&response.to_xml()).await;
    };
    let (second, ()) = tokio::join!(server.connect(GATEWAY, SECRET), respond_to_ping);
    assert_eq!(second.err(), Some(StreamCondition::Conflict));

    // This time, the first connection ignores the ping.
    let _second = server.connect(GATEWAY, SECRET).await.unwrap();
    assert_eq!(first.stream_error().await, StreamCondition::Conflict);
}

#[tokio::test]
async fn removed_component_is_disconnected_and_domain_released() {
    let server = TestServer::start().await;
    let (mut gateway, _juliet) = server.connected().await;
    assert!(server.harness.router.services().is_local(GATEWAY));
    server.settings.store(Arc::new(Settings::default()));
    server.server.register_domains();
    assert_eq!(gateway.stream_error().await, StreamCondition::Conflict);
    assert!(!server.harness.router.services().is_local(GATEWAY));
    let rejected = server.connect(GATEWAY, SECRET).await.err();
    assert_eq!(rejected, Some(StreamCondition::HostUnknown));
}

#[tokio::test]
async fn locked_out_ip_is_rejected_even_with_correct_secret() {
    let server = TestServer::start().await;
    server.harness.authenticator.set_settings(auth::Settings {
        failures_per_account: 1,
        account_delay: Duration::ZERO,
        ..auth::Settings::default()
    });
    let mut guesses = 0;
    while server.connect(GATEWAY, "guess").await.err() == Some(StreamCondition::NotAuthorized) {
        guesses += 1;
        assert!(guesses < 100);
    }
    let rejected = server.connect(GATEWAY, SECRET).await.err();
    assert_eq!(rejected, Some(StreamCondition::PolicyViolation));
    server.harness.authenticator.clear_failures(None);
    assert!(server.connect(GATEWAY, SECRET).await.is_ok());
}

#[tokio::test]
async fn oversized_stanza_is_rejected_without_disconnecting() {
    let server = TestServer::start().await;
    let (mut gateway, mut juliet) = server.connected().await;
    for text in ["x".repeat(600_000), "Neither.".to_owned()] {
        gateway
            .send(&format!(
                "<message to='juliet@localhost' type='chat'><body>{text}</body></message>"
            ))
            .await;
    }
    assert!(StanzaError::from_stanza(&gateway.stanza().await).is_some());
    juliet.waits_for_stanza().await;
    assert!(juliet.next_stanza().unwrap().to_xml().contains("Neither."));
}

#[tokio::test]
async fn guests_can_only_reach_allowlisted_components() {
    let server = TestServer::start().await;
    let (mut gateway, _juliet) = server.connected().await;
    let mut guest = server.harness.guest("guest@localhost/web").await;
    guest.sends("<message to='romeo@gateway.localhost' id='a'/>").await;
    let error = StanzaError::from_stanza(&guest.next_stanza().unwrap()).unwrap();
    assert_eq!(error.condition, Condition::NotAllowed);
    server.settings.store(Arc::new(Settings {
        for_guests: vec![GATEWAY.to_owned()],
        ..Settings::clone(&server.settings.load())
    }));
    guest.sends("<message to='romeo@gateway.localhost' id='b'/>").await;
    assert_eq!(gateway.stanza().await.id.as_deref(), Some("b"));
}

#[tokio::test]
async fn remote_domain_cannot_fill_slow_component_queue() {
    let server = TestServer::start().await;
    let (_stalled, mut juliet) = server.connected().await;
    let body = format!("<body>{}</body>", "x".repeat(100_000));
    for number in 0..400 {
        let spam = format!("<message from='a@n{number}.spam.example' to='a@{GATEWAY}'>{body}</message>");
        server.harness.inject(&spam).await;
    }
    juliet
        .sends(&format!("<message to='romeo@{GATEWAY}'>{body}{body}</message>"))
        .await;
    juliet.receives_nothing();
}

#[tokio::test]
async fn gateway_user_stays_in_room_during_reconnect() {
    const ROOM: &str = "team@conference.localhost";
    let rooms = RoomHarness::open().await;
    let mut ann = rooms.owner("ann@localhost/a", &format!("{ROOM}/ann")).await;
    let server = TestServer::with_harness(rooms.harness);
    let mut gateway = server.connect(GATEWAY, SECRET).await.unwrap();
    let from = format!(" from='remy@{GATEWAY}/a' ");
    gateway
        .send(&join(&format!("{ROOM}/remy")).replacen(' ', &from, 1))
        .await;
    while !gateway.stanza().await.has("subject", ns::CLIENT) {}
    gateway.send("</stream:stream>").await;
    while !matches!(gateway.next().await, Frame::Close) {}

    let message = |id| format!("<message type='groupchat' to='{ROOM}' id='{id}'><body>hi</body></message>");
    ann.sends(&message("one")).await;
    ann.sends(&message("two")).await;
    let private = format!("<message type='chat' to='{ROOM}/remy' id='private'><body>hi</body></message>");
    ann.sends(&private).await;
    let mut gateway = server.connect(GATEWAY, SECRET).await.unwrap();
    ann.sends(&message("three")).await;
    for id in ["one", "two", "private", "three"] {
        assert_eq!(gateway.stanza().await.id.as_deref(), Some(id));
    }
    let traces = testkit::traces::trace_summaries(&server.harness.router, ROOM, &format!("remy@{GATEWAY}")).await;
    let expected = "from-service queued-for-component sent-to-component".to_owned();
    assert!(traces.contains(&expected), "{traces:?}");
}
