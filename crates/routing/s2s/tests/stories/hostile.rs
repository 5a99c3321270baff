//! Attacks and protocol violations by remote servers.

use protocol::{StreamCondition, ns, stream::Frame};
use s2s::Settings;
use testkit::test_router::Client;
use tokio::net::TcpListener;

use crate::{
    peer::{HEADER, Peer, confirming_server, listener},
    test_server::{TestServer, one_server},
};

const ROME: &str = "rome.example";
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";

/// Returns settings with optional TLS, so that tests can speak raw XML.
fn plain() -> Settings {
    Settings {
        is_tls_required: false,
        needs_certificates: false,
        ..Settings::default()
    }
}

/// Authenticates `domain` by dialback. The domain must be routed to a server that confirms every key.
async fn authenticate(peer: &mut Peer, domain: &str, to: &str) {
    peer.send(&format!("<db:result from='{domain}' to='{to}'>key</db:result>"))
        .await;
    let response = peer.element().await;
    assert_eq!(response.get("type"), Some("valid"), "{}", response.to_xml());
}

async fn server_with_rome_route() -> TestServer {
    let server = one_server(&plain()).await;
    server.block(&["blocked.example"]);
    server.add_route(ROME, confirming_server().await);
    server
}

#[tokio::test]
async fn invalid_headers_get_specific_errors() {
    let server = one_server(&plain()).await;
    server.block(&["blocked.example"]);
    for (attributes, expected) in [
        (
            "to='localhost' from='rome.example'",
            StreamCondition::UnsupportedVersion,
        ),
        (
            "to='localhost' from='rome.example' version='0.9'",
            StreamCondition::UnsupportedVersion,
        ),
        ("from='rome.example' version='1.0'", StreamCondition::ImproperAddressing),
        (
            "to='nowhere.example' from='rome.example' version='1.0'",
            StreamCondition::HostUnknown,
        ),
        (
            "to='juliet@localhost' from='rome.example' version='1.0'",
            StreamCondition::HostUnknown,
        ),
        (
            "to='localhost' from='romeo@rome.example' version='1.0'",
            StreamCondition::ImproperAddressing,
        ),
        (
            "to='localhost' from='localhost' version='1.0'",
            StreamCondition::InvalidFrom,
        ),
        (
            "to='localhost' from='chat.blocked.example' version='1.0'",
            StreamCondition::PolicyViolation,
        ),
    ] {
        let mut peer = Peer::connect(server.address).await;
        peer.send(&format!("{HEADER} {attributes}>")).await;
        assert_eq!(peer.stream_error().await, expected, "{attributes}");
    }
    let mut client = Peer::connect(server.address).await;
    client
        .send(
            "<stream:stream xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams' \
             to='localhost' version='1.0'>",
        )
        .await;
    assert_eq!(client.stream_error().await, StreamCondition::InvalidNamespace);
}

/// Only namespaces are significant, not their prefixes (RFC 6120 §4.8).
#[tokio::test]
async fn any_namespace_prefix_is_accepted() {
    let server = server_with_rome_route().await;
    for (header, claim) in [
        (
            "<?xml version='1.0'?><stream:stream xmlns:stream='http://etherx.jabber.org/streams' \
             xmlns:db='jabber:server:dialback'",
            "db:result",
        ),
        (
            "<stream:stream xmlns:stream='http://etherx.jabber.org/streams'",
            "db:result xmlns:db='jabber:server:dialback'",
        ),
        (
            "<s:stream xmlns:s='http://etherx.jabber.org/streams' xmlns:d='jabber:server:dialback'",
            "d:result",
        ),
        (
            "<s:stream xmlns:s='http://etherx.jabber.org/streams'",
            "result xmlns='jabber:server:dialback'",
        ),
    ] {
        let mut peer = Peer::connect(server.address).await;
        peer.send(&format!(
            "{header} xmlns='jabber:server' from='{ROME}' to='localhost' version='1.0'>"
        ))
        .await;
        assert!(matches!(peer.next().await.unwrap(), Frame::Open(_)));
        assert!(peer.element().await.is("features", ns::STREAM));
        let name = claim.split(' ').next().unwrap_or_default();
        peer.send(&format!("<{claim} from='{ROME}' to='localhost'>key</{name}>"))
            .await;
        let response = peer.element().await;
        assert_eq!(response.get("type"), Some("valid"), "{claim}: {}", response.to_xml());
    }
}

#[tokio::test]
async fn nothing_is_accepted_before_authentication() {
    let server = one_server(&plain()).await;
    let mut juliet = server.harness.online("juliet@localhost/balcony").await;
    for (xml, expected) in [
        (
            "<message from='romeo@rome.example' to='juliet@localhost'><body>Hi</body></message>",
            StreamCondition::NotAuthorized,
        ),
        ("<enable xmlns='urn:xmpp:sm:3'/>", StreamCondition::NotAuthorized),
        // Unsolicited dialback responses.
        (
            "<db:result from='rome.example' to='localhost' type='valid'/>",
            StreamCondition::NotAuthorized,
        ),
        (
            "<db:verify from='rome.example' to='localhost' id='x' type='valid'/>",
            StreamCondition::NotAuthorized,
        ),
        (
            "<db:result to='localhost'>key</db:result>",
            StreamCondition::ImproperAddressing,
        ),
    ] {
        let mut peer = Peer::connect(server.address).await;
        peer.open(ROME, "localhost").await;
        peer.send(xml).await;
        assert_eq!(peer.stream_error().await, expected, "{xml}");
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn only_starttls_is_allowed_before_encryption() {
    let server = one_server(&Settings::default()).await;
    for xml in [
        "<db:result from='rome.example' to='localhost'>key</db:result>",
        "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='EXTERNAL'>=</auth>",
    ] {
        let mut peer = Peer::connect(server.address).await;
        let features = peer.open(ROME, "localhost").await;
        assert!(features.find("starttls", ns::TLS).is_some());
        assert!(features.find("mechanisms", ns::SASL).is_none());
        assert!(features.find("dialback", ns::DIALBACK_FEATURE).is_none());
        peer.send(xml).await;
        assert_eq!(peer.stream_error().await, StreamCondition::PolicyViolation, "{xml}");
    }
}

#[tokio::test]
async fn unverified_domain_claim_is_rejected() {
    let server = one_server(&plain()).await;
    server.block(&["blocked.example"]);
    // A local domain, a blocked domain and one without a public IP address.
    for domain in ["localhost", "blocked.example", "10.0.0.7"] {
        let mut peer = Peer::connect(server.address).await;
        peer.open(ROME, "localhost").await;
        peer.send(&format!("<db:result from='{domain}' to='localhost'>key</db:result>"))
            .await;
        let response = peer.element().await;
        assert_eq!(response.get("type"), Some("error"), "{domain}: {}", response.to_xml());
        peer.send(&format!("<message from='romeo@{domain}' to='juliet@localhost'/>"))
            .await;
        assert_eq!(peer.stream_error().await, StreamCondition::NotAuthorized);
    }
}

#[tokio::test]
async fn dialback_authenticates_only_one_domain_pair() {
    let server = server_with_rome_route().await;
    let mut juliet = server.harness.online("juliet@localhost/balcony").await;
    for from in [
        "tybalt@verona.example",
        "romeo@sub.rome.example",
        "nurse@localhost",
        "localhost",
    ] {
        let mut peer = Peer::connect(server.address).await;
        peer.open(ROME, "localhost").await;
        authenticate(&mut peer, ROME, "localhost").await;
        let message = |from: &str| format!("<message from='{from}' to='juliet@localhost'><body>Hi</body></message>");
        peer.send(&message("romeo@rome.example")).await;
        juliet.waits_for_stanza().await;
        juliet.receives(&message("romeo@rome.example"));
        peer.send(&message(from)).await;
        assert_eq!(peer.stream_error().await, StreamCondition::InvalidFrom, "{from}");
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn stanzas_require_sender_and_local_recipient() {
    let server = server_with_rome_route().await;
    for (xml, expected) in [
        ("<message to='juliet@localhost'/>", StreamCondition::ImproperAddressing),
        (
            "<message from='romeo@rome.example'/>",
            StreamCondition::ImproperAddressing,
        ),
        // The server must not act as a relay.
        (
            "<message from='romeo@rome.example' to='tybalt@verona.example'/>",
            StreamCondition::InvalidFrom,
        ),
    ] {
        let mut peer = Peer::connect(server.address).await;
        peer.open(ROME, "localhost").await;
        authenticate(&mut peer, ROME, "localhost").await;
        peer.send(xml).await;
        assert_eq!(peer.stream_error().await, expected, "{xml}");
    }
}

#[tokio::test]
async fn forged_dialback_keys_are_not_confirmed() {
    let server = one_server(&plain()).await;
    let mut peer = Peer::connect(server.address).await;
    peer.open(ROME, "localhost").await;
    for (to, expected) in [("localhost", "invalid"), ("nowhere.example", "error")] {
        peer.send(&format!("<db:verify from='{ROME}' to='{to}' id='x'>key</db:verify>"))
            .await;
        let response = peer.element().await;
        assert_eq!(
            ["type", "from", "to", "id"].map(|name| response.get(name).unwrap_or_default()),
            [expected, to, ROME, "x"]
        );
    }
}

/// Starts a server with a small per-account queue quota, for which `rome.example` never responds.
async fn server_with_small_quota() -> (TestServer, TcpListener) {
    let settings = Settings {
        account_bytes: 100_000,
        timeout_secs: 300,
        ..plain()
    };
    let server = one_server(&settings).await;
    let (silent, address) = listener().await;
    server.add_route(ROME, address);
    (server, silent)
}

/// Publishes a large item to an open PEP node on the client's account.
async fn publish(client: &mut Client) {
    let text = "x".repeat(20_000);
    let options = format!(
        "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>{PUBSUB}#publish-options</value></field>\
         <field var='pubsub#access_model'><value>open</value></field></x>"
    );
    client
        .sends(&format!(
            "<iq type='set' id='p'><pubsub xmlns='{PUBSUB}'><publish node='keys'><item id='a'><a xmlns='urn:example'>{text}</a>\
             </item></publish><publish-options>{options}</publish-options></pubsub></iq>"
        ))
        .await;
    client.skips();
}

/// Builds an owner request that subscribes ten fake JIDs at `rome.example`.
fn fake_subscriptions() -> String {
    let entry = |number| format!("<subscription jid='invented{number}@{ROME}' subscription='subscribed'/>");
    format!(
        "<subscriptions node='keys'>{}</subscriptions>",
        String::from_iter((0..10).map(entry))
    )
}

/// Returns the number of stanzas queued for `rome.example`.
async fn queued(server: &TestServer) -> usize {
    let connections = server.server.connections().await.connections;
    connections.iter().map(|connection| connection.queued).sum()
}

/// Returns whether the client's account has enough quota left to send a large message.
async fn can_send(client: &mut Client) -> bool {
    let text = "x".repeat(20_000);
    client
        .sends(&format!(
            "<message to='romeo@{ROME}' type='chat'><body>{text}</body></message>"
        ))
        .await;
    client.next_stanza().is_none()
}

#[tokio::test]
async fn remote_requests_and_subscriptions_do_not_consume_account_quota() {
    let (server, _silent) = server_with_small_quota().await;
    let mut juliet = server.harness.online("juliet@localhost/balcony").await;
    publish(&mut juliet).await;
    for number in 0..10 {
        let from = format!("invented{number}@{ROME}");
        for request in [
            format!(
                "<iq type='get' id='a' from='{from}' to='juliet@localhost'><pubsub xmlns='{PUBSUB}'><items node='keys'/>"
            ),
            format!(
                "<iq type='set' id='b' from='{from}' to='juliet@localhost'><pubsub xmlns='{PUBSUB}'>\
                 <subscribe node='keys' jid='{from}'/>"
            ),
        ] {
            server.harness.inject(&format!("{request}</pubsub></iq>")).await;
        }
    }
    let before = queued(&server).await;
    publish(&mut juliet).await;
    assert_eq!(queued(&server).await, before + 10, "every subscriber gets the item");
    assert!(can_send(&mut juliet).await);
}

#[tokio::test]
async fn owner_added_subscriptions_are_charged_to_owner() {
    let (server, _silent) = server_with_small_quota().await;
    let mut mallory = server.harness.online("mallory@localhost/a").await;
    publish(&mut mallory).await;
    let subscriptions = fake_subscriptions();
    mallory
        .sends(&format!(
            "<iq type='set' id='s'><pubsub xmlns='{PUBSUB}#owner'>{subscriptions}</pubsub></iq>"
        ))
        .await;
    mallory.skips();
    assert!(can_send(&mut mallory).await);
    publish(&mut mallory).await;
    assert!(!can_send(&mut mallory).await);
}

#[tokio::test]
async fn orphaned_node_notifications_are_limited_and_not_charged_to_publisher() {
    let (server, _silent) = server_with_small_quota().await;
    let request = |ns: &str, content: &str| {
        format!("<iq type='set' id='a' to='pubsub.localhost'><pubsub xmlns='{PUBSUB}{ns}'>{content}</pubsub></iq>")
    };
    let mut mallory = server.harness.online("mallory@localhost/a").await;
    let open =
        "<x xmlns='jabber:x:data' type='submit'><field var='pubsub#publish_model'><value>open</value></field></x>";
    mallory
        .sends(&request(
            "",
            &format!("<create node='keys'/><configure>{open}</configure>"),
        ))
        .await;
    mallory.sends(&request("#owner", &fake_subscriptions())).await;
    let accounts = server.harness.router.storage().accounts();
    accounts.delete(mallory.session.account.id).await.unwrap();

    let mut juliet = server.harness.online("juliet@localhost/balcony").await;
    let before = queued(&server).await;
    let item = format!("<item><a xmlns='urn:example'>{}</a></item>", "x".repeat(20_000));
    juliet
        .sends(&request("", &format!("<publish node='keys'>{item}</publish>")))
        .await;
    juliet.skips();
    let added = queued(&server).await - before;
    assert!((1..5).contains(&added), "{added} of 10 notifications queued");
    assert!(can_send(&mut juliet).await);
}
