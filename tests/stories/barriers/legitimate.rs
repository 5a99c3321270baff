//! Legitimate traffic that barriers must let through, and how messages relayed by rooms and PubSub appear to hooks.

use std::sync::{Arc, OnceLock};

use protocol::{MessageType, Stanza, ns};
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
    world.raise(Barrier::WordRule).await;
    world.raise(Barrier::LinkRule).await;
    world.set_hook(allowing_hook(), json!({})).await;
    let omemo = |payload: &str| {
        format!("<encrypted xmlns='{OMEMO}'><header><key>a/zebra+b</key></header>{payload}</encrypted>")
    };
    for content in variants!(Content: Empty, Receipt, Metadata, Data, Visible) {
        let (payload, questions) = match content {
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
        assert_eq!(world.hook.as_ref().unwrap().requests().len(), questions, "{content:?}");
    }

    let call = format!(
        "<iq type='set' id='c' to='{BOB_DESK}'><jingle xmlns='urn:xmpp:jingle:1' action='session-initiate'>\
         <rtp-hdrext xmlns='urn:xmpp:jingle:apps:rtp:rtp-hdrext:0' uri='http://www.webrtc.org/experiments/x'/></jingle></iq>"
    );
    world.alice.sends(&call).await;
    assert!(world.received().await.contains("webrtc.org"));
}

#[tokio::test]
async fn a_stranger_delivers_only_the_results_and_events_that_were_requested() {
    const PEER: &str = "blog@far.example";
    for barrier in [Barrier::StrangerRefusal, Barrier::SpamLimit] {
        let mut world = World::open(Origin::Remote).await;
        world.raise(barrier).await;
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
                world.arrive(PEER, &message(MessageType::Headline, payload)).await;
                delivered.push(world.received().await.contains(PEER));
            }
            assert_eq!(delivered, expected, "{barrier:?} after {request}");
        }
    }
}

#[tokio::test]
async fn a_bounce_always_arrives_and_loses_its_text_only_to_a_rule_or_hook() {
    for (barrier, keeps_text) in [
        (Barrier::StrangerRefusal, true),
        (Barrier::SpamLimit, true),
        (Barrier::PairRule, false),
        (Barrier::PairHook, false),
    ] {
        let mut world = World::open(Origin::Remote).await;
        world.raise(barrier).await;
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
async fn a_hook_is_asked_once_about_the_real_parties_who_stay_anonymous_to_each_other() {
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

    let questions = world.hook.as_ref().unwrap().events();
    assert_eq!(questions.len(), 3, "{questions:?}");
    for question in questions {
        assert!(question["from"].as_str().unwrap().starts_with("alice@localhost"));
        assert_eq!(question["to"], BOB);
    }
}

#[tokio::test]
async fn a_hooks_approval_does_not_pass_to_the_next_holder_of_a_nickname() {
    let mut world = World::open(Origin::Local).await;
    let asked = Arc::new(Notify::new());
    let release = Arc::new(OnceLock::<()>::new());
    let receiver = Receiver::start({
        let asked = asked.clone();
        let release = release.clone();
        move |_| {
            asked.notify_one();
            release.wait();
            Some((204, String::new()))
        }
    });
    world.set_hook(receiver.unwrap(), json!({})).await;

    let private = format!("<message type='chat' to='{ROOM}/B'><body>psst</body></message>");
    world.alice.sends_at_once(&private).await;
    asked.notified().await;
    for (client, nick) in [(&mut world.bob, "Other"), (&mut world.carol, "B")] {
        client.sends_at_once(&format!("<presence to='{ROOM}/{nick}'/>")).await;
        client.session.stanzas_handled().await;
    }
    release.set(()).unwrap();
    world.alice.session.stanzas_handled().await;
    world.server.harness.router.settled().await;

    assert!(!drain(&mut world.carol).contains("psst"));
    assert!(drain(&mut world.alice).contains("belongs to somebody else"));
}

#[tokio::test]
async fn an_occupant_at_the_spam_limit_can_still_speak_and_reply() {
    let mut world = World::open(Origin::Remote).await;
    world.raise(Barrier::SpamLimit).await;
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
async fn the_compliance_archive_records_a_replay_again_only_if_it_changed() {
    let mut world = World::open(Origin::Remote).await;
    world.raise(Barrier::Compliance).await;
    for (query, text) in ["original", "original", "changed"].into_iter().enumerate() {
        let result = Payload::MamResult.xml(text);
        let result = result.replace("<result ", &format!("<result queryid='{query}' "));
        let delay = format!("<delay xmlns='{}' stamp='2020-01-01T00:00:0{query}Z'/>", ns::DELAY);
        for payload in [result, event("news", &entry(text)) + &delay] {
            world.send(&message(MessageType::Headline, &payload)).await;
            assert!(world.received().await.contains(text));
        }
        assert_eq!(world.records(text).await, 2, "query {query}");
    }
}

#[tokio::test]
async fn resolving_nicknames_for_hooks_counts_against_the_senders_rate_limit() {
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
