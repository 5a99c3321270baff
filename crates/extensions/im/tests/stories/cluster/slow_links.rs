//! Backpressure: a link must not overflow when the receiving node is slower than the sender.

use testkit::test_cluster::ClusterHarness;

use crate::cluster::offline::pin_sequencer;

const ENABLE_CARBONS: &str = "<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>";
const TO_ROMEO: &str = "<message type='chat' to='romeo@localhost'><body>ho</body></message>";

#[tokio::test]
async fn ack_burst_leaves_link_capacity_for_carbon() {
    let cluster = ClusterHarness::open(2).await;
    pin_sequencer(&cluster, 1).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    for _ in 0..200 {
        let message = "<message type='chat' to='juliet@localhost'><body>hi</body></message>";
        romeo.sends(message).await;
    }
    let mut phone = cluster.harness(1).client("juliet@localhost/phone").await;
    phone.sends(ENABLE_CARBONS).await;
    cluster.settle().await;
    phone.skips();

    cluster.set_window(Some(200));
    let before = cluster.frames_sent();
    juliet.skips();
    juliet.acknowledges();
    testkit::wait::until(|| cluster.frames_sent() > before).await;
    juliet.sends(TO_ROMEO).await;
    cluster.set_window(None);
    cluster.settle().await;
    let carbon = phone
        .next_stanza()
        .expect("the link should have had capacity for the carbon");
    assert!(carbon.has("sent", protocol::ns::CARBONS), "{}", carbon.to_xml());
    assert!(cluster.frames_sent() > before + 200, "all acks should be forwarded");
}

#[tokio::test]
async fn carbons_and_presence_slow_down_their_sender() {
    let cluster = ClusterHarness::open(2).await;
    let _romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    let mut phone = cluster.harness(1).online("juliet@localhost/phone").await;
    phone.sends(ENABLE_CARBONS).await;
    // The first message also notifies the other node of a new correspondent.
    juliet.sends(TO_ROMEO).await;
    for stanza in [TO_ROMEO, "<presence><show>away</show></presence>"] {
        cluster.settle().await;
        cluster.set_window(Some(1));
        juliet.sends(stanza).await;
        assert!(!juliet.session.take_throttle().is_zero(), "{stanza}");
        cluster.set_window(None);
    }
}
