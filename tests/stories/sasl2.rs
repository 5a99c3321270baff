//! XEP-0388 (SASL2) with XEP-0386 (Bind 2), XEP-0198 (Stream Management), XEP-0484 (FAST) and XEP-0480 (SCRAM
//! Upgrades): login and resource binding in one exchange.

use protocol::{
    Element, Jid, ns,
    sasl::{hashed_token, payload, scram::Hash},
};
use testkit::{
    client::Connect,
    server::{HOST, PASSWORD, Server, Setup},
    sm_client::{SmClient, bodies, condition},
    test_servers::ServerCluster,
    wire::Wire,
};

use crate::scram;

const PHONE: &str = "d4565fa7-4d72-4749-b3d3-740edbf87770";
const LAPTOP: &str = "a1b2c3d4-4d72-4749-b3d3-740edbf87770";
const MECHANISM: &str = "SCRAM-SHA-256-PLUS";
const TOKEN: &str = "HT-SHA-256-EXPR";
const BIND: &str = "<bind xmlns='urn:xmpp:bind:0'><tag>Phone</tag>\
                    <enable xmlns='urn:xmpp:sm:3' resume='true'/></bind>";
const REQUEST_TOKEN: &str = "<request-token xmlns='urn:xmpp:fast:0' mechanism='HT-SHA-256-EXPR'/>";

async fn connect(server: &Server) -> (Wire, Element) {
    Connect::DirectTls(server.direct_tls).open(HOST).await
}

fn authenticate(mechanism: &str, initial: &[u8], client: &str, requests: &str) -> String {
    format!(
        "<authenticate xmlns='{}' mechanism='{mechanism}'><initial-response>{}</initial-response>\
         <user-agent id='{client}'><software>Story</software></user-agent>{requests}</authenticate>",
        ns::SASL2,
        payload::encode_initial(initial)
    )
}

/// Logs in with a password and the given inline requests, and returns the server's final response.
async fn log_in_with_password(wire: &mut Wire, account: &Jid, requests: &str) -> Element {
    let scram = scram::client(
        MECHANISM,
        account.local().expect("account JID should have a localpart"),
        wire,
    );
    wire.send(authenticate(
        MECHANISM,
        scram.first_message().as_bytes(),
        PHONE,
        requests,
    ))
    .await;
    let proof = match scram::respond(wire, ns::SASL2, &scram, PASSWORD).await {
        Ok(proof) => proof,
        Err(other) => return other,
    };
    let last = wire.element().await;
    if let Some(data) = last.find("additional-data", ns::SASL2) {
        assert_eq!(scram::text(data), proof, "the server proves that it knows the password");
    }
    last
}

/// Logs in with a FAST token (XEP-0484).
async fn log_in_with_token(wire: &mut Wire, account: &Jid, token: &str, client: &str) -> Element {
    let exporter = wire.tls_exporter().expect("the connection is encrypted");
    let user = account.local().expect("account JID should have a localpart");
    let initial = hashed_token::initiator_message(user, token, &exporter);
    let requests = format!("<fast xmlns='{}'/>{BIND}", ns::FAST);
    wire.send(authenticate(TOKEN, &initial, client, &requests)).await;
    let last = wire.element().await;
    if let Some(data) = last.find("additional-data", ns::SASL2) {
        let proof = hashed_token::responder_message(token, &exporter);
        assert_eq!(scram::bytes(data), &*proof, "the server proves that it knows the token");
    }
    last
}

fn identifier(success: &Element) -> Jid {
    assert!(success.is("success", ns::SASL2), "{}", success.to_xml());
    let identifier = success
        .find("authorization-identifier", ns::SASL2)
        .expect("success should contain the user's JID");
    identifier.own_text().parse().expect("valid JID")
}

fn bound(success: &Element) -> &Element {
    let bound = success.find("bound", ns::BIND2);
    bound.unwrap_or_else(|| panic!("no resource in {}", success.to_xml()))
}

/// Wraps a stream that bound a resource and enabled stream management inline.
async fn sm_client(mut wire: Wire, success: &Element) -> SmClient {
    let enabled = bound(success)
        .find("enabled", ns::STREAM_MANAGEMENT)
        .expect("stream management was requested");
    let id = enabled.get("id").map(str::to_owned);
    let features = wire.element().await;
    assert!(features.is("features", ns::STREAM), "features follow success");
    assert!(
        features.find("sm", ns::STREAM_MANAGEMENT).is_none(),
        "stream management is already enabled"
    );
    SmClient::new(identifier(success), wire, id)
}

#[tokio::test]
async fn one_exchange_authenticates_binds_and_enables_stream_management() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let (mut wire, features) = connect(&server).await;
    let offer = features.find("authentication", ns::SASL2).expect("SASL2 is offered");
    let inline = offer.find("inline", ns::SASL2).expect("inline features are offered");
    for (name, ns) in [("bind", ns::BIND2), ("sm", ns::STREAM_MANAGEMENT), ("fast", ns::FAST)] {
        assert!(inline.find(name, ns).is_some(), "{name}");
    }
    let success = log_in_with_password(&mut wire, &account, BIND).await;
    let full = identifier(&success);
    assert_eq!(full.to_bare(), account);
    let resource = full.resource().expect("a resource is bound");
    assert!(
        resource.starts_with("Phone~") && !resource.contains(PHONE),
        "{resource}"
    );
    let mut juliet = sm_client(wire, &success).await;
    assert!(juliet.id().is_some(), "resumption was requested");
    juliet.send("<presence/>").await;
    assert_eq!(juliet.stanza().await.get("from"), Some(full.as_str()));
    juliet.settle().await;

    // The same client logs in again: its new stream replaces the old one.
    let (mut wire, _) = connect(&server).await;
    let again = log_in_with_password(&mut wire, &account, BIND).await;
    assert_eq!(identifier(&again), full);
    assert_eq!(juliet.wait_for_close().await.as_ref().map(condition), Some("conflict"));
}

#[tokio::test]
async fn bind2_enables_carbons_and_reports_archive_metadata() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let (mut wire, features) = connect(&server).await;
    let offer = features
        .find("authentication", ns::SASL2)
        .expect("SASL2 is offered")
        .to_xml();
    assert!(offer.contains("<feature var='urn:xmpp:carbons:2'/>"), "{offer}");
    let bind = "<bind xmlns='urn:xmpp:bind:0'><enable xmlns='urn:xmpp:carbons:2'/></bind>";
    let success = log_in_with_password(&mut wire, &account, bind).await;
    let metadata = bound(&success).find("metadata", ns::MAM);
    assert_eq!(
        metadata,
        Some(&Element::new("metadata", ns::MAM)),
        "the archive is empty"
    );

    let (mut wire, _) = connect(&server).await;
    let success = log_in_with_password(&mut wire, &server.account("romeo").await, BIND).await;
    let mut romeo = sm_client(wire, &success).await;
    romeo.send_numbered(&account, [1]).await;
    romeo.settle().await;
    let (mut wire, _) = connect(&server).await;
    let success = log_in_with_password(&mut wire, &identifier(&success).to_bare(), BIND).await;
    let metadata = bound(&success).find("metadata", ns::MAM);
    assert!(
        metadata.is_some_and(|it| it.find("end", ns::MAM).is_some()),
        "{metadata:?}"
    );
}

#[tokio::test]
async fn login_without_bind2_offers_legacy_binding() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let (mut wire, _) = connect(&server).await;
    let success = log_in_with_password(&mut wire, &account, "").await;
    assert_eq!(identifier(&success), account);
    let features = wire.element().await;
    assert!(
        features.find("bind", ns::BIND).is_some(),
        "the same stream offers resource binding"
    );
    wire.send(format!("<iq type='set' id='b'><bind xmlns='{}'/></iq>", ns::BIND))
        .await;
    assert_eq!(wire.element().await.get("type"), Some("result"));
}

#[tokio::test]
async fn features_enabled_inline_are_not_offered_again() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    for (bind, offers_acks) in [(BIND, false), ("<bind xmlns='urn:xmpp:bind:0'/>", true)] {
        let (mut wire, _) = connect(&server).await;
        let success = log_in_with_password(&mut wire, &account, bind).await;
        bound(&success);
        let features = wire.element().await;
        assert!(features.is("features", ns::STREAM), "{}", features.to_xml());
        assert!(features.find("bind", ns::BIND).is_none());
        assert!(features.find("csi", ns::CLIENT_STATE).is_some());
        assert_eq!(
            features.find("sm", ns::STREAM_MANAGEMENT).is_some(),
            offers_acks,
            "{bind}"
        );
    }
}

#[tokio::test]
async fn resource_includes_unicode_tag_but_omits_invalid_tag() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    for (tag, expected) in [
        ("\u{5e9}\u{5dc}\u{5d5}\u{5dd}", Some("\u{5e9}\u{5dc}\u{5d5}\u{5dd}")),
        ("Anna's \u{1f4f1}", Some("Anna's \u{1f4f1}")),
        ("a\u{202e}b", None),
        ("a\nb", None),
    ] {
        let (mut wire, _) = connect(&server).await;
        let bind = format!("<bind xmlns='urn:xmpp:bind:0'><tag>{tag}</tag></bind>");
        let success = log_in_with_password(&mut wire, &account, &bind).await;
        bound(&success);
        let full = identifier(&success);
        let resource = full.resource().expect("a resource is bound");
        assert_eq!(resource.split_once('~').map(|(tag, _)| tag), expected, "{resource}");
    }
}

#[tokio::test]
async fn stream_resumes_inline() {
    let server = Server::start().await;
    resume_with_login(&server, &server).await;
}

#[tokio::test]
async fn stream_resumes_inline_on_another_node() {
    let servers = ServerCluster::open(2).await;
    resume_with_login(servers.server(1), servers.server(2)).await;
}

async fn resume_with_login(server: &Server, other: &Server) {
    let account = server.account("juliet").await;
    let mut romeo = SmClient::user(server, "romeo").await;
    let (mut wire, _) = connect(server).await;
    let success = log_in_with_password(&mut wire, &account, BIND).await;
    let juliet = sm_client(wire, &success).await;
    let lost = juliet.drop_connection();
    romeo.send_numbered(&lost.jid, 1..=3).await;
    romeo.settle().await;

    let (mut wire, _) = connect(other).await;
    let requests = format!(
        "{BIND}<resume xmlns='{}' previd='{}' h='{}'/>",
        ns::STREAM_MANAGEMENT,
        lost.id,
        lost.received
    );
    let success = log_in_with_password(&mut wire, &account, &requests).await;
    assert!(
        success.find("resumed", ns::STREAM_MANAGEMENT).is_some(),
        "{}",
        success.to_xml()
    );
    assert!(
        success.find("bound", ns::BIND2).is_none(),
        "a resumed stream must not bind again"
    );
    assert_eq!(identifier(&success), lost.jid);
    // XEP-0198 §9.2: no stream features follow.
    let mut juliet = lost.into_client(wire);
    assert_eq!(bodies(&juliet.receive_all().await), [1, 2, 3]);
}

#[tokio::test]
async fn failed_resumption_binds_new_resource() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let (mut wire, _) = connect(&server).await;
    let requests = format!("{BIND}<resume xmlns='{}' previd='gone' h='0'/>", ns::STREAM_MANAGEMENT);
    let success = log_in_with_password(&mut wire, &account, &requests).await;
    let failed = success
        .find("failed", ns::STREAM_MANAGEMENT)
        .expect("resuming an unknown stream should fail");
    assert_eq!(condition(failed), "item-not-found");
    let mut juliet = sm_client(wire, &success).await;
    assert_eq!(juliet.receive_all().await, []);
}

/// Logs in with a password and returns a newly issued FAST token.
async fn token(server: &Server, account: &Jid) -> String {
    let (mut wire, _) = connect(server).await;
    let success = log_in_with_password(&mut wire, account, REQUEST_TOKEN).await;
    let token = success.find("token", ns::FAST).expect("a token was requested");
    assert!(token.get("expiry").is_some());
    token
        .get("token")
        .expect("token attribute should be present")
        .to_owned()
}

#[tokio::test]
async fn token_replaces_password() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let token = token(&server, &account).await;
    let (mut wire, _) = connect(&server).await;
    let success = log_in_with_token(&mut wire, &account, &token, PHONE).await;
    assert_eq!(identifier(&success).to_bare(), account);
    let mut juliet = sm_client(wire, &success).await;
    assert_eq!(juliet.receive_all().await, []);
}

#[tokio::test]
async fn token_is_bound_to_client_and_account() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let romeo = server.account("romeo").await;
    let token = token(&server, &account).await;
    let wrong = format!("{token}x");
    for (jid, token, client) in [
        (&account, wrong.as_str(), PHONE),
        (&account, token.as_str(), LAPTOP),
        (&romeo, token.as_str(), PHONE),
    ] {
        let (mut wire, _) = connect(&server).await;
        let rejected = log_in_with_token(&mut wire, jid, token, client).await;
        assert!(rejected.is("failure", ns::SASL2), "{}", rejected.to_xml());
        assert_eq!(condition(&rejected), "not-authorized");
        // The password is still accepted, on the same stream.
        let success = log_in_with_password(&mut wire, jid, BIND).await;
        assert_eq!(identifier(&success).to_bare(), *jid);
    }
}

#[tokio::test]
async fn password_change_invalidates_all_tokens() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let token = token(&server, &account).await;
    let found = server
        .router
        .accounts()
        .find(&account)
        .await
        .expect("query should succeed");
    let id = found.expect("account should exist").id;
    let changed = server.authenticator.change_password(id, "a new one").await;
    changed.expect("password change should succeed");
    let (mut wire, _) = connect(&server).await;
    let rejected = log_in_with_token(&mut wire, &account, &token, PHONE).await;
    assert_eq!(condition(&rejected), "not-authorized");
}

#[tokio::test]
async fn client_upgrades_scram_credentials() {
    const TASK: &str = "UPGR-SCRAM-SHA-256";
    const ITERATIONS: u32 = 8192;
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let mut stronger = server.authenticator.settings().as_ref().clone();
    stronger.iterations = ITERATIONS;
    server.authenticator.set_settings(stronger);

    let (mut wire, features) = connect(&server).await;
    let offer = features.find("authentication", ns::SASL2).expect("SASL2 is offered");
    let upgrade = offer.find("upgrade", ns::SASL_UPGRADE).expect("upgrades are offered");
    assert_eq!(upgrade.own_text(), TASK);
    let upgrade = format!("<upgrade xmlns='{}'>{TASK}</upgrade>{BIND}", ns::SASL_UPGRADE);
    let proceed = log_in_with_password(&mut wire, &account, &upgrade).await;
    assert!(proceed.is("continue", ns::SASL2), "{}", proceed.to_xml());
    let tasks = proceed.find("tasks", ns::SASL2).expect("the tasks are listed");
    assert_eq!(tasks.elements().map(Element::own_text).collect::<Vec<_>>(), [TASK]);
    wire.send(format!("<next xmlns='{}' task='{TASK}'/>", ns::SASL2)).await;
    let data = wire.element().await;
    let salt = data.find("salt", "urn:xmpp:scram-upgrade:0").expect("the salt is sent");
    assert_eq!(salt.get("iterations"), Some(ITERATIONS.to_string().as_str()));
    let stretched = Hash::Sha256.stretch(PASSWORD.as_bytes(), &scram::bytes(salt), ITERATIONS);
    wire.send(format!(
        "<task-data xmlns='{}'><hash xmlns='urn:xmpp:scram-upgrade:0'>{}</hash></task-data>",
        ns::SASL2,
        payload::encode(&stretched)
    ))
    .await;
    let success = wire.element().await;
    assert_eq!(identifier(&success).to_bare(), account);
    bound(&success);

    // From now on the server uses the new credentials and requests no upgrade.
    let (mut wire, _) = connect(&server).await;
    let success = log_in_with_password(&mut wire, &account, &upgrade).await;
    assert_eq!(identifier(&success).to_bare(), account);
}

#[tokio::test]
async fn unencrypted_login_gets_no_token_and_no_upgrade() {
    const SCRAM: &str = "SCRAM-SHA-256";
    let mut plaintext_network = Setup::default();
    plaintext_network.c2s.plaintext_networks = transport::Network::loopback();
    let mut optional_tls = Setup::default();
    optional_tls.c2s.is_tls_required = false;

    for setup in [plaintext_network, optional_tls] {
        let server = Server::start_with(setup).await;
        let account = server.account_named("juliet").await;
        let mut stronger = server.authenticator.settings().as_ref().clone();
        stronger.iterations *= 2;
        server.authenticator.set_settings(stronger);

        let (mut wire, features) = Connect::Plain(server.starttls).open(HOST).await;
        assert!(!features.to_xml().contains(ns::SASL_UPGRADE), "{features:?}");
        let scram = scram::client(SCRAM, "juliet", &wire);
        let requests = format!(
            "<upgrade xmlns='{}'>UPGR-{SCRAM}</upgrade>{REQUEST_TOKEN}",
            ns::SASL_UPGRADE
        );
        let request = authenticate(SCRAM, scram.first_message().as_bytes(), PHONE, &requests);
        wire.send(request).await;
        let responded = scram::respond(&mut wire, ns::SASL2, &scram, PASSWORD).await;
        responded.expect("the server should send a challenge");

        let success = wire.element().await;
        assert_eq!(identifier(&success), account);
        assert!(success.find("token", ns::FAST).is_none(), "{success:?}");
    }
}

#[tokio::test]
async fn wrong_password_is_rejected_without_binding() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let (mut wire, _) = connect(&server).await;
    let message = format!(
        "\0{}\0wrong",
        account.local().expect("account JID should have a localpart")
    );
    wire.send(authenticate("PLAIN", message.as_bytes(), PHONE, BIND)).await;
    let rejected = wire.element().await;
    assert!(rejected.is("failure", ns::SASL2), "{}", rejected.to_xml());
    assert_eq!(condition(&rejected), "not-authorized");
    assert!(rejected.find("bound", ns::BIND2).is_none());
}
