//! Requests an upload slot (XEP-0363 §4).

use crate::client::{Fleet, Goal, SessionHandler, Sessions};
use crate::scan;
use crate::scenario::{RunContext, TIMEOUT, close_all, log_in_all};
use crate::wire::{EventLoop, Writers};
use anyhow::{Context as _, ensure};
use memchr::memmem;
use std::time::{Duration, Instant};

const ID: &str = "slot";

/// The upload and download URLs for one file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) put: String,
    pub(crate) get: String,
}

/// Logs in a client and requests a slot for a file of the given size.
pub(super) fn request(context: &mut RunContext<'_>, bytes: u64) -> anyhow::Result<Slot> {
    let iq = request_iq(ID, &context.target.domain, bytes);
    let mut event_loop = EventLoop::new()?;
    let mut fleet = Fleet::new(context.target, context.keys, 1, 1, SlotResponse::default())?;
    log_in_all(&mut event_loop, &mut fleet, 1, Goal::Bind)?;
    fleet.run_action(&mut event_loop, |_, sessions, out| {
        sessions.send(0, out, |outbox| outbox.extend_from_slice(iq.as_bytes()));
    });
    let deadline = Instant::now() + TIMEOUT;
    while fleet.handler.0.is_empty() {
        ensure!(Instant::now() < deadline, "timed out waiting for an upload slot");
        event_loop.run_once(&mut fleet, Some(Duration::from_millis(100)))?;
    }
    close_all(&mut event_loop, &mut fleet, 1)?;
    let response = &fleet.handler.0;
    Slot::parse(response)
        .with_context(|| format!("invalid upload slot response: {}", String::from_utf8_lossy(response)))
}

/// Renders the request for a slot on the upload service of `domain`.
pub(crate) fn request_iq(id: &str, domain: &str, bytes: u64) -> String {
    format!(
        "<iq type='get' id='{id}' to='upload.{domain}'><request xmlns='urn:xmpp:http:upload:0' filename='bench' \
         size='{bytes}' content-type='application/octet-stream'/></iq>"
    )
}

impl Slot {
    pub(crate) fn parse(iq: &[u8]) -> Option<Self> {
        let url = |element: &[u8]| {
            let start = memmem::find(iq, element)?;
            let url = std::str::from_utf8(scan::attribute(&iq[start..], b"url")?).ok()?;
            Some(url.replace("&amp;", "&"))
        };
        Some(Self {
            put: url(b"<put ")?,
            get: url(b"<get ")?,
        })
    }
}

/// Captures the response to the slot request. Empty until it arrives.
#[derive(Debug, Default)]
struct SlotResponse(Vec<u8>);

impl SessionHandler for SlotResponse {
    fn on_ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn on_closed(&mut self, _account: usize, _was_ready: bool) {}

    fn on_iq(&mut self, _account: usize, stanza: &[u8]) {
        if scan::attribute(stanza, b"id") == Some(ID.as_bytes()) {
            self.0 = stanza.to_vec();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_put_and_get_urls() {
        let iq = b"<iq type='result' id='slot'><slot xmlns='urn:xmpp:http:upload:0'>\
                   <put url='http://a:1/b?c=d&amp;e=f'><header name='Cookie'>x</header></put>\
                   <get url='http://a:1/b'/></slot></iq>";
        let expected = Slot {
            put: "http://a:1/b?c=d&e=f".to_owned(),
            get: "http://a:1/b".to_owned(),
        };
        assert_eq!(Slot::parse(iq), Some(expected));
        assert_eq!(Slot::parse(b"<iq type='error' id='slot'/>"), None);
    }
}
