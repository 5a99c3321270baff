//! XEP-0203: Delayed Delivery, which records when a delayed stanza was originally sent.

use jiff::Timestamp;

use super::datetime;
use crate::{Element, Jid, ns};

/// A `<delay/>` element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delay {
    /// Entity that stored the stanza.
    pub from: Option<Jid>,
    /// When the stanza was originally sent.
    pub stamp: Timestamp,
    /// Reason for the delay.
    pub reason: Option<String>,
}

impl Delay {
    /// Creates a delay attributed to `from`.
    #[must_use]
    pub fn new(from: Jid, stamp: Timestamp) -> Self {
        Self {
            from: Some(from),
            stamp,
            reason: None,
        }
    }

    /// Creates a delay with only a timestamp.
    #[must_use]
    pub fn at(stamp: Timestamp) -> Self {
        Self {
            from: None,
            stamp,
            reason: None,
        }
    }

    /// Sets the reason.
    #[must_use]
    pub fn with_reason(self, reason: &str) -> Self {
        Self {
            reason: Some(reason.to_owned()),
            ..self
        }
    }

    /// Converts the delay to XML.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let delay = Element::new("delay", ns::DELAY)
            .maybe_attr("from", self.from.as_ref())
            .attr("stamp", datetime::format(self.stamp));
        match &self.reason {
            Some(reason) => delay.text(reason),
            None => delay,
        }
    }

    /// Parses a `<delay/>`. Returns `None` for any other element, or if the timestamp is invalid.
    #[must_use]
    pub fn parse(element: &Element) -> Option<Self> {
        if !element.is("delay", ns::DELAY) {
            return None;
        }
        Some(Self {
            from: element.get("from").and_then(|from| from.parse().ok()),
            stamp: datetime::parse(element.get("stamp")?)?,
            reason: Some(element.own_text()).filter(|reason| !reason.is_empty()),
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn check(xml: &str, expected: Option<(&str, &str)>) {
        let element = tree::parse(xml.as_bytes(), ns::CLIENT).unwrap();
        let delay = Delay::parse(&element);
        let actual = delay.as_ref().map(|delay| {
            let from = delay.from.as_ref().map_or("", Jid::as_str);
            (from, delay.reason.as_deref().unwrap_or_default())
        });
        assert_eq!(actual, expected, "{xml}");
        if let Some(delay) = delay {
            assert_eq!(delay.to_element().to_xml(), xml);
        }
    }

    #[test]
    fn delays_round_trip() {
        check(
            "<delay xmlns='urn:xmpp:delay' from='capulet.com' stamp='2002-09-10T23:08:25Z'>Offline Storage</delay>",
            Some(("capulet.com", "Offline Storage")),
        );
        check(
            "<delay xmlns='urn:xmpp:delay' stamp='2002-09-10T23:08:25.123Z'/>",
            Some(("", "")),
        );
        check("<delay xmlns='urn:xmpp:delay' from='a'/>", None);
        check("<delay xmlns='urn:xmpp:delay' stamp='yesterday'/>", None);
        check("<x xmlns='jabber:x:delay' stamp='2002-09-10T23:08:25Z'/>", None);
    }
}
