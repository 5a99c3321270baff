//! Server-initiated IQ requests to clients on other nodes.

use std::time::Duration;

use protocol::{Element, IqType, Stanza};
use testkit::{test_cluster::ClusterHarness, test_router::jid};

#[tokio::test]
async fn client_response_reaches_requesting_node() {
    let cluster = ClusterHarness::open(2).await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    cluster.settle().await;
    let ping = Stanza::iq(IqType::Get)
        .from(jid("localhost"))
        .to(jid("juliet@localhost/balcony"))
        .child(&Element::new("ping", "urn:xmpp:ping"));
    let router = cluster.harness(1).router.clone();
    let request = router.request(ping, Duration::from_secs(60));
    let client = async {
        let id = loop {
            cluster.settle().await;
            if let Some(stanza) = juliet.next_stanza() {
                break stanza.id.expect("a request has an id");
            }
            // The request has not been sent yet.
            tokio::task::yield_now().await;
        };
        let response = format!("<iq type='result' id='{id}' to='localhost'><a xmlns='urn:x'/></iq>");
        juliet.sends(&response).await;
        cluster.settle().await;
    };
    let (response, ()) = tokio::join!(request, client);
    assert!(response.expect("the client should respond").has("a", "urn:x"));
}
