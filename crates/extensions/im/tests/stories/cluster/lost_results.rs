//! A page from a remote archive ends with an error at the first result that is dropped on its way to the client.

use protocol::{Condition, IqType, Kind, StanzaError};
use testkit::{fake_remote_servers::FakeRemoteServers, test_cluster::ClusterHarness, test_router::Client};

const JULIET: &str = "juliet@localhost/balcony";
const ROOM: &str = "ball@rooms.example";
/// The number of large results that exceeds a remote stranger's share of the inbox.
const LARGE_PAGE: usize = 20;

#[tokio::test]
async fn congestion_fails_page_but_not_its_retry() {
    for node in [1, 2] {
        let (cluster, _remote, mut juliet) = open_query().await;
        overflow(&cluster, node).await;
        end_page(&cluster, node, "a").await;
        assert_truncated(&mut juliet);

        juliet.sends(&query("a")).await;
        end_page(&cluster, node, "a").await;
        assert_complete(&mut juliet);
    }
}

#[tokio::test]
async fn second_run_of_failed_query_delivers_no_results() {
    let (cluster, _remote, mut juliet) = open_query().await;
    juliet.sends(&query("a")).await;
    overflow(&cluster, 1).await;
    end_page(&cluster, 1, "a").await;
    assert_truncated(&mut juliet);

    cluster.harness(1).inject(&result("a", "late", "")).await;
    cluster.settle().await;
    juliet.receives_nothing();
}

#[tokio::test]
async fn only_affected_page_fails_after_client_catches_up() {
    let (cluster, _remote, mut juliet) = open_query().await;
    juliet.sends(&query("b")).await;
    overflow(&cluster, 1).await;
    juliet.skips();

    end_page(&cluster, 1, "b").await;
    assert_complete(&mut juliet);
    end_page(&cluster, 1, "a").await;
    assert_truncated(&mut juliet);
}

#[tokio::test]
async fn failed_page_follows_moving_session() {
    let (cluster, _remote, mut juliet) = open_query().await;
    overflow(&cluster, 3).await;
    juliet.skips();

    let mut juliet = cluster.resume_unsettled(&juliet, 2, 3).await;
    end_page(&cluster, 3, "a").await;
    assert_truncated(&mut juliet);
}

#[tokio::test]
async fn page_can_fail_after_session_has_moved() {
    let (cluster, _remote, juliet) = open_query().await;
    let mut juliet = cluster.resume(&juliet, 2, 3).await;
    juliet.skips();

    overflow(&cluster, 1).await;
    end_page(&cluster, 1, "a").await;
    assert_truncated(&mut juliet);
}

#[tokio::test]
async fn result_dropped_on_another_node_fails_page() {
    let (cluster, _remote, mut juliet) = open_query().await;
    let command = |name: &str| {
        format!("<iq type='set' id='{name}'><{name} xmlns='urn:xmpp:blocking'><item jid='{ROOM}'/></{name}></iq>")
    };
    juliet.sends(&command("block")).await;
    cluster.settle().await;
    cluster.harness(1).inject(&result("a", "0", "")).await;
    juliet.sends(&command("unblock")).await;
    cluster.settle().await;
    juliet.skips();

    end_page(&cluster, 1, "a").await;
    assert_truncated(&mut juliet);
}

#[tokio::test]
async fn expulsion_of_either_node_fails_page() {
    for node in [1, 2] {
        let (cluster, _remote, mut juliet) = open_query().await;
        cluster.cut(1, 2);
        cluster.harness(1).inject(&result("a", "0", "")).await;
        cluster.expel(node).await;
        cluster.heal(1, 2);
        cluster.join(node).await;
        cluster.settle().await;
        juliet.skips();

        end_page(&cluster, 1, "a").await;
        assert_truncated(&mut juliet);
    }
}

#[tokio::test]
async fn version_0_page_fails_after_its_acknowledgement() {
    let version_0 = |xml: String| xml.replace("urn:xmpp:mam:2", "urn:xmpp:mam:0");
    let addresses = format!("from='{ROOM}' to='{JULIET}'");
    let fin = format!(
        "<message {addresses}><fin xmlns='urn:xmpp:mam:0' queryid='old' complete='true'>\
         <set xmlns='http://jabber.org/protocol/rsm'><last>last</last></set></fin></message>"
    );
    for node in [1, 2] {
        let (cluster, _remote, mut juliet) = open_query().await;
        for large_results in [LARGE_PAGE, 0] {
            juliet.sends(&version_0(query("old"))).await;
            let archive = cluster.harness(node);
            archive
                .inject(&format!("<iq type='result' id='iq-old' {addresses}/>"))
                .await;
            for _ in 0..large_results {
                archive
                    .inject(&version_0(result("old", "large", &"x".repeat(100_000))))
                    .await;
            }
            cluster.settle().await;
            archive.inject(&version_0(result("old", "last", "bye"))).await;
            archive.inject(&fin).await;
            cluster.settle().await;

            let stanzas: Vec<_> = std::iter::from_fn(|| juliet.next_stanza()).collect();
            let end = stanzas.last().expect("a response");
            let is_intact = large_results == 0;
            assert_eq!(stanzas[0].kind, Kind::Iq(IqType::Result));
            assert_eq!(
                stanzas.iter().any(|stanza| stanza.id.as_deref() == Some("last")),
                is_intact
            );
            assert!(end.has("fin", "urn:xmpp:mam:0"));
            assert_eq!(end.kind.is_error(), !is_intact);
            assert_eq!(end.to_xml().contains("<last>"), is_intact);
        }
    }
}

/// Starts three nodes, with Juliet on node 2 awaiting the results of query `a`.
async fn open_query() -> (ClusterHarness, [FakeRemoteServers; 3], Client) {
    let cluster = ClusterHarness::open(3).await;
    let remote = [1, 2, 3].map(|node| FakeRemoteServers::attach(&cluster.harness(node).router));
    let mut juliet = cluster.harness(2).online(JULIET).await;
    juliet.sends(&query("a")).await;
    cluster.settle().await;
    juliet.skips();
    (cluster, remote, juliet)
}

fn query(id: &str) -> String {
    format!("<iq type='set' id='iq-{id}' to='{ROOM}'><query xmlns='urn:xmpp:mam:2' queryid='{id}'/></iq>")
}

fn result(query: &str, id: &str, body: &str) -> String {
    format!(
        "<message id='{id}' from='{ROOM}' to='{JULIET}'><result xmlns='urn:xmpp:mam:2' queryid='{query}' id='{id}'>\
         <forwarded xmlns='urn:xmpp:forward:0'><message xmlns='jabber:client' type='groupchat' from='{ROOM}/romeo'>\
         <body>{body}</body></message></forwarded></result></message>"
    )
}

/// Sends more results for query `a` through `node` than Juliet's inbox admits.
async fn overflow(cluster: &ClusterHarness, node: u64) {
    let body = "x".repeat(100_000);
    for number in 0..LARGE_PAGE {
        cluster
            .harness(node)
            .inject(&result("a", &number.to_string(), &body))
            .await;
    }
    cluster.settle().await;
}

/// Sends a small result and `<fin/>` through `node`.
async fn end_page(cluster: &ClusterHarness, node: u64, query: &str) {
    let fin =
        format!("<iq type='result' id='iq-{query}' from='{ROOM}' to='{JULIET}'><fin xmlns='urn:xmpp:mam:2'/></iq>");
    cluster.harness(node).inject(&result(query, "last", "bye")).await;
    cluster.harness(node).inject(&fin).await;
    cluster.settle().await;
}

/// Asserts that the client receives only consecutive results of query `a`, if any, and then an error.
fn assert_truncated(client: &mut Client) {
    let mut stanzas: Vec<_> = std::iter::from_fn(|| client.next_stanza()).collect();
    let response = stanzas.pop().expect("a response");
    assert_eq!(response.id.as_deref(), Some("iq-a"));
    let error = StanzaError::from_stanza(&response).expect("an error");
    assert_eq!(error.condition, Condition::ResourceConstraint);

    for (number, stanza) in stanzas.iter().enumerate() {
        assert_eq!(stanza.id.as_deref(), Some(number.to_string().as_str()));
    }
    assert_eq!(client.close_error(), None);
}

fn assert_complete(client: &mut Client) {
    assert_eq!(client.next_stanza().expect("a result").id.as_deref(), Some("last"));
    assert_eq!(client.next_stanza().expect("a response").kind, Kind::Iq(IqType::Result));
}
