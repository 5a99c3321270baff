//! Presence, rosters and blocklists across nodes.

use protocol::{Condition, Element, IqType, Kind, ns};
use testkit::{
    stanza_errors::send_expecting_error,
    test_cluster::ClusterHarness,
    test_router::{Client, jid},
};

const ROMEO: &str = "romeo@localhost";
const JULIET: &str = "juliet@localhost";

#[tokio::test]
async fn contacts_on_different_nodes_see_each_other_come_and_go() {
    let cluster = ClusterHarness::open(2).await;
    cluster.harness(1).make_contacts(ROMEO, JULIET).await;
    cluster.settle().await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).client("juliet@localhost/balcony").await;
    juliet.sends("<presence><status>here</status></presence>").await;
    cluster.settle().await;
    romeo.receives("<presence from='juliet@localhost/balcony' to='romeo@localhost'><status>here</status></presence>");
    juliet.receives("<presence from='juliet@localhost/balcony' to='juliet@localhost'><status>here</status></presence>");
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost/balcony'/>");
    juliet.leaves().await;
    cluster.settle().await;
    romeo.receives("<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>");
    romeo.receives_nothing();
}

#[tokio::test]
async fn clients_of_one_account_see_each_other_on_different_nodes() {
    let cluster = ClusterHarness::open(2).await;
    let mut desk = cluster.harness(1).online("romeo@localhost/desk").await;
    let mut phone = cluster.harness(2).client("romeo@localhost/phone").await;
    phone.sends("<presence/>").await;
    cluster.settle().await;
    desk.receives("<presence from='romeo@localhost/phone' to='romeo@localhost'/>");
    phone.receives("<presence from='romeo@localhost/phone' to='romeo@localhost'/>");
    phone.receives("<presence from='romeo@localhost/desk' to='romeo@localhost/phone'/>");
    desk.receives_nothing();
    phone.receives_nothing();
}

#[tokio::test]
async fn directed_presence_recipient_can_probe_across_nodes() {
    let cluster = ClusterHarness::open(2).await;
    let mut tybalt = cluster.harness(1).online("tybalt@localhost/street").await;
    let mut romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    for has_directed_presence in [false, true] {
        if has_directed_presence {
            romeo.sends("<presence to='tybalt@localhost/street'/>").await;
        }
        cluster.settle().await;
        tybalt.skips();
        tybalt
            .sends("<presence type='probe' to='romeo@localhost/orchard'/>")
            .await;
        cluster.settle().await;
        if has_directed_presence {
            tybalt.receives("<presence from='romeo@localhost/orchard' to='tybalt@localhost/street'/>");
        }
        tybalt.receives_nothing();
    }
}

#[tokio::test]
async fn presence_is_sent_once_per_node_not_once_per_contact() {
    let cluster = ClusterHarness::open(2).await;
    let mut friends = Vec::new();
    for number in 0..5 {
        let contact = format!("friend{number}@localhost");
        cluster.harness(1).make_contacts(ROMEO, &contact).await;
        friends.push(cluster.harness(2).online(&format!("{contact}/there")).await);
    }
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    cluster.settle().await;
    for friend in &mut friends {
        friend.skips();
    }
    let before = cluster.frames_sent();
    romeo.sends("<presence><show>away</show></presence>").await;
    assert_eq!(cluster.frames_sent() - before, 1);
    cluster.settle().await;
    for friend in &mut friends {
        friend.receives("<presence from='romeo@localhost/orchard' to='*'><show>away</show></presence>");
        friend.receives_nothing();
    }
}

#[tokio::test]
async fn subscriptions_are_requested_and_approved_across_nodes() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    cluster.settle().await;
    romeo.skips();
    juliet.receives("<presence type='subscribe' from='romeo@localhost' to='juliet@localhost'/>");
    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    cluster.settle().await;
    romeo.receives_in_any_order(&[
        "<presence type='subscribed' from='juliet@localhost' to='romeo@localhost'/>",
        "<iq type='set' id='*' from='romeo@localhost' to='romeo@localhost/orchard'>\
         <query xmlns='jabber:iq:roster' ver='*'><item jid='juliet@localhost' subscription='to'/></query></iq>",
        "<presence from='juliet@localhost/balcony' to='romeo@localhost'/>",
    ]);
    romeo.receives_nothing();
}

#[tokio::test]
async fn roster_change_is_pushed_on_other_nodes() {
    let cluster = ClusterHarness::open(2).await;
    let mut desk = cluster.harness(1).online("romeo@localhost/desk").await;
    let mut phone = cluster.harness(2).online("romeo@localhost/phone").await;
    cluster.settle().await;
    phone.skips();
    desk.sends(
        "<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='nurse@localhost' name='N'/></query></iq>",
    )
    .await;
    cluster.settle().await;
    phone.receives(
        "<iq type='set' id='*' from='romeo@localhost' to='romeo@localhost/phone'>\
         <query xmlns='jabber:iq:roster' ver='*'><item jid='nurse@localhost' name='N' subscription='none'/></query></iq>",
    );
    let account = &phone.session.account;
    let profile = account
        .profile(cluster.harness(2).router.storage())
        .await
        .expect("database call should succeed");
    assert!(profile.contacts().get("nurse@localhost").is_some());
}

/// Drains the client's stanzas and returns the push payloads that match `name` and `ns`.
fn pushes(client: &mut Client, name: &str, ns: &str) -> Vec<Element> {
    std::iter::from_fn(|| client.next_stanza())
        .filter(|stanza| stanza.kind == Kind::Iq(IqType::Set))
        .filter_map(|stanza| Some(stanza.find(name, ns)?.to_element()))
        .collect()
}

#[tokio::test]
async fn roster_changes_from_two_nodes_are_pushed_in_version_order() {
    let cluster = ClusterHarness::open(2).await;
    let mut desk = cluster.harness(1).online("romeo@localhost/desk").await;
    let mut phone = cluster.harness(2).online("romeo@localhost/phone").await;
    cluster.settle().await;
    let set = |contact: &str| {
        format!("<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='{contact}'/></query></iq>")
    };
    // Each node makes its change before hearing about the previous one.
    desk.sends(&set("nurse@localhost")).await;
    phone.sends(&set("friar@localhost")).await;
    desk.sends(&set("paris@localhost")).await;
    cluster.settle().await;
    for client in [&mut desk, &mut phone] {
        let pushes = pushes(client, "query", ns::ROSTER);
        let contacts: Vec<_> = pushes
            .iter()
            .flat_map(Element::elements)
            .filter_map(|item| item.get("jid"))
            .collect();
        assert_eq!(contacts, ["nurse@localhost", "friar@localhost", "paris@localhost"]);
        let versions: Vec<i64> = pushes
            .iter()
            .filter_map(|query| query.get("ver")?.parse().ok())
            .collect();
        assert!(versions.is_sorted() && versions.len() == 3, "{versions:?}");
    }
}

#[tokio::test]
async fn late_push_does_not_reblock_jid() {
    let cluster = ClusterHarness::open(2).await;
    let mut desk = cluster.harness(1).online("juliet@localhost/desk").await;
    let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
    for client in [&mut desk, &mut phone] {
        client
            .sends("<iq type='get' id='l'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
            .await;
    }
    cluster.settle().await;
    let change = |name: &str| {
        format!("<iq type='set' id='b'><{name} xmlns='urn:xmpp:blocking'><item jid='paris@localhost'/></{name}></iq>")
    };
    // The phone unblocks Paris before its node has heard about the block.
    desk.sends(&change("block")).await;
    phone.sends(&change("unblock")).await;
    cluster.settle().await;
    assert_eq!(pushes(&mut phone, "block", ns::BLOCKING), []);
    assert_eq!(pushes(&mut desk, "unblock", ns::BLOCKING).len(), 1);
}

#[tokio::test]
async fn concurrent_changes_on_two_nodes_are_both_kept() {
    let cluster = ClusterHarness::open(2).await;
    let mut desk = cluster.harness(1).online("romeo@localhost/desk").await;
    let mut phone = cluster.harness(2).online("romeo@localhost/phone").await;
    let set = |contact: &str| {
        format!("<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='{contact}'/></query></iq>")
    };
    let block = |contact: &str| {
        format!("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='{contact}'/></block></iq>")
    };
    let one = set("nurse@localhost");
    let other = set("friar@localhost");
    tokio::join!(desk.sends(&one), phone.sends(&other));
    let one = block("paris@localhost");
    let other = block("tybalt@localhost");
    tokio::join!(desk.sends(&one), phone.sends(&other));
    cluster.settle().await;
    for (node, client) in [(1, &desk), (2, &phone)] {
        let storage = cluster.harness(node).router.storage();
        let profile = client
            .session
            .account
            .profile(storage)
            .await
            .expect("database call should succeed");
        for contact in ["nurse@localhost", "friar@localhost"] {
            assert!(profile.contacts().get(contact).is_some(), "{contact} at node {node}");
        }
        for contact in ["paris@localhost", "tybalt@localhost"] {
            assert!(profile.blocked().matches(&jid(contact)), "{contact} at node {node}");
        }
    }
}

/// Connects Juliet's phone to node 2, and requests the blocklist so that it receives pushes (XEP-0191 §3.3).
async fn phone_with_blocklist(cluster: &ClusterHarness) -> Client {
    let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
    phone
        .sends("<iq type='get' id='l'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    cluster.settle().await;
    phone.skips();
    phone
}

#[tokio::test]
async fn contact_blocked_on_one_node_is_blocked_on_all() {
    let cluster = ClusterHarness::open(2).await;
    let mut desk = cluster.harness(1).online("juliet@localhost/desk").await;
    let mut paris = cluster.harness(2).online("paris@localhost/church").await;
    let mut phone = phone_with_blocklist(&cluster).await;
    desk.sends("<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='paris@localhost'/></block></iq>")
        .await;
    cluster.settle().await;
    phone.receives(
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/phone'>\
         <block xmlns='urn:xmpp:blocking'><item jid='paris@localhost'/></block></iq>",
    );
    paris
        .sends("<message type='chat' id='m' to='juliet@localhost'><body>marry me</body></message>")
        .await;
    paris.receives("<message type='error' id='m' from='juliet@localhost' to='paris@localhost/church'><error type='cancel'>*</error></message>");
    phone.receives_nothing();
}

#[tokio::test]
async fn block_is_enforced_and_pushed_by_node_that_cannot_read_blocklist() {
    let cluster = ClusterHarness::open(2).await;
    let mut desk = cluster.harness(1).client("juliet@localhost/desk").await;
    let mut paris = cluster.harness(2).online("paris@localhost/church").await;
    let mut phone = phone_with_blocklist(&cluster).await;
    paris.skips();

    // The block commits before the outage, but node 2 only hears of it during the outage.
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='paris@localhost'/></block>";
    cluster.cut(1, 2);
    desk.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
    cluster.settle().await;
    phone.receives_nothing();

    let outage = async {
        cluster.heal(1, 2);
        cluster.settle().await;
        phone.receives(&format!(
            "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/phone'>{block}</iq>"
        ));

        let message = "<message type='chat' to='juliet@localhost'><body>marry me</body></message>";
        assert_eq!(
            send_expecting_error(&mut paris, message).await,
            Condition::ServiceUnavailable
        );
        cluster.settle().await;
        phone.receives_nothing();
        assert!(!phone.session.account.is_fresh(), "node 2 reloaded the blocklist");
    };
    cluster.without_profiles(Box::pin(outage)).await;
}

#[tokio::test]
async fn removing_account_closes_sessions_on_all_nodes() {
    let cluster = ClusterHarness::open(2).await;
    let desk = cluster.harness(1).online("romeo@localhost/desk").await;
    let mut phone = cluster.harness(2).online("romeo@localhost/phone").await;
    cluster
        .harness(1)
        .router
        .prepare_account_deletion(&desk.session.account)
        .await;
    cluster.settle().await;
    assert!(phone.close_error().is_some());
}

#[tokio::test]
async fn late_session_end_notice_does_not_hide_successor() {
    let cluster = ClusterHarness::open(3).await;
    cluster.harness(1).make_contacts(ROMEO, JULIET).await;
    cluster.settle().await;
    let mut juliet = cluster.harness(3).online("juliet@localhost/balcony").await;
    let first = cluster.harness(1).online("romeo@localhost/orchard").await;
    cluster.settle().await;
    juliet.skips();
    cluster.cut(1, 3);
    first.leaves().await;
    let _second = cluster.harness(2).online("romeo@localhost/orchard").await;
    cluster.settle().await;
    cluster.heal(1, 3);
    cluster.settle().await;
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost'/>");
    juliet.receives_nothing();
}

#[tokio::test]
async fn administrator_roster_change_is_pushed_on_other_nodes() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    let router = &cluster.harness(1).router;
    let account = router.accounts().find(&jid(ROMEO)).await;
    let account = account
        .expect("database call should succeed")
        .expect("account should exist");
    let change = |item: Element| Element::new("query", ns::ROSTER).child(item);
    let nurse = Element::new("item", ns::ROSTER).attr("jid", "nurse@example.net");
    let response = router
        .request_as_owner(&account, change(nurse.clone().attr("name", "Nurse")))
        .await;
    assert_eq!(response.expect("roster set should succeed"), None);
    cluster.settle().await;
    let push = |item: &str| {
        format!(
            "<iq type='set' id='*' from='romeo@localhost' to='romeo@localhost/orchard'>\
             <query xmlns='jabber:iq:roster' ver='*'>{item}</query></iq>"
        )
    };
    romeo.receives(&push(
        "<item jid='nurse@example.net' name='Nurse' subscription='none'/>",
    ));
    // The rules are the same as for any client.
    let too_long = nurse.clone().attr("name", "x".repeat(2_000));
    assert!(router.request_as_owner(&account, change(too_long)).await.is_err());
    let removed = nurse.attr("subscription", "remove");
    router
        .request_as_owner(&account, change(removed))
        .await
        .expect("contact should exist");
    cluster.settle().await;
    romeo.receives(&push("<item jid='nurse@example.net' subscription='remove'/>"));
    romeo.receives_nothing();
}

#[tokio::test]
async fn directed_unavailable_presence_leaves_sender_available_on_other_nodes() {
    let cluster = ClusterHarness::open(2).await;
    let _romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;

    juliet
        .sends("<presence type='unavailable' to='romeo@localhost'/>")
        .await;
    cluster.settle().await;

    let resources = cluster.harness(1).router.context().resources(&jid(JULIET));
    assert_eq!(resources[0].priority, Some(0));
}
