//! A device that logs in while a message is being stored offline does not miss it.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::Stanza;
use router::{Account, Archive, Context, Feature, Providers};
use storage::{HostId, LogDirection, LogId};
use testkit::{test_cluster::ClusterHarness, test_router::Harness};

use crate::cluster::offline::{disable_archive, ids, numbered, pin_sequencer};

#[tokio::test]
async fn archive_query_waits_until_offline_row_is_queued() {
    let probe = Arc::new(GuardProbe::default());
    let harness = Harness::with_feature(probe.clone()).await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    romeo.sends(&numbered(1)).await;
    harness.settled().await;
    assert_eq!(*probe.0.lock(), [true]);
}

#[tokio::test]
async fn carbon_of_offline_message_does_not_wait_for_another_login() {
    let cluster = ClusterHarness::open(1).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut laptop = cluster.harness(1).client("juliet@localhost/laptop").await;
    laptop
        .sends("<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>")
        .await;
    cluster.settle().await;
    laptop.skips();

    // Another device holds this lock during its initial replay, which may take the row.
    let account = laptop.session.account.clone();
    let other_login = account.delivery_lock().await;
    let message = numbered(1);
    tokio::join!(romeo.sends(&message), async {
        laptop.waits_for_stanza().await;
        drop(other_login);
    });
    assert!(
        laptop
            .next_stanza()
            .is_some_and(|stanza| stanza.has("received", "urn:xmpp:carbons:2"))
    );
}

#[tokio::test]
async fn unarchived_message_is_not_replayed_after_its_carbon() {
    for (node, is_acked) in [(1, true), (1, false), (2, true), (2, false)] {
        let cluster = ClusterHarness::open(2).await;
        disable_archive(&cluster);
        pin_sequencer(&cluster, 1).await;
        let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        let mut laptop = cluster.harness(node).client("juliet@localhost/laptop").await;
        laptop
            .sends("<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>")
            .await;
        cluster.settle().await;
        romeo.sends(&numbered(1)).await;
        cluster.settle().await;
        laptop.sends("<presence/>").await;
        cluster.settle().await;

        let stanzas = std::iter::from_fn(|| laptop.next_stanza());
        assert_eq!(stanzas.filter(|stanza| stanza.kind.name() == "message").count(), 1);

        // The message leaves the offline queue only with the carbon's ack.
        if is_acked {
            laptop.acknowledges();
        }
        laptop.drop_connection().await;
        cluster.settle().await;
        let mut phone = cluster.harness(node).client("juliet@localhost/phone").await;
        phone.sends("<presence/>").await;
        cluster.settle().await;
        assert_eq!(ids(&mut phone).is_empty(), is_acked, "node {node}");
    }
}

/// An archive that records whether each received row was queued under the routing guard.
#[derive(Default)]
struct GuardProbe(Mutex<Vec<bool>>);

impl Feature for GuardProbe {
    fn name(&self) -> &'static str {
        "guard-probe"
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.archive = Some(self);
    }
}

impl Archive for GuardProbe {
    fn should_archive(&self, _account: &Account, _message: &Stanza, direction: LogDirection) -> bool {
        matches!(direction, LogDirection::Received)
    }

    fn message_archived(&self, cx: &Context, account: &Account, _message: &Stanza, _row: LogId, _is_stranger: bool) {
        self.0.lock().push(cx.is_routing_to(&account.jid));
    }

    fn stranger_recorded(&self, _cx: &Context, _host: HostId, _message: &Stanza) {}
}
