//! XEP-0045: Multi-User Chat. Defines affiliations, roles and the `<item/>` element that carries them.

use crate::{Condition, Element, Jid, StanzaError, ns};

/// Form type for registering with a room (§7.10).
pub const REGISTER_FORM: &str = "http://jabber.org/protocol/muc#register";
/// The nickname field in the registration form.
pub const REGISTER_NICKNAME: &str = "muc#register_roomnick";
/// Registration form field that lets a member receive messages while not in the room (a Tigase extension).
pub const REGISTER_OFFLINE: &str = "{http://tigase.org/protocol/muc}offline";
/// Disco feature for services and rooms that support [`REGISTER_OFFLINE`].
pub const OFFLINE_FEATURE: &str = "http://tigase.org/protocol/muc#offline";
/// Form type for voice requests (§7.13).
pub const REQUEST_FORM: &str = "http://jabber.org/protocol/muc#request";
/// Form type for room configuration (§10.1.3).
pub const CONFIG_FORM: &str = "http://jabber.org/protocol/muc#roomconfig";
/// Form type for a room's extended disco information (§6.4).
pub const INFO_FORM: &str = "http://jabber.org/protocol/muc#roominfo";

/// A user's long-lived association with a room (§5.2), ordered from least to most privileged.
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

/// An occupant's privilege level for the current visit (§5.1), ordered from least to most privileged.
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

    /// Returns the value of the `affiliation` attribute.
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

    /// Parses an `affiliation` attribute. Returns `None` if the value is unknown.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|affiliation| affiliation.as_str() == text)
    }
}

impl Role {
    /// All roles, lowest first.
    pub const ALL: [Self; 4] = [Self::None, Self::Visitor, Self::Participant, Self::Moderator];

    /// Returns the value of the `role` attribute.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Visitor => "visitor",
            Self::Participant => "participant",
            Self::Moderator => "moderator",
        }
    }

    /// Parses a `role` attribute. Returns `None` if the value is unknown.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == text)
    }
}

/// An `<item/>` that describes a user in room presence, in a role or affiliation list, or in a request to modify such a
/// list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Item {
    /// The current or requested affiliation.
    pub affiliation: Option<Affiliation>,
    /// The current or requested role.
    pub role: Option<Role>,
    /// The user's real JID.
    pub jid: Option<Jid>,
    /// The nickname. In unavailable presence, this is the nickname the occupant is changing to.
    pub nick: Option<String>,
    /// Reason for the change.
    pub reason: Option<String>,
    /// Nickname of the occupant who made the change.
    pub actor: Option<String>,
}

impl Item {
    /// Builds the `<item/>` element in the given namespace.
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
    /// Returns `bad-request` for an unknown affiliation or role, or `jid-malformed` for an invalid JID.
    pub fn parse(element: &Element) -> Result<Self, StanzaError> {
        let unknown = || StanzaError::with_text(Condition::BadRequest, "unknown affiliation or role");
        let affiliation = element.get("affiliation").map(Affiliation::parse);
        let role = element.get("role").map(Role::parse);
        let jid = element.get("jid").map(str::parse::<Jid>).transpose();
        let child = |name| element.find(name, &element.ns);
        Ok(Self {
            affiliation: affiliation.map(|parsed| parsed.ok_or_else(unknown)).transpose()?,
            role: role.map(|parsed| parsed.ok_or_else(unknown)).transpose()?,
            jid: jid.map_err(|_| StanzaError::with_text(Condition::JidMalformed, "invalid JID"))?,
            nick: element.get("nick").map(str::to_owned),
            reason: child("reason")
                .map(Element::own_text)
                .filter(|reason| !reason.is_empty()),
            actor: child("actor").and_then(|actor| actor.get("nick")).map(str::to_owned),
        })
    }
}

/// Builds the `muc#user` `<x/>` element from an optional item and status codes (§19.2).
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
    fn items_round_trip() {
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
    fn rejects_invalid_affiliation_role_or_jid() {
        for (xml, expected) in [
            ("<item affiliation='king'/>", Condition::BadRequest),
            ("<item role='Moderator'/>", Condition::BadRequest),
            ("<item affiliation='none' jid='@'/>", Condition::JidMalformed),
        ] {
            assert_eq!(parse(xml), Err(expected), "{xml}");
        }
    }

    #[test]
    fn empty_reason_is_dropped_but_empty_nickname_is_kept() {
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
