//! A message wakes a device exactly once, regardless of which node receives it and which node owns the device's
//! session.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use protocol::IqType;
use storage::HibernationChange;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_cluster::ClusterHarness,
    test_rooms::{join, offline_delivery_registration},
    test_router::{Client, jid},
};

const PHONE: &str = "juliet@localhost/phone";
const ENABLE: &str = "<iq type='set' id='e'><enable xmlns='urn:xmpp:push:0' jid='push.example' node='n'/></iq>";

struct Story {
    cluster: ClusterHarness,
    /// Captures each node's outbound s2s traffic.
    sent: Vec<FakeRemoteServers>,
    romeo: Client,
    desk: Client,
}

impl Story {
    /// Connects Romeo and Juliet's desktop to node 1, so that her profile is already cached there when her phone
    /// enables push on node 2. Also returns the phone.
    async fn open() -> (Self, Client) {
        let cluster = ClusterHarness::open(3).await;
        let sent = cluster
            .harnesses()
            .iter()
            .map(|node| FakeRemoteServers::attach(&node.router));
        let sent = sent.collect();
        let romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        let desk = cluster.harness(1).online("juliet@localhost/desk").await;
        let mut phone = cluster.harness(2).online(PHONE).await;
        phone.sends(ENABLE).await;
        cluster.settle().await;
        (
            Self {
                cluster,
                sent,
                romeo,
                desk,
            },
            phone,
        )
    }

    async fn chat(&mut self, to: &str) {
        let message = format!("<message type='chat' to='{to}'><body>hi</body></message>");
        self.romeo.sends(&message).await;
    }

    /// Accepts push notifications until the cluster is idle, and asserts that there were exactly `expected`.
    async fn expect_wakeups(&self, expected: usize) {
        let mut count = 0;
        let mut idle_rounds = 0;
        while count < expected || idle_rounds < 3 {
            self.cluster.settle().await;
            tokio::task::yield_now().await;
            idle_rounds += 1;
            for (node, sent) in self.cluster.harnesses().iter().zip(&self.sent) {
                for notification in sent.take() {
                    assert_eq!(notification.kind, protocol::Kind::Iq(IqType::Set));
                    node.router
                        .route(notification.result(None).from(jid("push.example")))
                        .await;
                    (count, idle_rounds) = (count + 1, 0);
                }
            }
        }
        assert_eq!(count, expected);
    }
}

#[tokio::test]
async fn phone_on_another_node_is_woken_once_per_unacked_message() {
    let (mut story, mut phone) = Story::open().await;
    story.chat("juliet@localhost").await;
    story.cluster.settle().await;
    phone.skips();
    phone.acknowledges();
    story.cluster.harness(2).router.on_disconnected(&phone.session);
    story.expect_wakeups(0).await;
    for to in ["juliet@localhost", "juliet@localhost/desk"] {
        story.chat(to).await;
        story.expect_wakeups(1).await;
    }
    let phone = story.cluster.resume(&phone, 2, 3).await;
    assert!(phone.session.has_push());
    phone.drop_connection().await;
    story.expect_wakeups(0).await;
    story.chat("juliet@localhost").await;
    story.expect_wakeups(1).await;
}

#[tokio::test]
async fn in_flight_message_wakes_phone_after_logout_or_node_loss() {
    for is_killed in [false, true] {
        let (mut story, phone) = Story::open().await;
        story.cluster.cut(1, 2);
        story.chat("juliet@localhost").await;
        story.desk.skips();
        story.desk.acknowledges();
        story.expect_wakeups(0).await;
        if is_killed {
            story.cluster.kill(2).await;
        } else {
            phone.leaves().await;
            story.cluster.heal(1, 2);
        }
        story.expect_wakeups(1).await;
    }
}

#[tokio::test]
async fn session_learns_that_its_registration_moved_to_another_node() {
    let (story, old) = Story::open().await;
    let mut new = story.cluster.harness(3).client("juliet@localhost/new").await;
    new.sends(ENABLE).await;
    story.cluster.settle().await;
    assert_eq!([old.session.has_push(), new.session.has_push()], [false, true]);
}

#[tokio::test]
async fn remote_room_wakes_phone_on_another_node_only_while_absent() {
    const ROOM: &str = "team@muc.example";
    for is_in_room in [false, true] {
        let (mut story, mut phone) = Story::open().await;
        let join_presence = join(&format!("{ROOM}/juliet"));
        story.desk.sends(&join_presence).await;
        story
            .desk
            .sends(&offline_delivery_registration(ROOM, "juliet", true))
            .await;
        if is_in_room {
            phone.sends(&join_presence).await;
        }
        story.cluster.settle().await;
        for sent in &story.sent {
            drop(sent.take());
        }

        let to = &story.desk.session.jid;
        let message = format!("<message type='groupchat' from='{ROOM}/romeo' to='{to}'><body>hi</body></message>");
        story.cluster.harness(1).inject(&message).await;
        story.expect_wakeups(usize::from(!is_in_room)).await;
    }
}

#[tokio::test]
async fn remote_room_wakes_phone_despite_concurrent_logout_or_transfer() {
    const ROOM: &str = "team@muc.example";
    for (is_phone_online, is_moved) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut story, phone) = Story::open().await;
        story.desk.sends(&join(&format!("{ROOM}/juliet"))).await;
        story
            .desk
            .sends(&offline_delivery_registration(ROOM, "juliet", true))
            .await;
        // Pick the session whose node decides whether to wake the phone.
        let (client, node) = if is_phone_online {
            (phone, 2)
        } else {
            phone.leaves().await;
            (story.desk, 1)
        };
        story.cluster.settle().await;
        for sent in &story.sent {
            drop(sent.take());
        }

        // Frames stay queued until the cluster settles.
        let to = "juliet@localhost/desk";
        let message = format!("<message type='groupchat' from='{ROOM}/romeo' to='{to}'><body>hi</body></message>");
        story.cluster.harness(3).inject(&message).await;
        let _resumed = if is_moved {
            Some(story.cluster.resume_unsettled(&client, node, 3).await)
        } else {
            client.leaves().await;
            None
        };
        for _ in 0..10 {
            story.cluster.settle().await;
            tokio::task::yield_now().await;
        }

        let sent = story.sent.iter().flat_map(FakeRemoteServers::take);
        let wakes = sent.filter(|stanza| stanza.to == Some(jid("push.example"))).count();
        assert_eq!(wakes, 1, "phone online: {is_phone_online}, moved: {is_moved}");
    }
}

#[tokio::test]
async fn buffered_room_message_is_replayed_once_wherever_login_is_interrupted_by_move() {
    const ROOM: &str = "team@muc.example";
    let message = format!("<message type='groupchat' id='buffered' from='{ROOM}/romeo'><body>hi</body></message>");
    let confirmation = format!(
        "<presence from='{ROOM}/juliet' to='{PHONE}'>\
         <x xmlns='http://jabber.org/protocol/muc#user'><status code='110'/></x></presence>"
    );
    let steps = ["presence", "join", "confirmation", "end"];
    for move_before in steps {
        let (story, previous) = Story::open().await;
        let cluster = &story.cluster;
        let account = previous.session.account.id;
        previous.leaves().await;
        cluster.settle().await;
        let storage = cluster.harness(2).router.storage();
        let id = storage.log().next_id();
        let change = HibernationChange::Buffer(account, "phone".to_owned(), id, message.clone().into_bytes());
        storage.hibernation().apply("", &[change]).await.unwrap();

        let mut node = 2;
        let mut phone = cluster.harness(node).client(PHONE).await;
        phone.sends(ENABLE).await;
        cluster.settle().await;
        for step in steps {
            if step == move_before {
                node = 3;
                phone = cluster.resume(&phone, 2, node).await;
            }
            match step {
                "presence" => phone.sends("<presence/>").await,
                "join" => phone.sends(&join(&format!("{ROOM}/juliet"))).await,
                "confirmation" => cluster.harness(node).inject(&confirmation).await,
                _ => {}
            }
            cluster.settle().await;
        }

        let received = std::iter::from_fn(|| phone.next_stanza());
        let copies = received.filter(|stanza| stanza.id.as_deref() == Some("buffered"));
        assert_eq!(copies.count(), 1, "moved before {move_before}");
    }
}
