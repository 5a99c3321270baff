//! XEP-0077: In-Band Registration.

use std::sync::Arc;

use auth_backends::{AuthBackend, BackendError, BackendRegistry, LookupResult};
use cluster::secrets::{NoKeyStore, SecretCipher};
use protocol::{Jid, ns};
use testkit::{
    client::Connect,
    server::{HOST, PASSWORD, Server, Setup},
    sm_client::condition,
    wire::{Wire, WireEvent},
};

const FORM: &str =
    "<query xmlns='jabber:iq:register'><username>Bill</username><password>Vom Eise befreit</password></query>";

async fn registration_server() -> Server {
    Server::start_with(open_registration()).await
}

fn open_registration() -> Setup {
    let mut setup = Setup::default();
    setup.c2s.is_registration_open = true;
    setup
}

/// Tries to register `name` and returns the error condition, or `None` on success.
async fn submit(wire: &mut Wire, name: &str) -> Option<String> {
    wire.send(format!("<iq type='set' id='r'>{}</iq>", FORM.replace("Bill", name)))
        .await;
    let response = wire.element().await;
    let error = response.find("error", ns::CLIENT)?;
    Some(condition(error).to_owned())
}

#[tokio::test]
async fn user_registers_one_account_and_logs_in() {
    let server = registration_server().await;
    let (mut wire, features) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    assert!(
        features.find("register", ns::REGISTER_FEATURE).is_some(),
        "registration is offered"
    );
    wire.send("<iq type='get' id='q'><query xmlns='jabber:iq:register'/></iq>")
        .await;
    let form = wire.element().await;
    let query = form.find("query", ns::REGISTER).expect("the form");
    assert!(query.find("username", ns::REGISTER).is_some() && query.find("registered", ns::REGISTER).is_none());
    wire.send(format!("<iq type='set' id='r'>{FORM}</iq>")).await;
    assert_eq!(wire.element().await.get("type"), Some("result"));
    wire.send(format!(
        "<iq type='set' id='again'>{}</iq>",
        FORM.replace("Bill", "Ben")
    ))
    .await;
    assert_eq!(
        wire.element().await.get("type"),
        Some("error"),
        "one account per connection"
    );
    let bill: Jid = format!("bill@{HOST}").parse().expect("valid JID");
    assert!(
        Connect::DirectTls(server.direct_tls)
            .log_in(&bill, PASSWORD)
            .await
            .is_ok()
    );
    let ben: Jid = format!("ben@{HOST}").parse().expect("valid JID");
    assert!(
        Connect::DirectTls(server.direct_tls)
            .log_in(&ben, PASSWORD)
            .await
            .is_err(),
        "the second account does not exist"
    );
}

#[tokio::test]
async fn taken_name_is_rejected() {
    let server = registration_server().await;
    let bill = server.account_named("bill").await;
    let (mut wire, _) = Connect::StartTls(server.starttls).open(HOST).await;
    wire.send(format!(
        "<iq type='set' id='r'>{}</iq>",
        FORM.replace("Vom Eise befreit", "stolen")
    ))
    .await;
    let response = wire.element().await;
    let error = response.find("error", ns::CLIENT).expect("an error");
    assert!(error.find("conflict", ns::STANZA_ERRORS).is_some());
    assert!(
        Connect::DirectTls(server.direct_tls)
            .log_in(&bill, PASSWORD)
            .await
            .is_ok(),
        "the password must be unchanged"
    );
}

/// An idle client still gets `<connection-timeout/>` (RFC 6120 §4.9.3.4).
#[tokio::test]
async fn requesting_form_extends_negotiation_timeout() {
    let mut setup = open_registration();
    setup.c2s.negotiation_secs = 3;
    let server = Server::start_with(setup).await;
    let (mut user, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    user.send("<iq type='get' id='q'><query xmlns='jabber:iq:register'/></iq>")
        .await;
    user.element().await;
    let (mut idle, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    assert_eq!(condition(&idle.element().await), "connection-timeout");
    assert_eq!(idle.next().await, WireEvent::Close);
    assert_eq!(submit(&mut user, "bill").await, None);
}

#[tokio::test]
async fn connection_is_limited_to_three_rejected_names() {
    let server = registration_server().await;
    server.account_named("bill").await;
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    for _ in 0..3 {
        assert_eq!(submit(&mut wire, "bill").await.as_deref(), Some("conflict"));
    }
    assert_eq!(submit(&mut wire, "ben").await.as_deref(), Some("resource-constraint"));
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    assert_eq!(submit(&mut wire, "ben").await, None, "the limit is per connection");
}

#[tokio::test]
async fn rejected_names_count_against_ip() {
    let mut setup = open_registration();
    setup.auth.failures_per_address = 2;
    let server = Server::start_with(setup).await;
    for name in ["bill", "ben"] {
        server.account_named(name).await;
        let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
        assert_eq!(submit(&mut wire, name).await.as_deref(), Some("conflict"));
    }
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    assert_eq!(submit(&mut wire, "bob").await.as_deref(), Some("resource-constraint"));
}

#[tokio::test]
async fn taken_name_is_rejected_before_password_hashing() {
    let server = registration_server().await;
    server.account_named("bill").await;
    let mut settings = (*server.authenticator.settings()).clone();
    // Hashing with this many iterations would exceed the test's timeout.
    settings.iterations = 300_000_000;
    server.authenticator.set_settings(settings);
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    assert_eq!(submit(&mut wire, "bill").await.as_deref(), Some("conflict"));
}

#[tokio::test]
async fn reserved_name_is_rejected() {
    let server = registration_server().await;
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    assert_eq!(submit(&mut wire, "Admin").await.as_deref(), Some("conflict"));
    assert_eq!(submit(&mut wire, "Adam").await, None);
}

/// An authentication backend that only knows Alice, and fails when queried for Bob.
struct OnlyAlice;

#[router::async_trait]
impl AuthBackend for OnlyAlice {
    async fn find(&self, name: &str, _: Option<&str>) -> Result<LookupResult, BackendError> {
        match name {
            "alice" => Ok(LookupResult::Disabled(Box::default())),
            "bob" => Err(BackendError::Failed(Default::default())),
            _ => Ok(LookupResult::Unknown),
        }
    }
}

#[tokio::test]
async fn name_known_to_auth_backend_is_rejected() {
    let server = registration_server().await;
    let storage = server.router.storage().clone();
    let cipher = SecretCipher::new(storage.clone(), Arc::new(NoKeyStore));
    let backends = BackendRegistry::new(storage, cipher, Arc::new(|| Err(String::new())), String::new());
    backends.configure_with(HOST, vec![("directory", Box::new(OnlyAlice))]);
    server.authenticator.set_backends(backends);
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    for (name, rejection) in [
        ("Alice", Some("conflict")),
        ("Bob", Some("internal-server-error")),
        ("Carol", None),
    ] {
        assert_eq!(submit(&mut wire, name).await.as_deref(), rejection, "{name}");
    }
}

#[tokio::test]
async fn lookalike_name_is_rejected_unless_allowed() {
    let server = registration_server().await;
    server.account_named("bill").await;
    // Cyrillic і (U+0456) is a homoglyph of Latin i.
    let lookalike = FORM.replace("Bill", "B\u{456}ll");
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    wire.send(format!("<iq type='set' id='r'>{lookalike}</iq>")).await;
    let response = wire.element().await;
    let error = response.find("error", ns::CLIENT).expect("an error");
    assert!(error.find("conflict", ns::STANZA_ERRORS).is_some());
    let reason = error.to_xml();
    assert!(
        reason.contains("looks too much like") && !reason.contains("bill"),
        "{reason}"
    );
    // The connection has not created an account yet, so another name is accepted.
    wire.send(format!("<iq type='set' id='s'>{}</iq>", FORM.replace("Bill", "Ben")))
        .await;
    assert_eq!(wire.element().await.get("type"), Some("result"));

    let mut settings = (*server.authenticator.settings()).clone();
    settings.rejects_lookalikes = false;
    server.authenticator.set_settings(settings);
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    wire.send(format!("<iq type='set' id='t'>{lookalike}</iq>")).await;
    assert_eq!(
        wire.element().await.get("type"),
        Some("result"),
        "the property change applies immediately"
    );
}

#[tokio::test]
async fn registration_is_closed_by_default_and_requires_tls() {
    let closed = Server::start().await;
    let c2s = c2s::Settings {
        is_registration_open: true,
        is_tls_required: false,
        ..c2s::Settings::default()
    };
    let plaintext = Server::start_with(Setup {
        c2s,
        ..Setup::default()
    })
    .await;
    for connect in [
        Connect::DirectTls(closed.direct_tls),
        Connect::Plain(plaintext.starttls),
    ] {
        let (mut wire, features) = connect.open(HOST).await;
        // Registration is still advertised for invited users, but only on encrypted streams.
        let is_offered = matches!(connect, Connect::DirectTls(_));
        for name in [ns::REGISTER_FEATURE, ns::REGISTER_TOKEN] {
            assert_eq!(features.find("register", name).is_some(), is_offered, "{connect:?}");
        }
        wire.send(format!("<iq type='set' id='r'>{FORM}</iq>")).await;
        let error = wire.element().await;
        let error = error.find("error", ns::CLIENT).expect("a stanza error");
        let expected = if is_offered {
            "service-unavailable"
        } else {
            "policy-violation"
        };
        assert!(
            error.find(expected, ns::STANZA_ERRORS).is_some(),
            "{connect:?}: {}",
            error.to_xml()
        );
    }
}

#[tokio::test]
async fn registrations_per_ip_and_new_account_messages_are_limited() {
    let server = registration_server().await;
    for name in ["bot1", "bot2", "bot3"] {
        let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
        assert_eq!(submit(&mut wire, name).await, None);
    }
    let mut web = server.connect_in_memory();
    web.open(HOST).await;
    assert_eq!(submit(&mut web, "bot4").await.as_deref(), Some("resource-constraint"));

    let bot = format!("bot1@{HOST}").parse().expect("valid JID");
    for (mut client, expected) in [
        (server.client(&bot, "bot").await, 10),
        (server.user("colleague").await, 0),
    ] {
        for number in 0..40 {
            let message = format!("<message type='chat' to='u{number}@elsewhere.example'><body>Hi</body></message>");
            client.send(message).await;
        }
        let responses = client.receive_all().await;
        let rejected = responses
            .iter()
            .filter(|it| it.to_xml().contains("new accounts can write to at most 30"));
        assert_eq!(rejected.count(), expected, "{}", client.jid);
    }
}

#[tokio::test]
async fn deleted_account_name_stays_reserved() {
    let server = registration_server().await;
    let bill = server.account_named("bill").await;
    let accounts = server.router.storage().accounts();
    let account = server.router.accounts().find(&bill).await;
    let account = account.expect("query should succeed").expect("account should exist");
    accounts.delete(account.id).await.expect("query should succeed");
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    for name in ["bill", "bil1"] {
        assert_eq!(submit(&mut wire, name).await.as_deref(), Some("conflict"), "{name}");
    }
}
