//! Account and host deletion. A new account that reuses a deleted name is treated as a stranger.

use protocol::StreamCondition;
use testkit::test_router::{Client, Harness, jid};

const JULIET: &str = "juliet@localhost/balcony";
/// An account on the second virtual host.
const ROMEO: &str = "romeo@example.net";

/// Deletes and re-creates the host of [`ROMEO`], as an administrator would. The router's host list is updated only at
/// the end.
async fn replace_host(harness: &Harness) {
    let router = &harness.router;
    let hosts = harness.router.storage().hosts();
    let host = router.hosts().id("example.net").expect("host should exist");
    let failed = "database call should succeed";
    hosts.begin_deletion("example.net").await.expect(failed);
    router.prepare_host_deletion(host, "example.net").await.expect(failed);
    hosts.delete("example.net").await.expect(failed);
    assert!(hosts.add_and_notify("example.net").await.expect(failed));
    router.replace_hosts(hosts.list().await.expect(failed));
}

async fn roster(client: &mut Client) -> String {
    client
        .sends("<iq type='get' id='g'><query xmlns='jabber:iq:roster'/></iq>")
        .await;
    client.next_stanza().expect("a roster").to_xml()
}

#[tokio::test]
async fn host_deletion_notifies_contacts_and_resets_subscriptions() {
    let harness = Harness::open().await;
    harness.make_contacts(ROMEO, "juliet@localhost").await;
    harness.make_contacts(ROMEO, "mercutio@example.net").await;
    let mut juliet = harness.online(JULIET).await;
    let mut old = harness.online("romeo@example.net/orchard").await;
    juliet.skips();
    replace_host(&harness).await;
    juliet.receives_in_any_order(&[
        "<presence type='unsubscribe' from='romeo@example.net' to='juliet@localhost'/>",
        "<presence type='unsubscribed' from='romeo@example.net' to='juliet@localhost'/>",
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/balcony'><query xmlns='jabber:iq:roster' \
         ver='*'><item jid='romeo@example.net' subscription='none'/></query></iq>",
    ]);
    assert_eq!(
        old.close_error().map(|error| error.condition),
        Some(StreamCondition::HostGone)
    );
    old.leaves().await;
    juliet.skips();

    let mut new = harness.online("romeo@example.net/tomb").await;
    juliet.sends("<presence><status>at home</status></presence>").await;
    juliet.skips();
    new.receives_nothing();
    new.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    juliet.receives("<presence type='subscribe' from='romeo@example.net' to='juliet@localhost'/>");
    let pushed = new.next_stanza().expect("a roster push for the new request").to_xml();
    assert!(pushed.contains("ask='subscribe'"), "{pushed}");
    new.receives_nothing();
}

#[tokio::test]
async fn pre_approval_does_not_outlive_approved_account() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    for contact in ["paris@localhost", ROMEO] {
        let account = harness.account(contact).await;
        juliet
            .sends(&format!("<presence type='subscribed' to='{contact}'/>"))
            .await;
        juliet.skips();
        assert!(roster(&mut juliet).await.contains("approved='true'"), "{contact}");
        if contact == ROMEO {
            replace_host(&harness).await;
        } else {
            harness.router.prepare_account_deletion(&account).await;
            let deleted = harness.router.storage().accounts().delete(account.id).await;
            assert!(deleted.expect("database call should succeed"));
            harness.router.accounts().invalidate_account(&jid(contact));
        }
        juliet.skips();
        assert!(!roster(&mut juliet).await.contains("approved='true'"), "{contact}");
        let mut new = harness.online(&format!("{contact}/new")).await;
        new.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
        juliet.receives(&format!(
            "<presence type='subscribe' from='{contact}' to='juliet@localhost'/>"
        ));
    }
}
