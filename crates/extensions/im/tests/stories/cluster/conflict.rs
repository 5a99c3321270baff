//! Resource conflicts: a full JID has at most one session across the cluster.

use std::{
    collections::VecDeque,
    future::poll_fn,
    net::{Ipv4Addr, SocketAddr},
    pin::pin,
    sync::Arc,
    task::Poll,
};

use protocol::{Condition, StreamCondition};
use router::{ClientInfo, ConflictPolicy, Context, InboxEvent, ResyncHandler, Router, Session, StaleSet, async_trait};
use storage::{Invalidation, StorageError};
use testkit::{test_cluster::ClusterHarness, test_router::jid};

use crate::cluster::offline::{ids, with_remote_sequencer};

const FULL: &str = "romeo@localhost/orchard";

fn client_info() -> ClientInfo {
    ClientInfo {
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 5222)),
        is_encrypted: true,
        page_origin: None,
        tls: None,
        mechanism: "SCRAM-SHA-256",
        id: Box::default(),
        software: None,
        device: None,
        bound_at: storage::time(0),
        credentials_version: 0,
        revocations_version: 0,
        is_bind2: false,
    }
}

/// Simulates a session's connection by ending the session when it is told to close. Returns the stream error condition.
async fn run_session(router: Arc<Router>, session: Arc<Session>) -> StreamCondition {
    let mut arrived = VecDeque::new();
    loop {
        if let InboxEvent::Close(error) = poll_fn(|cx| session.inbox.poll(cx, &mut arrived)).await {
            router.end(&session, VecDeque::new()).await;
            return error.condition;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_one_concurrent_bind_wins_resource() {
    let cluster = ClusterHarness::open(3).await;
    let mut accounts = Vec::new();
    for node in 1..=3 {
        accounts.push(cluster.harness(node).account("romeo@localhost").await);
    }
    let binds: Vec<_> = (0..1000_usize)
        .map(|number| {
            let router = cluster.harness(number as u64 % 3 + 1).router.clone();
            let account = accounts[number % 3].clone();
            tokio::spawn(async move {
                match router
                    .bind(&account, jid(FULL), client_info(), ConflictPolicy::Kick)
                    .await
                {
                    Ok(session) => Some((
                        router.clone(),
                        session.clone(),
                        tokio::spawn(run_session(router, session)),
                    )),
                    Err(error) => {
                        assert_eq!(error.condition, Condition::Conflict);
                        None
                    }
                }
            })
        })
        .collect();
    let mut bound = Vec::new();
    for bind in binds {
        bound.extend(bind.await.expect("bind task should not panic"));
    }
    let mut winners = Vec::new();
    let mut losers = 0;
    for (router, session, task) in bound {
        if router
            .directory()
            .find(&session.jid)
            .is_some_and(|found| found.generation == session.generation)
        {
            winners.push((router, session, task));
        } else {
            assert_eq!(
                task.await.expect("session task should not panic"),
                StreamCondition::Conflict
            );
            losers += 1;
        }
    }
    assert_eq!(winners.len(), 1, "{losers} sessions were displaced");
    let (winner, _, _) = &winners[0];
    for node in 1..=3 {
        let router = &cluster.harness(node).router;
        let has_session = Arc::ptr_eq(router, winner);
        assert_eq!(router.directory().len(), usize::from(has_session));
        assert_eq!(
            router.session_table().remote_sessions(&jid("romeo@localhost")).len(),
            usize::from(!has_session)
        );
    }
}

#[tokio::test]
async fn rejecting_policy_keeps_session_on_another_node() {
    let cluster = ClusterHarness::open(2).await;
    let romeo = cluster.harness(1).online(FULL).await;
    let account = cluster.harness(2).account("romeo@localhost").await;
    let router = &cluster.harness(2).router;
    let rejected = router
        .bind(&account, jid(FULL), client_info(), ConflictPolicy::Reject)
        .await;
    assert_eq!(
        rejected.map(|_| ()).map_err(|error| error.condition),
        Err(Condition::Conflict)
    );
    romeo.leaves().await;
    assert!(
        router
            .bind(&account, jid(FULL), client_info(), ConflictPolicy::Reject)
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn displaced_session_ends_before_successor_starts() {
    let cluster = ClusterHarness::open(2).await;
    let account = cluster.harness(1).account("romeo@localhost").await;
    let first = &cluster.harness(1).router;
    let session = first
        .bind(&account, jid(FULL), client_info(), ConflictPolicy::Kick)
        .await
        .expect("the resource is free");
    let task = tokio::spawn(run_session(first.clone(), session));
    let account = cluster.harness(2).account("romeo@localhost").await;
    let second = &cluster.harness(2).router;
    let session = second
        .bind(&account, jid(FULL), client_info(), ConflictPolicy::Kick)
        .await
        .expect("the policy displaces the other session");
    assert!(first.directory().is_empty());
    assert_eq!(
        task.await.expect("session task should not panic"),
        StreamCondition::Conflict
    );
    assert_eq!(
        first.session_table().remote_sessions(&account.jid)[0].generation,
        session.generation
    );
}

#[tokio::test]
async fn stalled_bind_does_not_displace_newer_session() {
    for stalled_node in [1, 2] {
        let cluster = ClusterHarness::open(2).await;
        let account = cluster.harness(1).account("romeo@localhost").await;
        let router = &cluster.harness(1).router;
        let newer = ClientInfo {
            bound_at: storage::time(10_000_000),
            ..client_info()
        };
        let session = router
            .bind(&account, jid(FULL), newer, ConflictPolicy::Kick)
            .await
            .expect("the resource is free");
        tokio::spawn(run_session(router.clone(), session));

        let harness = cluster.harness(stalled_node);
        let account = harness.account("romeo@localhost").await;
        let outcome = harness
            .router
            .bind(&account, jid(FULL), client_info(), ConflictPolicy::Kick)
            .await;
        assert_eq!(outcome.err().map(|error| error.condition), Some(Condition::Conflict));
        assert!(!router.directory().is_empty());
    }
}

#[tokio::test]
async fn rejoining_node_does_not_displace_login_on_node_with_slow_clock() {
    let cluster = ClusterHarness::open(2).await;
    let bind = async |node: u64, micros: i64| {
        let harness = cluster.harness(node);
        let account = harness.account("romeo@localhost").await;
        let client = ClientInfo {
            bound_at: storage::time(micros),
            ..client_info()
        };
        let bound = harness
            .router
            .bind(&account, jid(FULL), client, ConflictPolicy::Kick)
            .await;
        let session = bound.expect("the resource is free");
        tokio::spawn(run_session(harness.router.clone(), session));
    };
    bind(2, 600_000_000).await;
    cluster.settle().await;
    cluster.expel(2).await;
    bind(1, 0).await;

    cluster.join(2).await;

    assert!(!cluster.harness(1).router.directory().is_empty());
}

#[tokio::test]
async fn message_for_canceled_login_goes_to_next_session() {
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    let mut juliet = harness.online("juliet@localhost/balcony").await.with_acknowledgements();
    let account = harness.account("romeo@localhost").await;
    {
        let bind = harness
            .router
            .bind(&account, jid(FULL), client_info(), ConflictPolicy::Kick);
        let mut bind = pin!(bind);
        let is_pending = poll_fn(|cx| Poll::Ready(bind.as_mut().poll(cx).is_pending())).await;
        assert!(is_pending, "the cluster has not decided yet");
        juliet
            .sends(&format!(
                "<message type='chat' id='1' to='{FULL}'><body>hi</body></message>"
            ))
            .await;
    }
    cluster.settle().await;
    let mut romeo = harness.client(FULL).await;
    romeo.sends("<presence/>").await;
    cluster.settle().await;
    assert_eq!(ids(&mut romeo), ["1"]);
}

#[tokio::test]
async fn pending_bind_does_not_divert_messages_from_session_on_peer() {
    let (cluster, mut romeo, mut juliet) = with_remote_sequencer(2).await;
    let harness = cluster.harness(1);
    let account = harness.account("juliet@localhost").await;
    let full = juliet.session.jid.clone();
    let router = harness.router.clone();
    cluster.fail_session_publications(1, u32::MAX);
    let bind = tokio::spawn(async move { router.bind(&account, full, client_info(), ConflictPolicy::Reject).await });
    while harness.router.directory().find(&juliet.session.jid).is_none() {
        tokio::task::yield_now().await;
    }

    romeo
        .sends("<message type='chat' id='1' to='juliet@localhost/balcony'><body>hi</body></message>")
        .await;
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), ["1"]);
    bind.abort();
}

#[tokio::test]
async fn session_limit_applies_across_nodes() {
    let cluster = ClusterHarness::open(2).await;
    let mut clients = Vec::new();
    for number in 0..10 {
        clients.push(
            cluster
                .harness(number % 2 + 1)
                .client(&format!("romeo@localhost/{number}"))
                .await,
        );
    }
    let account = cluster.harness(1).account("romeo@localhost").await;
    let router = &cluster.harness(1).router;
    let rejected = router
        .bind(
            &account,
            jid("romeo@localhost/more"),
            client_info(),
            ConflictPolicy::Kick,
        )
        .await;
    assert_eq!(
        rejected.map(|_| ()).map_err(|error| error.condition),
        Err(Condition::ResourceConstraint)
    );
}

#[tokio::test]
async fn login_over_limit_replaces_disconnected_session_on_another_node() {
    let cluster = ClusterHarness::open(2).await;
    let first = &cluster.harness(1).router;
    let second = &cluster.harness(2).router;
    let account = cluster.harness(1).account("romeo@localhost").await;
    let mut sessions = Vec::new();
    for number in 0..10 {
        let full = jid(&format!("romeo@localhost/{number}"));
        let bound = first.bind(&account, full, client_info(), ConflictPolicy::Reject).await;
        let session = bound.expect("the session limit should not be reached yet");
        tokio::spawn(run_session(first.clone(), session.clone()));
        sessions.push(session);
    }
    first.on_disconnected(&sessions[3]);

    let account = cluster.harness(2).account("romeo@localhost").await;
    let mut rejections = Vec::new();
    for resource in ["more", "too many"] {
        let full = jid(&format!("romeo@localhost/{resource}"));
        let bound = second.bind(&account, full, client_info(), ConflictPolicy::Reject).await;
        rejections.push(bound.err().map(|error| error.condition));
    }
    assert_eq!(rejections, [None, Some(Condition::ResourceConstraint)]);
    let remaining = first.directory().sessions("romeo@localhost");
    assert!(remaining.len() == 9 && remaining.iter().all(|session| session.jid != sessions[3].jid));
}

#[tokio::test]
async fn rejected_login_over_limit_leaves_no_directory_entry() {
    let cluster = ClusterHarness::open(2).await;
    let mut clients = Vec::new();
    for number in 0..10 {
        let full = format!("romeo@localhost/{number}");
        clients.push(cluster.harness(1).client(&full).await);
    }
    let account = cluster.harness(2).account("romeo@localhost").await;
    let router = &cluster.harness(2).router;
    let rejected = router
        .bind(
            &account,
            jid("romeo@localhost/more"),
            client_info(),
            ConflictPolicy::Kick,
        )
        .await;
    assert_eq!(
        rejected.map(|_| ()).map_err(|error| error.condition),
        Err(Condition::ResourceConstraint)
    );
    assert!(
        !router.directory().contains("romeo@localhost"),
        "the account should have no session on this node"
    );
}

/// Stalls the resync for as long as its mutex is locked.
#[derive(Default)]
pub(crate) struct ResyncGate(pub(crate) tokio::sync::Mutex<()>);

#[async_trait]
impl ResyncHandler for ResyncGate {
    async fn resync(&self, _: &Context, _: &StaleSet) -> Result<(), StorageError> {
        drop(self.0.lock().await);
        Ok(())
    }
}

#[tokio::test]
async fn session_abandoned_during_rejoin_is_withdrawn() {
    let cluster = ClusterHarness::open(2).await;
    let router = &cluster.harness(1).router;
    let account = cluster.harness(1).account("romeo@localhost").await;
    let bind = router.bind(&account, jid(FULL), client_info(), ConflictPolicy::Kick);
    let session = bind.await.expect("bind failed");
    cluster.settle().await;
    cluster.kill(1).await;
    router.membership().abandon_sessions();

    let gate = Arc::new(ResyncGate::default());
    let stall = gate.0.lock().await;
    let context = router.context();
    context.resync().register(gate.clone());
    context.resync().request(Invalidation::Everything);
    let mut join = Box::pin(cluster.join(1));
    assert!(poll_fn(|cx| Poll::Ready(join.as_mut().poll(cx))).await.is_pending());
    assert!(!router.is_active(), "the node should be resyncing");

    // Publish as a pending bind would on its next retry.
    router
        .cluster_state()
        .peers()
        .publish(session.entry())
        .await
        .expect("publish failed");
    router.end(&session, VecDeque::new()).await;
    session.ended().await;
    drop(stall);
    join.await;

    assert!(!cluster.harness(2).router.session_table().is_bound(&jid(FULL)));
}

#[tokio::test]
async fn entry_without_session_does_not_block_bind() {
    for node in [1, 2] {
        let cluster = ClusterHarness::open(2).await;
        let owner = &cluster.harness(1).router;
        let account = cluster.harness(1).account("romeo@localhost").await;
        let unbound = owner.session_table().new_session(jid(FULL), &account, client_info());
        owner
            .cluster_state()
            .peers()
            .publish(unbound.entry())
            .await
            .expect("publish failed");

        let router = &cluster.harness(node).router;
        let account = cluster.harness(node).account("romeo@localhost").await;
        let bind = router.bind(&account, jid(FULL), client_info(), ConflictPolicy::Kick);
        assert!(bind.await.is_ok(), "node {node}");
    }
}

#[tokio::test]
async fn immediate_reconnect_waits_for_old_session_to_be_withdrawn() {
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    let romeo = harness.online(FULL).await;
    cluster.delay_withdrawals(true);
    romeo.leaves().await;
    let account = harness.account("romeo@localhost").await;
    let bind = (harness.router).bind(&account, jid(FULL), client_info(), ConflictPolicy::Kick);
    let mut bind = pin!(bind);
    // Long enough to catch a rejection, which would be immediate.
    let early = tokio::time::timeout(std::time::Duration::from_millis(200), &mut bind).await;
    assert!(early.is_err(), "the bind did not wait");
    cluster.delay_withdrawals(false);
    assert!(bind.await.is_ok());
}
