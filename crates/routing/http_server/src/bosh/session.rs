//! The task of a BOSH session. It connects the requests of the client with its stream, which is a stream like any
//! other.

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

/// Way to the client that waits for a response.
pub(super) type Reply = oneshot::Sender<(BoshResponse, Taken)>;
/// Request on its way to the session. On the heap: a channel reserves memory for 32 of them.
pub(super) type QueuedRequest = Box<(Request, Reply)>;
/// Comes with a response. The task of its connection drops it when it takes the response.
pub(super) type Taken = oneshot::Sender<()>;

/// Size of a response in bytes, from which on nothing is added to it.
const RESPONSE_BYTES: usize = 64 * 1024;

/// Starts of the messages with which the stream opens, closes and reports an error. It writes canonical XML.
const OPEN: &[u8] = b"<open xmlns='urn:ietf:params:xml:ns:xmpp-framing'";
const CLOSE: &[u8] = b"<close xmlns='urn:ietf:params:xml:ns:xmpp-framing'";
const ERROR: &[u8] = b"<stream:error ";

/// A BOSH session.
pub(super) struct Session {
    sid: String,
    window: Window<Reply>,
    requests: mpsc::Receiver<QueuedRequest>,
    /// The client's end of the stream.
    stream: MemoryTransport,
    /// Whether the stream has not received all of the last request yet.
    has_input: bool,
    /// Stream header of the client. Later requests may leave out parts of it.
    header: StreamHeader,
    /// Stream header of the server.
    server_header: StreamHeader,
    /// Responses that their connections have not taken yet.
    on_way: Vec<oneshot::Receiver<()>>,
    /// Whether the client was told that the session has ended.
    is_ended: bool,
    timer: Pin<Box<Sleep>>,
}

/// Messages from the stream for one response.
#[derive(Default)]
struct Output {
    payloads: Vec<Bytes>,
    header: Option<StreamHeader>,
    end: Option<StreamEnd>,
}

/// End of the stream, with the condition for the client if it was not orderly.
struct StreamEnd(Option<BoshCondition>);

impl Session {
    /// Creates the session of a first request. That must be sent to `requests`, too.
    pub(super) fn new(
        sid: String,
        first: &Request,
        window: Window<Reply>,
        requests: mpsc::Receiver<QueuedRequest>,
        stream: MemoryTransport,
    ) -> Self {
        let mut header = first.header.clone();
        // COMPAT(old clients): without a version, they still expect the features of XMPP 1.0.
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
            on_way: Vec::new(),
            is_ended: false,
        }
    }

    /// Serves the client until the session ends. Its stream then loses its connection, and can be resumed (XEP-0198). If
    /// the session is evicted before the login, or a request is `refused`, it ends at once.
    pub(super) async fn run(mut self, login: PendingLogin, refused: oneshot::Receiver<BoshCondition>) {
        let ended = async {
            tokio::select! {
                Ok(condition) = refused => condition,
                () = login.evicted() => BoshCondition::PolicyViolation,
            }
        };
        let last_response = tokio::select! {
            last_response = poll_fn(|cx| self.poll(cx)) => last_response,
            condition = ended => {
                self.end(Some(condition), &[]);
                self.send_due();
                None
            }
        };
        let Some(response) = last_response else { return };
        // The limits of an account do not include a stream that has ended. So its session keeps only this response.
        let (deadline, mut requests) = (self.window.inactive_at(), self.into_requests());
        tokio::select! {
            queued = timeout_at(deadline, requests.recv()) => {
                let Ok(Some(queued)) = queued else { return };
                let (_, reply) = *queued;
                // If the client has closed the connection, its next request finds no session.
                let _ = reply.send((response, oneshot::channel().0));
            }
            () = login.evicted() => {}
        }
    }

    /// Drops everything else.
    fn into_requests(self) -> mpsc::Receiver<QueuedRequest> {
        self.requests
    }

    /// Ready when the session ends. Returns the last response, if no client waits for it.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<BoshResponse>> {
        loop {
            let now = Instant::now();
            self.receive(cx, now);
            self.handle_requests(cx, now);
            // After new requests were added, so that all are watched.
            self.window.forget_closed(now, |reply| reply.poll_closed(cx).is_ready());
            self.deliver(cx, now);
            while self.window.is_answer_due(now) {
                self.answer(&[], now);
                // The next request may have a connection when this one had none.
                self.deliver(cx, now);
            }
            let has_sent = self.send_due();
            if (self.is_ended && !self.has_input) || self.window.is_inactive(now) {
                return Poll::Ready(None);
            }
            if !self.is_ended && self.stream.poll_closed(cx).is_ready() {
                return Poll::Ready(self.end_without_stream(cx));
            }
            if has_sent {
                // More payloads may wait for these responses.
                continue;
            }
            self.timer.as_mut().reset(self.window.deadline());
            if self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
        }
    }

    /// Takes the requests that have come.
    fn receive(&mut self, cx: &mut Context<'_>, now: Instant) {
        while let Poll::Ready(Some(queued)) = self.requests.poll_recv(cx) {
            let (request, reply) = *queued;
            if let Err(condition) = self.window.receive(request, reply, now) {
                self.end(Some(condition), &[]);
            }
        }
    }

    /// Passes the requests on to the stream, one after another. A stream that is slowed down by its limits slows down
    /// the client, too.
    fn handle_requests(&mut self, cx: &mut Context<'_>, now: Instant) {
        while !self.is_ended {
            if !self.flush_input(cx) {
                return;
            }
            match self.window.next_request(now) {
                Ok(Some(request)) => self.pass_on(request),
                Ok(None) => return,
                Err(condition) => self.end(Some(condition), &[]),
            }
        }
        self.flush_input(cx);
    }

    /// Passes the input on. Returns whether the stream has received everything so far.
    fn flush_input(&mut self, cx: &mut Context<'_>) -> bool {
        if self.has_input {
            // After an error, the output of the stream tells why it has ended.
            self.has_input = self.stream.poll_flush(cx).is_pending();
        }
        !self.has_input
    }

    fn pass_on(&mut self, request: Request) {
        self.has_input = true;
        let is_first = request.sid.is_none();
        if is_first || request.action == Action::Restart {
            let header = StreamHeader {
                from: request.header.from,
                ..self.header.clone()
            };
            self.stream.queue(header.to_open().to_xml().into_bytes());
        }
        // XEP-0206: what comes with a restart is ignored.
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
    fn send_due(&mut self) -> bool {
        let due = self.window.take_due();
        let has_sent = !due.is_empty();
        // A client can repeat a request any number of times.
        self.on_way
            .retain_mut(|taken| taken.try_recv() == Err(TryRecvError::Empty));
        for (reply, response) in due {
            let (taken, is_taken) = oneshot::channel();
            // If the client has closed the connection, it asks again.
            let _ = reply.send((response, taken));
            self.on_way.push(is_taken);
        }
        has_sent
    }

    /// Whether all responses so far are on their connections. Each has its own, and clients such as Strophe.js and
    /// stanza.js handle what arrives first. So payloads must not overtake those before.
    fn is_way_free(&mut self, cx: &mut Context<'_>) -> bool {
        self.on_way.retain_mut(|taken| Pin::new(taken).poll(cx).is_pending());
        self.on_way.is_empty() && !self.window.has_due()
    }

    /// Sends what the stream has written, as long as a client waits for it. Otherwise it stays in the stream, which
    /// then knows that the client has not received it.
    fn deliver(&mut self, cx: &mut Context<'_>, now: Instant) {
        while !self.is_ended && self.window.can_answer() && self.is_way_free(cx) {
            let output = self.read_output(cx);
            if let Some(header) = output.header {
                self.server_header = header;
            }
            match output.end {
                Some(StreamEnd(condition)) => self.end(condition, &output.payloads),
                None if output.payloads.is_empty() => return,
                None => self.answer(&output.payloads, now),
            }
        }
    }

    fn read_output(&mut self, cx: &mut Context<'_>) -> Output {
        let mut output = Output::default();
        let mut bytes = 0;
        while bytes < RESPONSE_BYTES && output.end.is_none() {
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

    /// Answers the oldest request. The first response says what was agreed (XEP-0124 §7.2).
    fn answer(&mut self, payloads: &[Bytes], now: Instant) {
        if !self.window.is_first_due() {
            return self.window.answer(payloads, now);
        }
        let agreement = &self.window.agreement;
        let numbers = [
            ("wait", agreement.wait.as_secs()),
            ("hold", agreement.hold as u64),
            ("requests", agreement.requests as u64),
            ("inactivity", agreement.inactivity.as_secs()),
            ("polling", agreement.polling.as_secs()),
            ("maxpause", agreement.max_pause.as_secs()),
        ];
        let numbers = numbers.map(|(name, value)| (name, value.to_string()));
        let version = format!("{}.{}", agreement.version.0, agreement.version.1);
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
        self.window.answer_with(&attributes, payloads, now);
    }

    /// Ends the session because its stream is gone. Returns the last response, if no client waits for it. The client gets
    /// only the reason. Earlier payloads are dropped, because the stream has counted them as undelivered.
    fn end_without_stream(&mut self, cx: &mut Context<'_>) -> Option<BoshResponse> {
        let mut outputs = iter::repeat_with(|| self.read_output(cx));
        let last = outputs.find_map(|output| Some((output.end?, output.payloads)));
        let (StreamEnd(condition), mut payloads) = last?;
        payloads.retain(|payload| payload.starts_with(ERROR));
        if !self.window.has_waiting_client() {
            return Some(BoshResponse::last(&self.window.agreement, condition, &payloads));
        }
        self.end(condition, &payloads);
        self.send_due();
        None
    }

    fn end(&mut self, condition: Option<BoshCondition>, payloads: &[Bytes]) {
        self.is_ended = true;
        self.window.terminate(condition, payloads);
    }
}

/// Reads the header that the stream has sent.
fn parse_open(message: &[u8]) -> Option<StreamHeader> {
    match document(message, ns::CLIENT, Limits::own()) {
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
    use crate::bosh::agreement::{Agreement, BoshSettings};

    fn request(rid: u64, rest: &str) -> Request {
        let xml = format!("<body xmlns='http://jabber.org/protocol/httpbind' rid='{rid}' {rest}/>");
        Request::parse(xml.as_bytes(), Limits::client()).unwrap()
    }

    /// Lets the server read everything, and then send a payload.
    fn say(server: &mut MemoryTransport, payload: &str) {
        let mut cx = Context::from_waker(Waker::noop());
        while server.poll_receive(&mut cx).is_ready() {}
        server.queue(payload.as_bytes().to_vec());
        assert!(server.poll_flush(&mut cx).is_ready());
    }

    /// A session whose first request is answered, the way to it, and the server's end of its stream.
    fn open() -> (Session, mpsc::Sender<QueuedRequest>, MemoryTransport) {
        let first = request(1, "ver='1.6' hold='1'");
        let agreement = Agreement::new(&first, &BoshSettings::default(), Duration::from_secs(55));
        let window = Window::new(1, agreement, Instant::now());
        let (mut server, client) = memory_pair(1024);
        let (requests, received) = mpsc::channel(8);
        let mut session = Session::new("1-x".to_owned(), &first, window, received, client);
        say(&mut server, "<features/>");
        let mut opened = send(&requests, first);
        poll(&mut session);
        opened.try_recv().unwrap();
        (session, requests, server)
    }

    fn send(requests: &mpsc::Sender<QueuedRequest>, request: Request) -> oneshot::Receiver<(BoshResponse, Taken)> {
        let (reply, response) = oneshot::channel();
        requests.try_send(Box::new((request, reply))).unwrap();
        response
    }

    fn poll(session: &mut Session) {
        assert!(session.poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    #[tokio::test]
    async fn payloads_go_to_the_next_request_if_the_connection_of_the_oldest_is_lost() {
        let (mut session, requests, mut server) = open();
        say(&mut server, "<a/>");
        let mut answered = send(&requests, request(2, "sid='1-x'"));
        poll(&mut session);
        answered.try_recv().unwrap();

        let lost = send(&requests, request(3, "sid='1-x'"));
        poll(&mut session);
        drop(lost);
        say(&mut server, "<b/>");
        poll(&mut session);
        let mut next = send(&requests, request(4, "sid='1-x'"));
        poll(&mut session);
        let (response, _) = next.try_recv().unwrap();
        assert!(response.body.ends_with(b"<b/></body>"), "{response:?}");
    }

    #[tokio::test]
    async fn payloads_do_not_overtake_those_on_another_connection() {
        let (mut session, requests, mut server) = open();
        say(&mut server, "<a/>");
        let mut slow = send(&requests, request(2, "sid='1-x'"));
        poll(&mut session);
        say(&mut server, "<b/>");
        let mut fast = send(&requests, request(3, "sid='1-x'"));
        poll(&mut session);
        assert!(
            fast.try_recv().is_err(),
            "the response before is not on its connection yet"
        );

        let (response, _) = slow.try_recv().unwrap();
        assert!(response.body.ends_with(b"<a/></body>"), "{response:?}");
        poll(&mut session);
        let (response, _) = fast.try_recv().unwrap();
        assert!(response.body.ends_with(b"<b/></body>"), "{response:?}");
    }

    #[tokio::test]
    async fn responses_to_repeated_requests_are_forgotten_when_they_are_taken() {
        let (mut session, requests, _server) = open();
        for _ in 0..100 {
            let mut repeated = send(&requests, request(1, "sid='1-x'"));
            poll(&mut session);
            repeated.try_recv().unwrap();
        }
        assert!(session.on_way.len() <= 1);
    }

    #[tokio::test]
    async fn a_session_ends_with_its_stream_and_keeps_only_the_reason() {
        const REASON: &str = "<stream:error xmlns:stream='s'><conflict/></stream:error>";
        for has_early_request in [false, true] {
            let (mut session, requests, mut server) = open();
            let early = has_early_request.then(|| send(&requests, request(3, "sid='1-x'")));
            poll(&mut session);
            say(&mut server, "<undelivered/>");
            say(&mut server, REASON);
            drop(server);
            let Poll::Ready(kept) = session.poll(&mut Context::from_waker(Waker::noop())) else {
                panic!("the session goes on");
            };
            assert_eq!(kept.is_none(), has_early_request);
            let response = kept.or_else(|| Some(early?.try_recv().ok()?.0)).unwrap();
            let expected = format!("condition='remote-stream-error'>{REASON}</body>");
            assert!(response.body.ends_with(expected.as_bytes()), "{response:?}");
        }
    }
}
