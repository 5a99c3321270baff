//! Stanzas for the client.

use std::{collections::VecDeque, future::poll_fn, mem, task::Poll, time::Duration};

use jiff::Timestamp;
use protocol::{Kind, StreamError};
use router::{Delivery, Direction};
use stream::Outbox;

use super::{ConnectedStream, Disconnect};
use crate::{shutdown::shutting_down, stream_management::StreamManagement};

impl ConnectedStream {
    /// Writes as much as the socket accepts at once, so that it counts as delivered. Does not wait for the rest.
    pub(super) async fn flush_once(&mut self) {
        if !self.server.router.is_active() {
            return;
        }
        let flushed = poll_fn(|cx| Poll::Ready(self.connection.poll_flush(cx))).await;
        if let Poll::Ready(Ok(())) = flushed {
            self.on_flushed();
        }
    }

    /// The socket has accepted the whole output.
    pub(super) fn on_flushed(&mut self) {
        self.timers.record_flushed();
        self.bound.record_written(self.connection.take_bytes_written());
        if !self.bound.unwritten.is_empty() {
            let written = mem::take(&mut self.bound.unwritten);
            for delivery in &written {
                self.server
                    .router
                    .tracer()
                    .trace_delivery(&self.bound.session, delivery, router::Step::Written);
            }
            written.iter().for_each(|delivery| self.bound.session.confirm(delivery));
            let rows = written.into_iter().filter_map(|delivery| delivery.log_id).collect();
            self.server.acknowledge(&self.bound.session, rows);
        }
    }

    /// Writes the stanzas from the inbox. Without any, it was a notification: of a commit, a request to resume or the shutdown.
    pub(super) fn deliver(&mut self) -> Result<Option<Disconnect>, StreamError> {
        self.answers
            .record_taken(self.bound.due.iter().map(|delivery| delivery.stanza.size()));
        let management = self.bound.management.as_ref();
        if let Some(resume_request) = management.and_then(StreamManagement::take_resume_request) {
            self.bound.keep_due(self.settings.held_presences);
            return Ok(Some(Disconnect::ResumeRequested(resume_request)));
        }
        let (server, session) = (&self.server, &self.bound.session);
        self.bound.due.retain(|due| !server.discard_if_blocked(session, due));
        self.bound.hold_back(self.settings.held_presences);
        // A device with push is woken unless it acknowledges soon. An earlier request does not cover these stanzas.
        let is_urgent = !self.bound.due.is_empty() && self.bound.session.has_unconfirmed();
        self.write_due();
        self.send_late_ack();
        let must_ask = |outbox: &Outbox<Delivery>| {
            // A full outbox may have few stanzas, if they are large.
            outbox.should_request() || outbox.needs_request() && self.is_outbox_full()
        };
        if is_urgent || self.outbox().is_some_and(must_ask) {
            self.request_ack();
        }
        self.check_shutdown()
    }

    /// During a shutdown, resumable streams leave their connection silently, so that clients resume them on other
    /// nodes.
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
        self.bound.due.push_back(delivery);
        self.write_due();
    }

    /// Writes the due stanzas. Each stays in the bound stream, which gives it back if this task fails.
    fn write_due(&mut self) {
        let clock = self.server.router.storage().clock();
        let now = clock.now();
        self.record_delivery_time(now);
        while let Some(delivery) = self.bound.due.front_mut() {
            delivery.add_delay_if_late(now, clock);
            let session = &self.bound.session;
            session.stats.stanza_out();
            if session.capture.is_open() {
                session.capture.record(Direction::Out, &delivery.stanza);
            }
            self.server.router.tracer().trace_sent(session, delivery);
            self.connection.write_stanza(&delivery.stanza);
            session.pending_acks.mark_written(delivery);
            self.bound.mark_sent();
        }
        // An idle session needs no buffer.
        self.bound.due = VecDeque::new();
    }

    /// Records the age of the first due message. One for each write costs little beside the write itself. Messages from
    /// before this connection have waited for the client, not for the server.
    fn record_delivery_time(&self, now: Timestamp) {
        let messages = self
            .bound
            .due
            .iter()
            .filter(|due| matches!(due.stanza.kind, Kind::Message(_)));
        let mut times = messages.map(|due| due.sent_at(self.server.router.storage().clock()));
        if let Some(sent_at) = times.find(|sent_at| *sent_at >= self.connected_at) {
            // The clock of another node may be ahead.
            let latency = Duration::try_from(now.duration_since(sent_at)).unwrap_or_default();
            base::metrics::DELIVERY_TIME.record(latency);
        }
    }

    /// Completes the answer to an earlier `<r/>`, if a commit or a bounce was outstanding then.
    fn send_late_ack(&mut self) {
        if let Some(management) = &mut self.bound.management {
            let acks = &self.bound.session.pending_acks;
            management
                .outbox
                .send_late_ack(&mut *self.connection, |received| acks.count_for_answer(received));
        }
    }
}
