//! Stream Management (XEP-0198) for clients. See the `stream` crate for the counters and `resume` for resumption.

use std::sync::Arc;

use protocol::{Element, ns};
use router::{Delivery, Session};
use stream::{Connection, Outbox};

use crate::{
    Server,
    resume::{ResumeHandle, ResumeRequest},
};

/// Per-stream ack and resumption state.
pub(crate) struct StreamManagement {
    pub(crate) outbox: Outbox<Delivery>,
    /// Present if the client may resume the stream.
    pub(crate) resumption: Option<Arc<ResumeHandle>>,
}

impl StreamManagement {
    /// Enables stream management and returns `<enabled/>`.
    ///
    /// The reply has no `location` (XEP-0198 §5): every node of the cluster can resume the stream, and clients behind a
    /// load balancer cannot choose a node.
    pub(crate) fn enable(server: &Server, session: &Arc<Session>, request: &Element) -> (Self, Element) {
        let settings = server.settings();
        let secs = settings.resume_secs;
        let wants_resumption = matches!(request.get("resume"), Some("true" | "1"));
        // A guest is assigned a new JID at every login, so it could never resume its stream.
        let can_resume = secs > 0 && !session.account.is_anonymous;
        let resumption = (wants_resumption && can_resume).then(|| server.resumptions.register(session));
        let mut reply = Element::new("enabled", ns::STREAM_MANAGEMENT);
        if let Some(resumption) = &resumption {
            server.router.hibernation().set_resumable(
                &server.router,
                session,
                &resumption.id,
                settings.hibernation_secs,
            );
            let secs = if session.can_hibernate() {
                secs.max(settings.hibernation_secs)
            } else {
                secs
            };
            reply = reply
                .attr("id", &resumption.id)
                .attr("resume", "true")
                .attr("max", secs.to_string());
        }
        router::resend::on_enabled(&server.router, session);
        let outbox = Outbox::default();
        (Self { outbox, resumption }, reply)
    }

    pub(crate) fn is_resumable(&self) -> bool {
        self.resumption.is_some()
    }

    /// Takes a pending request from another connection to resume this stream.
    pub(crate) fn take_resume_request(&self) -> Option<ResumeRequest> {
        self.resumption.as_ref()?.take_resume_request()
    }

    /// Responds to `<r/>` with the number of stanzas that have been handled and committed to the database. The rest are
    /// acked later.
    pub(crate) fn send_ack(&mut self, session: &Session, connection: &mut dyn Connection) {
        let handled = session.pending_acks.count_for_ack(self.outbox.received());
        self.outbox.send_ack(connection, handled);
    }
}
