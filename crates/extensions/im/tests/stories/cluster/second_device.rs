//! A device does not miss a message merely because another device of the account accepted it.
//!
//! In each story, the desk acknowledges the message. That takes it out of the offline queue, so no replay can hide that
//! the phone was skipped.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use protocol::{Stanza, StanzaError, StreamCondition, xep::carbons::unwrap_carbon};
use router::{
    Account, Context, Feature, FilterResult, MessageStore, Providers, ReplayOutcome, Session, UndeliveredMessage,
    async_trait,
};
use storage::LogId;
use testkit::{test_cluster::ClusterHarness, test_router::Client, wait::until};
use tokio::{sync::Notify, task::spawn_blocking, time::sleep};

const JULIET: &str = "juliet@localhost";
const PHONE: &str = "juliet@localhost/phone";
const ROMEO: &str = "romeo@localhost/orchard";
/// The ID of the message whose delivery a story suspends.
const SUSPENDED: &str = "suspended";
/// Time after which a message counts as missed.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a sender stays descheduled if the transfer waits for it.
const MAX_PREEMPTION: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How a message for the phone is addressed.
#[derive(Debug, Clone, Copy)]
enum Address {
    /// The desk receives the original too.
    Bare,
    /// The desk receives a carbon.
    Full,
}

impl Address {
    const ALL: [Self; 2] = [Self::Bare, Self::Full];

    fn jid(self) -> &'static str {
        match self {
            Self::Bare => JULIET,
            Self::Full => PHONE,
        }
    }
}

#[tokio::test]
async fn displaced_session_does_not_hide_its_successor_on_another_node() {
    for address in Address::ALL {
        let cluster = ClusterHarness::standalone(2).await;
        let mut desk = desk(&cluster, 1).await;
        let mut displaced = cluster.harness(1).online(PHONE).await;
        let mut romeo = cluster.harness(1).online(ROMEO).await;
        cluster.join(2).await;

        // Node 1 becomes the sequencer, but the phone logs in on node 2 before its old session is published.
        cluster.fail_session_publications(1, u32::MAX);
        let log_in = async {
            cluster.settle().await;
            let phone = cluster.harness(2).online(PHONE).await;
            cluster.fail_session_publications(1, 0);
            phone
        };
        let ((), mut phone) = tokio::join!(cluster.join(1), log_in);
        cluster.settle().await;
        let condition = displaced.close_error().map(|error| error.condition);
        assert_eq!(condition, Some(StreamCondition::Conflict));

        romeo.sends(&chat(address.jid(), "1")).await;
        receive_and_acknowledge(&cluster, &mut desk, "1").await;
        displaced.leaves().await;

        assert_eq!(receive(&cluster, &mut phone, 1).await, ["1"], "{address:?}");
    }
}

/// Only the bare JID is affected, because the sequencer repeats its lookup if no session accepts the original.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_waits_for_sender_that_has_routed_to_old_session() {
    let cluster = ClusterHarness::open(3).await;
    let old_phone = cluster.harness(1).online(PHONE).await;
    cluster.settle().await;
    let mut desk = desk(&cluster, 3).await;
    let romeo = cluster.harness(1).online(ROMEO).await;
    cluster.settle().await;

    // The sender stops at the desk's frame, after looking up the route and before pushing to the phone's inbox.
    let mut paused = cluster.pause_sender(SUSPENDED);
    let router = cluster.harness(1).router.clone();
    let session = romeo.session.clone();
    let message = Stanza::parse(chat(JULIET, SUSPENDED).as_bytes()).expect("the message is well-formed");
    let message = message.from(session.jid.clone());
    let sender = tokio::spawn(async move {
        router.accept(&session, message, None).await;
    });
    paused.wait_until_blocked().await;

    // A transfer that waits for the sender blocks the test's thread, so another one must release the sender.
    let old_session = old_phone.session.clone();
    let scheduler = thread::spawn(move || {
        let started = Instant::now();
        while !old_session.inbox.is_closed() && started.elapsed() < MAX_PREEMPTION {
            thread::sleep(POLL_INTERVAL);
        }
        drop(paused);
    });
    let mut phone = cluster.resume(&old_phone, 1, 2).await;
    sender.await.expect("the sender should not panic");
    scheduler.join().expect("the scheduler should not panic");
    receive_and_acknowledge(&cluster, &mut desk, SUSPENDED).await;

    assert_eq!(receive(&cluster, &mut phone, 1).await, [SUSPENDED]);
    assert_eq!(phone.close_error(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_presence_does_not_unpublish_carbons() {
    let cluster = ClusterHarness::open(2).await;
    let mut desk = desk(&cluster, 1).await;
    let _romeo = cluster.harness(1).online(ROMEO).await;
    let mut phone = cluster.harness(2).online(PHONE).await;
    cluster.settle().await;

    // A background presence stops after reading the session's entry, which has no carbons yet.
    let mut paused = cluster.pause_sender(PHONE);
    let session = phone.session.clone();
    let presence = session.presence().expect("the phone is available");
    let priority_change = spawn_blocking(move || session.set_available(presence, 1));
    paused.wait_until_blocked().await;

    let session = phone.session.clone();
    let carbons_request = spawn_blocking(move || session.set_carbons(true));
    let started = Instant::now();
    while !carbons_request.is_finished() && started.elapsed() < MAX_PREEMPTION {
        sleep(POLL_INTERVAL).await;
    }
    drop(paused);
    priority_change.await.expect("the presence should not panic");
    carbons_request.await.expect("the request should not panic");

    desk.sends(&chat(ROMEO, "1")).await;
    assert_eq!(receive(&cluster, &mut phone, 1).await, ["1"]);
}

#[tokio::test]
async fn late_update_of_departed_session_does_not_hide_its_new_location() {
    for address in Address::ALL {
        let cluster = ClusterHarness::open(2).await;
        let mut desk = desk(&cluster, 1).await;
        let mut old_phone = cluster.harness(1).online(PHONE).await;
        let mut romeo = cluster.harness(1).online(ROMEO).await;
        old_phone.sends("<presence><priority>1</priority></presence>").await;
        cluster.settle().await;

        // Node 1 learns of the move from node 2's frame, and only then applies the earlier priority change.
        cluster.delay_directory(1);
        old_phone.sends("<presence/>").await;
        let mut phone = cluster.resume(&old_phone, 1, 2).await;
        assert!(old_phone.session.has_moved());
        assert!(cluster.apply_directory_change(1));

        romeo.sends(&chat(address.jid(), "1")).await;
        receive_and_acknowledge(&cluster, &mut desk, "1").await;
        cluster.catch_up_directory(1);

        assert_eq!(receive(&cluster, &mut phone, 1).await, ["1"], "{address:?}");
    }
}

#[tokio::test]
async fn turn_that_outlives_lease_does_not_skip_next_sequencers_message() {
    let gate = Arc::new(QuotaGate::default());
    let cluster = ClusterHarness::open_with_feature(2, gate.clone()).await;
    let mut phone = cluster.harness(1).online(PHONE).await;
    cluster.settle().await;
    let mut desk = desk(&cluster, 2).await;
    let mut romeo = cluster.harness(1).online(ROMEO).await;
    let mut nurse = cluster.harness(2).online("nurse@localhost/kitchen").await;
    cluster.settle().await;

    let failover = async {
        until(|| gate.is_reached.load(Ordering::Acquire)).await;
        cluster.fence(1, true);
        cluster.expel(1).await;
        nurse.sends(&chat(JULIET, "missed")).await;
        receive_and_acknowledge(&cluster, &mut desk, "missed").await;

        // Make sure that the suspended turn draws the higher ID, even if the failover has advanced node 2's clock.
        let latest = cluster.harness(2).router.storage().log().next_id();
        cluster.harness(1).router.storage().log().observe(latest);
        gate.release.notify_one();
        // The rest of the turn does not yield.
        until(|| gate.is_passed.load(Ordering::Acquire)).await;
        cluster.join(1).await;
    };
    let message = chat(JULIET, SUSPENDED);
    tokio::join!(romeo.sends(&message), failover);

    assert_eq!(receive(&cluster, &mut phone, 2).await, ["missed", SUSPENDED]);
}

#[tokio::test]
async fn peer_that_has_not_heard_from_a_joining_node_is_not_overtaken() {
    let cluster = ClusterHarness::open(3).await;
    let mercutio = cluster.harness(1).online("mercutio@localhost/street").await;
    let romeo = cluster.harness(2).online(ROMEO).await;
    let mut senders = [mercutio, romeo];
    let mut phone = cluster.harness(3).online(PHONE).await;
    let mut desk = desk(&cluster, 3).await;
    // This rules out a replay, which would sort the messages that are still in the offline queue.
    desk.sends("<presence><priority>-1</priority></presence>").await;
    cluster.fence(3, true);
    cluster.expel(3).await;
    cluster.settle().await;

    // If node 2 found Juliet in the session directory now, it would take her lock without asking node 3.
    cluster.cut(2, 3);
    cluster.cut(3, 2);
    cluster.delay_requests(3, true);
    let chat = async {
        for (sender, id) in [(0, "first"), (1, "second"), (0, "third")] {
            let message = format!("<message type='chat' id='{id}' to='juliet@localhost'><body>Hi</body></message>");
            run_briefly(&cluster).await;
            senders[sender].sends_without_waiting(&message).await;
        }
        run_briefly(&cluster).await;
        cluster.heal(2, 3);
        cluster.heal(3, 2);
        cluster.deliver_frames().await;
        cluster.delay_requests(3, false);
    };
    tokio::join!(cluster.join(3), chat);

    for device in [&mut desk, &mut phone] {
        assert_eq!(receive(&cluster, device, 3).await, ["first", "second", "third"]);
    }
}

/// Lets the nodes make progress in a state in which they cannot settle.
async fn run_briefly(cluster: &ClusterHarness) {
    for _ in 0..20 {
        sleep(Duration::from_millis(10)).await;
        cluster.deliver_frames().await;
    }
}

#[tokio::test]
async fn gap_is_filled_completely_or_ends_the_stream() {
    // The copies of 30 such messages exceed the space that a session's inbox guarantees.
    let body = "a".repeat(50_000);
    for (count, is_filled) in [(3, true), (30, false)] {
        let cluster = ClusterHarness::open(2).await;
        let mut laptop = cluster.harness(1).online("juliet@localhost/laptop").await;
        let mut romeo = cluster.harness(1).online(ROMEO).await;
        let mut desk = desk(&cluster, 2).await;

        cluster.fence(2, true);
        cluster.expel(2).await;
        let ids: Vec<String> = (0..count).map(|id| id.to_string()).collect();
        for id in &ids {
            let message = format!("<message type='chat' id='{id}' to='{ROMEO}'><body>{body}</body></message>");
            laptop.sends(&message).await;
            receive_and_acknowledge(&cluster, &mut romeo, id).await;
        }
        cluster.join(2).await;

        if is_filled {
            assert_eq!(receive(&cluster, &mut desk, count).await, ids);
            assert_eq!(desk.close_error(), None);
        } else {
            cluster.settle().await;
            let session = desk.session.clone();
            until(|| session.inbox.is_closed()).await;
            let condition = desk.close_error().map(|error| error.condition);
            assert_eq!(condition, Some(StreamCondition::Reset));
        }
    }
}

/// Logs in Juliet's desk, with carbons enabled.
async fn desk(cluster: &ClusterHarness, node: u64) -> Client {
    let mut desk = cluster.harness(node).online("juliet@localhost/desk").await;
    desk.sends("<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>")
        .await;
    cluster.settle().await;
    desk
}

fn chat(to: &str, id: &str) -> String {
    format!("<message type='chat' id='{id}' to='{to}'><body>hi</body></message>")
}

async fn receive_and_acknowledge(cluster: &ClusterHarness, desk: &mut Client, id: &str) {
    assert_eq!(receive(cluster, desk, 1).await, [id], "on the desk");
    desk.acknowledges();
    cluster.settle().await;
}

/// Runs the cluster until the client has `count` messages or the timeout expires. Returns their IDs, including those
/// inside carbons.
async fn receive(cluster: &ClusterHarness, client: &mut Client, count: usize) -> Vec<String> {
    let started = Instant::now();
    let mut received = Vec::new();
    loop {
        cluster.settle().await;
        let ids = std::iter::from_fn(|| client.next_stanza())
            .filter(|stanza| stanza.kind.name() == "message")
            .map(|stanza| unwrap_carbon(&stanza).map_or(stanza, |(_, message)| message))
            .filter_map(|message| message.id.map(|id| id.to_string()));
        received.extend(ids);
        if received.len() >= count || started.elapsed() >= DELIVERY_TIMEOUT {
            return received;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Suspends the turn of the [`SUSPENDED`] message in its quota check, as a slow database would.
#[derive(Default)]
struct QuotaGate {
    is_reached: AtomicBool,
    release: Notify,
    is_passed: AtomicBool,
}

impl Feature for QuotaGate {
    fn name(&self) -> &'static str {
        "quota-gate"
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        let inner = providers.message_store.take().expect("offline storage is built in");
        providers.message_store = Some(Arc::new(GatedStore { inner, gate: self }));
    }
}

/// One node's offline storage, behind a [`QuotaGate`].
struct GatedStore {
    inner: Arc<dyn MessageStore>,
    gate: Arc<QuotaGate>,
}

#[async_trait]
impl MessageStore for GatedStore {
    async fn check_quota(
        &self,
        cx: &Context,
        account: &Arc<Account>,
        message: &Stanza,
        sender: Option<&Arc<Session>>,
    ) -> FilterResult {
        let result = self.inner.check_quota(cx, account, message, sender).await;
        if message.id.as_deref() == Some(SUSPENDED) && !self.gate.is_reached.swap(true, Ordering::AcqRel) {
            self.gate.release.notified().await;
            self.gate.is_passed.store(true, Ordering::Release);
        }
        result
    }

    fn store_message(
        &self,
        cx: &Context,
        account: Option<&Arc<Account>>,
        message: UndeliveredMessage,
    ) -> Result<Option<LogId>, StanzaError> {
        self.inner.store_message(cx, account, message)
    }

    async fn reserve_quota(&self, cx: &Context, account: &Account, message: &Stanza) -> Result<bool, StanzaError> {
        self.inner.reserve_quota(cx, account, message).await
    }

    fn backpressure_delay(&self, account: &Account) -> Duration {
        self.inner.backpressure_delay(account)
    }

    async fn replay_messages(&self, cx: &Context, session: &Arc<Session>, after: Option<LogId>) -> ReplayOutcome {
        self.inner.replay_messages(cx, session, after).await
    }
}
