//! XEP-0160: which messages are stored, and whether the rest are bounced or dropped.

use im::{OfflinePolicy, OfflineSettings, Settings};
use testkit::test_router::Harness;

use crate::offline::{JULIET, ROMEO, harness_with, messages, says};

const UNAVAILABLE: &str = "<message type='error' id='m' from='juliet@localhost' to='romeo@localhost/orchard'>\
    <error type='cancel'><service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>";

#[tokio::test]
async fn each_policy_stores_bounces_or_drops_messages() {
    for (policy, is_stored, is_bounced) in [
        (OfflinePolicy::StoreOrBounce, true, false),
        (OfflinePolicy::Always, true, false),
        (OfflinePolicy::StoreOrDrop, true, false),
        (OfflinePolicy::Bounce, false, true),
        (OfflinePolicy::Drop, false, false),
    ] {
        let harness = harness_with(OfflineSettings {
            policy,
            ..OfflineSettings::default()
        })
        .await;
        harness.account("juliet@localhost").await;
        let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
        says(&mut romeo, "juliet@localhost", "hi").await;
        if is_bounced {
            romeo.receives(UNAVAILABLE);
        }
        romeo.receives_nothing();
        romeo.session.pending_acks.all_settled().await;
        assert_eq!(romeo.handled(), 1, "{policy:?}");
        let mut juliet = harness.client(JULIET).await;
        juliet.sends("<presence/>").await;
        assert_eq!(messages(&mut juliet).len(), usize::from(is_stored), "{policy:?}");
    }
}

#[tokio::test]
async fn each_policy_applies_when_over_quota() {
    for (policy, stored, is_bounced) in [
        (OfflinePolicy::StoreOrBounce, 2, true),
        (OfflinePolicy::StoreOrDrop, 2, false),
        (OfflinePolicy::Always, 3, false),
    ] {
        for limits in [(2, u64::MAX), (u64::MAX, 900)] {
            let (max_messages, max_bytes) = limits;
            let harness = harness_with(OfflineSettings {
                policy,
                max_messages,
                max_bytes,
            })
            .await;
            harness.make_contacts("juliet@localhost", "paris@localhost").await;
            let mut romeo = harness.online(ROMEO).await;
            let mut paris = harness.online("paris@localhost/church").await;
            let long = "x".repeat(120);
            // One sender may use half of the quota.
            says(&mut paris, "juliet@localhost", &long).await;
            paris.receives_nothing();
            for _ in 0..2 {
                says(&mut romeo, "juliet@localhost", &long).await;
            }
            if is_bounced {
                let text = "<text xmlns='urn:ietf:params:xml:ns:xmpp-stanzas' xml:lang='en'>*</text></error>";
                romeo.receives(&UNAVAILABLE.replace("</error>", text));
            }
            romeo.receives_nothing();
            let mut juliet = harness.client(JULIET).await;
            juliet.sends("<presence/>").await;
            assert_eq!(messages(&mut juliet).len(), stored, "{policy:?} {limits:?}");
            juliet.leaves().await;
            // Delivery frees up the quota.
            says(&mut romeo, "juliet@localhost", "again").await;
            romeo.receives_nothing();
        }
    }
}

#[tokio::test]
async fn one_sender_may_use_half_of_quota() {
    let harness = harness_with(OfflineSettings {
        max_messages: 10,
        ..OfflineSettings::default()
    })
    .await;
    harness.make_contacts("juliet@localhost", "paris@localhost").await;
    for sender in [ROMEO, "paris@localhost/church"] {
        let mut sender = harness.online(sender).await;
        for _ in 0..5 {
            says(&mut sender, "juliet@localhost", "hi").await;
            sender.receives_nothing();
        }
        says(&mut sender, "juliet@localhost", "one too many").await;
        let response = sender.next_stanza().expect("the message should bounce");
        assert!(response.kind.is_error(), "{}", response.to_xml());
    }
}

#[tokio::test]
async fn unacked_messages_count_against_quota() {
    const QUOTA: u64 = 20;
    let harness = harness_with(OfflineSettings {
        max_messages: QUOTA,
        ..OfflineSettings::default()
    })
    .await;
    let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
    for _ in 0..3 {
        let juliet = harness.online(JULIET).await;
        for _ in 0..QUOTA {
            says(&mut romeo, "juliet@localhost", "hi").await;
        }
        juliet.drop_connection().await;
    }
    let account = harness.account("juliet@localhost").await;
    let usage = harness.router.storage().log().usage(account.id.into()).await;
    let usage = usage.expect("database call should succeed");
    assert!((QUOTA / 2..QUOTA).contains(&usage.rows), "{usage:?}");
    let mut paris = harness.online("paris@localhost/church").await;
    says(&mut paris, "juliet@localhost", "there is room for others").await;
    paris.receives_nothing();
}

#[tokio::test]
async fn changed_settings_apply_to_next_message() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    says(&mut romeo, "juliet@localhost", "kept").await;
    romeo.receives_nothing();
    let mut settings = Settings::clone(&harness.settings.load());
    settings.offline.policy = OfflinePolicy::Bounce;
    harness.settings.store(settings.into());
    says(&mut romeo, "juliet@localhost", "returned").await;
    romeo.receives(UNAVAILABLE);
}

#[tokio::test]
async fn chat_states_headlines_and_errors_are_not_stored() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online(ROMEO).await;
    for xml in [
        "<message type='chat' to='juliet@localhost'><composing xmlns='http://jabber.org/protocol/chatstates'/></message>",
        "<message type='headline' to='juliet@localhost'><body>news</body></message>",
        "<message type='error' to='juliet@localhost'><error type='cancel'><gone xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>",
    ] {
        romeo.sends(xml).await;
        romeo.receives_nothing();
    }
    // A message that has a body but must not be stored is bounced.
    romeo.sends("<message type='chat' id='m' to='juliet@localhost'><body>secret</body><no-store xmlns='urn:xmpp:hints'/></message>").await;
    romeo.receives(UNAVAILABLE);
    romeo
        .sends("<message type='groupchat' id='m' to='juliet@localhost'><body>all</body></message>")
        .await;
    romeo.receives(UNAVAILABLE);
    let mut juliet = harness.client(JULIET).await;
    juliet.sends("<presence/>").await;
    assert!(messages(&mut juliet).is_empty());
}

#[tokio::test]
async fn response_does_not_reveal_whether_offline_account_exists() {
    for policy in [
        OfflinePolicy::StoreOrBounce,
        OfflinePolicy::Always,
        OfflinePolicy::StoreOrDrop,
        OfflinePolicy::Bounce,
        OfflinePolicy::Drop,
    ] {
        let harness = harness_with(OfflineSettings {
            policy,
            ..OfflineSettings::default()
        })
        .await;
        harness.account("juliet@localhost").await;
        let mut romeo = harness.online(ROMEO).await;
        for inside in [
            "<body>hi</body>",
            "<body>hi</body><no-store xmlns='urn:xmpp:hints'/>",
            "<active xmlns='http://jabber.org/protocol/chatstates'/>",
        ] {
            for kind in ["normal", "chat", "groupchat", "headline"] {
                for resource in ["", "/balcony"] {
                    let mut responses = Vec::new();
                    for account in ["juliet", "nobody"] {
                        let to = format!("{account}@localhost{resource}");
                        romeo
                            .sends(&format!("<message type='{kind}' to='{to}'>{inside}</message>"))
                            .await;
                        responses.push(romeo.next_stanza().map(|stanza| stanza.to_xml().replace(account, "X")));
                        romeo.receives_nothing();
                    }
                    assert_eq!(responses[0], responses[1], "{policy:?} {kind} {resource} {inside}");
                }
            }
        }
    }
}

#[tokio::test]
async fn messages_for_anonymous_users_are_not_stored() {
    let harness = Harness::open().await;
    let mut romeo = harness.online(ROMEO).await;
    let mut guest = harness.guest("guest@localhost/x").await;
    guest.sends("<presence><priority>-1</priority></presence>").await;
    guest.skips();
    romeo
        .sends("<message id='m' to='guest@localhost'><body>hi</body></message>")
        .await;
    romeo.receives(
        "<message type='error' id='m' from='guest@localhost' to='romeo@localhost/orchard'><error type='cancel'>\
         <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>",
    );
    romeo
        .sends("<message id='m' to='guest@localhost/x'><body>hi</body></message>")
        .await;
    assert_eq!(messages(&mut guest), ["hi"]);
}

testkit::across_nodes![
    each_policy_stores_bounces_or_drops_messages,
    each_policy_applies_when_over_quota,
    unacked_messages_count_against_quota,
    chat_states_headlines_and_errors_are_not_stored,
    messages_for_anonymous_users_are_not_stored,
];
