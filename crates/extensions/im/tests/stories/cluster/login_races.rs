//! A device that logs in while a message is being stored offline does not miss it.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::Stanza;
use router::{Account, Archive, Context, Feature, Providers};
use storage::{HostId, LogDirection, LogId};
use testkit::{test_cluster::ClusterHarness, test_router::Harness};

use crate::cluster::offline::numbered;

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
