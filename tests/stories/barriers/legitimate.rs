//! Legitimate traffic that barriers must let through, and how messages relayed by rooms and PubSub appear to hooks.

use std::sync::{Arc, OnceLock};

use protocol::{MessageType, Stanza, ns, xep::mam::Version};
use router::{Content, StanzaView};
use serde_json::json;
use tests::support::receiver::Receiver;
use tokio::sync::Notify;

use super::{
    Barrier, Indirect, Origin, Outcome, Payload, Shape, World,
    shapes::{entry, error, event, message},
    world::{BOB, BOB_DESK, ROOM, drain},
};

const OMEMO: &str = "eu.siacs.conversations.axolotl";

fn device_list() -> String {
    event(
        &format!("{OMEMO}.devicelist"),
        &format!("<list xmlns='{OMEMO}'><device id='7'/></list>"),
    )
}

fn allowing_hook() -> Receiver {
    Receiver::start(|_| Some((204, String::new()))).unwrap()
}

#[tokio::test]
async fn machine_data_passes_text_rules_and_only_visible_content_reaches_hooks() {
    let mut world = World::open(Origin::Remote).await;
    world.enable_barrier(Barrier::WordRule).await;
    world.enable_barrier(Barrier::LinkRule).await;
    world.set_hook(allowing_hook(), json!({})).await;
    let omemo = |payload: &str| {
        format!("<encrypted xmlns='{OMEMO}'><header><key>a/zebra+b</key></header>{payload}</encrypted>")
    };
    for content in variants!(Content: Empty, Receipt, Metadata, Data, Visible) {
        let (payload, hook_calls) = match content {
            Content::Empty => (format!("<composing xmlns='{}'/>", ns::CHAT_STATES), 0),
            Content::Receipt => (format!("<received xmlns='{}' id='zebra'/>", ns::RECEIPTS), 0),
            Content::Metadata => (device_list(), 0),
            Content::Data => (omemo(""), 0),
            Content::Visible => (omemo("<payload>a/zebra+b</payload>"), 1),
        };
        let xml = message(MessageType::Chat, &payload);
        let stanza = Stanza::parse(xml.as_bytes()).unwrap();
        assert_eq!(StanzaView::new(&stanza).content(), content);
        world.send(&xml).await;
        assert!(world.received().await.contains(&payload), "{content:?}");
        assert_eq!(world.hook.as_ref().unwrap().requests().len(), hook_calls, "{content:?}");
    }

    let call = format!(
        "<iq type='set' id='c' to='{BOB_DESK}'><jingle xmlns='urn:xmpp:jingle:1' action='session-initiate'>\
         <rtp-hdrext xmlns='urn:xmpp:jingle:apps:rtp:rtp-hdrext:0' uri='http://www.webrtc.org/experiments/x'/></jingle></iq>"
    );
    world.alice.sends(&call).await;
    assert!(world.received().await.contains("webrtc.org"));
}

#[tokio::test]
async fn stranger_can_deliver_only_requested_results_and_events() {
    const PEER: &str = "blog@far.example";
    for barrier in [Barrier::StrangerRejection, Barrier::SpamLimit] {
        let mut world = World::open(Origin::Remote).await;
        world.enable_barrier(barrier).await;
        let payloads = [
            device_list(),
            Payload::MamResult.xml("hi"),
            event("news", &entry("hi")),
            event("other", &entry("hi")),
            event("news", &entry("hi")) + "<body>hi</body>",
        ];
        let subscribe = format!(
            "<pubsub xmlns='{}'><subscribe node='news' jid='{BOB}'/></pubsub>",
            ns::PUBSUB
        );
        for (request, expected) in [
            (
                format!("<ping xmlns='{}'/>", ns::PING),
                [true, false, false, false, false],
            ),
            (
                format!("<query xmlns='{}'/>", ns::MAM),
                [true, true, false, false, false],
            ),
            (subscribe, [true, true, true, false, false]),
        ] {
            world
                .bob
                .sends(&format!("<iq type='set' id='r' to='{PEER}'>{request}</iq>"))
                .await;
            let mut delivered = Vec::new();
            for payload in &payloads {
                world
                    .inject_remote(PEER, &message(MessageType::Headline, payload))
                    .await;
                delivered.push(world.received().await.contains(PEER));
            }
            assert_eq!(delivered, expected, "{barrier:?} after {request}");
        }
    }
}

#[tokio::test]
async fn bounce_always_arrives_and_only_rules_or_hooks_strip_its_text() {
    for (barrier, keeps_text) in [
        (Barrier::StrangerRejection, true),
        (Barrier::SpamLimit, true),
        (Barrier::PairRule, false),
        (Barrier::PairHook, false),
    ] {
        let mut world = World::open(Origin::Remote).await;
        world.enable_barrier(barrier).await;
        world
            .bob
            .sends("<message type='chat' to='alice@far.example'><body>hi</body></message>")
            .await;
        world.send(&message(MessageType::Error, &error("mailbox full"))).await;
        let received = world.received().await;
        assert!(received.contains("<not-allowed"), "{barrier:?}");
        assert_eq!(received.contains("mailbox full"), keeps_text, "{barrier:?}");
    }
}

#[tokio::test]
async fn hook_is_called_once_with_real_jids_without_breaking_anonymity() {
    let mut world = World::open(Origin::Local).await;
    world.set_hook(allowing_hook(), json!({})).await;
    Shape::Indirect(Indirect::RoomPrivateMessage)
        .send(&mut world, "psst")
        .await;
    let received = world.received().await;
    assert!(received.contains("psst") && !received.contains("alice@"), "{received}");
    assert!(!drain(&mut world.alice).contains(BOB));
    for shape in [Indirect::RoomInvitation, Indirect::PubsubItem] {
        assert_eq!(world.attempt(Shape::Indirect(shape)).await, Outcome::Delivered);
    }

    let calls = world.hook.as_ref().unwrap().events();
    assert_eq!(calls.len(), 3, "{calls:?}");
    for call in calls {
        assert!(call["from"].as_str().unwrap().starts_with("alice@localhost"));
        assert_eq!(call["to"], BOB);
    }
}

#[tokio::test]
async fn hook_approval_does_not_transfer_with_nickname() {
    let mut world = World::open(Origin::Local).await;
    let hook_called = Arc::new(Notify::new());
    let release = Arc::new(OnceLock::<()>::new());
    let receiver = Receiver::start({
        let hook_called = hook_called.clone();
        let release = release.clone();
        move |_| {
            hook_called.notify_one();
            release.wait();
            Some((204, String::new()))
        }
    });
    world.set_hook(receiver.unwrap(), json!({})).await;

    let private = format!("<message type='chat' to='{ROOM}/B'><body>psst</body></message>");
    world.alice.sends_without_waiting(&private).await;
    hook_called.notified().await;
    for (client, nick) in [(&mut world.bob, "Other"), (&mut world.carol, "B")] {
        client
            .sends_without_waiting(&format!("<presence to='{ROOM}/{nick}'/>"))
            .await;
        client.session.stanzas_handled().await;
    }
    release.set(()).unwrap();
    world.alice.session.stanzas_handled().await;
    world.server.harness.router.settled().await;

    assert!(!drain(&mut world.carol).contains("psst"));
    assert!(drain(&mut world.alice).contains("belongs to a different user"));
}

#[tokio::test]
async fn occupant_at_spam_limit_can_still_speak_and_reply() {
    let mut world = World::open(Origin::Remote).await;
    world.enable_barrier(Barrier::SpamLimit).await;
    let private = Shape::Indirect(Indirect::RoomPrivateMessage);
    assert_eq!(world.attempt(private).await, Outcome::Stopped);

    let public = format!("<message type='groupchat' to='{ROOM}'><body>hello all</body></message>");
    world.send(&public).await;
    assert!(world.received().await.contains("hello all"));

    let question = format!("<message type='chat' to='{ROOM}/A'><body>yes?</body></message>");
    world.bob.sends(&question).await;
    assert_eq!(world.attempt(private).await, Outcome::Delivered);
}

#[tokio::test]
async fn requested_archive_pages_of_every_version_pass_barriers() {
    for barrier in [
        Barrier::StrangerRejection,
        Barrier::SpamLimit,
        Barrier::WordRule,
        Barrier::MaskRule,
        Barrier::Compliance,
    ] {
        let mut world = World::open(Origin::Remote).await;
        world
            .bob
            .sends(&format!(
                "<message type='groupchat' to='{ROOM}'><body>history</body></message>"
            ))
            .await;
        world.enable_barrier(barrier).await;
        let archive = world.sender();
        for namespace in Version::NAMESPACES {
            let query = |to: &str| format!("<iq type='set' id='r' to='{to}'><query xmlns='{namespace}'/></iq>");
            world.received().await;
            world.bob.sends(&query(ROOM)).await;
            let local = world.received().await;
            assert!(
                local.contains("history") && local.contains("</last>"),
                "{barrier:?}: {local}"
            );

            // The cursor happens to be a forbidden word.
            let fin = format!(
                "<fin xmlns='{namespace}'><set xmlns='{}'><last>zebra</last></set></fin>",
                ns::RSM
            );
            world.bob.sends(&query(archive)).await;
            for payload in [Payload::MamResult.xml("hi").replace(ns::MAM, namespace), fin] {
                world
                    .inject_remote(archive, &message(MessageType::Normal, &payload))
                    .await;
                assert!(world.received().await.contains(&payload), "{barrier:?}: {payload}");
            }
        }
        assert_eq!(world.count_records("zebra").await, 0);
    }
}

#[tokio::test]
async fn compliance_archive_deduplicates_unchanged_replays() {
    let mut world = World::open(Origin::Remote).await;
    world.enable_barrier(Barrier::Compliance).await;
    for (query, text) in ["original", "original", "changed"].into_iter().enumerate() {
        let result = Payload::MamResult.xml(text);
        let result = result.replace("<result ", &format!("<result queryid='{query}' "));
        let delay = format!("<delay xmlns='{}' stamp='2020-01-01T00:00:0{query}Z'/>", ns::DELAY);
        for payload in [result, event("news", &entry(text)) + &delay] {
            world.send(&message(MessageType::Headline, &payload)).await;
            assert!(world.received().await.contains(text));
        }
        assert_eq!(world.count_records(text).await, 2, "query {query}");
    }
}

#[tokio::test]
async fn nickname_resolution_for_hooks_is_rate_limited_per_sender() {
    let mut world = World::open(Origin::Local).await;
    world.set_hook(allowing_hook(), json!({})).await;
    let message = format!("<message to='{ROOM}/Nobody' type='chat'><body>hello</body></message>");
    world.send(&message).await;
    assert!(drain(&mut world.alice).contains("item-not-found"));

    let mut is_limited = false;
    for _ in 0..2000 {
        world.send(&message).await;
        is_limited = drain(&mut world.alice).contains("resource-constraint");
        if is_limited {
            break;
        }
    }
    assert!(is_limited);

    world.carol.sends(&message).await;
    assert!(drain(&mut world.carol).contains("item-not-found"));
}
