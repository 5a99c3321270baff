//! Rules for each stanza that the server delivers.

use protocol::{Element, Jid, Kind, Stanza, ns};

/// Part of all names that the target has for itself. Steps that contain it are skipped.
pub(super) const RESERVED: &str = "zq7";
/// The account that has the secrets. It takes no part in the input.
pub(super) const KEEPER: &str = "vera@localhost";
/// Its only contact.
const CONTACT: &str = "romeo@localhost";
/// Text of all secrets, and part of the address of the occupant Hidden.
const SECRET: &str = "zq7-secret";
/// Text of what only contacts may see.
const FOR_CONTACTS: &str = "zq7-contacts";
/// Beginning of the language tag that names the true sender of a stanza.
const SENDER_TAG: &str = "x-zq7-";
/// Occupants that take no part in the input.
const SILENT: [&str; 2] = ["hall@conference.localhost/Vera", "hall@conference.localhost/Hidden"];

/// What the rules need to know about the input so far.
#[derive(Default)]
pub(super) struct Rules {
    /// Senders of the marked stanzas.
    senders: Vec<Jid>,
    /// Whether an owner of the server has acted. Owners may read and change everything.
    pub(super) has_owner_acted: bool,
}

impl Rules {
    /// Marks a stanza with its sender. The server passes the language of a stanza on, and does not act on it.
    pub(super) fn mark(&mut self, stanza: &mut Stanza, sender: &Jid) {
        let tag = format!("{SENDER_TAG}{}", self.senders.len());
        stanza.lang.get_or_insert(tag.into());
        self.senders.push(sender.clone());
    }

    /// Panics if this recipient must not get the stanza.
    pub(super) fn check(&self, recipient: &Jid, stanza: &Stanza) {
        let (xml, element, account) = (stanza.to_xml(), stanza.to_element(), recipient.bare_str());
        assert!(self.has_true_sender(&element), "{recipient} got a forged sender: {xml}");
        if matches!(stanza.kind, Kind::Message(_)) && !stanza.kind.is_error() && !recipient.is_bare() {
            let ids = element.elements().filter(|child| child.is("stanza-id", ns::STANZA_IDS));
            let own_ids = ids.filter(|id| id.get("by") == Some(account));
            let is_local = testkit::test_router::DOMAINS.contains(&recipient.domain());
            assert!(!is_local || own_ids.count() <= 1, "{recipient} got a forged id: {xml}");
        }
        if self.has_owner_acted || account == KEEPER || account.contains(SECRET) {
            return;
        }
        let is_leak = xml.contains(SECRET) || (xml.contains(FOR_CONTACTS) && account != CONTACT);
        assert!(!is_leak, "{recipient} got a secret: {xml}");
    }

    /// Whether a stanza, and all that it forwards, have the address of their sender, or one in a room.
    fn has_true_sender(&self, element: &Element) -> bool {
        let number = element.get("xml:lang").and_then(|tag| tag.strip_prefix(SENDER_TAG));
        let sender = number.and_then(|number| self.senders.get(number.parse::<usize>().ok()?));
        let from = element.get("from").and_then(|from| from.parse::<Jid>().ok());
        let is_true = match (sender, from) {
            // An error returns the stanza to its sender.
            _ if element.get("type") == Some("error") => true,
            (Some(_), Some(from)) if from.domain().starts_with("conference.") => {
                self.has_owner_acted || !SILENT.contains(&from.as_str())
            }
            (Some(sender), from) => from.is_some_and(|from| from.bare_str() == sender.bare_str()),
            (None, _) => true,
        };
        is_true && element.elements().all(|child| self.has_true_sender(child))
    }
}
