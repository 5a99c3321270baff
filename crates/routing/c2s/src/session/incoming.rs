//! Frames from the client.

use protocol::{
    Condition, Element, IqType, Kind, Stanza, StanzaError, StreamCondition, StreamError, ns,
    stream::{Frame, Malformed},
};
use router::{Delivery, Direction};
use stream::stream_management::failed;

use super::{ConnectedStream, Disconnect};
use crate::stream_management::StreamManagement;

impl ConnectedStream {
    pub(super) async fn handle_frame(&mut self, frame: Frame) -> Result<Option<Disconnect>, StreamError> {
        match frame {
            Frame::Stanza(stanza) => self.stanza(stanza).await.map(|()| None),
            Frame::Malformed(malformed) => {
                self.malformed(malformed);
                Ok(None)
            }
            Frame::Element(element) => self.element(&element).map(|()| None),
            Frame::Close => Ok(Some(Disconnect::Closed(None))),
            Frame::Open(_) => Err(StreamError::with_text(
                StreamCondition::BadFormat,
                "no new stream header is allowed now",
            )),
        }
    }

    async fn stanza(&mut self, mut stanza: Stanza) -> Result<(), StreamError> {
        let number = self
            .bound
            .management
            .as_mut()
            .map(|management| management.outbox.count_received());
        let session = &self.bound.session;
        if let Some(from) = &stanza.from
            && *from != session.jid
            && *from != session.account.jid
        {
            // RFC 6120 §8.1.2.1.
            let text = "the from address does not belong to this stream";
            return Err(StreamError::with_text(StreamCondition::InvalidFrom, text));
        }
        stanza.from = Some(session.jid.clone());
        session.stats.stanza_in();
        if session.capture.is_open() {
            session.capture.record(Direction::In, &stanza);
        }
        if let Some(answer) = answer_late_negotiation(&stanza) {
            let answer = match answer {
                Ok(result) => Some(result),
                Err(error) => refusal(&stanza, &error),
            };
            if let Some(answer) = answer {
                self.answer(Delivery::new(answer));
            }
            return Ok(());
        }
        self.server.router.accept(session, stanza, number).await;
        self.timers.record_work(self.bound.session.take_cost());
        self.timers.pause_reading(self.bound.session.take_throttle());
        Ok(())
    }

    fn malformed(&mut self, malformed: Malformed) {
        let management = self.bound.management.as_mut();
        let number = management.map(|management| management.outbox.count_received());
        let Malformed { mut stanza, error } = malformed;
        stanza.from = Some(self.bound.session.jid.clone());
        self.server.router.tracer().trace_malformed(&stanza, &error);
        if let Some(answer) = refusal(&stanza, &error) {
            self.answer(self.bound.session.pending_acks.bounce_latest(number, answer));
        }
    }

    /// Sends an answer of the stream itself. It goes through the inbox like all others, so that it waits while the
    /// client does not read, or owes acknowledgements.
    fn answer(&self, answer: Delivery) {
        // A session that is being closed needs no answer.
        let _ = self.bound.session.inbox.push(answer);
    }

    fn element(&mut self, element: &Element) -> Result<(), StreamError> {
        match element.ns.as_str() {
            ns::STREAM_MANAGEMENT => self.stream_management(element),
            ns::CLIENT_STATE => {
                for delivery in self.bound.client_state.change(element) {
                    self.write(delivery);
                }
                self.bound.record_state();
                Ok(())
            }
            ns::SASL | ns::SASL2 | ns::TLS => {
                let text = "the stream is already authenticated and has a resource";
                Err(StreamError::with_text(StreamCondition::PolicyViolation, text))
            }
            _ => Err(StreamError::with_text(
                StreamCondition::UnsupportedStanzaType,
                "unknown element on the stream",
            )),
        }
    }

    fn stream_management(&mut self, element: &Element) -> Result<(), StreamError> {
        let Self {
            bound,
            connection,
            server,
            ..
        } = self;
        match (element.name.as_str(), &mut bound.management) {
            ("enable", management @ None) => {
                let (enabled, reply) = StreamManagement::enable(server, &bound.session, element);
                *management = Some(enabled);
                bound.record_state();
                connection.write_element(&reply);
            }
            ("r", Some(management)) => management.send_ack(&bound.session, &mut **connection),
            ("a", Some(management)) => {
                let acknowledged = management.outbox.receive_ack(element)?;
                let acknowledged = acknowledged.inspect(|delivery| {
                    bound.session.confirm(delivery);
                    server
                        .router
                        .tracer()
                        .trace_delivery(&bound.session, delivery, router::Step::Acknowledged);
                });
                let rows = acknowledged.filter_map(|delivery| delivery.log_id).collect();
                bound.session.stats.set_unacked(management.outbox.unacked().len());
                server.acknowledge(&bound.session, rows);
            }
            _ => connection.write_element(&failed(Condition::UnexpectedRequest)),
        }
        Ok(())
    }
}

/// The answer to a refused stanza, if an error may be sent for it. Counts the refusal.
fn refusal(stanza: &Stanza, error: &StanzaError) -> Option<Stanza> {
    base::metrics::STANZAS_REFUSED
        .with(error.condition.as_str())
        .increment();
    stanza.bounce(error)
}

/// Answers requests that belong to negotiation: a second bind is refused (RFC 6120 §7.1), and a session (RFC 3921 §3)
/// exists already. They may be addressed to the client's own server.
fn answer_late_negotiation(stanza: &Stanza) -> Option<Result<Stanza, StanzaError>> {
    if stanza.kind != Kind::Iq(IqType::Set) {
        return None;
    }
    let own_server = stanza.from.as_ref()?.domain();
    if stanza.to.as_ref().is_some_and(|to| to.as_str() != own_server) {
        return None;
    }
    let child = stanza.children.first()?;
    if child.is("session", ns::SESSION) {
        return Some(Ok(stanza.result(None)));
    }
    if child.is("bind", ns::BIND) {
        let text = "a resource is already bound to this stream";
        return Some(Err(StanzaError::with_text(Condition::NotAllowed, text)));
    }
    None
}
