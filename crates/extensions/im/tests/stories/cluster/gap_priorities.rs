//! A gap is filled even if presence priorities have changed since its messages were routed.

use testkit::{test_cluster::ClusterHarness, test_router::Client};

use crate::cluster::{
    offline::{pin_sequencer, romeo},
    sequencer::{device, messages, wait_for_messages},
};

const PRIVATE: &str = "<message type='chat' id='private' to='juliet@localhost'>\
                       <body>1</body><private xmlns='urn:xmpp:carbons:2'/></message>";
const LATER: &str = "<message type='chat' id='later' to='juliet@localhost/phone'><body>2</body></message>";

#[tokio::test]
async fn private_message_is_recovered_after_priority_change() {
    for (phone_priority, tablet_priority) in [(1, 5), (5, 9), (9, 5)] {
        let received = lose_private_message(phone_priority, tablet_priority, 2).await;
        assert_eq!(received, ["private", "later"], "{phone_priority}, {tablet_priority}");
    }
}

/// RFC 6121 §8.5.2.1.1.
#[tokio::test]
async fn gap_fill_respects_negative_priority() {
    assert_eq!(lose_private_message(-1, 5, 1).await, ["later"]);
}

/// Loses the phone's copy of a private message to two devices of equal priority, changes their priorities and kills the
/// sequencer. Returns the phone's messages once it has `count` of them.
async fn lose_private_message(phone_priority: i8, tablet_priority: i8, count: usize) -> Vec<String> {
    let cluster = ClusterHarness::open(3).await;
    pin_sequencer(&cluster, 3).await;
    let mut tablet = device(&cluster, 1, "tablet").await;
    let mut phone = device(&cluster, 2, "phone").await;
    let mut romeo = romeo(&cluster).await;
    set_priority(&cluster, &mut phone, 5).await;
    set_priority(&cluster, &mut tablet, 5).await;

    cluster.cut(3, 2);
    romeo.sends(PRIVATE).await;
    cluster.settle().await;
    assert_eq!(messages(&mut tablet), ["private"]);
    // The ack takes the message out of the offline queue, so only the archive can fill the gap.
    tablet.acknowledges();
    cluster.settle().await;

    set_priority(&cluster, &mut phone, phone_priority).await;
    set_priority(&cluster, &mut tablet, tablet_priority).await;
    cluster.kill(3).await;
    romeo.sends(LATER).await;
    cluster.settle().await;
    wait_for_messages(&cluster, &mut phone, count).await
}

async fn set_priority(cluster: &ClusterHarness, client: &mut Client, priority: i8) {
    client
        .sends(&format!("<presence><priority>{priority}</priority></presence>"))
        .await;
    cluster.settle().await;
}
