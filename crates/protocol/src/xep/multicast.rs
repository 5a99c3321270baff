//! XEP-0033: Extended Stanza Addressing, in which a multicast service fans a single stanza out to a list of recipients.

use crate::{Child, Element, Jid, Stanza, ns};

/// Size limit for `<addresses/>` when only one recipient is allowed.
const BASE_BYTES: usize = 16 * 1024;
/// How much the size limit grows for each additional recipient allowed.
const BYTES_PER_RECIPIENT: usize = 256;

/// The parsed `<addresses/>` of a stanza sent to a multicast service.
#[derive(Debug)]
pub struct Addresses {
    recipients: Vec<Recipient>,
    /// The entries shown to every recipient.
    visible: Element,
}

#[derive(Debug)]
struct Recipient {
    jid: Jid,
    /// For a `bcc` recipient, the `<address/>` entry that appears only in their own copy.
    bcc_entry: Option<Element>,
}

/// The reason an `<addresses/>` element was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AddressesError {
    /// A recipient's JID is missing or invalid. URI recipients are not supported.
    #[error("missing or invalid recipient JID")]
    Malformed,
    /// There are more recipients than allowed.
    #[error("too many recipients")]
    TooMany,
    /// The element is far larger than the allowed number of recipients would require.
    #[error("address list is too large")]
    TooLarge,
}

impl Addresses {
    /// Parses a stanza's `<addresses/>` child. Returns `None` if it has none.
    #[must_use]
    pub fn parse(stanza: &Stanza, max_recipients: usize) -> Option<Result<Self, AddressesError>> {
        let addresses = stanza.find("addresses", ns::ADDRESSES)?;
        if addresses.bytes().len() > BASE_BYTES + max_recipients.saturating_sub(1) * BYTES_PER_RECIPIENT {
            return Some(Err(AddressesError::TooLarge));
        }
        Some(Self::from_element(&addresses.to_element(), max_recipients))
    }

    fn from_element(addresses: &Element, max_recipients: usize) -> Result<Self, AddressesError> {
        let mut recipients = Vec::new();
        let mut visible = Vec::new();
        for address in addresses.elements().filter(|child| child.is("address", ns::ADDRESSES)) {
            let kind = address.get("type").unwrap_or_default();
            // §4.5: skip recipients that are already marked as delivered.
            let is_recipient = matches!(kind, "to" | "cc" | "bcc") && address.get("delivered") != Some("true");
            if is_recipient {
                add_recipient(&mut recipients, address, max_recipients)?;
            }
            match kind {
                // Hide `bcc` entries, and strip `ofrom` because only a room may assert an occupant's real JID.
                "bcc" | "ofrom" => {}
                _ if is_recipient => visible.push(address.clone().attr("delivered", "true")),
                _ => visible.push(address.clone()),
            }
        }
        Ok(Self {
            recipients,
            visible: Element::new("addresses", ns::ADDRESSES).children_from(visible),
        })
    }

    /// Iterates over the recipients that have not yet received the stanza.
    pub fn recipients(&self) -> impl Iterator<Item = &Jid> {
        self.recipients.iter().map(|recipient| &recipient.jid)
    }

    /// Yields a copy of `stanza` for each recipient (§6). Copies are created lazily because their total size can be
    /// large.
    pub fn into_copies(self, stanza: &Stanza) -> impl Iterator<Item = Stanza> + use<> {
        let mut template = stanza.clone();
        template.children.retain(|child| !child.is("addresses", ns::ADDRESSES));
        let visible = Child::from_element(&self.visible);
        let copy = move |recipient: Recipient| {
            let mut copy = template.clone().to(recipient.jid);
            copy.children.push(match recipient.bcc_entry {
                Some(blind) => Child::from_element(&self.visible.clone().child(blind)),
                None => visible.clone(),
            });
            copy
        };
        self.recipients.into_iter().map(copy)
    }
}

/// Adds the recipient named by an `<address/>` entry, ignoring duplicates.
fn add_recipient(recipients: &mut Vec<Recipient>, address: &Element, max: usize) -> Result<(), AddressesError> {
    let jid = address.get("jid").and_then(|jid| jid.parse().ok());
    let jid: Jid = jid.ok_or(AddressesError::Malformed)?;
    if recipients.iter().any(|existing| existing.jid == jid) {
        return Ok(());
    }
    if recipients.len() >= max {
        return Err(AddressesError::TooMany);
    }
    let is_blind = address.get("type") == Some("bcc");
    recipients.push(Recipient {
        jid,
        bcc_entry: is_blind.then(|| address.clone()),
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(addresses: &str) -> Stanza {
        let xml = format!(
            "<message to='a'><addresses xmlns='http://jabber.org/protocol/address'>{addresses}</addresses><body>hi</body></message>"
        );
        Stanza::parse(xml.as_bytes()).expect("test XML is valid")
    }

    /// Returns the recipient and the `<address/>` entries of each copy.
    fn copies(message: &Stanza) -> Result<Vec<(String, String)>, AddressesError> {
        let addresses = Addresses::parse(message, 3).expect("the message has addresses")?;
        let copies = addresses.into_copies(message);
        Ok(copies
            .map(|copy| {
                let entries = copy
                    .children
                    .last()
                    .expect("copy has an <addresses/> child")
                    .to_element()
                    .to_xml();
                let start = "<addresses xmlns='http://jabber.org/protocol/address'>";
                let entries = entries.trim_start_matches(start).trim_end_matches("</addresses>");
                (copy.to.expect("copy has a recipient").to_string(), entries.to_owned())
            })
            .collect())
    }

    #[test]
    fn bcc_recipients_are_hidden_from_others() {
        let message = message(
            "<address type='to' jid='b@x' desc='B'/><address type='cc' jid='c@x'/><address type='bcc' jid='d@x'/>\
             <address type='to' jid='e@x' delivered='true'/><address type='replyto' jid='f@x'/>\
             <address type='ofrom' jid='g@x'/><address type='cc' jid='B@x'/>",
        );
        let visible = "<address type='to' jid='b@x' desc='B' delivered='true'/>\
                       <address type='cc' jid='c@x' delivered='true'/>\
                       <address type='to' jid='e@x' delivered='true'/>\
                       <address type='replyto' jid='f@x'/>\
                       <address type='cc' jid='B@x' delivered='true'/>";
        let blind = format!("{visible}<address type='bcc' jid='d@x'/>");
        let expected = [("b@x", visible), ("c@x", visible), ("d@x", blind.as_str())];
        let expected = expected.map(|(to, entries)| (to.to_owned(), entries.to_owned()));
        assert_eq!(copies(&message), Ok(expected.to_vec()));
    }

    #[test]
    fn rejects_invalid_address_lists() {
        let four: String = (0..4)
            .map(|number| format!("<address type='to' jid='n{number}@x'/>"))
            .collect();
        let large = format!("<address type='replyto' desc='{}'/>", "x".repeat(2 * BASE_BYTES));
        for (addresses, expected) in [
            ("<address type='to' uri='sip:b@x'/>", AddressesError::Malformed),
            ("<address type='to'/>", AddressesError::Malformed),
            ("<address type='cc' jid='@'/>", AddressesError::Malformed),
            (four.as_str(), AddressesError::TooMany),
            (large.as_str(), AddressesError::TooLarge),
        ] {
            assert_eq!(copies(&message(addresses)), Err(expected), "{addresses}");
        }
    }
}
