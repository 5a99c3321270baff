//! Custom stages plugged into the router from outside.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::{Condition, Stanza};
use router::{Core, PipelinePoint, Router, RoutingState, Stage, Verdict};
use testkit::test_router::Harness;

/// A stage that records each stanza's ID and whether it is an error.
#[derive(Default)]
struct Recorder(Mutex<Vec<(String, bool)>>);

impl Recorder {
    fn record<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        let id = flow.stanza.id.as_deref().unwrap_or_default().to_owned();
        self.0.lock().push((id, flow.stanza.kind.is_error()));
        Verdict::Stop
    }
}

fn decide_by_id<'a>(_router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    let id = flow.stanza.id.as_deref().unwrap_or_default().to_owned();
    match id.as_str() {
        "stop" => Verdict::Stop,
        "refuse" if !flow.stanza.kind.is_error() => Verdict::Reject(Condition::Forbidden.into()),
        "wait" => Verdict::wait(async move {
            tokio::task::yield_now().await;
            flow.stanza.id = Some("waited".into());
            Ok(true)
        }),
        "wait-and-stop" => Verdict::wait(std::future::ready(Ok(false))),
        _ => Verdict::Continue,
    }
}

#[tokio::test]
async fn stage_verdict_controls_what_next_stage_sees() {
    let harness = Harness::open().await;
    let core = Core::new(
        harness.router.storage().clone(),
        Vec::new(),
        router::Settings::default(),
    );
    let recorder = Arc::new(Recorder::default());
    let mut extensions = im::extensions(&core, Vec::new());
    extensions.stages.extend([
        Stage::new(PipelinePoint::Dispatch, decide_by_id),
        Stage::from_method(PipelinePoint::Dispatch, &recorder, Recorder::record),
    ]);
    let router = Router::new(core, extensions);

    for id in ["continue", "stop", "refuse", "wait", "wait-and-stop"] {
        let xml = format!("<message id='{id}' from='a@one.example' to='b@two.example'/>");
        router
            .route(Stanza::parse(xml.as_bytes()).expect("the XML is valid"))
            .await;
    }

    let expected = [("continue", false), ("refuse", true), ("waited", false)];
    assert_eq!(
        *recorder.0.lock(),
        expected.map(|(id, is_error)| (id.to_owned(), is_error))
    );
}
