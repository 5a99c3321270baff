//! Sender statistics and stranger policies when stanzas arrive on different nodes.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use antispam::{Antispam, Suspicion};
use protocol::{Kind, MessageType};
use storage::StrangerPolicy;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_cluster::ClusterHarness,
    test_router::{Client, jid},
};

const JULIET: &str = "juliet@localhost";

fn chat(from: &str) -> String {
    format!("<message type='chat' from='{from}' to='{JULIET}'><body>hi</body></message>")
}

fn count(client: &mut Client, kind: MessageType) -> usize {
    let all = std::iter::from_fn(|| client.next_stanza());
    all.filter(|stanza| stanza.kind == Kind::Message(kind)).count()
}

#[tokio::test]
async fn counts_are_summed_over_all_nodes() {
    let cluster = ClusterHarness::open(3).await;
    cluster.harness(1).account(JULIET).await;
    for harness in cluster.harnesses() {
        harness.inject(&chat("a@spam.example")).await;
        for _ in 0..20 {
            harness
                .router
                .record_limit_hit(&jid("a@spam.example"), antispam::LIMITS[0]);
        }
    }
    let list = Antispam::from_router(&cluster.harness(2).router).senders.list().await;
    let counts = &list.senders[0];
    assert!(list.unreachable_nodes.is_empty());
    assert_eq!((counts.messages, counts.strangers()), (3, 1));
    assert_eq!(counts.suspicion(), Some(Suspicion::LimitViolations));
    assert_eq!(counts.dominant_jid(), Some("a@spam.example"));
}

#[tokio::test]
async fn user_policy_applies_on_every_node_and_allows_replies_and_joined_rooms() {
    let cluster = ClusterHarness::open(3).await;
    let _others = [1, 2, 3].map(|node| FakeRemoteServers::attach(&cluster.harness(node).router));
    let first = cluster.harness(1);
    let home = cluster.harness(2);
    let mut juliet = home.online("juliet@localhost/x").await;
    cluster.settle().await;
    // Make the first node cache the account before its policy changes.
    first.inject(&chat("a@spam.example")).await;
    let policies = home.router.storage().stranger_policies();
    let set = policies.set_for_account(juliet.session.account.id, Some(StrangerPolicy::Hold));
    set.await.unwrap();
    home.router.accounts().reload_profile(JULIET);
    cluster.settle().await;
    juliet.skips();
    for harness in cluster.harnesses() {
        harness.inject(&chat("a@spam.example")).await;
    }
    cluster.settle().await;
    assert_eq!(count(&mut juliet, MessageType::Chat), 0);

    let response = "<message type='chat' to='a@spam.example'><body>Yes?</body></message>";
    juliet.sends(response).await;
    cluster.settle().await;
    first.inject(&chat("a@spam.example")).await;
    cluster.settle().await;
    assert_eq!(count(&mut juliet, MessageType::Chat), 4);

    let join = "<presence to='room@muc.big.example/j'><x xmlns='http://jabber.org/protocol/muc'/></presence>";
    juliet.sends(join).await;
    cluster.settle().await;
    let groupchat =
        "<message type='groupchat' from='room@muc.big.example/a' to='juliet@localhost/x'><body>hi</body></message>";
    first.inject(groupchat).await;
    cluster.settle().await;
    assert_eq!(count(&mut juliet, MessageType::Groupchat), 1);
}
