//! Identification that a client provides at login (XEP-0388 §2.4).

use protocol::{Element, ns};

/// Software and device names are truncated to this length.
const NAME_MAX_CHARS: usize = 80;
/// Maximum length of a client ID, matching the limit for a resourcepart (RFC 7622 §3.4).
const ID_MAX_BYTES: usize = 1023;

/// The contents of `<user-agent/>`, plus the resource that the client requested.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct UserAgent {
    id: Option<Box<str>>,
    resource: Option<Box<str>>,
    /// Application name, such as "Gajim".
    pub(super) software: Option<Box<str>>,
    /// Device name, such as "Laptop".
    pub(super) device: Option<Box<str>>,
}

impl UserAgent {
    /// Parses the optional `<user-agent/>` child of `<authenticate/>`.
    pub(super) fn parse(authenticate: &Element) -> Self {
        let Some(agent) = authenticate.find("user-agent", ns::SASL2) else {
            return Self::default();
        };
        Self {
            id: agent.get("id").and_then(parse_id),
            resource: None,
            software: parse_name(agent, "software"),
            device: parse_name(agent, "device"),
        }
    }

    /// Records the resource that the client requested.
    pub(super) fn set_resource(&mut self, resource: Option<&str>) {
        self.resource = resource.and_then(parse_id);
    }

    /// Returns the client's stable ID, falling back to the requested resource.
    pub(super) fn id(&self) -> Option<&str> {
        self.id.as_deref().or(self.resource.as_deref())
    }
}

fn parse_id(text: &str) -> Option<Box<str>> {
    let is_reserved = text.starts_with(storage::DevicePassword::CLIENT_PREFIX);
    ((1..=ID_MAX_BYTES).contains(&text.len()) && !is_reserved).then(|| text.into())
}

fn parse_name(agent: &Element, element: &str) -> Option<Box<str>> {
    let text = agent.find(element, ns::SASL2)?.own_text();
    let text = text.replace(is_bidi_control, "");
    let text: String = text.trim().chars().take(NAME_MAX_CHARS).collect();
    (!text.is_empty()).then(|| text.into())
}

/// Returns whether a character can reorder the text after it (UAX #9), such as the rest of a row in the CLI's output.
fn is_bidi_control(character: char) -> bool {
    matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::stream::tree;

    use super::*;

    fn parse(agent: &str) -> UserAgent {
        let xml = format!("<authenticate xmlns='urn:xmpp:sasl:2'>{agent}</authenticate>");
        UserAgent::parse(&tree::parse(xml.as_bytes(), ns::CLIENT).unwrap())
    }

    #[test]
    fn parse_sanitizes_empty_and_oversized_values() {
        let agent = |id: Option<&str>, software: Option<&str>, device: Option<&str>| UserAgent {
            id: id.map(Into::into),
            resource: None,
            software: software.map(Into::into),
            device: device.map(Into::into),
        };
        let long = "n".repeat(ID_MAX_BYTES + 1);
        let long_name = format!("<user-agent id='{long}'><device>{long}</device></user-agent>");
        for (xml, expected) in [
            ("", agent(None, None, None)),
            ("<user-agent/>", agent(None, None, None)),
            (
                "<user-agent id=''><software> </software></user-agent>",
                agent(None, None, None),
            ),
            (
                "<user-agent id='a'><software> Gajim </software><device>Laptop</device></user-agent>",
                agent(Some("a"), Some("Gajim"), Some("Laptop")),
            ),
            (
                "<user-agent><software>a&#x202e;b</software><device>&#x2067;</device></user-agent>",
                agent(None, Some("ab"), None),
            ),
            (long_name.as_str(), agent(None, None, Some(&long[..NAME_MAX_CHARS]))),
        ] {
            assert_eq!(parse(xml), expected, "{xml}");
        }
    }

    #[test]
    fn id_falls_back_to_requested_resource() {
        for (agent, expected) in [("", "orchard"), ("<user-agent id='a'/>", "a")] {
            let mut agent = parse(agent);
            agent.set_resource(Some("taken"));
            agent.set_resource(Some("orchard"));
            assert_eq!(agent.id(), Some(expected));
        }
    }
}
