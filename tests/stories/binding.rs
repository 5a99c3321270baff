//! RFC 6120 §7: resource binding and resource conflicts.

use protocol::{Jid, StreamCondition, StreamError, ns};
use router::ConflictPolicy;
use storage::{AccountId, Lock};
use testkit::{
    client::{Client, Connect},
    server::{PASSWORD, Server, Setup},
    sm_client::{ResumeState, SmClient, bodies, condition, make_contacts},
};

/// Logs in and binds, returning the error condition if the bind is rejected.
async fn bind(server: &Server, account: &Jid, resource: &str) -> Result<Client, String> {
    let login = Connect::StartTls(server.starttls).log_in(account, PASSWORD);
    let unbound = login.await.expect("login should succeed");
    unbound.bind(resource).await.map_err(|rejection| {
        let error = rejection.find("error", ns::CLIENT).expect("a stanza error");
        condition(error).to_owned()
    })
}

async fn with_policy(policy: ConflictPolicy) -> Server {
    let mut setup = Setup::default();
    setup.c2s.conflict_policy = policy;
    Server::start_with(setup).await
}

#[tokio::test]
async fn kick_policy_displaces_existing_session() {
    let server = with_policy(ConflictPolicy::Kick).await;
    let mut romeo = server.user("romeo").await;
    let mut juliet = server.user("juliet").await;
    make_contacts(&server, &mut romeo, &mut juliet).await;
    let account = juliet.jid.to_bare();
    let mut newcomer = bind(&server, &account, "sofa")
        .await
        .expect("the kick policy should allow the bind");
    assert_eq!(juliet.wait_for_close().await.as_ref().map(condition), Some("conflict"));
    newcomer.send_initial_presence().await;
    // The old session's unavailable presence must come first, or the new session would appear offline.
    let seen: Vec<_> = romeo.receive_all().await;
    let types: Vec<_> = seen
        .iter()
        .filter(|it| it.name == "presence" && it.get("from") == Some(newcomer.jid.as_str()))
        .map(|it| it.get("type"))
        .collect();
    assert_eq!(types, [Some("unavailable"), None]);
    romeo
        .send(format!("<message to='{}'><body>Hi</body></message>", newcomer.jid))
        .await;
    newcomer.message().await;
}

#[tokio::test]
async fn reject_policy_keeps_existing_session() {
    let server = with_policy(ConflictPolicy::Reject).await;
    let mut juliet = server.user("juliet").await;
    let account = juliet.jid.to_bare();
    for _ in 0..3 {
        assert_eq!(bind(&server, &account, "sofa").await.err().as_deref(), Some("conflict"));
    }
    juliet.receive_all().await;
    let other = bind(&server, &account, "balcony").await;
    assert!(other.is_ok(), "another resource is free");
}

#[tokio::test]
async fn kick_after_policy_displaces_session_after_repeated_attempts() {
    let server = with_policy(ConflictPolicy::KickAfter(2)).await;
    let mut juliet = server.user("juliet").await;
    let account = juliet.jid.to_bare();
    for _ in 0..2 {
        assert_eq!(bind(&server, &account, "sofa").await.err().as_deref(), Some("conflict"));
    }
    let newcomer = bind(&server, &account, "sofa").await;
    assert!(newcomer.is_ok());
    assert_eq!(juliet.wait_for_close().await.as_ref().map(condition), Some("conflict"));
}

#[tokio::test]
async fn client_can_bind_another_resource_after_conflict() {
    let server = with_policy(ConflictPolicy::Reject).await;
    let juliet = server.user("juliet").await;
    let account = juliet.jid.to_bare();
    let login = Connect::DirectTls(server.direct_tls).log_in(&account, PASSWORD);
    let mut wire = login.await.expect("login should succeed").wire;
    for (resource, expected) in [("sofa", "error"), ("balcony", "result")] {
        wire.send(format!(
            "<iq type='set' id='b'><bind xmlns='{}'><resource>{resource}</resource></bind></iq>",
            ns::BIND
        ))
        .await;
        assert_eq!(wire.element().await.get("type"), Some(expected));
    }
}

/// Revoking a stolen password must also cut off streams that have authenticated but not yet bound.
#[tokio::test]
async fn account_change_invalidates_unbound_login() {
    let server = Server::start().await;
    let accounts = server.router.storage().accounts();
    for change in ["password", "lock", "deletion"] {
        let account = server.account("juliet").await;
        let login = Connect::DirectTls(server.direct_tls).log_in(&account, PASSWORD);
        let mut wire = login.await.expect("login should succeed").wire;
        let id = account_id(&server, &account).await;
        let is_done = match change {
            "password" => server.authenticator.change_password(id, "another one").await.is_ok(),
            "lock" => accounts.set_lock(id, Some(&Lock::default())).await.is_ok(),
            _ => accounts.delete(id).await.is_ok(),
        };
        assert!(is_done, "{change}");
        wire.send(format!("<iq type='set' id='b'><bind xmlns='{}'/></iq>", ns::BIND))
            .await;
        let error = wire.element().await;
        assert!(error.is("error", ns::STREAM), "{change}: {}", error.to_xml());
        assert_eq!(condition(&error), "not-authorized", "{change}");
        assert!(!server.router.directory().contains(account.as_str()), "{change}");
    }
}

#[tokio::test]
async fn login_predating_password_change_cannot_resume() {
    let server = Server::start().await;
    let lost = SmClient::user(&server, "juliet").await.drop_connection();
    let account = lost.jid.to_bare();
    let login = Connect::DirectTls(server.direct_tls).log_in(&account, PASSWORD);
    let mut wire = login.await.expect("login should succeed").wire;
    let changed = server
        .authenticator
        .change_password(account_id(&server, &account).await, "another one");
    changed.await.expect("password change should succeed");
    let error = lost.request_resume_on(&mut wire).await;
    assert!(error.is("error", ns::STREAM), "{}", error.to_xml());
    assert_eq!(condition(&error), "not-authorized");
}

#[tokio::test]
async fn closing_account_sessions_also_closes_unbound_streams() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let login = Connect::DirectTls(server.direct_tls).log_in(&account, PASSWORD);
    let mut wire = login.await.expect("login should succeed").wire;
    let reason = StreamError::new(StreamCondition::Reset);
    assert_eq!(server.router.access().close_sessions(&account, &reason, None), 0);
    let error = wire.element().await;
    assert_eq!(condition(&error), "not-authorized", "{}", error.to_xml());
}

async fn account_id(server: &Server, account: &Jid) -> AccountId {
    let found = server.router.accounts().find(account).await;
    found.expect("query should succeed").expect("account should exist").id
}

#[tokio::test]
async fn account_has_at_most_ten_sessions() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let mut clients = Vec::new();
    for number in 0..10 {
        clients.push(server.client(&account, &format!("client {number}")).await);
    }
    assert_eq!(
        bind(&server, &account, "one too many").await.err().as_deref(),
        Some("resource-constraint")
    );
    for client in &mut clients {
        client.receive_all().await;
    }
    assert!(
        bind(&server, &account, "client 3").await.is_ok(),
        "replacing a session does not add one"
    );
}

#[tokio::test]
async fn login_over_limit_evicts_longest_disconnected_session() {
    let mut setup = Setup::default();
    setup.router.sessions_per_account = 3;
    let server = Server::start_with(setup).await;
    let mut romeo = SmClient::user(&server, "romeo").await;
    let account = server.account("juliet").await;
    let _connected = server.client(&account, "sofa").await;
    let phone = suspended(&server, &account, "phone").await;
    let tablet = suspended(&server, &account, "tablet").await;
    romeo.send_numbered(&phone.jid, [1]).await;
    romeo.settle().await;

    let mut laptop = bind(&server, &account, "laptop").await.expect("the phone is replaced");
    laptop.send_initial_presence().await;
    assert_eq!(
        bodies(&laptop.receive_all().await),
        [1],
        "the message for the phone is not lost"
    );
    let (reply, _wire) = phone.request_resume(&server, &account).await;
    assert_eq!(condition(&reply), "item-not-found");
    let _tablet = tablet.resume(&server).await;
    assert_eq!(
        bind(&server, &account, "another").await.err().as_deref(),
        Some("resource-constraint"),
        "connected sessions must not be evicted"
    );
}

/// Creates a resumable session, drops its connection and waits for the server to notice.
async fn suspended(server: &Server, account: &Jid, resource: &str) -> ResumeState {
    let lost = SmClient::enable(server.client(account, resource).await)
        .await
        .drop_connection();
    let session = server.router.directory().find(&lost.jid);
    let session = session.expect("stream should be resumable");
    testkit::wait::until(|| !session.stats.is_connected()).await;
    lost
}

#[tokio::test]
async fn empty_resource_is_replaced_with_random_one() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let mut seen = Vec::new();
    for _ in 0..3 {
        let client = bind(&server, &account, "")
            .await
            .expect("the server assigns a resource");
        let resource = client
            .jid
            .resource()
            .expect("bound JID should have a resource")
            .to_owned();
        assert!(resource.len() >= 16 && !seen.contains(&resource), "{resource}");
        seen.push(resource);
    }
}

#[tokio::test]
async fn resource_names_are_preserved_verbatim() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    for resource in ["Psi+ on a Mac", "🛋 sofa", "a/b@c", "Käfig"] {
        let client = server.client(&account, resource).await;
        assert_eq!(client.jid.resource(), Some(resource));
    }
    let rejected = bind(&server, &account, &"x".repeat(1024)).await;
    assert_eq!(
        rejected.err().as_deref(),
        Some("bad-request"),
        "resources are limited to 1023 bytes"
    );
}

#[tokio::test]
async fn remote_stranger_iqs_reach_only_server_generated_resources() {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    for (resource, is_delivered) in [("", true), ("phone", false)] {
        let mut juliet = bind(&server, &account, resource).await.expect("bind should succeed");
        let head = format!(
            "type='get' id='q' from='tybalt@elsewhere.example/x' to='{}'",
            juliet.jid
        );
        let request = format!("<iq {head}><query xmlns='urn:x'/></iq>");
        let request = protocol::Stanza::parse(request.as_bytes()).expect("stanza should parse");
        server.router.route(request).await;
        let received = juliet.receive_all().await;
        assert_eq!(
            received.iter().any(|it| it.get("id") == Some("q")),
            is_delivered,
            "{received:?}"
        );
    }
}

testkit::across_nodes![
    client_can_bind_another_resource_after_conflict,
    kick_after_policy_displaces_session_after_repeated_attempts,
    reject_policy_keeps_existing_session
];
