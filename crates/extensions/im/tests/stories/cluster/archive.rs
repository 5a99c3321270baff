//! Archives and carbons when the parties are connected to different nodes.

use std::{pin::pin, time::Duration};

use protocol::{IqType, Kind, ns};
use storage::{ArchiveFilter, LogId, PageEnd, StoredMessage};
use testkit::{test_cluster::ClusterHarness, test_router::Client};
use tokio::time::timeout;

use crate::cluster::offline::{numbered, romeo_and_juliet, with_remote_sequencer};

const QUERY: &str = "<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2'/></iq>";
const ENABLE: &str = "<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>";
/// Time for which a query may run before the test goes on without its response.
const QUERY_HEAD_START: Duration = Duration::from_millis(200);

/// Queries the client's whole archive and returns the number of results.
async fn archived(client: &mut Client) -> usize {
    client.skips();
    client.sends(QUERY).await;
    let all = std::iter::from_fn(|| client.next_stanza());
    all.filter(|stanza| stanza.has("result", ns::MAM)).count()
}

/// Drains the client's messages, summarizing each as `m` (original), `r` (received carbon) or `s` (sent carbon).
fn received(client: &mut Client) -> String {
    let all = std::iter::from_fn(|| client.next_stanza());
    all.filter(|stanza| stanza.kind.name() == "message")
        .map(|stanza| match () {
            () if stanza.has("received", ns::CARBONS) => 'r',
            () if stanza.has("sent", ns::CARBONS) => 's',
            () => 'm',
        })
        .collect()
}

/// Connects another client for Juliet to `node`, with carbons enabled.
async fn carbons_client(cluster: &ClusterHarness, node: u64, resource: &str, priority: i8) -> Client {
    let full = format!("juliet@localhost/{resource}");
    let mut client = cluster.harness(node).client(&full).await;
    client.sends(ENABLE).await;
    client
        .sends(&format!("<presence><priority>{priority}</priority></presence>"))
        .await;
    cluster.settle().await;
    client.skips();
    client
}

#[tokio::test]
async fn query_includes_message_that_peer_is_still_writing() {
    let (cluster, mut romeo, mut juliet) = with_remote_sequencer(3).await;
    let mut phone = cluster.harness(3).client("juliet@localhost/phone").await;
    for count in 1..=20 {
        romeo
            .sends("<message type='chat' id='1' to='juliet@localhost'><body>hi</body></message>")
            .await;
        assert_eq!(archived(&mut phone).await, count);
        assert_eq!(archived(&mut juliet).await, count);
    }
}

#[tokio::test]
async fn query_waits_for_unreachable_peer() {
    let (cluster, mut romeo, _juliet) = with_remote_sequencer(3).await;
    let mut phone = cluster.harness(3).client("juliet@localhost/phone").await;
    romeo
        .sends("<message type='chat' id='1' to='juliet@localhost'><body>hi</body></message>")
        .await;
    cluster.settle().await;
    cluster.cut(3, 1);
    let session = phone.session.clone();
    let healing = async {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(session.inbox.queued_count(), 0, "there should be no response yet");
        cluster.heal(3, 1);
    };
    tokio::join!(phone.sends(QUERY), healing);
    let all = std::iter::from_fn(|| phone.next_stanza());
    assert_eq!(all.filter(|stanza| stanza.has("result", ns::MAM)).count(), 1);
}

#[tokio::test]
async fn page_has_no_hole_if_sequencers_commit_out_of_order() {
    // The paging parameters, and the expected messages out of three.
    let cases = [
        ("", 0..3),
        ("<after>FIRST</after>", 1..3),
        ("<max>2</max>", 0..2),
        ("<before/>", 0..3),
        ("<max>2</max><before/>", 1..3),
    ];
    for (paging, expected) in cases {
        let (cluster, mut romeo, _juliet) = romeo_and_juliet(3).await;
        let mut phone = cluster.harness(3).client("juliet@localhost/phone").await;
        romeo.sends(&numbered(1)).await;
        cluster.settle().await;
        phone.skips();

        let old_log = cluster.harness(1).router.storage().log();
        let new_log = cluster.harness(2).router.storage().log();
        let owner = phone.session.account.id.into();
        let filter = ArchiveFilter::default();
        let page = old_log.archived_page(owner, &filter, PageEnd::Oldest, 1).await;
        let first = page.expect("the archive should be readable").rows.remove(0);
        let row = |id: LogId| StoredMessage { id, ..first.clone() };

        let set = paging.replace("FIRST", &first.id.to_string());
        let request = format!(
            "<iq type='set' id='q'><query xmlns='{}'><set xmlns='{}'>{set}</set></query></iq>",
            ns::MAM,
            ns::RSM
        );
        let mut ids = vec![first.id];
        {
            // The peers report that they have nothing to commit, but the query reads only later.
            cluster.delay_responses(3, true);
            let mut query = pin!(phone.sends(&request));
            assert!(timeout(QUERY_HEAD_START, &mut query).await.is_err());

            // The account's sequencer changes, and the successor commits first.
            ids.push(old_log.next_id());
            new_log.observe(ids[1]);
            ids.push(new_log.next_id());
            let commit = new_log.append(row(ids[2])).expect("the queue should have space");
            commit.await.expect("the commit should succeed");

            let mut is_answered = false;
            let slow_commit = async {
                drop(old_log.append(row(ids[1])).expect("the queue should have space"));
                cluster.delay_responses(3, false);
                is_answered = timeout(QUERY_HEAD_START, &mut query).await.is_ok();
            };
            cluster.without_commits(slow_commit).await;
            if !is_answered {
                query.await;
            }
        }

        let results: Vec<LogId> = std::iter::from_fn(|| phone.next_stanza())
            .filter_map(|stanza| stanza.find("result", ns::MAM)?.to_element().get("id")?.parse().ok())
            .collect();
        assert_eq!(results, ids[expected], "{paging}");
    }
}

#[tokio::test]
async fn clients_on_all_nodes_get_each_message_once() {
    let (cluster, mut romeo, mut juliet) = romeo_and_juliet(3).await;
    juliet.sends("<presence><priority>5</priority></presence>").await;
    let mut others = [
        carbons_client(&cluster, 1, "one", 0).await,
        carbons_client(&cluster, 2, "two", -1).await,
        carbons_client(&cluster, 3, "three", 0).await,
    ];
    juliet.skips();
    for (message, expected) in [
        ("type='chat' to='juliet@localhost'", ["m", "r", "r", "r"]),
        ("type='chat' to='juliet@localhost/three'", ["", "r", "r", "m"]),
        ("type='headline' to='juliet@localhost/three'", ["", "", "", "m"]),
    ] {
        romeo
            .sends(&format!("<message {message}><body>hi</body></message>"))
            .await;
        cluster.settle().await;
        let mut found = vec![received(&mut juliet)];
        found.extend(others.iter_mut().map(received));
        assert_eq!(found, expected, "{message}");
    }
    juliet
        .sends("<message type='chat' to='romeo@localhost'><body>ho</body></message>")
        .await;
    cluster.settle().await;
    assert_eq!(received(&mut juliet), "");
    assert_eq!(others.each_mut().map(received), ["s", "s", "s"]);
}

#[tokio::test]
async fn clients_on_all_nodes_get_carbon_of_offline_message() {
    let (cluster, mut romeo, juliet) = romeo_and_juliet(3).await;
    juliet.leaves().await;
    let mut others = [
        carbons_client(&cluster, 1, "one", -1).await,
        carbons_client(&cluster, 2, "two", -1).await,
        carbons_client(&cluster, 3, "three", -1).await,
    ];
    romeo
        .sends("<message type='chat' to='juliet@localhost'><body>hi</body></message>")
        .await;
    cluster.settle().await;
    assert_eq!(others.each_mut().map(received), ["r", "r", "r"]);
    others[2].sends("<presence/>").await;
    cluster.settle().await;
    assert_eq!(received(&mut others[2]), "", "the client already has the carbon");
}

#[tokio::test]
async fn message_and_carbons_share_one_frame() {
    let (cluster, mut romeo, mut juliet) = with_remote_sequencer(2).await;
    let mut others = [
        carbons_client(&cluster, 2, "one", -1).await,
        carbons_client(&cluster, 2, "two", -1).await,
    ];
    juliet.skips();
    let before = cluster.frames_sent();
    romeo
        .sends("<message type='chat' to='juliet@localhost'><body>hi</body></message>")
        .await;
    assert_eq!(
        cluster.frames_sent() - before,
        2,
        "expected one frame for the message and one to record the correspondent"
    );
    cluster.settle().await;
    assert_eq!(received(&mut juliet), "m");
    assert_eq!(others.each_mut().map(received), ["r", "r"]);
}

#[tokio::test]
async fn node_loss_does_not_redeliver_to_client_with_carbon() {
    let (cluster, mut romeo, juliet) = romeo_and_juliet(3).await;
    let mut other = carbons_client(&cluster, 3, "other", -1).await;
    romeo
        .sends("<message type='chat' to='juliet@localhost'><body>hi</body></message>")
        .await;
    cluster.settle().await;
    assert_eq!(received(&mut other), "r");
    drop(juliet);
    cluster.kill(2).await;
    cluster.settle().await;
    other.sends("<presence/>").await;
    cluster.settle().await;
    assert_eq!(received(&mut other), "");
}

#[tokio::test]
async fn query_that_waits_while_its_session_moves_is_left_to_the_retransmission() {
    move_session_during(QUERY).await;
}

#[tokio::test]
async fn metadata_query_that_waits_while_its_session_moves_is_left_to_the_retransmission() {
    move_session_during("<iq type='get' id='q'><metadata xmlns='urn:xmpp:mam:2'/></iq>").await;
}

async fn move_session_during(request: &str) {
    let cluster = ClusterHarness::open(3).await;
    let _desk = cluster.harness(3).online("juliet@localhost/desk").await;
    cluster.settle().await;

    // The sequencer does not know the phone, so a response could not promise that later messages arrive live.
    cluster.delay_directory(3);
    let mut old_phone = cluster.harness(1).online("juliet@localhost/phone").await;
    let moving = cluster.harness(1).client_for_session(old_phone.session.clone());
    let ((), mut phone) = tokio::join!(old_phone.sends(request), cluster.resume(&moving, 1, 2));
    cluster.catch_up_directory(3);
    cluster.settle().await;
    assert_eq!(responses(&mut phone), []);

    phone.sends(request).await;
    cluster.settle().await;
    assert_eq!(responses(&mut phone), [IqType::Result]);
}

#[tokio::test]
async fn failed_query_does_not_block_results_of_retry_without_recipient() {
    let (cluster, mut romeo, mut juliet) = romeo_and_juliet(2).await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;

    cluster.delay_requests(2, true);
    let rejoin = async {
        cluster.expel(1).await;
        cluster.join(1).await;
        cluster.deliver_frames().await;
        cluster.delay_requests(2, false);
    };
    let query = QUERY.replace("id=", "to='juliet@localhost' id=");
    tokio::join!(juliet.sends(&query), rejoin);
    cluster.settle().await;
    assert_eq!(responses(&mut juliet), [IqType::Error]);

    assert_eq!(archived(&mut juliet).await, 1);
}

/// Drains the client's stanzas, and returns the types of the responses to [`QUERY`].
fn responses(client: &mut Client) -> Vec<IqType> {
    let all = std::iter::from_fn(|| client.next_stanza());
    all.filter_map(|stanza| match stanza.kind {
        Kind::Iq(kind) if stanza.id.as_deref() == Some("q") => Some(kind),
        _ => None,
    })
    .collect()
}
