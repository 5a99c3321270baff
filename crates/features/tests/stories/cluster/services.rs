//! Services that talk to the same service on other nodes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::StanzaError;
use router::{AskError, Context, Flow, Service, async_trait};
use testkit::test_cluster::ClusterHarness;

const MINUTE: Duration = Duration::from_secs(60);

/// Notes what it hears of other nodes.
#[derive(Default)]
struct Notes(Mutex<Vec<String>>);

impl Notes {
    fn connect(cluster: &ClusterHarness, node: u64) -> Arc<Self> {
        let notes = Arc::<Self>::default();
        cluster.harness(node).router.services().connect(notes.clone());
        notes
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

#[async_trait]
impl Service for Notes {
    async fn receive(&self, _cx: &Context, _flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        Ok(())
    }

    fn name(&self) -> &'static str {
        "notes"
    }

    async fn node_message(&self, _cx: &Context, node: u64, message: Bytes) {
        self.0.lock().push(format!("{node}: {}", text(&message)));
    }

    async fn node_request(&self, cx: &Context, node: u64, request: Bytes) -> Option<Bytes> {
        let answer = format!("{} answers {node}: {}", cx.node(), text(&request));
        (!request.is_empty()).then(|| answer.into())
    }

    async fn messages_undelivered(&self, _cx: &Context, node: u64, messages: Vec<Bytes>) {
        let messages: Vec<_> = messages.iter().map(|message| text(message)).collect();
        self.0.lock().push(format!("not at {node}: {}", messages.join(" ")));
    }

    async fn nodes_changed(&self, cx: &Context) {
        self.0.lock().push(format!("{} sees {:?}", cx.node(), cx.nodes()));
    }
}

fn text(message: &[u8]) -> String {
    String::from_utf8_lossy(message).into_owned()
}

#[tokio::test]
async fn a_service_gets_the_messages_of_another_node_in_order() {
    let cluster = ClusterHarness::open(2).await;
    let notes = [1, 2].map(|node| Notes::connect(&cluster, node));
    let router = &cluster.harness(1).router;
    for message in ["one", "two", ""] {
        assert!(router.forwarder().send_to_service(2, "notes", message.as_bytes()));
    }
    assert!(router.forwarder().send_to_service(2, "unknown", b"lost"));
    assert!(
        !router.forwarder().send_to_service(7, "notes", b"lost"),
        "there is no node 7"
    );
    cluster.settle().await;
    assert_eq!(notes[1].take(), ["1: one", "1: two", "1: "]);
    assert!(notes[0].take().is_empty());
}

#[tokio::test]
async fn a_service_answers_requests_of_another_node() {
    let cluster = ClusterHarness::open(2).await;
    let _notes = [1, 2].map(|node| Notes::connect(&cluster, node));
    let router = &cluster.harness(1).router;
    let answer = router.forwarder().ask_service(2, "notes", b"how?", MINUTE).await;
    assert_eq!(answer.as_deref(), Ok(&b"2 answers 1: how?"[..]));
    for (node, service, request) in [(7, "notes", "how?"), (2, "unknown", "how?"), (2, "notes", "")] {
        let answer = router
            .forwarder()
            .ask_service(node, service, request.as_bytes(), MINUTE)
            .await;
        assert_eq!(answer, Err(AskError::Gone), "{node} {service} {request}");
    }
}

#[tokio::test]
async fn a_service_learns_that_a_node_has_died_and_what_it_has_missed() {
    let cluster = ClusterHarness::open(2).await;
    let notes = Notes::connect(&cluster, 1);
    for message in ["one", "two"] {
        assert!(
            cluster
                .harness(1)
                .router
                .forwarder()
                .send_to_service(2, "notes", message.as_bytes())
        );
    }
    cluster.kill(2).await;
    assert_eq!(notes.take(), ["not at 2: one two", "1 sees []"]);
}
