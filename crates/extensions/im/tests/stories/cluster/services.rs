//! Messaging and RPC between instances of a service on different nodes.

use std::{sync::Arc, time::Duration};

use base::rpc::RpcError;
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::StanzaError;
use router::{Context, RoutingState, Service, async_trait};
use serde::{Deserialize, Serialize};
use testkit::test_cluster::ClusterHarness;

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Serialize)]
struct Note(&'static str);

impl base::rpc::Message for Note {
    const SERVICE: &'static str = "notes";
}

#[derive(Serialize)]
struct Stray;

impl base::rpc::Message for Stray {
    const SERVICE: &'static str = "unknown";
}

#[derive(Serialize, Deserialize)]
struct Question(String);

impl base::rpc::Request for Question {
    const NAME: &'static str = "test.question";
    type Response = String;
}

/// A test service that logs every cluster event it receives.
#[derive(Default)]
struct RecordingService(Mutex<Vec<String>>);

impl RecordingService {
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
impl Service for RecordingService {
    async fn receive(&self, _cx: &Context, _flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        Ok(())
    }

    fn name(&self) -> &'static str {
        "notes"
    }

    async fn on_peer_message(&self, _cx: &Context, node: u64, message: Bytes) {
        self.0.lock().push(format!("{node}: {}", text(&message)));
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
    base::rpc::decode(0, message).expect("a note")
}

#[tokio::test]
async fn service_receives_peer_messages_in_order() {
    let cluster = ClusterHarness::open(2).await;
    let notes = [1, 2].map(|node| RecordingService::connect(&cluster, node));
    let router = &cluster.harness(1).router;
    for message in ["one", "two", ""] {
        assert!(router.forwarder().send_to_service(2, &Note(message)));
    }
    assert!(router.forwarder().send_to_service(2, &Stray));
    assert!(
        !router.forwarder().send_to_service(7, &Note("lost")),
        "there is no node 7"
    );
    cluster.settle().await;
    assert_eq!(notes[1].take(), ["1: one", "1: two", "1: "]);
    assert!(notes[0].take().is_empty());
}

#[tokio::test]
async fn message_of_another_incarnation_is_not_sent() {
    let cluster = ClusterHarness::open(2).await;
    let notes = RecordingService::connect(&cluster, 2);
    let cx = cluster.harness(1).router.context();
    assert!(!cx.send_to_service_as(cx.node() + 10, 2, &Note("stale")));
    assert!(cx.send_to_service_as(cx.node(), 2, &Note("current")));
    cluster.settle().await;
    assert_eq!(notes.take(), ["1: current"]);
}

#[tokio::test]
async fn service_handles_peer_requests() {
    let cluster = ClusterHarness::open(2).await;
    let cx = cluster.harness(1).router.context();
    let question = Question("how?".to_owned());
    assert_eq!(cx.call(2, &question, MINUTE).await, Err(RpcError::UnsupportedRequest));

    let other = cluster.harness(2).router.context();
    other.register_rpc(|cx, node, Question(text)| async move { format!("{} answers {node}: {text}", cx.node()) });
    let response = cx.call(2, &question, MINUTE).await;
    assert_eq!(response.as_deref(), Ok("2 answers 1: how?"));
    assert_eq!(cx.call(7, &question, MINUTE).await, Err(RpcError::Gone));
}

#[tokio::test]
async fn service_is_notified_of_node_loss_and_undelivered_messages() {
    let cluster = ClusterHarness::open(2).await;
    let notes = RecordingService::connect(&cluster, 1);
    for message in ["one", "two"] {
        assert!(cluster.harness(1).router.forwarder().send_to_service(2, &Note(message)));
    }
    cluster.kill(2).await;
    assert_eq!(notes.take(), ["not at 2: one two", "1 sees []"]);
}
