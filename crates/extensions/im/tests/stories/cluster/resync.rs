//! A resync recovers changes whose notifications never reached a peer.

use std::sync::{Arc, Mutex};

use protocol::{Condition, ns, xep::avatar::Avatar};
use router::{Context, ResyncHandler, StaleSet, async_trait};
use storage::{Invalidation, StorageError};
use testkit::{stanza_errors::send_expecting_error, test_cluster::ClusterHarness};

async fn resync(cluster: &ClusterHarness, node: u64) {
    let cx = cluster.harness(node).router.context();
    cx.resync().run(&cx).await.expect("database call should succeed");
}

/// Sends an IQ set from Juliet on node 1 and drops the resulting frames, so that node 2 misses the change.
async fn set_during_partition(cluster: &ClusterHarness, payload: &str) {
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
    set_during_partition(&cluster, &block).await;
    phone.receives_nothing();

    resync(&cluster, 2).await;
    let message = "<message type='chat' to='juliet@localhost'><body>Draw</body></message>";
    assert_eq!(
        send_expecting_error(&mut tybalt, message).await,
        Condition::ServiceUnavailable
    );
    phone.waits_for_stanza().await;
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
        media_type: "image/png".to_owned(),
    };
    let vcard = format!("<vCard xmlns='{}'>{}</vCard>", ns::VCARD, avatar.to_photo().to_xml());
    set_during_partition(&cluster, &vcard).await;
    phone.receives_nothing();

    resync(&cluster, 2).await;
    phone.waits_for_stanza().await;
    let presence = phone.session.presence().expect("the phone is online").to_xml();
    assert!(presence.contains(&avatar.id()), "{presence}");
}

/// Records how many profiles each run covers.
#[derive(Default)]
struct Recorder {
    runs: Mutex<Vec<usize>>,
    fails_once: bool,
}

#[async_trait]
impl ResyncHandler for Recorder {
    async fn resync(&self, cx: &Context, stale: &StaleSet) -> Result<(), StorageError> {
        let mut runs = self.runs.lock().expect("lock should not be poisoned");
        runs.push(stale.accounts(cx, Invalidation::Profile).len());
        if self.fails_once && runs.len() == 1 {
            return Err(StorageError::timed_out("the pool is busy"));
        }
        Ok(())
    }
}

#[tokio::test]
async fn full_resync_is_batched_and_repeats_only_failed_work() {
    let cluster = ClusterHarness::open(1).await;
    let mut clients = Vec::new();
    for number in 0..260 {
        clients.push(
            cluster
                .harness(1)
                .online(&format!("user{number}@localhost/phone"))
                .await,
        );
    }
    resync(&cluster, 1).await;
    let cx = cluster.harness(1).router.context();
    let healthy = Arc::new(Recorder::default());
    let failing = Arc::new(Recorder {
        fails_once: true,
        ..Recorder::default()
    });
    cx.resync().register(failing.clone());
    cx.resync().register(healthy.clone());

    cx.resync().request(Invalidation::Everything);
    assert!(cx.resync().run(&cx).await.is_err());
    for _ in 0..3 {
        resync(&cluster, 1).await;
    }

    assert_eq!(*healthy.runs.lock().expect("lock should not be poisoned"), [260, 10]);
    assert_eq!(
        *failing.runs.lock().expect("lock should not be poisoned"),
        [260, 260, 10]
    );
}
