//! Rules of one session, which its first response tells the client (XEP-0124 §7.2).

use std::time::Duration;

use base::settings::Properties;
use protocol::xep::bosh::{Request, VERSION};

/// Settings of BOSH sessions.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct BoshSettings {
    /// How long a request may wait for its response. Proxy timeouts must be longer than this. Clients may ask for a
    /// shorter time.
    #[property("bosh.max_wait_secs", "Maximum wait for a BOSH request", range = 1..=600)]
    #[default(60)]
    pub max_wait_secs: u64,
    /// A session ends if its client sends no request for this long. Always shorter than c2s.write_timeout_secs.
    #[property("bosh.inactivity_secs", "Inactive BOSH sessions end after", range = 5..=600)]
    #[default(30)]
    pub inactivity_secs: u64,
    /// Maximum pause without requests that a BOSH client may ask for, for example while a page loads. Always shorter
    /// than c2s.write_timeout_secs.
    #[property("bosh.max_pause_secs", "Longest pause of a BOSH session", range = 5..=600)]
    #[default(120)]
    pub max_pause_secs: u64,
}

/// Most requests of a session that may wait for their response at the same time. COMPAT(stanza, 12.22): it asks for
/// two, but has only two connections. It could send nothing while both wait.
const HOLD_MAX: u64 = 1;
/// Shortest interval between requests that only ask whether there is anything new.
const POLLING_INTERVAL: Duration = Duration::from_secs(5);
/// A client that polls may be silent for so many times as long as others.
const POLLING_INACTIVITY_FACTOR: u32 = 2;

/// Rules of one session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Agreement {
    /// Longest time before a response; zero if the client polls.
    pub(super) wait: Duration,
    /// Most requests that wait for their response; 0 if the client polls.
    pub(super) hold: usize,
    /// Most requests without a response.
    pub(super) requests: usize,
    /// Longest silence of the client.
    pub(super) inactivity: Duration,
    /// Longest silence that the client may announce.
    pub(super) max_pause: Duration,
    /// Shortest interval between requests that only ask for payloads.
    pub(super) polling: Duration,
    /// Whether both sides send acknowledgements (§9).
    pub(super) has_acks: bool,
    /// Version of BOSH that both sides support.
    pub(super) version: (u32, u32),
    /// Whether the client knows conditions. Older ones get HTTP errors (§17).
    pub(super) knows_conditions: bool,
    /// Media type of the responses.
    pub(super) content_type: &'static str,
}

impl Agreement {
    /// Grants what a first request asks for, within the settings. `write_timeout` is the time after which a client that
    /// does not read is disconnected; silence must be shorter.
    pub(super) fn new(request: &Request, settings: &BoshSettings, write_timeout: Duration) -> Self {
        let requested = &request.session;
        let hold = requested.hold.unwrap_or(1).min(HOLD_MAX);
        let wait = Duration::from_secs(requested.wait.unwrap_or(u64::MAX).min(settings.max_wait_secs));
        let is_polling = hold == 0 || wait.is_zero();
        let within = |secs: u64| Duration::from_secs(secs).min(write_timeout);
        let inactivity = within(settings.inactivity_secs);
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
            max_pause: within(settings.max_pause_secs),
            polling: POLLING_INTERVAL,
            has_acks: request.ack.is_some(),
            version: requested.version.unwrap_or(VERSION).min(VERSION),
            knows_conditions: requested.version.is_some(),
            content_type: content_type(requested.content.as_deref()),
        }
    }

    /// Whether the client gets every response at once, and asks again later.
    pub(super) fn is_polling(&self) -> bool {
        self.hold == 0
    }
}

/// Media type for a client that wants `content`. Only XML and plain text are sent. Browsers run scripts in XML,
/// too: `crate::sandbox` prevents that.
fn content_type(content: Option<&str>) -> &'static str {
    const TYPES: [(&str, &str); 3] = [
        ("text/plain", "text/plain; charset=utf-8"),
        ("application/xml", "application/xml; charset=utf-8"),
        ("text/xml", DEFAULT_CONTENT_TYPE),
    ];
    let wanted = content.unwrap_or_default().split(';').next().unwrap_or_default().trim();
    let known = TYPES.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted));
    known.map_or(DEFAULT_CONTENT_TYPE, |(_, content_type)| content_type)
}

/// Media type of responses to clients that want no other (§7.1).
pub(super) const DEFAULT_CONTENT_TYPE: &str = "text/xml; charset=utf-8";

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::stream::Limits;

    use super::*;

    const WRITE_TIMEOUT: Duration = Duration::from_secs(55);

    fn agree(attributes: &str) -> Agreement {
        let xml = format!("<body xmlns='http://jabber.org/protocol/httpbind' rid='1' {attributes}/>");
        let request = Request::parse(xml.as_bytes(), Limits::client()).unwrap();
        Agreement::new(&request, &BoshSettings::default(), WRITE_TIMEOUT)
    }

    #[test]
    fn requests_are_granted_within_the_settings() {
        let secs = Duration::from_secs;
        for (attributes, wait, hold, requests) in [
            ("", secs(60), 1, 2),
            ("wait='20' hold='1'", secs(20), 1, 2),
            ("wait='86400' hold='1000'", secs(60), 1, 2),
            ("wait='60' hold='0'", secs(0), 0, 2),
            ("wait='0' hold='1'", secs(0), 0, 2),
        ] {
            let agreed = agree(attributes);
            assert_eq!(
                (agreed.wait, agreed.hold, agreed.requests),
                (wait, hold, requests),
                "{attributes}"
            );
        }
        assert_eq!(agree("").inactivity, secs(30));
        assert_eq!(
            agree("hold='0'").inactivity,
            WRITE_TIMEOUT,
            "twice as long would be 60 s"
        );
        assert_eq!(agree("").max_pause, WRITE_TIMEOUT);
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
            assert_eq!(agree(content).content_type, expected, "{content}");
        }
    }
}
