//! Spoofing and confidentiality checks that apply to every delivered stanza.

use protocol::{Element, Jid, Kind, Stanza, ns};

/// Substring of every name that is reserved for the setup script, `secrets.txt`. Fuzzed steps that contain it are
/// skipped, so the input cannot produce a canary by itself.
pub(super) const RESERVED_MARKER: &str = "zq7";
/// The account that holds the secrets. The input cannot act as this account.
pub(super) const VICTIM: &str = "vera@localhost";
/// The victim's only contact.
const CONTACT: &str = "romeo@localhost";
/// Canary string that must never reach the fuzzed clients. It occurs in all of the victim's private data, and in the
/// real JID of the room occupant nicknamed "Hidden".
const PRIVATE_CANARY: &str = "zq7-secret";
/// Canary string in data that only contacts may see.
const CONTACTS_ONLY_CANARY: &str = "zq7-contacts";
/// Prefix of the `xml:lang` tag that identifies a stanza's real sender.
const SENDER_TAG: &str = "x-zq7-";
/// Room occupants that the input does not control. A fuzzed stanza that appears to come from one of them is spoofed.
const SILENT_OCCUPANTS: [&str; 2] = ["hall@conference.localhost/Vera", "hall@conference.localhost/Hidden"];

/// State that the checks accumulate while an input runs.
#[derive(Default)]
pub(super) struct Rules {
    /// Real senders, indexed by the number in the tag.
    senders: Vec<Jid>,
    /// Whether a server owner has sent anything. This relaxes the checks, since owners may read and change everything.
    pub(super) has_admin_acted: bool,
}

impl Rules {
    /// Tags a stanza with its real sender, using `xml:lang` because the server forwards that attribute without acting
    /// on it.
    pub(super) fn tag_sender(&mut self, stanza: &mut Stanza, sender: &Jid) {
        let tag = format!("{SENDER_TAG}{}", self.senders.len());
        stanza.lang.get_or_insert(tag.into());
        self.senders.push(sender.clone());
    }

    /// Panics if delivering `stanza` to `recipient` violates an invariant.
    pub(super) fn check(&self, recipient: &Jid, stanza: &Stanza) {
        let xml = stanza.to_xml();
        let element = stanza.to_element();
        let account = recipient.bare_str();
        assert!(
            self.has_authentic_sender(&element),
            "{recipient} received a stanza with a forged sender: {xml}"
        );
        if matches!(stanza.kind, Kind::Message(_)) && !stanza.kind.is_error() && !recipient.is_bare() {
            let ids = element.elements().filter(|child| child.is("stanza-id", ns::STANZA_IDS));
            let own_ids = ids.filter(|id| id.get("by") == Some(account));
            let is_local = testkit::test_router::DOMAINS.contains(&recipient.domain());
            assert!(
                !is_local || own_ids.count() <= 1,
                "{recipient} received a forged stanza ID: {xml}"
            );
        }
        if self.has_admin_acted || account == VICTIM || account.contains(PRIVATE_CANARY) {
            return;
        }
        let is_leak = xml.contains(PRIVATE_CANARY) || (xml.contains(CONTACTS_ONLY_CANARY) && account != CONTACT);
        assert!(!is_leak, "secret leaked to {recipient}: {xml}");
    }

    /// Returns whether `from` is the real sender or a room JID, both in this stanza and in any that it forwards.
    fn has_authentic_sender(&self, element: &Element) -> bool {
        let number = element.get("xml:lang").and_then(|tag| tag.strip_prefix(SENDER_TAG));
        let sender = number.and_then(|number| self.senders.get(number.parse::<usize>().ok()?));
        let from = element.get("from").and_then(|from| from.parse::<Jid>().ok());
        let is_authentic = match (sender, from) {
            // A bounce keeps the tag but swaps sender and recipient.
            _ if element.get("type") == Some("error") => true,
            (Some(_), Some(from)) if from.domain().starts_with("conference.") => {
                self.has_admin_acted || !SILENT_OCCUPANTS.contains(&from.as_str())
            }
            (Some(sender), from) => from.is_some_and(|from| from.bare_str() == sender.bare_str()),
            (None, _) => true,
        };
        is_authentic && element.elements().all(|child| self.has_authentic_sender(child))
    }
}
