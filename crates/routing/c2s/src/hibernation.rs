//! Stream state for hibernating sessions.
//!
//! When a device that can receive push notifications loses its connection, its session *hibernates*: it stays alive for
//! days, and a push notification wakes the device when a message arrives. This module holds the session's stream for as
//! long as the client can still resume it (XEP-0198). The session may continue to hibernate after that.

use std::{sync::Arc, time::Duration};

use router::{DisconnectedStream, HibernatedSession, HibernationEvent};

use crate::{
    Server,
    bound_stream::{BoundStream, end_session},
    stream_management::StreamManagement,
};

/// How long to wait for the client's last stanzas to be committed to the database. Until then, the number of handled
/// stanzas (`h` in XEP-0198) is not final.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Holds a stream until the client resumes it, resumption becomes impossible, or the session ends.
pub(crate) async fn park(server: Arc<Server>, mut bound: BoundStream) {
    let Some(mut hibernated) = Box::pin(hibernate(&server, &mut bound)).await else {
        return Box::pin(end_session(&server, bound)).await;
    };
    let mut resume_request = None;
    let stream_management = &mut bound.stream_management;
    let request_slot = &mut resume_request;
    let mut wants_resume = move || {
        *request_slot = stream_management
            .as_ref()
            .and_then(StreamManagement::take_resume_request);
        request_slot.is_some()
    };
    let event = hibernated.hibernate_until(&mut wants_resume).await;
    if let Some(resume_request) = resume_request {
        bound.buffer_all(hibernated.wake());
        return resume_request.send(bound);
    }
    if event == HibernationEvent::End {
        bound.buffer_all(hibernated.into_backlog());
        return Box::pin(end_session(&server, bound)).await;
    }

    // The stream can no longer be resumed, but the session keeps hibernating without it.
    if let Some(stream_management) = &bound.stream_management {
        server.resumptions.mark_ended(stream_management);
        // Fail any pending resume request, so that its client starts a new session.
        drop(stream_management.take_resume_request());
    }
    let (_, unacked) = bound.into_parts();
    tokio::spawn(hibernated.run(unacked));
}

/// Ends a session that was disconnected by shutdown. If the device has push enabled, the session is persisted.
pub(crate) async fn end_on_shutdown(server: &Server, mut bound: BoundStream) {
    if server.stopping.is_cancelled()
        && bound.session.can_hibernate()
        && let Some(hibernated) = Box::pin(hibernate(server, &mut bound)).await
    {
        hibernated.persist_across_shutdown();
    }
    end_session(server, bound).await;
}

/// Starts hibernation, reporting to the router which stanzas the client may have received. Returns `None` if stream
/// management is disabled.
async fn hibernate(server: &Server, bound: &mut BoundStream) -> Option<Box<dyn HibernatedSession>> {
    let held = bound.client_state.take_held();
    bound.buffer_all(held);
    let session = &bound.session;
    let outbox = &mut bound.stream_management.as_mut()?.outbox;
    outbox.shrink();
    let _ = tokio::time::timeout(COMMIT_TIMEOUT, session.pending_acks.all_settled()).await;
    let stream = DisconnectedStream {
        handled: session.pending_acks.final_count(outbox.received()),
        acked: outbox.acked(),
        unacked: outbox.unacked().collect(),
        resume_timeout: Duration::from_secs(server.settings().resume_secs.into()),
    };
    Some(
        server
            .router
            .hibernation()
            .hibernate(&server.router, session, stream)
            .await,
    )
}
