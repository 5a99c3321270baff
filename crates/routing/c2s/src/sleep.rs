//! Streams of devices with push that have lost their connection. Their sessions hibernate for days. This
//! module keeps the stream as long as its client can resume it.

use std::{sync::Arc, time::Duration};

use router::{HibernatedSession, LostStream, SleepEvent};

use crate::{
    Server,
    bound_stream::{BoundStream, end},
    stream_management::StreamManagement,
};

/// Timeout for commits in progress. After them the number of handled stanzas is final.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps a stream until its client resumes it, its session gives up resumption, or the time is over.
pub(crate) async fn keep(server: Arc<Server>, mut bound: BoundStream) {
    let Some(mut sleeper) = Box::pin(fall_asleep(&server, &mut bound)).await else {
        return Box::pin(end(&server, bound)).await;
    };
    let mut resume_request = None;
    let management = &mut bound.management;
    let requested = &mut resume_request;
    let mut wants_resume = move || {
        *requested = management.as_ref().and_then(StreamManagement::take_resume_request);
        requested.is_some()
    };
    let event = sleeper.sleep_until(&mut wants_resume).await;
    if let Some(resume_request) = resume_request {
        bound.keep_all(sleeper.wake());
        return resume_request.send(bound);
    }
    if event == SleepEvent::End {
        bound.keep_all(sleeper.into_backlog());
        return Box::pin(end(&server, bound)).await;
    }

    if let Some(management) = &bound.management {
        server.resumptions.forget(management);
        // A client that waits for the stream logs in anew.
        drop(management.take_resume_request());
    }
    let (_, unacked) = bound.into_parts();
    tokio::spawn(sleeper.run(unacked));
}

/// Ends a session that the stop of the server has disconnected. If its device has push, it goes on from its record.
pub(crate) async fn end_with_server(server: &Server, mut bound: BoundStream) {
    if server.stopping.is_cancelled()
        && bound.session.can_sleep()
        && let Some(sleeper) = Box::pin(fall_asleep(server, &mut bound)).await
    {
        sleeper.outlast_node();
    }
    end(server, bound).await;
}

/// Tells the router what the client of a stream may have got. Returns `None` without stream management.
async fn fall_asleep(server: &Server, bound: &mut BoundStream) -> Option<Box<dyn HibernatedSession>> {
    let held = bound.client_state.take();
    bound.keep_all(held);
    let (session, outbox) = (&bound.session, &mut bound.management.as_mut()?.outbox);
    outbox.shrink();
    let _ = tokio::time::timeout(COMMIT_TIMEOUT, session.pending_acks.all_settled()).await;
    let stream = LostStream {
        handled: session.pending_acks.final_count(outbox.received()),
        acked: outbox.acked(),
        unacked: outbox.unacked().collect(),
        resume_time: Duration::from_secs(server.settings().resume_secs.into()),
    };
    Some(
        server
            .router
            .hibernation()
            .fall_asleep(&server.router, session, stream)
            .await,
    )
}
