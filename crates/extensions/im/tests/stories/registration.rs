//! XEP-0077 for existing accounts: changing the password and removing the account.

use im::{RegistrationSettings, Settings};
use protocol::{Condition, StreamCondition};
use storage::{Credentials, Role, RoleChange};
use testkit::{
    stanza_errors::send_expecting_error,
    test_router::{Harness, jid},
};

const ROMEO: &str = "romeo@localhost/orchard";

fn register(inside: &str) -> String {
    format!("<iq type='set' id='r' to='localhost'><query xmlns='jabber:iq:register'>{inside}</query></iq>")
}

#[tokio::test]
async fn password_change_closes_other_streams() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let mut second = harness.client("romeo@localhost/street").await;
    let account = harness.account("romeo@localhost").await;
    let credentials = || async {
        let accounts = harness.router.storage().accounts();
        accounts
            .credentials(account.id)
            .await
            .expect("database call should succeed")
            .expect("account should exist")
    };
    let before = credentials().await;
    for request in [
        register("<username>Romeo</username><password>wherefore art thou</password>"),
        register("<username>romeo</username><password>deny thy father</password>").replace(" to='localhost'", ""),
    ] {
        let from = if request.contains(" to=") {
            "from='localhost'"
        } else {
            ""
        };
        romeo
            .requests(&request, &format!("<iq type='result' id='r' {from} to='{ROMEO}'/>"))
            .await;
    }
    assert_ne!(credentials().await, before);
    assert_eq!(
        second.close_error().map(|error| error.condition),
        Some(StreamCondition::Reset)
    );
    assert_eq!(romeo.close_error(), None);
}

#[tokio::test]
async fn login_to_deleted_account_does_not_replace_its_successor() {
    let harness = Harness::open().await;
    let romeo = jid("romeo@localhost");
    let accounts = harness.router.accounts();
    let old = harness.account("romeo@localhost").await.id;
    let deleted = harness.router.storage().accounts().delete(old).await;
    assert!(deleted.expect("database call should succeed"));
    harness.router.accounts().invalidate_account(&romeo);
    let new = harness.account("romeo@localhost").await.id;
    assert_eq!(accounts.get_or_insert(old, &romeo).id, old);
    let found = accounts.find(&romeo).await.expect("database call should succeed");
    assert_eq!(found.map(|account| account.id), Some(new));
}

/// Simulates a password change on another node whose notification has not yet arrived.
#[tokio::test]
async fn stale_login_cannot_override_password_change() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let account = romeo.session.account.id;
    let accounts = harness.router.storage().accounts();
    let changed = accounts.change_credentials(account, &Credentials::default()).await;
    assert!(changed.expect("database call should succeed"));
    let request = register("<username>romeo</username><password>stolen</password>");
    assert_eq!(
        send_expecting_error(&mut romeo, &request).await,
        Condition::NotAuthorized
    );
    let credentials = accounts
        .credentials(account)
        .await
        .expect("database call should succeed");
    assert_eq!(credentials, Some(Credentials::default()));
}

#[tokio::test]
async fn invalid_password_changes_are_rejected() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    for (inside, condition) in [
        ("", "bad-request"),
        ("<password>x</password>", "not-acceptable"),
        ("<username>romeo</username><password/>", "not-acceptable"),
        ("<username>juliet</username><password>x</password>", "not-allowed"),
        ("<username>ro@meo</username><password>x</password>", "not-allowed"),
        ("<username>romeo</username><password>&#9;</password>", "not-acceptable"),
        ("<remove/><username>romeo</username>", "bad-request"),
    ] {
        assert_eq!(
            send_expecting_error(&mut romeo, &register(inside)).await.as_str(),
            condition,
            "{inside}"
        );
    }
    let elsewhere =
        register("<username>romeo</username><password>x</password>").replace("'localhost'", "'example.net'");
    assert_eq!(
        send_expecting_error(&mut romeo, &elsewhere).await,
        Condition::RegistrationRequired
    );
}

#[tokio::test]
async fn form_reports_account_as_registered() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    romeo
        .requests(
            "<iq type='get' id='r'><query xmlns='jabber:iq:register'/></iq>",
            &format!(
                "<iq type='result' id='r' to='{ROMEO}'><query xmlns='jabber:iq:register'><registered/>\
                 <instructions>*</instructions><username>romeo</username><password/></query></iq>"
            ),
        )
        .await;
}

#[tokio::test]
async fn account_removal_cancels_subscriptions_and_deletes_data() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let mut romeo = harness.online(ROMEO).await;
    let mut second = harness.online("romeo@localhost/street").await;
    juliet.skips();
    romeo.skips();
    second.skips();
    let before = harness.account("romeo@localhost").await.id;
    romeo.sends(&register("<remove/>")).await;
    romeo.receives("<iq type='result' id='r' from='localhost' to='romeo@localhost/orchard'/>");
    for client in [&mut romeo, &mut second] {
        assert_eq!(
            client.close_error().map(|error| error.condition),
            Some(StreamCondition::NotAuthorized)
        );
    }
    romeo.leaves().await;
    second.leaves().await;
    let received: Vec<String> = std::iter::from_fn(|| juliet.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    for (kind, count) in [
        ("type='unsubscribe'", 1),
        ("type='unsubscribed'", 1),
        ("orchard' to='juliet@localhost' type='unavailable'", 1),
    ] {
        assert_eq!(
            received.iter().filter(|xml| xml.contains(kind)).count(),
            count,
            "{kind} {received:#?}"
        );
    }
    juliet
        .requests(
            "<iq type='get' id='g'><query xmlns='jabber:iq:roster'/></iq>",
            "<iq type='result' id='g' to='juliet@localhost/balcony'><query xmlns='jabber:iq:roster'>\
             <item jid='romeo@localhost' subscription='none'/></query></iq>",
        )
        .await;
    assert!(
        harness
            .router
            .accounts()
            .find(&jid("romeo@localhost"))
            .await
            .expect("database call should succeed")
            .is_none()
    );
    assert_ne!(harness.account("romeo@localhost").await.id, before);
}

#[tokio::test]
async fn last_owner_cannot_remove_itself() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let mut juliet = harness.client("juliet@localhost/balcony").await;
    let administrators = harness.router.storage().administrators();
    for account in [&romeo.session.account, &juliet.session.account] {
        let granted = administrators.grant(account.id, Role::Owner, "the test").await;
        assert_eq!(granted.expect("database call should succeed"), RoleChange::Done);
    }
    juliet.sends(&register("<remove/>")).await;
    juliet.receives("<iq type='result' id='r' from='localhost' to='juliet@localhost/balcony'/>");
    assert_eq!(
        send_expecting_error(&mut romeo, &register("<remove/>")).await,
        Condition::NotAllowed
    );
    assert_eq!(romeo.close_error(), None);
    let role = administrators.role(romeo.session.account.id).await;
    assert_eq!(role.expect("database call should succeed"), Some(Role::Owner));
}

#[tokio::test]
async fn password_changes_and_account_removal_can_be_disabled() {
    let registration = RegistrationSettings {
        password_change: false,
        account_removal: false,
    };
    let harness = Harness::with_settings(Settings {
        registration,
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.client(ROMEO).await;
    assert_eq!(
        send_expecting_error(
            &mut romeo,
            &register("<username>romeo</username><password>x</password>")
        )
        .await,
        Condition::NotAllowed
    );
    assert_eq!(
        send_expecting_error(&mut romeo, &register("<remove/>")).await,
        Condition::NotAllowed
    );
    let mut guest = harness.guest("guest@localhost/x").await;
    assert_eq!(
        send_expecting_error(&mut guest, &register("<remove/>")).await,
        Condition::NotAllowed
    );
}

testkit::across_nodes![
    password_change_closes_other_streams,
    last_owner_cannot_remove_itself,
    password_changes_and_account_removal_can_be_disabled,
];
