//! RFC 6121 §4: presence.

use protocol::{Kind, PresenceType};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_router::{Harness, jid},
};

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@localhost/balcony";

#[tokio::test]
async fn contacts_receive_each_presence_change() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.client(ROMEO).await;

    romeo.sends("<presence><status>here</status></presence>").await;
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost'><status>here</status></presence>");
    romeo.receives_in_any_order(&[
        "<presence from='romeo@localhost/orchard' to='romeo@localhost'><status>here</status></presence>",
        "<presence from='juliet@localhost/balcony' to='romeo@localhost/orchard'/>",
    ]);

    romeo
        .sends("<presence><show>xa</show><priority>3</priority></presence>")
        .await;
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost'><show>xa</show><priority>3</priority></presence>");
    romeo.receives("<presence from='romeo@localhost/orchard' to='romeo@localhost'><show>xa</show><priority>3</priority></presence>");
    // §4.4.2: the server does not probe contacts whose presence it knows.
    romeo.receives_nothing();

    romeo
        .sends("<presence type='unavailable'><status>gone</status></presence>")
        .await;
    juliet.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'><status>gone</status></presence>");
    romeo.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='romeo@localhost'><status>gone</status></presence>");
    juliet.receives_nothing();
    // §4.5: an unavailable resource receives no presence.
    juliet.sends("<presence><show>away</show></presence>").await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn contacts_get_unavailable_presence_once_on_disconnect() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    for sends_unavailable in [false, true] {
        let mut romeo = harness.online(ROMEO).await;
        juliet.skips();
        if sends_unavailable {
            romeo.sends("<presence type='unavailable'/>").await;
        }
        romeo.drop_connection().await;
        juliet.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'/>");
        juliet.receives_nothing();
    }
}

#[tokio::test]
async fn resources_of_one_account_see_each_other() {
    let harness = Harness::open().await;
    let mut orchard = harness.client(ROMEO).await;
    let mut second = harness.client("romeo@localhost/street").await;
    orchard.sends("<presence/>").await;
    orchard.skips();
    second.receives_nothing();
    second.sends("<presence><priority>-1</priority></presence>").await;
    orchard.receives("<presence from='romeo@localhost/street' to='romeo@localhost'><priority>-1</priority></presence>");
    second.receives_in_any_order(&[
        "<presence from='romeo@localhost/street' to='romeo@localhost'><priority>-1</priority></presence>",
        "<presence from='romeo@localhost/orchard' to='romeo@localhost/street'/>",
    ]);
    second.drop_connection().await;
    orchard.receives("<presence type='unavailable' from='romeo@localhost/street' to='romeo@localhost'/>");
    orchard.receives_nothing();
}

#[tokio::test]
async fn presence_follows_subscription_direction() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    romeo.skips();
    juliet.skips();
    romeo.sends("<presence><show>away</show></presence>").await;
    juliet.receives_nothing();
    romeo.skips();
    juliet.sends("<presence><show>away</show></presence>").await;
    romeo.receives("<presence from='juliet@localhost/balcony' to='romeo@localhost'><show>away</show></presence>");
    // She does not receive his presence at her next login either.
    juliet.skips();
    juliet.sends("<presence type='unavailable'/>").await;
    juliet.skips();
    juliet.sends("<presence/>").await;
    juliet.receives("<presence from='juliet@localhost/balcony' to='juliet@localhost'/>");
    juliet.receives_nothing();
}

#[tokio::test]
async fn strangers_receive_no_presence() {
    let harness = Harness::open().await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut romeo = harness.online(ROMEO).await;
    romeo.sends("<presence><show>away</show></presence>").await;
    romeo.sends("<presence type='unavailable'/>").await;
    romeo.sends("<presence/>").await;
    romeo.drop_connection().await;
    tybalt.receives_nothing();
}

#[tokio::test]
async fn presence_with_invalid_priority_is_rejected() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    juliet.skips();
    for priority in ["128", "high", ""] {
        romeo
            .sends(&format!("<presence id='p'><priority>{priority}</priority></presence>"))
            .await;
        romeo.receives("<presence type='error' id='p' from='romeo@localhost' to='romeo@localhost/orchard'><error type='modify'>*</error></presence>");
    }
    juliet.receives_nothing();
    assert_eq!(romeo.session.priority(), Some(0));
}

#[tokio::test]
async fn contact_probe_returns_presence_of_each_resource() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    let probe = "<presence type='probe' from='romeo@localhost' to='juliet@localhost'/>";
    // §4.3.2: no resource is available.
    harness.inject(probe).await;
    romeo.receives("<presence type='unavailable' from='juliet@localhost' to='romeo@localhost'/>");

    let _balcony = harness.online(JULIET).await;
    let mut chamber = harness.client("juliet@localhost/chamber").await;
    chamber.sends("<presence><show>dnd</show></presence>").await;
    let _silent = harness.client("juliet@localhost/silent").await;
    romeo.skips();
    harness.inject(probe).await;
    romeo.receives_in_any_order(&[
        "<presence from='juliet@localhost/balcony' to='romeo@localhost'/>",
        "<presence from='juliet@localhost/chamber' to='romeo@localhost'><show>dnd</show></presence>",
    ]);
    romeo.receives_nothing();
}

#[tokio::test]
async fn stranger_probe_does_not_reveal_whether_account_exists() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    for to in ["juliet@localhost", "juliet@localhost/balcony", "nobody@localhost"] {
        romeo.sends(&format!("<presence type='probe' to='{to}'/>")).await;
        // The `unsubscribed` reply is dropped, because there is no such subscription.
        romeo.receives_nothing();
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn directed_presence_recipient_can_probe_sender() {
    let harness = Harness::open().await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut romeo = harness.online(ROMEO).await;
    let _second = harness.online("romeo@localhost/street").await;
    romeo
        .sends("<presence to='tybalt@localhost/street'><status>you only</status></presence>")
        .await;
    tybalt.skips();
    for (to, expects_reply) in [
        (ROMEO, true),
        ("romeo@localhost/street", false),
        ("romeo@localhost", false),
    ] {
        tybalt.sends(&format!("<presence type='probe' to='{to}'/>")).await;
        if expects_reply {
            tybalt.receives("<presence from='romeo@localhost/orchard' to='tybalt@localhost/street'/>");
        }
        tybalt.receives_nothing();
    }
    romeo.leaves().await;
    tybalt.skips();
    tybalt.sends(&format!("<presence type='probe' to='{ROMEO}'/>")).await;
    tybalt.receives_nothing();
}

#[tokio::test]
async fn probe_without_subscription_gets_unsubscribed() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    // Simulate Romeo's roster losing its item for Juliet.
    let account = harness.account("romeo@localhost").await;
    harness
        .router
        .storage()
        .roster()
        .remove(account.id, "juliet@localhost")
        .await
        .expect("database call should succeed");
    harness.router.accounts().invalidate_local(&jid("romeo@localhost"));
    harness
        .inject("<presence type='probe' from='juliet@localhost' to='romeo@localhost'/>")
        .await;
    juliet.receives("<presence type='unsubscribed' from='romeo@localhost' to='juliet@localhost'/>");
}

#[tokio::test]
async fn subscription_missing_from_senders_roster_grants_no_presence() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let account = harness.account("romeo@localhost").await;
    let roster = harness.router.storage().roster();
    roster
        .remove(account.id, "juliet@localhost")
        .await
        .expect("database call should succeed");
    harness.router.accounts().invalidate_local(&jid("romeo@localhost"));
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    juliet.receives("<presence from='juliet@localhost/balcony' to='juliet@localhost'/>");
    juliet.receives_nothing();
    romeo.sends("<presence><show>away</show></presence>").await;
    juliet.receives_nothing();
}

#[tokio::test]
async fn directed_presence_reaches_stranger_and_ends_with_session() {
    let harness = Harness::open().await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut romeo = harness.online(ROMEO).await;
    romeo
        .sends("<presence to='tybalt@localhost'><status>you only</status></presence>")
        .await;
    tybalt.receives(
        "<presence from='romeo@localhost/orchard' to='tybalt@localhost'><status>you only</status></presence>",
    );
    // §4.6.3: presence broadcasts do not go to recipients of directed presence.
    romeo.sends("<presence><show>away</show></presence>").await;
    tybalt.receives_nothing();
    romeo.drop_connection().await;
    tybalt.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='tybalt@localhost'/>");
    tybalt.receives_nothing();
}

#[tokio::test]
async fn withdrawn_directed_presence_is_not_withdrawn_again() {
    let harness = Harness::open().await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let mut romeo = harness.client(ROMEO).await;
    romeo.sends("<presence to='tybalt@localhost/street'/>").await;
    tybalt.receives("<presence from='romeo@localhost/orchard' to='tybalt@localhost/street'/>");
    romeo
        .sends("<presence type='unavailable' to='tybalt@localhost/street'/>")
        .await;
    tybalt.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='tybalt@localhost/street'/>");
    romeo.sends("<presence/>").await;
    romeo.sends("<presence type='unavailable'/>").await;
    romeo.drop_connection().await;
    tybalt.receives_nothing();
}

#[tokio::test]
async fn invisible_user_is_seen_only_by_directed_presence_recipients() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    harness.make_contacts("romeo@localhost", "mercutio@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    let mut mercutio = harness.online("mercutio@localhost/street").await;
    let mut romeo = harness.client(ROMEO).await;
    romeo.sends("<presence to='juliet@localhost'/>").await;
    juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost'/>");
    romeo.sends("<presence type='unavailable'/>").await;
    juliet.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'/>");
    romeo.drop_connection().await;
    juliet.receives_nothing();
    mercutio.receives_nothing();
}

#[tokio::test]
async fn contact_with_directed_presence_gets_unavailable_presence_once() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    romeo
        .sends("<presence to='juliet@localhost'><status>psst</status></presence>")
        .await;
    juliet.skips();
    romeo.drop_connection().await;
    juliet.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='juliet@localhost'/>");
    juliet.receives_nothing();
}

#[tokio::test]
async fn presence_to_full_jid_reaches_only_that_resource() {
    let harness = Harness::open().await;
    let mut balcony = harness.online(JULIET).await;
    let mut chamber = harness.online("juliet@localhost/chamber").await;
    balcony.skips();
    let mut romeo = harness.online(ROMEO).await;
    romeo.sends("<presence to='juliet@localhost/chamber'/>").await;
    chamber.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost/chamber'/>");
    balcony.receives_nothing();
    romeo.sends("<presence type='error' to='juliet@localhost/balcony'><error type='cancel'><gone xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></presence>").await;
    balcony.receives("<presence type='error' from='romeo@localhost/orchard' to='juliet@localhost/balcony'><error type='cancel'>*</error></presence>");
    chamber.receives_nothing();
    romeo.skips();
    romeo.receives_nothing();
}

#[tokio::test]
async fn probes_to_remote_servers_are_sent_from_bare_jid() {
    let harness = Harness::open().await;
    let others = FakeRemoteServers::attach(&harness.router);
    let mut romeo = harness.online(ROMEO).await;
    romeo
        .sends("<presence type='subscribe' to='rosaline@elsewhere.example'/>")
        .await;
    harness
        .inject("<presence type='subscribed' from='rosaline@elsewhere.example' to='romeo@localhost'/>")
        .await;
    romeo.sends("<presence type='unavailable'/>").await;
    others.clear();
    romeo.sends("<presence/>").await;
    others.receive("<presence type='probe' from='romeo@localhost' to='rosaline@elsewhere.example'/>");
    others.receive_nothing();
}

#[tokio::test]
async fn oversized_presence_is_rejected() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    juliet.skips();
    let status = "x".repeat(16 * 1024);
    for attributes in ["", "to='juliet@localhost'", "type='unavailable'"] {
        romeo
            .sends(&format!("<presence {attributes}><status>{status}</status></presence>"))
            .await;
        let response = romeo.next_stanza().expect("a response").to_xml();
        assert!(
            response.contains("<policy-violation ") && response.contains("must not exceed 16384 bytes"),
            "{response}"
        );
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn presence_cost_grows_with_size() {
    let harness = Harness::open().await;
    for contact in ["juliet@localhost", "nurse@localhost"] {
        harness.make_contacts("romeo@localhost", contact).await;
    }
    let mut romeo = harness.online(ROMEO).await;
    let mut costs = Vec::new();
    for (kind, bytes) in [("", 0), ("", 10_000), ("type='unavailable'", 10_000)] {
        let _ = romeo.session.take_cost();
        let status = "x".repeat(bytes);
        romeo
            .sends(&format!("<presence {kind}><status>{status}</status></presence>"))
            .await;
        costs.push(romeo.session.take_cost());
    }
    assert!(costs[0] > 0 && costs[0] < 100, "{costs:?}");
    assert!(costs[1] > 1000 && costs[2] > 1000, "{costs:?}");
}

#[tokio::test]
async fn directed_presence_to_many_long_jids_is_rejected() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let resource = "r".repeat(1000);
    let mut accepted = 0;
    while accepted < 500 {
        romeo
            .sends(&format!("<presence to='nobody{accepted}@localhost/{resource}'/>"))
            .await;
        if let Some(response) = romeo.next_stanza() {
            assert!(
                response.to_xml().contains("<resource-constraint "),
                "{}",
                response.to_xml()
            );
            break;
        }
        accepted += 1;
    }
    assert!(accepted > 200 && accepted < 300, "{accepted}");
}

/// The total size is limited because rooms retain directed presence.
#[tokio::test]
async fn many_large_directed_presences_are_rejected() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut is_accepted = async |number: usize, kind: &str, bytes: usize| {
        let status = "x".repeat(bytes);
        let presence = format!("<presence to='nobody{number}@localhost' {kind}><status>{status}</status></presence>");
        romeo.sends(&presence).await;
        romeo.next_stanza().is_none()
    };
    let mut accepted = 0;
    while accepted < 100 && is_accepted(accepted, "", 15_000).await {
        accepted += 1;
    }
    assert!((30..40).contains(&accepted), "{accepted}");
    assert!(is_accepted(100, "", 500).await, "a typical presence should still fit");
    assert!(
        is_accepted(0, "", 15_000).await,
        "an update should replace the previous presence"
    );
    assert!(is_accepted(0, "", 0).await && !is_accepted(100, "", 15_000).await);
    assert!(is_accepted(0, "type='unavailable'", 0).await && is_accepted(100, "", 15_000).await);
}

#[tokio::test]
async fn granting_and_revoking_access_covers_every_resource() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut juliet = harness.online(JULIET).await;
    let _chamber = harness.online("juliet@localhost/chamber").await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    romeo.skips();

    let subscription = |kind: &str| format!("<presence type='{kind}' to='romeo@localhost'/>");
    let blocking = |name: &str| {
        format!("<iq type='set' id='b'><{name} xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></{name}></iq>")
    };
    for (change, expected) in [
        (subscription("subscribed"), PresenceType::Available),
        (blocking("block"), PresenceType::Unavailable),
        (blocking("unblock"), PresenceType::Available),
        (subscription("unsubscribed"), PresenceType::Unavailable),
    ] {
        juliet.sends(&change).await;

        let mut senders: Vec<_> = std::iter::from_fn(|| romeo.next_stanza())
            .filter(|stanza| stanza.kind == Kind::Presence(expected))
            .filter_map(|stanza| stanza.from)
            .collect();
        senders.sort();
        assert_eq!(senders, [jid(JULIET), jid("juliet@localhost/chamber")], "{change}");
    }
}

testkit::across_nodes![
    contacts_receive_each_presence_change,
    contacts_get_unavailable_presence_once_on_disconnect,
    resources_of_one_account_see_each_other,
    presence_follows_subscription_direction,
    strangers_receive_no_presence,
    presence_with_invalid_priority_is_rejected,
    contact_probe_returns_presence_of_each_resource,
    stranger_probe_does_not_reveal_whether_account_exists,
    directed_presence_recipient_can_probe_sender,
    directed_presence_reaches_stranger_and_ends_with_session,
    withdrawn_directed_presence_is_not_withdrawn_again,
    invisible_user_is_seen_only_by_directed_presence_recipients,
    contact_with_directed_presence_gets_unavailable_presence_once,
    presence_to_full_jid_reaches_only_that_resource,
    oversized_presence_is_rejected,
    granting_and_revoking_access_covers_every_resource,
];
