//! A single IP address or domain cannot exhaust the resources that other remote servers need.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use protocol::{Element, ns};
use router::TrustSettings;
use s2s::Settings;
use testkit::test_router::jid;
use tokio::net::{TcpListener, TcpStream};

use crate::{
    peer::{Peer, confirming_server, listener},
    test_server::{TestServer, one_server, plain, stanza},
};

const ROME: &str = "rome.example";

/// Starts a server for which `rome.example` is reachable, while the subdomains `n0` to `n249` of `domain` never
/// respond.
async fn server_with_unresponsive(domain: &str) -> (TestServer, TcpListener) {
    let settings = Settings {
        timeout_secs: 300,
        ..plain()
    };
    let server = one_server(&settings).await;
    server.add_route(ROME, confirming_server().await);
    let (silent, address) = listener().await;
    add_subdomains(&server, domain, address);
    (server, silent)
}

fn add_subdomains(server: &TestServer, domain: &str, address: SocketAddr) {
    let routes = (0..250).map(|number| format!("n{number}.{domain}={address}").parse::<s2s::Route>().unwrap());
    server.update_settings(|settings| settings.routes.extend(routes));
}

/// Opens a stream from `source` and sends a dialback request for each domain.
async fn claim(server: &TestServer, source: [u8; 4], domains: impl IntoIterator<Item = String>) -> Peer {
    let mut peer = Peer::connect_from(source, server.address).await;
    peer.open(ROME, "localhost").await;
    for domain in domains {
        peer.send(&format!("<db:result from='{domain}' to='localhost'>key</db:result>"))
            .await;
    }
    peer
}

/// Attempts dialback for `domain`. Returns the stream and either `valid` or the error condition.
async fn dialback(server: &TestServer, source: [u8; 4], domain: &str) -> (Peer, String) {
    let mut peer = claim(server, source, [domain.to_owned()]).await;
    let response = peer.element().await;
    let error = response.elements().flat_map(Element::elements).next();
    let outcome = error.map_or(response.get("type").unwrap(), |condition| condition.name.as_str());
    (peer, outcome.to_owned())
}

async fn accept(listener: &TcpListener, count: usize) -> Vec<TcpStream> {
    let mut sockets = Vec::new();
    while sockets.len() < count {
        sockets.push(listener.accept().await.unwrap().0);
    }
    sockets
}

#[tokio::test]
async fn claims_for_unresponsive_domains_are_limited_and_do_not_delay_others() {
    let (server, silent) = server_with_unresponsive("spam.example").await;
    let mut streams = Vec::new();
    let mut sockets = Vec::new();
    // The limits are four verifications per stream and eight per IP address.
    for new_checks in [4, 4, 0, 0, 0, 0] {
        let domains = (0..100).map(|number| format!("n{number}.spam.example"));
        streams.push(claim(&server, [127, 0, 1, 1], domains).await);
        sockets.push(accept(&silent, new_checks).await);
        assert_eq!(dialback(&server, [127, 0, 1, 2], ROME).await.1, "valid");
        assert!(silent.accept().now_or_never().is_none());
    }
}

#[tokio::test]
async fn spoofers_cannot_lock_out_real_domain() {
    let (server, silent) = server_with_unresponsive(ROME).await;
    let mut streams = Vec::new();
    let mut sockets = Vec::new();
    for network in 1..=4 {
        assert_eq!(dialback(&server, [127, 0, 9, 1], ROME).await.1, "valid");
        for host in 1..=5 {
            let domains = (0..10).map(|number| format!("n{number}.{ROME}"));
            streams.push(claim(&server, [127, 0, network, host], domains).await);
        }
        sockets.push(accept(&silent, 16).await);
    }
    assert_eq!(dialback(&server, [127, 0, 9, 1], ROME).await.1, "resource-constraint");
    let (_, from_own_ip) = dialback(&server, [127, 0, 0, 1], ROME).await;
    assert_eq!(from_own_ip, "valid");
}

#[tokio::test]
async fn closed_port_takes_as_long_as_filtered_port() {
    let settings = Settings {
        timeout_secs: 2,
        routes: vec!["rome.example=127.0.0.1:1".parse().unwrap()],
        ..plain()
    };
    let server = one_server(&settings).await;
    let started_at = Instant::now();
    // The stream may time out before the dialback result is sent.
    let mut peer = claim(&server, [127, 0, 1, 1], [ROME.to_owned()]).await;
    assert_ne!(peer.element().await.get("type"), Some("valid"));
    assert!(started_at.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn unauthenticated_streams_do_not_lock_out_other_servers() {
    let (server, _silent) = server_with_unresponsive("spam.example").await;
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(claim(&server, [127, 0, 1, 1], []).await);
    }
    let mut rejected = Peer::connect_from([127, 0, 1, 1], server.address).await;
    assert!(rejected.next().await.is_err());
    assert_eq!(dialback(&server, [127, 0, 1, 2], ROME).await.1, "valid");

    server.update_settings(|settings| settings.trusted_networks.push("127.0.1.0/24".parse().unwrap()));
    assert_eq!(dialback(&server, [127, 0, 1, 1], ROME).await.1, "valid");
}

#[tokio::test]
async fn subdomains_share_stream_quota() {
    let (server, _silent) = server_with_unresponsive("spam.example").await;
    add_subdomains(&server, "big.example", confirming_server().await);
    let mut streams = Vec::new();
    for number in 0..=200 {
        let (stream, outcome) = dialback(&server, [127, 0, 1, 1], &format!("n{number}.big.example")).await;
        assert_eq!(outcome, if number < 200 { "valid" } else { "resource-constraint" });
        streams.push(stream);
    }
    assert_eq!(dialback(&server, [127, 0, 1, 1], ROME).await.1, "valid");
}

#[tokio::test]
async fn subdomains_share_rate_limit() {
    let (server, _silent) = server_with_unresponsive("spam.example").await;
    add_subdomains(&server, "big.example", confirming_server().await);
    let mut juliet = server.harness.online("juliet@localhost/balcony").await;
    let mut streams = Vec::new();
    for number in 0..4 {
        streams.push(
            dialback(&server, [127, 0, 1, number], &format!("n{number}.big.example"))
                .await
                .0,
        );
    }
    server.update_settings(|settings| settings.rate = base::limits::Rate::per_second(10_000, 0));
    let started_at = Instant::now();
    let text = "x".repeat(5_000);
    for (number, stream) in streams.iter_mut().enumerate() {
        let addresses = format!("from='a@n{number}.big.example' to='juliet@localhost'");
        stream
            .send(&format!(
                "<message {addresses} type='headline'><body>{text}</body></message>"
            ))
            .await;
    }
    for _ in &streams {
        juliet.waits_for_stanza().await;
        assert!(juliet.next_stanza().unwrap().has("body", ns::CLIENT));
    }
    assert!(started_at.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn trusted_domain_is_exempt_from_limits() {
    let (server, _silent) = server_with_unresponsive("spam.example").await;
    server.harness.router.trust_policy().set_settings(TrustSettings {
        senders: vec![jid(ROME)],
        stranger_messages_per_hour: 1,
        ..TrustSettings::default()
    });
    let mut juliet = server.harness.online("juliet@localhost/balcony").await;
    let (mut stream, _) = dialback(&server, [127, 0, 1, 1], ROME).await;
    server.update_settings(|settings| settings.rate = base::limits::Rate::per_second(1, 0));
    let message = "<message from='romeo@rome.example' to='juliet@localhost'><body>Hi</body></message>";
    for _ in 0..3 {
        stream.send(message).await;
        juliet.waits_for_stanza().await;
        juliet.receives(message);
    }
}

#[tokio::test]
async fn remotely_caused_links_do_not_delay_local_users() {
    for is_invitation in [true, false] {
        let (server, _silent) = server_with_unresponsive("silent.example").await;
        let cx = server.harness.router.context();
        for number in 0..250 {
            let to = format!("a@n{number}.silent.example");
            if is_invitation {
                let for_occupant = cx.on_behalf_of(&jid(&format!("a{number}@n{number}.spam.example")));
                let invitation = stanza(&format!("<message from='localhost' to='{to}'/>"));
                for_occupant.send(invitation).await;
            } else {
                let ping =
                    format!("<iq type='get' id='a' from='{to}' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>");
                server.harness.inject(&ping).await;
            }
        }
        assert_eq!(server.server.connections().await.connections.len(), 100);

        let (verona, address) = listener().await;
        server.add_route("verona.example", address);
        let mut juliet = server.harness.online("juliet@localhost/balcony").await;
        juliet.sends("<message to='romeo@verona.example'/>").await;
        juliet.receives_nothing();
        Peer::accept(&verona).await.respond_to_header().await;
    }
}
