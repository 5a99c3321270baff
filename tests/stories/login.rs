//! RFC 6120 §6: SASL authentication, and what failed attempts reveal.

mod legacy;

use protocol::{Element, Jid, ns, sasl::payload};
use testkit::{
    client::Connect,
    databases::Kind,
    server::{HOST, PASSWORD, Server, Setup},
    sm_client::condition,
    wire::{Wire, WireEvent},
};

use crate::scram;

const MECHANISMS: [&str; 5] = [
    "PLAIN",
    "SCRAM-SHA-1",
    "SCRAM-SHA-1-PLUS",
    "SCRAM-SHA-256",
    "SCRAM-SHA-256-PLUS",
];

/// Tries one mechanism on an open stream. Returns the server's final response.
async fn authenticate(wire: &mut Wire, mechanism: &str, account: &Jid, password: &str) -> Element {
    let user = account.local().expect("account JID should have a localpart");
    if mechanism == "PLAIN" {
        let message = payload::encode(format!("\0{user}\0{password}").as_bytes());
        return send_auth(wire, mechanism, &message).await;
    }
    let scram = scram::client(mechanism, user, wire);
    let first = payload::encode(scram.first_message().as_bytes());
    wire.send(auth(mechanism, &first)).await;
    let proof = match scram::respond(wire, ns::SASL, &scram, password).await {
        Ok(proof) => proof,
        Err(failure) => return failure,
    };
    let last = wire.element().await;
    if last.is("success", ns::SASL) {
        assert_eq!(
            scram::text(&last),
            proof,
            "the server proves that it knows the password"
        );
    }
    last
}

fn auth(mechanism: &str, message: &str) -> String {
    format!("<auth xmlns='{}' mechanism='{mechanism}'>{message}</auth>", ns::SASL)
}

async fn send_auth(wire: &mut Wire, mechanism: &str, message: &str) -> Element {
    wire.send(auth(mechanism, message)).await;
    wire.element().await
}

fn offered(features: &Element) -> Vec<String> {
    let mechanisms = features.find("mechanisms", ns::SASL);
    mechanisms
        .into_iter()
        .flat_map(Element::elements)
        .map(Element::own_text)
        .collect()
}

#[tokio::test]
async fn every_mechanism_works_with_starttls_and_direct_tls() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    for connect in [
        Connect::StartTls(server.starttls),
        Connect::DirectTls(server.direct_tls),
    ] {
        for mechanism in MECHANISMS {
            let (mut wire, features) = connect.open(HOST).await;
            assert!(
                offered(&features).iter().any(|it| it == mechanism),
                "{mechanism} is offered"
            );
            let wrong = authenticate(&mut wire, mechanism, &account, "wrong").await;
            assert_eq!(condition(&wrong), "not-authorized", "{mechanism}");
            let right = authenticate(&mut wire, mechanism, &account, PASSWORD).await;
            assert!(right.is("success", ns::SASL), "{mechanism}: {}", right.to_xml());
            let features = wire.open(HOST).await;
            assert!(
                features.find("bind", ns::BIND).is_some(),
                "the new stream offers resource binding"
            );
            assert_eq!(offered(&features), [""; 0], "the new stream offers no SASL");
        }
    }
}

#[tokio::test]
async fn unknown_account_fails_like_wrong_password() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let unknown: Jid = format!("nobody@{HOST}").parse().expect("valid JID");
    for mechanism in MECHANISMS {
        let mut responses = Vec::new();
        for jid in [&account, &unknown] {
            let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
            responses.push(authenticate(&mut wire, mechanism, jid, "wrong").await);
        }
        assert_eq!(responses[0], responses[1], "{mechanism}");
    }
}

#[tokio::test]
async fn plaintext_stream_accepts_only_starttls() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let (mut wire, features) = Connect::Plain(server.starttls).open(HOST).await;
    let starttls = features.find("starttls", ns::TLS).expect("encryption is offered");
    assert!(starttls.find("required", ns::TLS).is_some());
    assert_eq!(offered(&features), [""; 0]);
    for mechanism in ["PLAIN", "SCRAM-SHA-256"] {
        let rejected = authenticate(&mut wire, mechanism, &account, PASSWORD).await;
        assert_eq!(condition(&rejected), "encryption-required", "{mechanism}");
    }
    for stanza in [
        "<message to='a@hearth.test'><body>Hi</body></message>",
        "<iq type='set' id='b'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>",
        "<authenticate xmlns='urn:xmpp:sasl:2' mechanism='PLAIN'/>",
    ] {
        let (mut wire, _) = Connect::Plain(server.starttls).open(HOST).await;
        wire.send(stanza).await;
        assert!(wire.element().await.is("error", ns::STREAM), "{stanza}");
    }
}

/// COMPAT(go-sendxmpp, 0.5): sends a newline after each element.
#[tokio::test]
async fn whitespace_after_starttls_is_ignored() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    for whitespace in ["\n", " \t\r\n"] {
        let (mut wire, _) = Connect::Plain(server.starttls).open(HOST).await;
        wire.send(format!("<starttls xmlns='{}'/>{whitespace}", ns::TLS)).await;
        assert!(wire.element().await.is("proceed", ns::TLS), "{whitespace:?}");
        wire.encrypt(HOST).await.expect("the handshake succeeds");
        wire.open(HOST).await;
        let right = authenticate(&mut wire, "SCRAM-SHA-256", &account, PASSWORD).await;
        assert!(right.is("success", ns::SASL), "{}", right.to_xml());
    }
}

#[tokio::test]
async fn early_sm_enable_fails_without_closing_stream() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    let enable = "<enable xmlns='urn:xmpp:sm:3'/>";
    wire.send(enable).await;
    let failed = wire.element().await;
    assert!(failed.is("failed", ns::STREAM_MANAGEMENT), "{}", failed.to_xml());
    assert_eq!(condition(&failed), "unexpected-request");
    let login = testkit::client::authenticate(wire, &account, PASSWORD).await;
    let mut unbound = login.expect("login should succeed");
    unbound.wire.send(enable).await;
    assert_eq!(condition(&unbound.wire.element().await), "unexpected-request");
    assert!(unbound.bind("sofa").await.is_ok());
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn login_during_database_stall_fails_temporarily() {
    let setup = Setup {
        database: Some(Kind::Postgres),
        ..Setup::default()
    };
    let server = Server::start_with(setup).await;
    let account = server.account("juliet").await;
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    let lock = server.lock_accounts().await;
    let rejected = authenticate(&mut wire, "SCRAM-SHA-256", &account, PASSWORD).await;
    assert_eq!(condition(&rejected), "temporary-auth-failure");
    drop(lock);
    let right = authenticate(&mut wire, "SCRAM-SHA-256", &account, PASSWORD).await;
    assert!(right.is("success", ns::SASL), "{}", right.to_xml());
}

#[tokio::test]
async fn plain_requires_encryption_even_if_tls_is_optional() {
    let mut setup = Setup::default();
    setup.c2s.is_tls_required = false;
    let server = Server::start_with(setup).await;
    let account = server.account("juliet").await;
    let (mut wire, features) = Connect::Plain(server.starttls).open(HOST).await;
    let offered = offered(&features);
    assert!(
        offered.iter().all(|it| it != "PLAIN" && !it.ends_with("-PLUS")),
        "{offered:?}"
    );
    let rejected = authenticate(&mut wire, "PLAIN", &account, PASSWORD).await;
    assert!(rejected.is("failure", ns::SASL), "{}", rejected.to_xml());
    let right = authenticate(&mut wire, "SCRAM-SHA-256", &account, PASSWORD).await;
    assert!(right.is("success", ns::SASL), "{}", right.to_xml());
}

#[tokio::test]
async fn locked_account_is_rejected_by_every_mechanism() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let id = server
        .router
        .accounts()
        .find(&account)
        .await
        .expect("query should succeed");
    let id = id.expect("account should exist").id;
    let accounts = server.router.storage().accounts();
    accounts
        .set_lock(id, Some(&Default::default()))
        .await
        .expect("query should succeed");
    for mechanism in MECHANISMS {
        let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
        let rejected = authenticate(&mut wire, mechanism, &account, PASSWORD).await;
        assert_eq!(condition(&rejected), "account-disabled", "{mechanism}");
    }
}

#[tokio::test]
async fn users_can_log_in_only_from_allowed_networks() {
    for (allowed, is_open) in [("127.0.0.0/8", true), ("192.0.2.0/24", false)] {
        let c2s = c2s::Settings {
            allowed_networks: vec![allowed.parse().expect("a network")],
            ..c2s::Settings::default()
        };
        let server = Server::start_with(Setup {
            c2s,
            ..Setup::default()
        })
        .await;
        let (_wire, response) = Connect::DirectTls(server.direct_tls).open(HOST).await;
        assert_eq!(response.is("features", ns::STREAM), is_open, "{}", response.to_xml());
        if !is_open {
            assert_eq!(condition(&response), "policy-violation");
        }
    }
}

#[tokio::test]
async fn five_failed_attempts_close_stream() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    for _ in 0..5 {
        let rejected = authenticate(&mut wire, "PLAIN", &account, "wrong").await;
        assert_eq!(condition(&rejected), "not-authorized");
    }
    let error = wire.element().await;
    assert_eq!(condition(&error), "policy-violation");
    assert_eq!(wire.next().await, WireEvent::Close);
}

#[tokio::test]
async fn channel_binding_downgrade_is_detected() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    let user = account.local().expect("account JID should have a localpart");
    // "y": the client supports channel binding and thinks that the server does not (RFC 5802 §6).
    let scram = scram::client("SCRAM-SHA-256", user, &wire).with_header("y,,");
    let first = payload::encode(scram.first_message().as_bytes());
    wire.send(auth("SCRAM-SHA-256", &first)).await;
    let response = match scram::respond(&mut wire, ns::SASL, &scram, PASSWORD).await {
        Ok(_) => wire.element().await,
        Err(failure) => failure,
    };
    assert!(response.is("failure", ns::SASL), "{}", response.to_xml());
}

#[tokio::test]
async fn anonymous_login_works_only_if_enabled() {
    for (is_enabled, expected) in [(true, "success"), (false, "failure")] {
        let mut setup = Setup::default();
        setup.auth.anonymous_hosts = is_enabled.then(|| HOST.to_owned()).into_iter().collect();
        let server = Server::start_with(setup).await;
        let (mut wire, features) = Connect::DirectTls(server.direct_tls).open(HOST).await;
        assert_eq!(offered(&features).iter().any(|it| it == "ANONYMOUS"), is_enabled);
        assert!(send_auth(&mut wire, "ANONYMOUS", "=").await.is(expected, ns::SASL));
    }
}

#[tokio::test]
async fn retrying_stale_password_causes_no_lockout() {
    let server = Server::start().await;
    let juliet = server.account("juliet").await;
    let romeo = server.account("romeo").await;
    for _ in 0..25 {
        let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
        let old = authenticate(&mut wire, "PLAIN", &juliet, "old").await;
        assert_eq!(condition(&old), "not-authorized");
    }
    for account in [&romeo, &juliet] {
        let login = Connect::DirectTls(server.direct_tls).log_in(account, PASSWORD).await;
        assert!(login.is_ok(), "{account} has the right password");
    }
}
