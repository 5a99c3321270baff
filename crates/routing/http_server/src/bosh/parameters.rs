//! Session parameters, negotiated when a BOSH session is created (XEP-0124 §7.2).

use std::time::Duration;

use base::settings::Properties;
use protocol::xep::bosh::{Request, VERSION};

/// Properties for BOSH sessions.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct BoshSettings {
    /// How long the server may hold a long-polling request open. Proxy timeouts must be longer than this. Clients may
    /// request a shorter time.
    #[property("bosh.max_wait_secs", "Maximum wait for a BOSH request", range = 1..=600)]
    #[default(60)]
    pub max_wait_secs: u64,
    /// A session ends if its client sends no request for this long. The timeout is capped at just under
    /// c2s.write_timeout_secs.
    #[property("bosh.inactivity_secs", "BOSH inactivity timeout", range = 5..=600)]
    #[default(30)]
    pub inactivity_secs: u64,
    /// How long a BOSH client may pause its session, for example during a page load. The pause is capped at just under
    /// c2s.write_timeout_secs.
    #[property("bosh.max_pause_secs", "Maximum BOSH session pause", range = 5..=600)]
    #[default(120)]
    pub max_pause_secs: u64,
}

/// Maximum number of requests held open per session.
///
/// COMPAT(stanza, 12.22): the stanza.js client asks for `hold='2'` but opens only two connections. If the server held
/// both, the client could not send anything.
const MAX_HOLD: u64 = 1;
/// Minimum interval between empty requests.
const POLLING_INTERVAL: Duration = Duration::from_secs(5);
/// Multiplier applied to the inactivity timeout of polling clients.
const POLLING_INACTIVITY_FACTOR: u32 = 2;

/// The negotiated parameters of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SessionParams {
    /// Maximum time a request is held open. Zero for polling sessions.
    pub(super) wait: Duration,
    /// Maximum number of requests held open. Zero for polling sessions.
    pub(super) hold: usize,
    /// Maximum number of outstanding requests.
    pub(super) requests: usize,
    /// Maximum time the client may go without a request.
    pub(super) inactivity: Duration,
    /// Maximum pause that the client may request.
    pub(super) max_pause: Duration,
    /// Minimum interval between empty requests.
    pub(super) polling: Duration,
    /// Whether acknowledgments are enabled (§9).
    pub(super) has_acks: bool,
    /// Highest BOSH version that both sides support.
    pub(super) version: (u32, u32),
    /// Whether the client understands terminal conditions. Legacy clients receive HTTP errors instead (§17).
    pub(super) supports_conditions: bool,
    /// Media type of the responses.
    pub(super) content_type: &'static str,
}

impl SessionParams {
    /// Grants the parameters in a session creation request, clamped to `settings`.
    ///
    /// Inactivity and pauses are also capped at `write_timeout`, after which the stream disconnects a client that is
    /// not reading.
    pub(super) fn new(request: &Request, settings: &BoshSettings, write_timeout: Duration) -> Self {
        let requested = &request.session;
        let hold = requested.hold.unwrap_or(1).min(MAX_HOLD);
        let wait = Duration::from_secs(requested.wait.unwrap_or(u64::MAX).min(settings.max_wait_secs));
        let is_polling = hold == 0 || wait.is_zero();
        let capped = |secs: u64| Duration::from_secs(secs).min(write_timeout);
        let inactivity = capped(settings.inactivity_secs);
        Self {
            wait: if is_polling { Duration::ZERO } else { wait },
            hold: if is_polling {
                0
            } else {
                usize::try_from(hold).unwrap_or(1)
            },
            requests: usize::try_from(hold).unwrap_or(1).max(1) + 1,
            inactivity: if is_polling {
                (inactivity * POLLING_INACTIVITY_FACTOR).min(write_timeout)
            } else {
                inactivity
            },
            max_pause: capped(settings.max_pause_secs),
            polling: POLLING_INTERVAL,
            has_acks: request.ack.is_some(),
            version: requested.version.unwrap_or(VERSION).min(VERSION),
            supports_conditions: requested.version.is_some(),
            content_type: content_type(requested.content.as_deref()),
        }
    }

    /// Returns whether this is a polling session, in which requests are never held open.
    pub(super) fn is_polling(&self) -> bool {
        self.hold == 0
    }
}

/// Selects the response media type from the client's `content` attribute.
///
/// Only XML and plain text are allowed, so that a browser cannot be made to render stanzas as HTML. Browsers can run
/// scripts in XML documents as well, but the headers from `crate::security_headers` prevent that.
fn content_type(content: Option<&str>) -> &'static str {
    const TYPES: [(&str, &str); 3] = [
        ("text/plain", "text/plain; charset=utf-8"),
        ("application/xml", "application/xml; charset=utf-8"),
        ("text/xml", DEFAULT_CONTENT_TYPE),
    ];
    let requested = content.unwrap_or_default().split(';').next().unwrap_or_default().trim();
    let entry = TYPES.iter().find(|(name, _)| name.eq_ignore_ascii_case(requested));
    entry.map_or(DEFAULT_CONTENT_TYPE, |(_, content_type)| content_type)
}

/// Response media type used unless the client requests another (§7.1).
pub(super) const DEFAULT_CONTENT_TYPE: &str = "text/xml; charset=utf-8";

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::stream::Limits;

    use super::*;

    const WRITE_TIMEOUT: Duration = Duration::from_secs(55);

    fn negotiate(attributes: &str) -> SessionParams {
        let xml = format!("<body xmlns='http://jabber.org/protocol/httpbind' rid='1' {attributes}/>");
        let request = Request::parse(xml.as_bytes(), Limits::client()).unwrap();
        SessionParams::new(&request, &BoshSettings::default(), WRITE_TIMEOUT)
    }

    #[test]
    fn requested_parameters_are_clamped_to_settings() {
        let secs = Duration::from_secs;
        for (attributes, wait, hold, requests) in [
            ("", secs(60), 1, 2),
            ("wait='20' hold='1'", secs(20), 1, 2),
            ("wait='86400' hold='1000'", secs(60), 1, 2),
            ("wait='60' hold='0'", secs(0), 0, 2),
            ("wait='0' hold='1'", secs(0), 0, 2),
        ] {
            let params = negotiate(attributes);
            assert_eq!(
                (params.wait, params.hold, params.requests),
                (wait, hold, requests),
                "{attributes}"
            );
        }
        assert_eq!(negotiate("").inactivity, secs(30));
        assert_eq!(
            negotiate("hold='0'").inactivity,
            WRITE_TIMEOUT,
            "doubled inactivity (60 s) should be capped"
        );
        assert_eq!(negotiate("").max_pause, WRITE_TIMEOUT);
    }

    #[test]
    fn only_xml_and_plain_text_are_sent() {
        for (content, expected) in [
            ("", "text/xml; charset=utf-8"),
            ("content='text/xml; charset=utf-8'", "text/xml; charset=utf-8"),
            ("content='TEXT/Plain'", "text/plain; charset=utf-8"),
            ("content='text/html'", "text/xml; charset=utf-8"),
            ("content='image/svg+xml'", "text/xml; charset=utf-8"),
            (
                "content='text/plain&#13;&#10;Set-Cookie: a=b'",
                "text/xml; charset=utf-8",
            ),
        ] {
            assert_eq!(negotiate(content).content_type, expected, "{content}");
        }
    }
}
