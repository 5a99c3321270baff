//! Writes stanzas to the client on a bound stream.

use std::{collections::VecDeque, future::poll_fn, mem, task::Poll, time::Duration};

use jiff::Timestamp;
use protocol::{Kind, StreamError};
use router::{Delivery, Direction};
use stream::Outbox;

use super::{ConnectedStream, Disconnect};
use crate::{shutdown::shutting_down, stream_management::StreamManagement};

impl ConnectedStream {
    /// Attempts a single nonblocking flush, so that output the socket can accept counts as delivered.
    pub(super) async fn flush_once(&mut self) {
        if !self.server.router.is_active() {
            return;
        }
        let flushed = poll_fn(|cx| Poll::Ready(self.connection.poll_flush(cx))).await;
        if let Poll::Ready(Ok(())) = flushed {
            self.on_flushed();
        }
    }

    /// Records a completed flush. Stanzas that were sent without stream management (XEP-0198) will never be acked, so
    /// they now count as delivered.
    pub(super) fn on_flushed(&mut self) {
        self.timers.record_flushed();
        self.bound.record_written(self.connection.take_bytes_written());
        if !self.bound.unflushed.is_empty() {
            let written = mem::take(&mut self.bound.unflushed);
            for delivery in &written {
                self.server
                    .router
                    .tracer()
                    .trace_delivery(&self.bound.session, delivery, router::Step::Written);
            }
            written.iter().for_each(|delivery| self.bound.session.confirm(delivery));
            let log_ids = written.into_iter().filter_map(|delivery| delivery.log_id).collect();
            self.server.acknowledge(&self.bound.session, log_ids);
        }
    }

    /// Writes the stanzas taken from the session's inbox. There may be none, because the inbox also wakes this task
    /// after a database commit, for a resume request and at shutdown.
    pub(super) fn deliver(&mut self) -> Result<Option<Disconnect>, StreamError> {
        self.responses
            .record_taken(self.bound.outgoing.iter().map(|delivery| delivery.stanza.size()));
        let stream_management = self.bound.stream_management.as_ref();
        if let Some(resume_request) = stream_management.and_then(StreamManagement::take_resume_request) {
            self.bound.buffer_outgoing(self.settings.max_held_presences);
            return Ok(Some(Disconnect::ResumeRequested(resume_request)));
        }

        let server = &self.server;
        let session = &self.bound.session;
        self.bound
            .outgoing
            .retain(|due| !server.discard_if_blocked(session, due));
        self.bound.hold_if_inactive(self.settings.max_held_presences);
        // Some stanzas trigger a push notification unless the client acks them promptly. In that case, request an ack
        // now even if a request is outstanding, because an earlier `<r/>` does not cover the new stanzas.
        let is_urgent = !self.bound.outgoing.is_empty() && self.bound.session.has_pending_push();
        self.write_outgoing();
        self.send_late_ack();
        let needs_ack_request = |outbox: &Outbox<Delivery>| {
            // A few large stanzas can fill the outbox before the count threshold is reached.
            outbox.should_request_ack() || outbox.can_request_ack() && self.is_outbox_full()
        };
        if is_urgent || self.outbox().is_some_and(needs_ack_request) {
            self.request_ack();
        }
        self.check_shutdown()
    }

    /// Disconnects the stream if the node is draining. Resumable streams are dropped without a stream error, so that
    /// clients resume them on another node.
    pub(super) fn check_shutdown(&self) -> Result<Option<Disconnect>, StreamError> {
        if !self.server.is_handing_over() {
            Ok(None)
        } else if self.bound.is_resumable() {
            Ok(Some(Disconnect::Lost))
        } else {
            Err(shutting_down())
        }
    }

    pub(super) fn write(&mut self, delivery: Delivery) {
        self.bound.outgoing.push_back(delivery);
        self.write_outgoing();
    }

    /// Writes the outgoing stanzas. They remain owned by the `BoundStream` throughout, so none is lost if this task
    /// panics.
    fn write_outgoing(&mut self) {
        let clock = self.server.router.storage().clock();
        let now = clock.now();
        self.record_delivery_time(now);
        while let Some(delivery) = self.bound.outgoing.front_mut() {
            delivery.add_delay_if_late(now, clock);
            let session = &self.bound.session;
            session.stats.record_stanza_out();
            if session.capture.is_open() {
                session.capture.record(Direction::Out, &delivery.stanza);
            }
            self.server.router.tracer().trace_sent(session, delivery);
            if let Some(bytes) = self.transfers.take_refund(&delivery.stanza) {
                self.timers.refund(bytes);
            }
            self.server
                .write_stanza(&mut *self.connection, &session.jid, &delivery.stanza);
            session.pending_acks.mark_written(delivery);
            self.bound.mark_sent();
        }
        // Free the buffer to keep idle sessions small.
        self.bound.outgoing = VecDeque::new();
    }

    /// Samples delivery latency from the first outgoing message. One sample per write adds negligible overhead.
    ///
    /// Messages that predate this connection are skipped, because the client rather than the server delayed them.
    fn record_delivery_time(&self, now: Timestamp) {
        let messages = self
            .bound
            .outgoing
            .iter()
            .filter(|delivery| matches!(delivery.stanza.kind, Kind::Message(_)));
        let mut times = messages.map(|delivery| delivery.sent_at(self.server.router.storage().clock()));
        if let Some(sent_at) = times.find(|sent_at| *sent_at >= self.connected_at) {
            // Clock skew between nodes can make the duration negative.
            let latency = Duration::try_from(now.duration_since(sent_at)).unwrap_or_default();
            base::metrics::DELIVERY_TIME.record(latency);
        }
    }

    /// Sends a follow-up `<a/>` if the reply to the client's last `<r/>` could not cover all of its stanzas. A stanza
    /// is not acked while its database commit or its error reply is still outstanding.
    fn send_late_ack(&mut self) {
        if let Some(stream_management) = &mut self.bound.stream_management {
            let acks = &self.bound.session.pending_acks;
            stream_management
                .outbox
                .send_late_ack(&mut *self.connection, |received| acks.count_for_ack(received));
        }
    }
}
