//! XEP-0198 §5 when cluster nodes stop, hang or crash. Streams resume on another node where possible.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use protocol::{Element, Jid, ns};
use router::{AckGuard, BoxFuture, DetachResult, Streams};
use storage::LogId;
use testkit::{
    client::Connect,
    server::{PASSWORD, Server},
    sm_client::{ResumeState, SmClient, bodies, body, condition},
    test_servers::ServerCluster,
};

use crate::resume_elsewhere::{assert_no_presence, three_users};

/// Longer than an idle node takes to shut down.
const DETACH_DELAY: Duration = Duration::from_millis(200);

/// Tries to resume, expects a failure, and binds a new resource on the same stream.
async fn bind_instead(lost: &ResumeState, servers: &ServerCluster, node: usize) -> Vec<Element> {
    let server = servers.server(node);
    let account = lost.jid.to_bare();
    let login = Connect::DirectTls(server.direct_tls).log_in(&account, PASSWORD);
    let mut unbound = login.await.expect("login should succeed");
    // The old node never recovers, so any reply proves that the login does not depend on it.
    let reply = lost.request_resume_on(&mut unbound.wire).await;
    assert_eq!(condition(&reply), "item-not-found");
    let mut client = unbound.bind("again").await.expect("bind should succeed");
    // The replay is deferred until the account has a sequencer.
    servers.cluster().settle().await;
    client.send_initial_presence().await;
    client.receive_all().await
}

#[tokio::test]
async fn node_crash_loses_stream_but_not_messages() {
    let servers = ServerCluster::open(3).await;
    let [mut juliet, mut romeo, _nurse] = three_users(&servers, 2, 3).await;
    romeo.send_numbered(&juliet.jid, 1..=2).await;
    assert_eq!(juliet.bodies(2).await, [1, 2]);
    romeo.settle().await;
    juliet.acknowledge_count(1).await;
    juliet.settle().await;
    let lost = juliet.drop_connection();
    romeo.send_numbered(&lost.jid, [3]).await;
    romeo.settle().await;
    let log = servers.server(1).router.storage().log();
    log.flush().await.expect("query should succeed");
    servers.cluster().kill(1).await;
    // Juliet has received the second message but not acknowledged it, so it is sent again.
    assert_eq!(bodies(&bind_instead(&lost, &servers, 3).await), [2, 3]);
}

#[tokio::test]
async fn hung_node_does_not_block_login() {
    let servers = ServerCluster::open(2).await;
    let [juliet, _romeo, _nurse] = three_users(&servers, 1, 1).await;
    let lost = juliet.drop_connection();
    servers.cluster().cut(2, 1);
    bind_instead(&lost, &servers, 2).await;
}

#[tokio::test]
async fn old_node_crash_during_handover_fails_resumption_but_loses_no_messages() {
    let servers = ServerCluster::open(3).await;
    let [mut juliet, mut romeo, _nurse] = three_users(&servers, 2, 3).await;
    juliet.settle().await;
    let lost = juliet.drop_connection();
    romeo.send_numbered(&lost.jid, 2..=4).await;
    romeo.settle().await;
    let session = servers
        .server(1)
        .router
        .directory()
        .find(&lost.jid)
        .expect("session should exist");
    while session.stats.is_connected() {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }

    servers.cluster().cut(1, 2);
    let crash = async {
        session.ended().await;
        servers.cluster().kill(1).await;
    };
    let ((reply, _wire), ()) = tokio::join!(lost.request_resume(servers.server(2), &lost.jid), crash);
    assert_eq!(condition(&reply), "item-not-found");

    let mut juliet = SmClient::enable(servers.server(2).client(&lost.jid.to_bare(), "again").await).await;
    juliet.send("<presence/>").await;
    assert_eq!(juliet.bodies(3).await, [2, 3, 4]);
}

#[tokio::test]
async fn stream_on_stopping_node_resumes_on_another() {
    let servers = ServerCluster::open(3).await;
    let [mut juliet, mut romeo, mut nurse] = three_users(&servers, 2, 3).await;
    let mut client_without_sm = servers.server(1).user("mercutio").await;
    romeo.send_numbered(&juliet.jid, [1]).await;
    romeo.settle().await;
    let story = async {
        assert_eq!(
            juliet.wait_for_close().await,
            None,
            "the stream can be resumed, so it gets no stream error"
        );
        let error = client_without_sm.wait_for_close().await;
        assert_eq!(error.as_ref().map(condition), Some("system-shutdown"));
        romeo.send_numbered(&juliet.jid, 2..=4).await;
        romeo.settle().await;
        let received = bodies(&juliet.take_unread());
        let mut juliet = juliet.drop_connection().resume(servers.server(2)).await;
        let expected: Vec<_> = (1..=4).filter(|number| !received.contains(number)).collect();
        assert_eq!(juliet.bodies(expected.len()).await, expected);
        juliet
    };
    let ((), mut juliet) = tokio::join!(servers.server(1).stop(), story);
    servers.cluster().kill(1).await;
    romeo.send_numbered(&juliet.jid, [5]).await;
    nurse.send_numbered(&juliet.jid.to_bare(), [51]).await;
    let mut received = juliet.bodies(2).await;
    received.sort_unstable();
    assert_eq!(received, [5, 51]);
    for user in [&mut romeo, &mut nurse] {
        assert_no_presence(&user.receive_all().await);
    }
}

#[tokio::test]
async fn stream_survives_node_shutdown_during_resumption() {
    let servers = ServerCluster::open(2).await;
    let [mut juliet, mut romeo, _nurse] = three_users(&servers, 2, 2).await;
    romeo.send_numbered(&juliet.jid, [1]).await;
    romeo.settle().await;
    let message = juliet.stanza().await;
    let id = message.find("stanza-id", ns::STANZA_IDS).and_then(|id| id.get("id"));
    let row: LogId = id
        .expect("message should have a stanza ID")
        .parse()
        .expect("a valid id");
    let session = servers.server(1).router.directory().find(&juliet.jid);
    let session = session.expect("session should exist");
    // The reply to `<resume/>` waits for this commit.
    let commit = AckGuard::new(&session, 1);
    let lost = juliet.drop_connection();
    let account = lost.jid.to_bare();
    let login = Connect::DirectTls(servers.server(1).direct_tls).log_in(&account, PASSWORD);
    let mut wire = login.await.expect("login should succeed").wire;
    let id = &lost.id;
    let h = lost.received;
    wire.send(format!("<resume xmlns='urn:xmpp:sm:3' previd='{id}' h='{h}'/>"))
        .await;
    // Once Juliet's ack has been persisted, we know that the new connection owns the stream.
    let log = servers.server(1).router.storage().log();
    let mut undelivered = vec![row];
    while !undelivered.is_empty() {
        let found = log.undelivered_ids(session.account.id.into(), row..=row).await;
        undelivered = found.expect("query should succeed");
    }
    let story = async {
        assert_eq!(condition(&wire.element().await), "system-shutdown");
        commit.settle();
        lost.resume(servers.server(2)).await
    };
    let ((), mut juliet) = tokio::join!(servers.server(1).stop(), story);
    romeo.send_numbered(&juliet.jid, [2]).await;
    assert_eq!(juliet.bodies(1).await, [2]);
    assert_no_presence(&romeo.receive_all().await);
}

/// The streams of a node whose clients give up while their requests are in transit.
struct AbandonedStreams;

impl Streams for AbandonedStreams {
    fn detach(&self, _request: Bytes) -> BoxFuture<DetachResult> {
        Box::pin(std::future::ready(DetachResult::Unknown))
    }

    fn awaited_for(&self, _request: &[u8]) -> Option<Duration> {
        None
    }
}

#[tokio::test]
async fn abandoned_resume_request_does_not_take_stream_from_newer_connection() {
    let servers = ServerCluster::open(2).await;
    let [juliet, mut romeo, _nurse] = three_users(&servers, 1, 1).await;
    let lost = juliet.drop_connection();
    let mut juliet = lost.clone().resume(servers.server(1)).await;

    let abandoned: Arc<dyn Streams> = Arc::new(AbandonedStreams);
    servers
        .server(2)
        .router
        .transfers()
        .set_streams(Arc::downgrade(&abandoned));
    let (reply, _wire) = lost.request_resume(servers.server(2), &lost.jid).await;
    assert_eq!(condition(&reply), "item-not-found");
    romeo.send_numbered(&juliet.jid, [1]).await;
    assert_eq!(juliet.bodies(1).await, [1]);
}

/// The streams of a node whose requests spend an hour in transit.
struct DelayedStreams;

impl Streams for DelayedStreams {
    fn detach(&self, _request: Bytes) -> BoxFuture<DetachResult> {
        Box::pin(std::future::ready(DetachResult::Unknown))
    }

    fn awaited_for(&self, _request: &[u8]) -> Option<Duration> {
        Some(Duration::from_secs(60 * 60))
    }
}

#[tokio::test]
async fn delayed_resume_request_does_not_take_stream_from_newer_connection() {
    let servers = ServerCluster::open(2).await;
    let [juliet, mut romeo, _nurse] = three_users(&servers, 1, 1).await;
    let lost = juliet.drop_connection();
    let mut juliet = lost.clone().resume(servers.server(1)).await;

    let delayed: Arc<dyn Streams> = Arc::new(DelayedStreams);
    servers
        .server(2)
        .router
        .transfers()
        .set_streams(Arc::downgrade(&delayed));
    let (reply, _wire) = lost.request_resume(servers.server(2), &lost.jid).await;
    assert_eq!(condition(&reply), "conflict");
    romeo.send_numbered(&juliet.jid, [1]).await;
    assert_eq!(juliet.bodies(1).await, [1]);
}

/// Delays every stream detach by `DETACH_DELAY`.
struct SlowStreams(Arc<c2s::Server>);

impl Streams for SlowStreams {
    fn detach(&self, request: Bytes) -> BoxFuture<DetachResult> {
        let result = self.0.detach(request);
        Box::pin(async {
            let result = result.await;
            tokio::time::sleep(DETACH_DELAY).await;
            result
        })
    }
}

#[tokio::test]
async fn shutdown_waits_for_handover_in_progress() {
    let servers = ServerCluster::open(2).await;
    let [mut juliet, mut romeo, _nurse] = three_users(&servers, 2, 2).await;
    let slow: Arc<dyn Streams> = Arc::new(SlowStreams(servers.server(1).clients.clone()));
    servers.server(1).router.transfers().set_streams(Arc::downgrade(&slow));
    let stopping = async {
        servers.server(1).stop().await;
        servers.cluster().kill(1).await;
    };
    let moving = async {
        assert_eq!(
            juliet.wait_for_close().await,
            None,
            "the stream can be resumed, so it gets no stream error"
        );
        juliet.drop_connection().resume(servers.server(2)).await
    };
    let ((), mut juliet) = tokio::join!(stopping, moving);
    romeo.send_numbered(&juliet.jid, [1]).await;
    assert_eq!(juliet.bodies(1).await, [1]);
    assert_no_presence(&romeo.receive_all().await);
}

#[tokio::test]
async fn new_node_crash_during_handover_sends_unavailable_presence() {
    let servers = ServerCluster::open(3).await;
    let [juliet, mut romeo, mut nurse] = three_users(&servers, 1, 3).await;
    let lost = juliet.drop_connection();
    romeo.send_numbered(&lost.jid, 1..=2).await;
    romeo.settle().await;
    servers.cluster().delay_decisions(true);
    let resuming = {
        let account = lost.jid.to_bare();
        let login = Connect::DirectTls(servers.server(2).direct_tls).log_in(&account, PASSWORD);
        let mut unbound = login.await.expect("login should succeed");
        let lost = lost.clone();
        tokio::spawn(async move { lost.request_resume_on(&mut unbound.wire).await })
    };
    while !is_transferring(servers.server(1), &lost.jid) {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    servers.cluster().kill(2).await;
    servers.cluster().delay_decisions(false);
    resuming.abort();
    for user in [&mut romeo, &mut nurse] {
        let presence = next_presence(user).await;
        assert_eq!(presence.get("type"), Some("unavailable"));
    }
    assert_eq!(bodies(&log_in_again(&lost, &servers, 3).await), [1, 2]);
    for user in [&mut romeo, &mut nurse] {
        assert_eq!(
            next_presence(user).await.get("type"),
            None,
            "the next presence must be the new session's"
        );
    }
}

/// Returns whether the cluster is still deciding on the session's handover.
fn is_transferring(server: &Server, jid: &Jid) -> bool {
    server.router.transfers().is_transferring(jid)
}

async fn next_presence(user: &mut SmClient) -> Element {
    loop {
        let stanza = user.stanza().await;
        if stanza.name == "presence" {
            return stanza;
        }
        assert_eq!(body(&stanza), None);
    }
}

/// Logs in without trying to resume.
async fn log_in_again(lost: &ResumeState, servers: &ServerCluster, node: usize) -> Vec<Element> {
    let server = servers.server(node);
    let mut client = server.client(&lost.jid.to_bare(), "again").await;
    // The replay is deferred until the account has a sequencer.
    servers.cluster().settle().await;
    client.send_initial_presence().await;
    client.receive_all().await
}
