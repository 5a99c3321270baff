//! XEP-0297: Stanza Forwarding, which embeds one stanza in another. Used by carbons and MAM results.

use super::delay::Delay;
use crate::{Child, Element, Stanza, ns};

/// Capacity reserved for the enclosing tags.
const TAGS_BYTES: usize = 256;

/// Nests `stanza` in a `<forwarded/>` inside `wrapper`, which must be empty. `delay` records when the stanza was
/// received.
#[must_use]
pub fn wrap(wrapper: &Element, delay: Option<&Delay>, stanza: &Stanza) -> Child {
    let mut xml = Vec::with_capacity(stanza.size() + TAGS_BYTES);
    write_start_tag(&mut xml, wrapper, ns::CLIENT);
    write_start_tag(&mut xml, &Element::new("forwarded", ns::FORWARD), &wrapper.ns);
    if let Some(delay) = delay {
        delay.to_element().write(&mut xml, ns::FORWARD);
    }
    stanza.write_standalone(&mut xml);
    xml.extend_from_slice(b"</forwarded></");
    xml.extend_from_slice(wrapper.name.as_bytes());
    xml.push(b'>');
    Child::from_canonical(xml.into())
}

/// Appends just the start tag of `element`, which must be empty.
fn write_start_tag(xml: &mut Vec<u8>, element: &Element, parent_ns: &str) {
    element.write(xml, parent_ns);
    // Turn the self-closing `/>` into `>`.
    xml.truncate(xml.len() - 2);
    xml.push(b'>');
}

/// Extracts the forwarded stanza from `wrapper`, along with the delay that records when it was received.
#[must_use]
pub fn unwrap(wrapper: &Element) -> Option<(Stanza, Option<Delay>)> {
    let forwarded = wrapper.find("forwarded", ns::FORWARD)?;
    let stanza = forwarded.elements().find_map(Stanza::from_element)?.ok()?;
    Some((stanza, forwarded.elements().find_map(Delay::parse)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const MESSAGE: &str = "<message from='a@b/c' type='chat'><body>1 &lt; 2</body><x xmlns='urn:x'/></message>";

    #[test]
    fn wrapped_stanza_is_canonical_and_round_trips() {
        let message = Stanza::parse(MESSAGE.as_bytes()).unwrap();
        let delay = Delay::new("b".parse().unwrap(), jiff::Timestamp::UNIX_EPOCH);
        for delay in [None, Some(&delay)] {
            let wrapper = Element::new("sent", "urn:w").attr("id", "'");
            let child = wrap(&wrapper, delay, &message);
            assert!(child.is("sent", "urn:w"));
            assert_eq!(child.attr("id").as_deref(), Some("'"));
            assert_eq!(Child::from_element(&child.to_element()), child);
            let (found, received) = unwrap(&child.to_element()).unwrap();
            assert_eq!((found.to_xml().as_str(), received.as_ref()), (MESSAGE, delay));
        }
    }

    #[test]
    fn unwrap_without_stanza_returns_none() {
        let empty = Element::new("sent", "urn:w");
        let other = empty.clone().child(Element::new("forwarded", ns::FORWARD));
        assert!(unwrap(&empty).is_none() && unwrap(&other).is_none());
    }
}
