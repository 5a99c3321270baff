//! The per-session BOSH task, which bridges HTTP requests to an ordinary c2s stream.
//!
//! Payloads keep their order in both directions. The task only reads the stream's output when it has an HTTP request to
//! respond to. Until then, the output stays in the stream, which therefore still counts it as undelivered if the client
//! never returns.

use std::{
    future::poll_fn,
    iter,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use c2s::PendingLogin;
use protocol::{
    Element, ns,
    stream::{Frame, Limits, StreamHeader, document},
    xep::bosh::{Action, Request},
};
use stream::{MemoryTransport, MessageTransport};
use tokio::{
    sync::{
        mpsc,
        oneshot::{self, error::TryRecvError},
    },
    time::{Instant, Sleep, sleep_until, timeout_at},
};

use super::{
    response::{BoshCondition, BoshResponse},
    window::Window,
};

/// Channel to the HTTP handler that is waiting for a response.
pub(super) type Reply = oneshot::Sender<(BoshResponse, Receipt)>;
/// A request queued for the session. Boxed because the channel preallocates space for 32 entries.
pub(super) type QueuedRequest = Box<(Request, Reply)>;
/// Accompanies a response. The HTTP handler drops it to signal that it has picked up the response.
pub(super) type Receipt = oneshot::Sender<()>;

/// Size at which no more payloads are added to a response.
const TARGET_RESPONSE_BYTES: usize = 64 * 1024;

/// Prefixes of the stream's open, close and error messages. Matching on bytes is safe because the stream writes
/// canonical XML.
const OPEN: &[u8] = b"<open xmlns='urn:ietf:params:xml:ns:xmpp-framing'";
const CLOSE: &[u8] = b"<close xmlns='urn:ietf:params:xml:ns:xmpp-framing'";
const ERROR: &[u8] = b"<stream:error ";

pub(super) struct Session {
    sid: String,
    window: Window<Reply>,
    requests: mpsc::Receiver<QueuedRequest>,
    /// The client's end of the stream.
    stream: MemoryTransport,
    /// Whether part of the last request has yet to be flushed to the stream.
    has_input: bool,
    /// The client's initial stream header, retained because restart requests may omit parts of it.
    header: StreamHeader,
    server_header: StreamHeader,
    /// Receipts for responses that their HTTP handlers have not yet picked up.
    in_flight: Vec<oneshot::Receiver<()>>,
    /// Whether the terminal response has been issued.
    is_ended: bool,
    timer: Pin<Box<Sleep>>,
}

/// Stream output collected for one response.
#[derive(Default)]
struct Output {
    payloads: Vec<Bytes>,
    header: Option<StreamHeader>,
    end: Option<StreamEnd>,
}

/// Marks the end of the stream, with a terminal condition unless it closed cleanly.
struct StreamEnd(Option<BoshCondition>);

impl Session {
    /// Creates a session from its creation request. The caller must also send that request through `requests`.
    pub(super) fn new(
        sid: String,
        first: &Request,
        window: Window<Reply>,
        requests: mpsc::Receiver<QueuedRequest>,
        stream: MemoryTransport,
    ) -> Self {
        let mut header = first.header.clone();
        // COMPAT(old clients): they omit the version but still expect XMPP 1.0 stream features.
        header.version.get_or_insert_with(|| "1.0".to_owned());
        Self {
            sid,
            timer: Box::pin(sleep_until(window.deadline())),
            window,
            requests,
            stream: stream.waiting_for_receiver(),
            has_input: false,
            header,
            server_header: StreamHeader::default(),
            in_flight: Vec::new(),
            is_ended: false,
        }
    }

    /// Serves the client until the session ends. The stream then sees a lost connection and can be resumed (XEP-0198).
    ///
    /// The session ends immediately if it is aborted because of a rejected request, or evicted before authentication.
    pub(super) async fn run(mut self, login: PendingLogin, aborted: oneshot::Receiver<BoshCondition>) {
        let abort_condition = async {
            tokio::select! {
                Ok(condition) = aborted => condition,
                () = login.evicted() => BoshCondition::PolicyViolation,
            }
        };
        let last_response = tokio::select! {
            last_response = poll_fn(|cx| self.poll(cx)) => last_response,
            condition = abort_condition => {
                self.end(Some(condition), &[]);
                self.send_ready_responses();
                None
            }
        };
        let Some(response) = last_response else { return };
        // Wait for one more request to carry the final response. Free everything else first, because an ended stream no
        // longer counts toward its account's session limit, which is what bounds this memory.
        let deadline = self.window.inactive_at();
        let mut requests = self.into_requests();
        tokio::select! {
            queued = timeout_at(deadline, requests.recv()) => {
                let Ok(Some(queued)) = queued else { return };
                let (_, reply) = *queued;
                // If the client has disconnected, its next request simply finds no session.
                let _ = reply.send((response, oneshot::channel().0));
            }
            () = login.evicted() => {}
        }
    }

    /// Drops all session state except the request channel.
    fn into_requests(self) -> mpsc::Receiver<QueuedRequest> {
        self.requests
    }

    /// Drives the session until it ends. Returns the terminal response if no request was available to carry it.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<BoshResponse>> {
        loop {
            let now = Instant::now();
            self.receive(cx, now);
            self.handle_requests(cx, now);
            // Do this after adding new requests, so that a waker is registered for each of them.
            self.window.prune_closed(now, |reply| reply.poll_closed(cx).is_ready());
            // A stream that is not reading, as on a fenced node, must not make its client look inactive.
            self.window.keep_alive_if_waiting(now, Reply::is_closed);
            self.deliver(cx, now);
            while self.window.is_response_due(now) {
                self.respond(&[], now);
                // The next request may still be connected even if this one was not.
                self.deliver(cx, now);
            }
            let has_sent = self.send_ready_responses();
            if (self.is_ended && !self.has_input) || self.window.is_inactive(now) {
                return Poll::Ready(None);
            }
            if !self.is_ended && self.stream.poll_closed(cx).is_ready() {
                return Poll::Ready(self.end_without_stream(cx));
            }
            if has_sent {
                // More payloads may be blocked behind these responses.
                continue;
            }
            self.timer.as_mut().reset(self.window.deadline());
            if self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
        }
    }

    /// Moves newly arrived requests into the window.
    fn receive(&mut self, cx: &mut Context<'_>, now: Instant) {
        while let Poll::Ready(Some(queued)) = self.requests.poll_recv(cx) {
            let (request, reply) = *queued;
            if let Err(condition) = self.window.receive(request, reply, now) {
                self.end(Some(condition), &[]);
            }
        }
    }

    /// Feeds requests to the stream one at a time, so that the stream's rate limits apply backpressure to the client.
    fn handle_requests(&mut self, cx: &mut Context<'_>, now: Instant) {
        while !self.is_ended {
            if !self.flush_input(cx) {
                return;
            }
            match self.window.next_request(now) {
                Ok(Some(request)) => self.write_to_stream(request),
                Ok(None) => return,
                Err(condition) => self.end(Some(condition), &[]),
            }
        }
        self.flush_input(cx);
    }

    /// Flushes pending input to the stream and returns whether all of it was accepted.
    fn flush_input(&mut self, cx: &mut Context<'_>) -> bool {
        if self.has_input {
            // Errors can be ignored here, since the stream's output reports why it ended.
            self.has_input = self.stream.poll_flush(cx).is_pending();
        }
        !self.has_input
    }

    fn write_to_stream(&mut self, request: Request) {
        self.has_input = true;
        let is_first = request.sid.is_none();
        if is_first || request.action == Action::Restart {
            let header = StreamHeader {
                from: request.header.from,
                ..self.header.clone()
            };
            self.stream.queue(header.to_open().to_xml().into_bytes());
        }
        // XEP-0206: payloads in a restart request are ignored.
        if request.action != Action::Restart {
            request
                .payloads
                .into_iter()
                .for_each(|payload| self.stream.queue(payload));
        }
        if request.action == Action::Terminate {
            self.stream
                .queue(Element::new("close", ns::FRAMING).to_xml().into_bytes());
            self.end(None, &[]);
        }
    }

    /// Sends the responses that are ready. Returns whether there were any.
    fn send_ready_responses(&mut self) -> bool {
        let responses = self.window.take_ready_responses();
        let has_sent = !responses.is_empty();
        // Prune old receipts, since a client can retransmit a request indefinitely.
        self.in_flight
            .retain_mut(|receipt| receipt.try_recv() == Err(TryRecvError::Empty));
        for (reply, response) in responses {
            let (receipt, picked_up) = oneshot::channel();
            // A client that has disconnected will retransmit the request.
            let _ = reply.send((response, receipt));
            self.in_flight.push(picked_up);
        }
        has_sent
    }

    /// Returns whether all earlier responses have been picked up by their connections.
    ///
    /// Each response travels on its own connection, and clients such as Strophe.js and stanza.js process them in
    /// arrival order. Waiting here prevents payloads from being reordered.
    fn is_clear_to_send(&mut self, cx: &mut Context<'_>) -> bool {
        self.in_flight
            .retain_mut(|receipt| Pin::new(receipt).poll(cx).is_pending());
        self.in_flight.is_empty() && !self.window.has_ready_responses()
    }

    /// Sends stream output for as long as there are requests to carry it. The rest stays in the stream, which treats it
    /// as undelivered.
    fn deliver(&mut self, cx: &mut Context<'_>, now: Instant) {
        while !self.is_ended && self.window.can_respond() && self.is_clear_to_send(cx) {
            let output = self.read_output(cx);
            if let Some(header) = output.header {
                self.server_header = header;
            }
            match output.end {
                Some(StreamEnd(condition)) => self.end(condition, &output.payloads),
                None if output.payloads.is_empty() => return,
                None => self.respond(&output.payloads, now),
            }
        }
    }

    fn read_output(&mut self, cx: &mut Context<'_>) -> Output {
        let mut output = Output::default();
        let mut bytes = 0;
        while bytes < TARGET_RESPONSE_BYTES && output.end.is_none() {
            let Poll::Ready(received) = self.stream.poll_receive(cx) else {
                break;
            };
            let Ok(Some(message)) = received else {
                output.end = Some(StreamEnd(Some(BoshCondition::RemoteConnectionFailed)));
                break;
            };
            bytes += message.len();
            if message.starts_with(OPEN) {
                output.header = parse_open(&message);
            } else if message.starts_with(CLOSE) {
                output.end = Some(StreamEnd(None));
            } else if message.starts_with(ERROR) {
                output.end = Some(StreamEnd(Some(BoshCondition::RemoteStreamError)));
                output.payloads.push(message);
            } else {
                output.payloads.push(message);
            }
        }
        output
    }

    /// Responds to the oldest held request. The first response includes the session parameters (XEP-0124 §7.2).
    fn respond(&mut self, payloads: &[Bytes], now: Instant) {
        if !self.window.is_creation_response_next() {
            return self.window.respond(payloads, now);
        }
        let params = &self.window.params;
        let numbers = [
            ("wait", params.wait.as_secs()),
            ("hold", params.hold as u64),
            ("requests", params.requests as u64),
            ("inactivity", params.inactivity.as_secs()),
            ("polling", params.polling.as_secs()),
            ("maxpause", params.max_pause.as_secs()),
        ];
        let numbers = numbers.map(|(name, value)| (name, value.to_string()));
        let version = format!("{}.{}", params.version.0, params.version.1);
        let mut attributes = vec![
            ("xmlns:xmpp", ns::XBOSH),
            ("xmlns:stream", ns::STREAM),
            ("sid", self.sid.as_str()),
            ("ver", version.as_str()),
            ("xmpp:version", "1.0"),
            ("xmpp:restartlogic", "true"),
        ];
        attributes.extend(numbers.iter().map(|(name, value)| (*name, value.as_str())));
        attributes.extend(self.server_header.from.as_deref().map(|host| ("from", host)));
        attributes.extend(self.server_header.id.as_deref().map(|id| ("authid", id)));
        self.window.respond_with(&attributes, payloads, now);
    }

    /// Ends the session after its stream has been dropped. Returns the terminal response if no request is available to
    /// carry it.
    ///
    /// Only the stream error is sent. Earlier payloads are discarded because the stream has already treated them as
    /// undelivered.
    fn end_without_stream(&mut self, cx: &mut Context<'_>) -> Option<BoshResponse> {
        let mut outputs = iter::repeat_with(|| self.read_output(cx));
        let last = outputs.find_map(|output| Some((output.end?, output.payloads)));
        let (StreamEnd(condition), mut payloads) = last?;
        payloads.retain(|payload| payload.starts_with(ERROR));
        if !self.window.has_waiting_client() {
            return Some(BoshResponse::terminal(&self.window.params, condition, &payloads));
        }
        self.end(condition, &payloads);
        self.send_ready_responses();
        None
    }

    fn end(&mut self, condition: Option<BoshCondition>, payloads: &[Bytes]) {
        self.is_ended = true;
        self.window.terminate(condition, payloads);
    }
}

/// Parses the server's `<open/>` message.
fn parse_open(message: &[u8]) -> Option<StreamHeader> {
    match document(message, ns::CLIENT, Limits::trusted()) {
        Ok(Frame::Element(open)) => Some(StreamHeader::from_open(&open)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::{task::Waker, time::Duration};

    use stream::memory_pair;

    use super::*;
    use crate::bosh::parameters::{BoshSettings, SessionParams};

    fn request(rid: u64, rest: &str) -> Request {
        let xml = format!("<body xmlns='http://jabber.org/protocol/httpbind' rid='{rid}' {rest}/>");
        Request::parse(xml.as_bytes(), Limits::client()).unwrap()
    }

    /// Drains the server's input, then writes a payload from the server.
    fn server_sends(server: &mut MemoryTransport, payload: &str) {
        let mut cx = Context::from_waker(Waker::noop());
        while server.poll_receive(&mut cx).is_ready() {}
        server.queue(payload.as_bytes().to_vec());
        assert!(server.poll_flush(&mut cx).is_ready());
    }

    /// Returns an established session, its request channel and the server's end of the stream.
    fn open() -> (Session, mpsc::Sender<QueuedRequest>, MemoryTransport) {
        let first = request(1, "ver='1.6' hold='1'");
        let params = SessionParams::new(&first, &BoshSettings::default(), Duration::from_secs(55));
        let window = Window::new(1, params, Instant::now());
        let (mut server, client) = memory_pair(1024);
        let (requests, receiver) = mpsc::channel(8);
        let mut session = Session::new("1-x".to_owned(), &first, window, receiver, client);
        server_sends(&mut server, "<features/>");
        let mut opened = send(&requests, first);
        poll(&mut session);
        opened.try_recv().unwrap();
        (session, requests, server)
    }

    fn send(requests: &mpsc::Sender<QueuedRequest>, request: Request) -> oneshot::Receiver<(BoshResponse, Receipt)> {
        let (reply, response) = oneshot::channel();
        requests.try_send(Box::new((request, reply))).unwrap();
        response
    }

    fn poll(session: &mut Session) {
        assert!(session.poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    #[tokio::test]
    async fn payloads_use_next_request_when_oldest_disconnects() {
        let (mut session, requests, mut server) = open();
        server_sends(&mut server, "<a/>");
        let mut completed = send(&requests, request(2, "sid='1-x'"));
        poll(&mut session);
        completed.try_recv().unwrap();

        let lost = send(&requests, request(3, "sid='1-x'"));
        poll(&mut session);
        drop(lost);
        server_sends(&mut server, "<b/>");
        poll(&mut session);
        let mut next = send(&requests, request(4, "sid='1-x'"));
        poll(&mut session);
        let (response, _) = next.try_recv().unwrap();
        assert!(response.body.ends_with(b"<b/></body>"), "{response:?}");
    }

    #[tokio::test]
    async fn payloads_stay_ordered_across_connections() {
        let (mut session, requests, mut server) = open();
        server_sends(&mut server, "<a/>");
        let mut slow = send(&requests, request(2, "sid='1-x'"));
        poll(&mut session);
        server_sends(&mut server, "<b/>");
        let mut fast = send(&requests, request(3, "sid='1-x'"));
        poll(&mut session);
        assert!(fast.try_recv().is_err(), "previous response has not been picked up yet");

        let (response, _) = slow.try_recv().unwrap();
        assert!(response.body.ends_with(b"<a/></body>"), "{response:?}");
        poll(&mut session);
        let (response, _) = fast.try_recv().unwrap();
        assert!(response.body.ends_with(b"<b/></body>"), "{response:?}");
    }

    #[tokio::test]
    async fn retransmissions_do_not_accumulate_receipts() {
        let (mut session, requests, _server) = open();
        for _ in 0..100 {
            let mut repeated = send(&requests, request(1, "sid='1-x'"));
            poll(&mut session);
            repeated.try_recv().unwrap();
        }
        assert!(session.in_flight.len() <= 1);
    }

    #[tokio::test]
    async fn session_ends_with_stream_and_retains_only_error() {
        const REASON: &str = "<stream:error xmlns:stream='s'><conflict/></stream:error>";
        for has_early_request in [false, true] {
            let (mut session, requests, mut server) = open();
            let early = has_early_request.then(|| send(&requests, request(3, "sid='1-x'")));
            poll(&mut session);
            server_sends(&mut server, "<undelivered/>");
            server_sends(&mut server, REASON);
            drop(server);
            let Poll::Ready(unsent_response) = session.poll(&mut Context::from_waker(Waker::noop())) else {
                panic!("session should have ended");
            };
            assert_eq!(unsent_response.is_none(), has_early_request);
            let response = unsent_response.or_else(|| Some(early?.try_recv().ok()?.0)).unwrap();
            let expected = format!("condition='remote-stream-error'>{REASON}</body>");
            assert!(response.body.ends_with(expected.as_bytes()), "{response:?}");
        }
    }
}
