//! XEP-0045: Multi-User Chat. Affiliations, roles, and the items that name them.

use crate::{Condition, Element, Jid, StanzaError, ns};

/// Form type of requests to register with a room (§7.10).
pub const REGISTER_FORM: &str = "http://jabber.org/protocol/muc#register";
/// Field of that form with the nickname.
pub const REGISTER_NICKNAME: &str = "muc#register_roomnick";
/// Field of that form with which a member asks for messages while absent. Tigase has defined it.
pub const REGISTER_OFFLINE: &str = "{http://tigase.org/protocol/muc}offline";
/// Feature of services and rooms that have [`REGISTER_OFFLINE`].
pub const OFFLINE_FEATURE: &str = "http://tigase.org/protocol/muc#offline";
/// Form type of requests for voice (§7.13).
pub const REQUEST_FORM: &str = "http://jabber.org/protocol/muc#request";
/// Form type of a room's configuration (§10.1.3).
pub const CONFIG_FORM: &str = "http://jabber.org/protocol/muc#roomconfig";
/// Form type of a room's extended information (§6.4).
pub const INFO_FORM: &str = "http://jabber.org/protocol/muc#roominfo";

/// Long-lived relation of a user to a room (§5.2), lowest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[allow(missing_docs, reason = "defined in the XEP")]
pub enum Affiliation {
    Outcast,
    #[default]
    None,
    Member,
    Admin,
    Owner,
}

/// Position of an occupant for the duration of the visit (§5.1), lowest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[allow(missing_docs, reason = "defined in the XEP")]
pub enum Role {
    #[default]
    None,
    Visitor,
    Participant,
    Moderator,
}

impl Affiliation {
    /// All affiliations, lowest first.
    pub const ALL: [Self; 5] = [Self::Outcast, Self::None, Self::Member, Self::Admin, Self::Owner];

    /// Value of the attribute.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Outcast => "outcast",
            Self::None => "none",
            Self::Member => "member",
            Self::Admin => "admin",
            Self::Owner => "owner",
        }
    }

    /// Parses the attribute; `None` if it is unknown.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|affiliation| affiliation.as_str() == text)
    }
}

impl Role {
    /// All roles, lowest first.
    pub const ALL: [Self; 4] = [Self::None, Self::Visitor, Self::Participant, Self::Moderator];

    /// Value of the attribute.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Visitor => "visitor",
            Self::Participant => "participant",
            Self::Moderator => "moderator",
        }
    }

    /// Parses the attribute; `None` if it is unknown.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == text)
    }
}

/// `<item/>`: a user of a room, in presence, lists and changes of lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Item {
    /// Affiliation; in a change, the new one.
    pub affiliation: Option<Affiliation>,
    /// Role; in a change, the new one.
    pub role: Option<Role>,
    /// Real address.
    pub jid: Option<Jid>,
    /// Nickname; in unavailable presence, the new one.
    pub nick: Option<String>,
    /// Reason for the change.
    pub reason: Option<String>,
    /// Nickname of the occupant who made the change.
    pub actor: Option<String>,
}

impl Item {
    /// Converts the item to XML with this namespace.
    #[must_use]
    pub fn to_element(&self, namespace: &str) -> Element {
        let actor = self.actor.iter();
        let reason = self.reason.iter();
        Element::new("item", namespace)
            .maybe_attr("affiliation", self.affiliation.map(Affiliation::as_str))
            .maybe_attr("role", self.role.map(Role::as_str))
            .maybe_attr("jid", self.jid.as_ref())
            .maybe_attr("nick", self.nick.as_ref())
            .children_from(actor.map(|nick| Element::new("actor", namespace).attr("nick", nick)))
            .children_from(reason.map(|text| Element::new("reason", namespace).text(text)))
    }

    /// Parses an item.
    ///
    /// # Errors
    /// `bad-request` for an unknown affiliation or role, `jid-malformed` for an invalid address.
    pub fn parse(element: &Element) -> Result<Self, StanzaError> {
        let unknown = || StanzaError::with_text(Condition::BadRequest, "the affiliation or role is unknown");
        let affiliation = element.get("affiliation").map(Affiliation::parse);
        let role = element.get("role").map(Role::parse);
        let jid = element.get("jid").map(str::parse::<Jid>).transpose();
        let child = |name| element.find(name, &element.ns);
        Ok(Self {
            affiliation: affiliation.map(|known| known.ok_or_else(unknown)).transpose()?,
            role: role.map(|known| known.ok_or_else(unknown)).transpose()?,
            jid: jid.map_err(|_| StanzaError::with_text(Condition::JidMalformed, "the address is invalid"))?,
            nick: element.get("nick").map(str::to_owned),
            reason: child("reason")
                .map(Element::own_text)
                .filter(|reason| !reason.is_empty()),
            actor: child("actor").and_then(|actor| actor.get("nick")).map(str::to_owned),
        })
    }
}

/// `<x/>` in `muc#user` with an item and status codes (§19.2).
#[must_use]
pub fn user_element(item: Option<&Item>, codes: &[u16]) -> Element {
    let codes = codes.iter().map(|code| {
        let code = code.to_string();
        Element::new("status", ns::MUC_USER).attr("code", code)
    });
    Element::new("x", ns::MUC_USER)
        .children_from(item.map(|item| item.to_element(ns::MUC_USER)))
        .children_from(codes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(xml: &str) -> Result<Item, Condition> {
        let element = tree::parse(xml.as_bytes(), ns::MUC_ADMIN).unwrap();
        Item::parse(&element).map_err(|error| error.condition)
    }

    #[test]
    fn written_items_parse_to_the_same_item() {
        let item = Item {
            affiliation: Some(Affiliation::Member),
            role: Some(Role::Visitor),
            jid: Some("hag66@shakespeare.lit/pda".parse().unwrap()),
            nick: Some("thirdwitch".into()),
            reason: Some("<&>".into()),
            actor: Some("crone".into()),
        };
        for item in [item, Item::default()] {
            assert_eq!(parse(&item.to_element(ns::MUC_ADMIN).to_xml()), Ok(item));
        }
    }

    #[test]
    fn items_with_unknown_words_or_bad_addresses_are_refused() {
        for (xml, expected) in [
            ("<item affiliation='king'/>", Condition::BadRequest),
            ("<item role='Moderator'/>", Condition::BadRequest),
            ("<item affiliation='none' jid='@'/>", Condition::JidMalformed),
        ] {
            assert_eq!(parse(xml), Err(expected), "{xml}");
        }
    }

    #[test]
    fn an_empty_reason_counts_as_none_but_an_empty_nickname_is_kept() {
        let item = parse("<item nick=''><reason/></item>").unwrap();
        assert_eq!((item.nick.as_deref(), item.reason), (Some(""), None));
    }

    #[test]
    fn affiliations_and_roles_are_ordered_and_have_distinct_names() {
        assert!(Affiliation::ALL.is_sorted() && Role::ALL.is_sorted());
        for affiliation in Affiliation::ALL {
            assert_eq!(Affiliation::parse(affiliation.as_str()), Some(affiliation));
        }
        for role in Role::ALL {
            assert_eq!(Role::parse(role.as_str()), Some(role));
        }
    }
}
