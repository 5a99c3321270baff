//! Fuzzes BOSH (XEP-0124, XEP-0206) from the socket through to the router. See `http` for the fixture and shared steps.
//!
//! | Step | Action |
//! |---|---|
//! | `post BODY` | Sends a request on a new connection. |
//! | `abort` | Drops the connection carrying the oldest pending request. |
//! | `raw BYTES` | Sends arbitrary bytes on a new connection. |
//!
//! `$sid` expands to the latest session ID and `$previd` to the latest resumption ID. `$rid` is the next request ID,
//! `$same` repeats the previous one, and `$ahead` skips one.
//!
//! Invariants:
//! - Every request either gets a response or has its connection closed.
//! - Response bodies are well-formed, and are sandboxed so that browsers run no scripts in them.

use super::http::HttpFixture;
use crate::{
    runtime::{self, Backoff},
    script::{self, find, substitute},
    socket::Socket,
    xml::assert_well_formed,
};

#[derive(Default)]
struct BoshClient {
    pending: Vec<Socket>,
    sid: String,
    previd: String,
    rid: u64,
}

/// Returns whether a message was delivered.
pub(crate) fn run(input: &[u8]) -> bool {
    runtime::run(async |time| {
        let mut fixture = HttpFixture::start(time).await;
        let mut client = BoshClient::default();
        for (command, argument) in script::steps(input) {
            match command {
                "post" => client.post(&fixture, &argument),
                "abort" if !client.pending.is_empty() => drop(client.pending.remove(0)),
                "raw" => {
                    let mut socket = fixture.connect();
                    socket.send(&substitute(&argument, "$sid", &client.sid));
                    fixture.settle().await;
                    socket.close().await;
                }
                _ => fixture.step(command, &argument).await,
            }
            fixture.settle().await;
            client.receive();
        }
        let mut backoff = Backoff::default();
        while !client.pending.is_empty() {
            backoff.wait("request never received a response").await;
            client.receive();
        }
        // Let the session time out.
        runtime::wait(b"200").await;
        fixture.settle().await;
        fixture.has_delivered
    })
}

impl BoshClient {
    fn post(&mut self, fixture: &HttpFixture, body: &[u8]) {
        self.rid += u64::from(find(body, "$rid").is_some());
        let mut body = substitute(&substitute(body, "$sid", &self.sid), "$previd", &self.previd);
        for (name, rid) in [("$rid", self.rid), ("$same", self.rid), ("$ahead", self.rid + 2)] {
            body = substitute(&body, name, &rid.to_string());
        }
        let length = body.len();
        let head = format!("POST /http-bind HTTP/1.1\r\nConnection: close\r\nContent-Length: {length}\r\n");
        self.pending.push(fixture.request(&head, &body));
    }

    fn receive(&mut self) {
        self.pending.iter_mut().for_each(Socket::receive);
        let closed: Vec<Socket> = self.pending.extract_if(.., |socket| socket.is_closed).collect();
        closed.iter().for_each(|socket| self.check(&socket.received));
    }

    fn check(&mut self, response: &[u8]) {
        let Some(head_len) = find(response, "\r\n\r\n") else {
            return;
        };
        let head = String::from_utf8_lossy(&response[..head_len]);
        let body = &response[head_len + 4..];
        // A fuzzed header may have corrupted the request or split it in two.
        if !body.starts_with(b"<") || !head.contains(&format!("content-length: {}\r", body.len())) {
            return;
        }
        assert_well_formed(body);
        assert!(
            head.contains("content-security-policy: sandbox"),
            "missing sandbox policy: {head}"
        );
        if let Some(sid) = script::last_attribute(body, "sid") {
            self.sid = sid;
        }
        if let Some(enabled) = find(body, "<enabled ") {
            self.previd = script::last_attribute(&body[enabled..], "id").unwrap_or_default();
        }
    }
}
