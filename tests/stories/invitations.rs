//! XEP-0445: invited users can register even when open registration is disabled.

use protocol::{Jid, ns};
use testkit::{
    client::Connect,
    invitations::invite,
    server::{HOST, PASSWORD, Server, Setup},
    sm_client::condition,
    wire::Wire,
};

fn pre_auth(token: &str) -> String {
    format!("<iq type='set' to='{HOST}' id='pa'><preauth xmlns='urn:xmpp:pars:0' token='{token}'/></iq>")
}

fn form(name: &str) -> String {
    format!(
        "<iq type='set' id='r'><query xmlns='jabber:iq:register'><username>{name}</username>\
         <password>{PASSWORD}</password></query></iq>"
    )
}

/// Sends a request and returns the error condition, or `None` on success.
async fn submit(wire: &mut Wire, request: String) -> Option<String> {
    wire.send(request).await;
    let response = wire.element().await;
    let error = response.find("error", ns::CLIENT)?;
    Some(condition(error).to_owned())
}

async fn connect(server: &Server) -> Wire {
    Connect::DirectTls(server.direct_tls).open(HOST).await.0
}

async fn can_log_in(server: &Server, name: &str) -> bool {
    let jid: Jid = format!("{name}@{HOST}").parse().expect("valid JID");
    Connect::DirectTls(server.direct_tls)
        .log_in(&jid, PASSWORD)
        .await
        .is_ok()
}

#[tokio::test]
async fn invitee_registers_once_and_becomes_inviters_contact() {
    let server = Server::start().await;
    let storage = server.router.storage();
    let mut romeo = server.user("romeo").await;
    let romeo_jid = romeo.jid.to_bare();
    let inviter = server
        .router
        .accounts()
        .find(&romeo_jid)
        .await
        .expect("query should succeed");
    let inviter = inviter.expect("account should exist").id;
    let token = invite(storage, HOST, |new| new.account = Some(inviter)).await;
    romeo.send_iq("get", None, "<query xmlns='jabber:iq:roster'/>").await;

    let mut wire = connect(&server).await;
    assert_eq!(submit(&mut wire, pre_auth(&token)).await, None);
    assert_eq!(submit(&mut wire, form("juliet")).await, None);
    let push = romeo.receive(|it| it.find("query", ns::ROSTER).is_some()).await;
    let query = push.find("query", ns::ROSTER).expect("a roster push");
    let item = query.find("item", ns::ROSTER).expect("a contact");
    let juliet: Jid = format!("juliet@{HOST}").parse().expect("valid JID");
    assert_eq!(item.get("jid"), Some(juliet.as_str()));
    assert_eq!(item.get("subscription"), Some("both"));
    assert!(can_log_in(&server, "juliet").await);
    let new = server.router.accounts().find(&juliet).await;
    let new = new.expect("query should succeed").expect("account should exist");
    let item = storage.roster().get(new.id, romeo_jid.as_str()).await;
    let item = item.expect("query should succeed").expect("romeo is a contact");
    assert_eq!(item.subscription, storage::Subscription::Both);

    let mut wire = connect(&server).await;
    assert_eq!(
        submit(&mut wire, pre_auth(&token)).await.as_deref(),
        Some("item-not-found")
    );
    assert!(!can_log_in(&server, "tybalt").await);
}

#[tokio::test]
async fn invitation_presented_before_starttls_is_forgotten() {
    let mut setup = Setup::default();
    setup.c2s.plaintext_networks = transport::Network::loopback();
    let server = Server::start_with(setup).await;
    let token = invite(server.router.storage(), HOST, |_| {}).await;
    let (mut wire, _) = Connect::Plain(server.starttls).open(HOST).await;
    assert_eq!(submit(&mut wire, pre_auth(&token)).await, None);

    wire.send(format!("<starttls xmlns='{}'/>", ns::TLS)).await;
    assert!(wire.element().await.is("proceed", ns::TLS));
    wire.encrypt(HOST).await.expect("the handshake should succeed");
    wire.open(HOST).await;
    let rejected = submit(&mut wire, form("juliet")).await;
    assert_eq!(rejected.as_deref(), Some("service-unavailable"));

    assert_eq!(submit(&mut wire, pre_auth(&token)).await, None);
    assert_eq!(submit(&mut wire, form("juliet")).await, None);
}

#[tokio::test]
async fn named_invitation_reserves_and_requires_that_name() {
    let mut setup = Setup::default();
    setup.c2s.is_registration_open = true;
    let server = Server::start_with(setup).await;
    let token = invite(server.router.storage(), HOST, |new| {
        new.localpart = Some("juliet".to_owned());
    })
    .await;
    let mut stranger = connect(&server).await;
    assert_eq!(submit(&mut stranger, form("juliet")).await.as_deref(), Some("conflict"));
    let mut wire = connect(&server).await;
    assert_eq!(submit(&mut wire, pre_auth(&token)).await, None);
    assert_eq!(
        submit(&mut wire, form("nurse")).await.as_deref(),
        Some("not-acceptable")
    );
    assert_eq!(submit(&mut wire, form("juliet")).await, None);
}

#[tokio::test]
async fn token_guessing_is_limited_and_registration_requires_token() {
    let server = Server::start().await;
    let mut wire = connect(&server).await;
    for guess in ["", "x", &"0".repeat(32)] {
        assert_eq!(
            submit(&mut wire, pre_auth(guess)).await.as_deref(),
            Some("item-not-found"),
            "{guess}"
        );
    }
    let token = invite(server.router.storage(), HOST, |_| ()).await;
    assert_eq!(
        submit(&mut wire, pre_auth(&token)).await.as_deref(),
        Some("resource-constraint")
    );
    assert_eq!(
        submit(&mut wire, form("juliet")).await.as_deref(),
        Some("service-unavailable")
    );
}

#[tokio::test]
async fn contact_and_password_tokens_cannot_create_accounts() {
    let server = Server::start().await;
    for purpose in [
        storage::InvitationPurpose::Contact,
        storage::InvitationPurpose::Password,
    ] {
        let token = invite(server.router.storage(), HOST, |new| new.purpose = purpose).await;
        let mut wire = connect(&server).await;
        assert_eq!(
            submit(&mut wire, pre_auth(&token)).await.as_deref(),
            Some("item-not-found"),
            "{purpose:?}"
        );
    }
}
