#![allow(clippy::unwrap_used)]
use std::time::Duration;

use bytes::Bytes;
use protocol::{stream::Limits, xep::bosh::Request};
use tokio::time::Instant;

use super::Window;
use crate::bosh::{
    parameters::{BoshSettings, SessionParams},
    response::BoshCondition,
};

/// ID of the session creation request.
const FIRST_RID: u64 = 100;

/// A window with a manual clock, using integers as reply handles.
struct Session {
    window: Window<u32>,
    now: Instant,
}

/// Builds a request. `rest` is everything between the `rid` attribute and `</body>`, so `">"` gives an empty request.
fn request(rid: u64, rest: &str) -> Request {
    let xml = format!("<body xmlns='http://jabber.org/protocol/httpbind' rid='{rid}' {rest}</body>");
    Request::parse(xml.as_bytes(), Limits::client()).unwrap()
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

impl Session {
    /// Returns an established session that was created with the given attributes.
    fn open(attributes: &str) -> Self {
        let first = request(FIRST_RID, &format!("ver='1.6' {attributes}>"));
        let params = SessionParams::new(&first, &BoshSettings::default(), secs(55));
        let now = Instant::now();
        let mut session = Self {
            window: Window::new(FIRST_RID, params, now),
            now,
        };
        session.window.receive(first, 0, now).unwrap();
        assert_eq!(session.handle(), [FIRST_RID]);
        session.send_payload("features");
        assert_eq!(session.take_sent().len(), 1);
        session.now += secs(10);
        session
    }

    fn receive(&mut self, rid: u64, rest: &str, reply: u32) -> Result<(), BoshCondition> {
        self.window.receive(request(rid, rest), reply, self.now)
    }

    /// Handles all in-order requests, responds to those that are due, and returns the handled IDs.
    fn handle(&mut self) -> Vec<u64> {
        let mut handled = Vec::new();
        while let Some(request) = self.window.next_request(self.now).unwrap() {
            handled.push(request.rid);
        }
        while self.window.is_response_due(self.now) {
            self.window.respond(&[], self.now);
        }
        handled
    }

    /// Sends a payload to the client.
    fn send_payload(&mut self, payload: &'static str) {
        assert!(self.window.can_respond());
        self.window.respond(&[Bytes::from_static(payload.as_bytes())], self.now);
    }

    /// Returns the responses sent since the last call, as the reply handle and the text after `<body xmlns='…'`.
    fn take_sent(&mut self) -> Vec<(u32, String)> {
        let due = self.window.take_ready_responses().into_iter();
        due.map(|(reply, response)| {
            let body = String::from_utf8(response.body.to_vec()).unwrap();
            let start = "<body xmlns='http://jabber.org/protocol/httpbind'";
            (reply, body.strip_prefix(start).unwrap().to_owned())
        })
        .collect()
    }

    #[track_caller]
    fn assert_sent(&mut self, expected: &[(u32, &str)]) {
        let sent = self.take_sent();
        let sent: Vec<_> = sent.iter().map(|(reply, body)| (*reply, body.as_str())).collect();
        assert_eq!(sent, expected);
    }
}

#[test]
fn new_request_releases_held_request() {
    let mut session = Session::open("wait='60' hold='1'");
    session.receive(101, ">", 1).unwrap();
    assert_eq!(session.handle(), [101]);
    session.assert_sent(&[]);
    session.receive(102, "><message xmlns='jabber:client'/>", 2).unwrap();
    assert_eq!(session.handle(), [102]);
    session.assert_sent(&[(1, "/>")]);
    session.send_payload("<a/>");
    session.assert_sent(&[(2, "><a/></body>")]);
    session.receive(103, ">", 3).unwrap();
    session.handle();
    session.now += secs(59);
    session.handle();
    session.assert_sent(&[]);
    session.now += secs(1);
    assert_eq!(session.window.deadline(), session.now);
    session.handle();
    session.assert_sent(&[(3, "/>")]);
}

#[test]
fn out_of_order_requests_are_handled_in_sequence() {
    let mut session = Session::open("hold='1'");
    session.receive(102, "><b xmlns='b'/>", 2).unwrap();
    assert_eq!(session.handle(), [0; 0]);
    assert!(
        !session.window.can_respond(),
        "earlier request must get its response first"
    );
    session.receive(101, "><a xmlns='a'/>", 1).unwrap();
    assert_eq!(session.handle(), [101, 102]);
    session.assert_sent(&[(1, "/>")]);
}

#[test]
fn retransmission_gets_same_response_and_is_handled_once() {
    let mut session = Session::open("hold='1'");
    let message = "><message xmlns='jabber:client'/>";
    session.receive(101, message, 1).unwrap();
    assert_eq!(session.handle(), [101]);
    // Retransmitting a held request moves it to the new connection.
    session.receive(101, message, 2).unwrap();
    assert_eq!(session.handle(), [0; 0]);
    session.assert_sent(&[(1, " type='error'/>")]);
    session.send_payload("<a/>");
    session.assert_sent(&[(2, "><a/></body>")]);
    session.receive(101, message, 3).unwrap();
    assert_eq!(session.handle(), [0; 0]);
    session.assert_sent(&[(3, "><a/></body>")]);
    // Different content with the same ID is not a retransmission.
    session
        .receive(101, "><message xmlns='jabber:client' id='x'/>", 4)
        .unwrap();
    session.assert_sent(&[(4, " type='terminate' condition='item-not-found'/>")]);
    assert_eq!(session.handle(), [0; 0]);
}

#[test]
fn retransmission_of_evicted_response_ends_session() {
    let mut session = Session::open("hold='1'");
    for rid in 101..=104 {
        session.receive(rid, "><a xmlns='a'/>", 1).unwrap();
        session.handle();
        session.send_payload("<b/>");
    }
    session.take_sent();
    session.receive(102, "><a xmlns='a'/>", 2).unwrap();
    assert_eq!(
        session.receive(101, "><a xmlns='a'/>", 3),
        Err(BoshCondition::ItemNotFound)
    );
    let not_found = " type='terminate' condition='item-not-found'/>";
    session.assert_sent(&[(2, "><b/></body>"), (3, not_found)]);
}

#[test]
fn out_of_window_id_or_excess_requests_end_session() {
    for (rids, condition) in [
        (&[103][..], BoshCondition::ItemNotFound),
        (&[9_007_199_254_740_991], BoshCondition::ItemNotFound),
        (&[50], BoshCondition::ItemNotFound),
        (&[102, 103], BoshCondition::ItemNotFound),
    ] {
        let mut session = Session::open("hold='1'");
        let (last, before) = rids.split_last().unwrap();
        for rid in before {
            session.receive(*rid, ">", 1).unwrap();
        }
        assert_eq!(session.receive(*last, ">", 2), Err(condition), "{rids:?}");
    }
    // Simulate a stream that accepts no input, so that requests pile up.
    let mut session = Session::open("hold='1'");
    session.receive(101, ">", 1).unwrap();
    session.window.next_request(session.now).unwrap();
    session.receive(102, "><a xmlns='a'/>", 2).unwrap();
    let extra = "type='terminate'>";
    let mut other = Session::open("hold='1'");
    other.receive(101, ">", 1).unwrap();
    other.receive(102, "><a xmlns='a'/>", 2).unwrap();
    other.receive(103, extra, 3).unwrap();
    assert_eq!(session.receive(103, ">", 3), Err(BoshCondition::PolicyViolation));
    session.window.terminate(Some(BoshCondition::PolicyViolation), &[]);
    let violation = " type='terminate' condition='policy-violation'/>";
    session.assert_sent(&[(1, violation), (2, "/>"), (3, "/>")]);
}

#[test]
fn overactive_polling_is_rejected() {
    let mut session = Session::open("hold='0'");
    let mut polls = 0;
    let rejected = loop {
        polls += 1;
        let received = session.receive(FIRST_RID + polls, ">", 1);
        session.handle();
        if received.is_err() {
            break received;
        }
        assert_eq!(
            session.take_sent().len(),
            1,
            "each poll should get an immediate response"
        );
        session.now += secs(1);
    };
    assert_eq!((rejected, polls), (Err(BoshCondition::PolicyViolation), 12));

    let mut session = Session::open("hold='0'");
    for rid in 101..200 {
        session.receive(rid, ">", 1).unwrap();
        session.handle();
        session.now += secs(5);
    }
}

#[test]
fn inactivity_ends_session_unless_held_or_paused() {
    let mut session = Session::open("hold='1'");
    session.receive(101, ">", 1).unwrap();
    session.handle();
    session.now += secs(50);
    assert!(!session.window.is_inactive(session.now));
    session.window.prune_closed(session.now, |_| true);
    assert!(!session.window.can_respond());
    session.now += secs(29);
    assert!(!session.window.is_inactive(session.now));
    session.now += secs(1);
    assert!(session.window.is_inactive(session.now));

    let mut session = Session::open("hold='1'");
    session.receive(101, ">", 1).unwrap();
    session.receive(102, "pause='50'>", 2).unwrap();
    session.handle();
    session.assert_sent(&[(1, "/>"), (2, "/>")]);
    session.now += secs(49);
    assert!(!session.window.is_inactive(session.now));
    assert_eq!(session.window.deadline(), session.now + secs(1));
    session.receive(103, "pause='1000'>", 3).unwrap();
    session.handle();
    session.now += secs(55);
    assert!(session.window.is_inactive(session.now), "pause should be capped");
}

#[test]
fn acks_report_received_requests_and_missed_responses() {
    let mut session = Session::open("hold='1' ack='1'");
    session.receive(101, ">", 1).unwrap();
    session.receive(102, "><a xmlns='a'/>", 2).unwrap();
    session.handle();
    session.assert_sent(&[(1, " ack='102'/>")]);
    session.send_payload("<b/>");
    session.assert_sent(&[(2, "><b/></body>")]);
    // Three seconds later, the client still has not received the response to 102.
    session.now += secs(3);
    session.receive(103, "ack='101'>", 3).unwrap();
    session.handle();
    session.assert_sent(&[(3, " report='102' time='3000'/>")]);
}

#[test]
fn invalid_key_ends_session() {
    let first = request(FIRST_RID, "newkey='ca393b51b682f61f98e7877d61146407f3d0a770'>");
    let params = SessionParams::new(&first, &BoshSettings::default(), secs(55));
    let now = Instant::now();
    let mut window = Window::new(FIRST_RID, params, now);
    window.receive(first, 0, now).unwrap();
    window.next_request(now).unwrap().unwrap();
    window.receive(request(101, "key='0000'>"), 1, now).unwrap();
    assert_eq!(window.next_request(now), Err(BoshCondition::ItemNotFound));
    // A client that sends no version understands only HTTP errors.
    window.terminate(Some(BoshCondition::ItemNotFound), &[]);
    let statuses: Vec<_> = window
        .take_ready_responses()
        .iter()
        .map(|(reply, response)| (*reply, response.status))
        .collect();
    assert_eq!(statuses, [(0, 404), (1, 200)]);
}
