//! The stanza inspector, which captures one session's traffic for a limited time.
//!
//! Only administrators with the owner role may use it, and the audit log records who inspected which session and for
//! how long. Message text is hidden unless explicitly requested, and every inspection expires automatically.
//!
//! The serializable types in this module are sent between nodes. Append new fields and variants, and never reorder
//! them.

use std::{sync::Arc, time::Duration};

use protocol::{Element, Jid, Stanza, element::Node, ns};
use router::{Direction, Router, Session};

use super::list::parse_full_jid;
use crate::operation::micros;
use crate::operation::prelude::*;

/// Maximum duration of an inspection, in minutes.
pub const MAX_INSPECTION_MINUTES: u32 = 30;
/// Maximum number of stanzas per response.
const MAX_STANZAS: usize = 64;
/// Stanzas are truncated to this many bytes for display.
const MAX_SHOWN_BYTES: usize = 8 * 1024;
/// Placeholder for redacted secrets.
const MASK: &str = "********";

/// An inspector command addressed to a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectionRequest {
    /// Full JID of the session.
    pub jid: String,
    /// The action to perform.
    pub command: InspectionCommand,
}

/// An inspector command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum InspectionCommand {
    /// Start an inspection.
    Open {
        /// Duration in seconds.
        secs: u32,
        /// Whether to show message text.
        shows_text: bool,
    },
    /// Return new stanzas.
    Read {
        /// Sequence number of the last stanza that the caller has seen.
        after: u64,
    },
    /// End the inspection.
    Close,
}

/// The state of an inspection, as reported by the node that holds the session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectionState {
    /// Seconds remaining, or `None` if no inspection is active.
    pub remaining_secs: Option<u64>,
    /// Whether message text is shown.
    pub shows_text: bool,
    /// Stanzas, oldest first.
    pub stanzas: Vec<InspectedStanza>,
}

/// A captured stanza.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectedStanza {
    /// Sequence number within the inspection, starting at 1.
    pub number: u64,
    /// When the stanza was captured.
    #[serde(with = "micros")]
    pub at: Timestamp,
    /// Whether the stanza came from the client.
    pub is_inbound: bool,
    /// The stanza as redacted XML.
    pub xml: String,
}

/// Start inspecting a session on any node.
#[derive(Debug, Default)]
pub struct InspectSession {
    /// Full JID of the session.
    pub jid: String,
    /// Duration of the inspection.
    pub minutes: u32,
    /// Whether to show message text.
    pub shows_text: bool,
}

impl Operation for InspectSession {
    const NAME: &str = "session.inspect";
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let text = if self.shows_text { "with text" } else { "text hidden" };
        Some(Entry::new(&self.jid).after(format!("for {}, {text}", counted(self.minutes, "minute", "minutes"))))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let Self {
            jid,
            minutes,
            shows_text,
        } = self;
        if minutes == 0 || minutes > MAX_INSPECTION_MINUTES {
            return Err(OpsError::InvalidInput(text!(
                "the duration must be from 1 to {max} minutes",
                max = MAX_INSPECTION_MINUTES
            )));
        }
        let secs = minutes * 60;
        send_command(cx, &jid, InspectionCommand::Open { secs, shows_text })
            .await
            .map(drop)
    }
}

/// End an inspection early.
#[derive(Debug, Default)]
pub struct EndInspection {
    /// Full JID of the session.
    pub jid: String,
}

impl Operation for EndInspection {
    const NAME: &str = "session.inspect.end";
    const PERMISSION: Permission = InspectSession::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        send_command(cx, &self.jid, InspectionCommand::Close).await.map(drop)
    }
}

/// Read the stanzas captured from a session.
#[derive(Debug, Default)]
pub struct ReadInspection {
    /// Full JID of the session.
    pub jid: String,
    /// Sequence number of the last stanza that the caller has seen.
    pub after: u64,
}

impl Operation for ReadInspection {
    const NAME: &str = "session.inspect.read";
    const PERMISSION: Permission = InspectSession::PERMISSION;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = InspectionState;

    async fn run(self, cx: Call<'_>) -> Result<InspectionState, OpsError> {
        send_command(cx, &self.jid, InspectionCommand::Read { after: self.after }).await
    }
}

async fn send_command(cx: Call<'_>, jid: &str, command: InspectionCommand) -> Result<InspectionState, OpsError> {
    let full = parse_full_jid(jid)?;
    let inspection = InspectionRequest {
        jid: full.to_string(),
        command,
    };
    let mut node_error = None;
    for (node, reply) in cx.clustering.live.inspect(inspection).await {
        match reply {
            Ok(Some(state)) => return Ok(state),
            Ok(None) => {}
            Err(reason) => node_error = Some(OpsError::node_unreachable(node, reason)),
        }
    }
    // The session may be on a node that did not respond.
    Err(node_error.unwrap_or(OpsError::SessionNotFound(full)))
}

/// Handles an inspection request. Returns `None` if the session is not on this node.
#[must_use]
pub fn inspect_locally(router: &Router, inspection: &InspectionRequest) -> Option<InspectionState> {
    let full = inspection.jid.parse::<Jid>().ok()?;
    let session = router.directory().find(&full)?;
    match inspection.command {
        InspectionCommand::Open { secs, shows_text } => {
            let duration =
                Duration::from_secs(secs.into()).min(Duration::from_secs(60 * u64::from(MAX_INSPECTION_MINUTES)));
            session.capture.open(duration, shows_text);
            tokio::spawn(close_after(Arc::downgrade(&session), duration));
            Some(read_capture(&session, 0))
        }
        InspectionCommand::Read { after } => Some(read_capture(&session, after)),
        InspectionCommand::Close => {
            session.capture.close();
            Some(InspectionState::default())
        }
    }
}

/// Frees the captured stanzas when the inspection expires, even if the session is idle.
async fn close_after(session: std::sync::Weak<Session>, duration: Duration) {
    tokio::time::sleep(duration + Duration::from_secs(1)).await;
    if let Some(session) = session.upgrade() {
        session.capture.close_if_expired();
    }
}

fn read_capture(session: &Session, after: u64) -> InspectionState {
    let Some(recording) = session.capture.read(after) else {
        return InspectionState::default();
    };
    let stanzas = recording
        .stanzas
        .iter()
        .take(MAX_STANZAS)
        .map(|recorded| InspectedStanza {
            number: recorded.number,
            at: recorded.at,
            is_inbound: recorded.direction == Direction::In,
            xml: redacted_xml(&recorded.stanza, recording.shows_bodies),
        });
    InspectionState {
        remaining_secs: Some(recording.remaining.as_secs()),
        shows_text: recording.shows_bodies,
        stanzas: stanzas.collect(),
    }
}

/// Serializes a stanza for display, redacted and truncated.
fn redacted_xml(stanza: &Stanza, shows_text: bool) -> String {
    let mut element = stanza.to_element();
    for child in &mut element.nodes {
        if let Node::Element(child) = child {
            redact_secrets(child, false, shows_text);
        }
    }
    let mut xml = element.to_xml();
    if xml.len() > MAX_SHOWN_BYTES {
        let omitted = xml.len() - MAX_SHOWN_BYTES;
        let end = (0..=MAX_SHOWN_BYTES).rev().find(|at| xml.is_char_boundary(*at));
        xml.truncate(end.unwrap_or(0));
        xml.push_str(&format!(" … {omitted} bytes more"));
    }
    xml
}

/// Recursively redacts secrets, and all other text unless `shows_text` is set. `is_secret` marks descendants of a
/// secret element.
fn redact_secrets(element: &mut Element, is_secret: bool, shows_text: bool) {
    let is_secret = is_secret || holds_secret(element);
    let is_push_request = is_push_request(element);
    for (name, value) in &mut element.attributes {
        if matches!(name.as_str(), "password" | "token") || (is_push_request && name.as_str() == "node") {
            *value = MASK.into();
        }
    }
    for node in &mut element.nodes {
        match node {
            Node::Element(child) => redact_secrets(child, is_secret, shows_text),
            Node::Text(text) if text.trim().is_empty() => {}
            Node::Text(text) if is_secret => *text = MASK.into(),
            Node::Text(text) if !shows_text => {
                let length = counted(text.chars().count(), "character", "characters");
                *text = format!("[{length}]").into();
            }
            Node::Text(_) => {}
        }
    }
}

/// Returns whether an element's text is secret: an account or room password, including in a data form (XEP-0004), or the
/// options of a push registration.
fn holds_secret(element: &Element) -> bool {
    let is_secret_field = || {
        let var = element.get("var").unwrap_or_default();
        element.get("type") == Some("text-private") || var.contains("password") || var.contains("secret")
    };
    element.name == "password" || is_push_request(element) || (element.is("field", ns::DATA_FORMS) && is_secret_field())
}

/// Returns whether an element enables or disables push (XEP-0357). Its node and options may hold a device token.
fn is_push_request(element: &Element) -> bool {
    element.is("enable", ns::PUSH) || element.is("disable", ns::PUSH)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[track_caller]
    fn check(xml: &str, shows_text: bool, expected: &[&str], forbidden: &[&str]) {
        let stanza = Stanza::parse(xml.as_bytes()).unwrap();
        let redacted_xml = redacted_xml(&stanza, shows_text);
        for fragment in expected {
            assert!(redacted_xml.contains(fragment), "{fragment} is not in {redacted_xml}");
        }
        for fragment in forbidden {
            assert!(!redacted_xml.contains(fragment), "{fragment} is in {redacted_xml}");
        }
    }

    #[test]
    fn message_text_is_hidden_unless_requested() {
        let message = "<message xmlns='jabber:client' type='chat' id='1'><body>my heart</body>\
                       <html xmlns='http://jabber.org/protocol/xhtml-im'><p xmlns='http://www.w3.org/1999/xhtml'>my heart\
                       </p></html><active xmlns='http://jabber.org/protocol/chatstates'/></message>";
        check(message, false, &["[8 characters]", "<active", "id='1'"], &["heart"]);
        check(message, true, &["<body>my heart</body>", "<active"], &["characters]"]);
    }

    #[test]
    fn secrets_are_always_masked() {
        let password = "<iq xmlns='jabber:client' type='set' id='1'><query xmlns='jabber:iq:register'>\
                        <username>romeo</username><password>sesame</password></query></iq>";
        check(password, true, &["romeo", MASK], &["sesame"]);
        let bookmark = "<iq xmlns='jabber:client' type='set' id='1'><query xmlns='jabber:iq:private'>\
                        <x xmlns='y' password='sesame' token='t0k'/></query></iq>";
        check(bookmark, true, &[MASK], &["sesame", "t0k"]);
        let room = "<presence xmlns='jabber:client' to='garden@rooms.example/juliet'>\
                    <x xmlns='http://jabber.org/protocol/muc'><password>sesame</password></x></presence>";
        check(room, true, &["garden", MASK], &["sesame"]);
        let form = "<iq xmlns='jabber:client' type='set' id='1'><command xmlns='http://jabber.org/protocol/commands'>\
                    <x xmlns='jabber:x:data' type='submit'><field var='accountjid'><value>romeo</value></field>\
                    <field var='password-verify'><value>sesame</value></field>\
                    <field var='muc#roomconfig_roomsecret'><value>sesame</value></field>\
                    <field var='pin' type='text-private'><value>sesame</value></field></x></command></iq>";
        check(form, true, &["romeo", MASK], &["sesame"]);
    }

    #[test]
    fn device_tokens_are_always_masked() {
        for request in ["enable", "disable"] {
            let iq = format!(
                "<iq xmlns='jabber:client' type='set' id='1'>\
                 <{request} xmlns='urn:xmpp:push:0' jid='example.org' node='t0k'><x xmlns='jabber:x:data' type='submit'>\
                 <field var='voip'><value>t0k</value></field></x></{request}></iq>"
            );
            check(&iq, true, &["example.org", MASK], &["t0k"]);
        }
    }

    #[test]
    fn long_stanza_is_truncated() {
        let message = format!(
            "<message xmlns='jabber:client'><body>{}</body></message>",
            "ü".repeat(MAX_SHOWN_BYTES)
        );
        check(&message, true, &["bytes more"], &["</message>"]);
    }
}
