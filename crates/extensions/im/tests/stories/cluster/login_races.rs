//! A device that logs in while a message is being stored offline does not miss it.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::Stanza;
use router::{Account, Archive, Context, Feature, Providers};
use storage::{HostId, LogDirection, LogId};
use testkit::test_router::Harness;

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
