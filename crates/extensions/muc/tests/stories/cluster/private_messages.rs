//! Private messages for an occupant whose devices are on several nodes.

use testkit::test_rooms::join;

use crate::cluster::support::{Coven, ROOM};

#[tokio::test]
async fn private_message_has_same_stanza_id_on_both_nodes() {
    let mut coven = Coven::open().await;
    let mut tablet = coven.cluster.harness(3).online("bob@localhost/tablet").await;
    tablet.sends(&join(&format!("{ROOM}/bob"))).await;
    coven.cluster.settle().await;
    for sender in [&mut coven.alice, &mut coven.carol] {
        coven.bob.skips();
        tablet.skips();
        let message = format!("<message type='chat' to='{ROOM}/bob'><body>psst</body></message>");
        sender.sends(&message).await;
        coven.cluster.settle().await;
        assert!(coven.bob.next_stanza().is_some() && tablet.next_stanza().is_some());
        assert!(tablet.stanza_id().is_some());
        assert_eq!(coven.bob.stanza_id(), tablet.stanza_id());
        coven.bob.receives_nothing();
        tablet.receives_nothing();
    }
}
