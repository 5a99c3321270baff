//! Changes whose frames were dropped on the way to another node.

use protocol::{Condition, ns, xep::avatar::Avatar};
use testkit::{refusals::refused, test_cluster::ClusterHarness};

async fn resync(cluster: &ClusterHarness, node: u64) {
    let cx = cluster.harness(node).router.context();
    cx.resync().run(&cx).await.expect("the database answers");
}

/// Lets Juliet send an IQ at node 1, and drops the frames that it causes.
async fn set_unnoticed(cluster: &ClusterHarness, payload: &str) {
    cluster.cut(1, 2);
    let mut laptop = cluster.harness(1).client("juliet@localhost/laptop").await;
    laptop.sends(&format!("<iq type='set' id='set'>{payload}</iq>")).await;
    cluster.settle().await;
    cluster.drop_frames(1, 2);
    cluster.heal(1, 2);
}

#[tokio::test]
async fn missed_block_is_enforced_and_pushed() {
    let cluster = ClusterHarness::open(2).await;
    let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
    let mut tybalt = cluster.harness(2).online("tybalt@localhost/street").await;
    phone
        .sends("<iq type='get' id='list'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    phone.skips();
    let block = format!("<block xmlns='{}'><item jid='tybalt@localhost'/></block>", ns::BLOCKING);
    set_unnoticed(&cluster, &block).await;
    phone.receives_nothing();

    resync(&cluster, 2).await;
    let message = "<message type='chat' to='juliet@localhost'><body>Draw</body></message>";
    assert_eq!(refused(&mut tybalt, message).await, Condition::ServiceUnavailable);
    phone.waits().await;
    phone.receives(&format!(
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/phone'>{block}</iq>"
    ));
}

#[tokio::test]
async fn missed_avatar_appears_in_presence() {
    let cluster = ClusterHarness::open(2).await;
    let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
    let avatar = Avatar {
        image: vec![0x89, b'P', b'N', b'G'],
        kind: "image/png".to_owned(),
    };
    let vcard = format!("<vCard xmlns='{}'>{}</vCard>", ns::VCARD, avatar.to_photo().to_xml());
    set_unnoticed(&cluster, &vcard).await;
    phone.receives_nothing();

    resync(&cluster, 2).await;
    phone.waits().await;
    let presence = phone.session.presence().unwrap().to_xml();
    assert!(presence.contains(&avatar.id()), "{presence}");
}
