//! XEP-0016: Privacy Lists. Parses client requests.

use crate::{Condition, Element, Jid, StanzaError, ns};

/// A client's request to manage its privacy lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrivacyRequest {
    /// Retrieves the names of all lists.
    GetNames,
    /// Retrieves the named list.
    Get(String),
    /// Replaces the named list, or removes it if there are no rules.
    Set(String, Vec<Rule>),
    /// Sets the session's active list. `None` reverts to the default list.
    SetActive(Option<String>),
    /// Sets or clears the default list, which applies to sessions with no active list.
    SetDefault(Option<String>),
}

/// An item in a privacy list. The first matching rule wins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// Sort key. Rules are evaluated in ascending order.
    pub order: u32,
    /// Whether the action is `deny` rather than `allow`.
    pub is_deny: bool,
    /// The entities the rule applies to.
    pub target: RuleTarget,
    /// The stanza kinds the rule applies to.
    pub stanzas: StanzaKinds,
}

/// The stanza kinds a rule applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StanzaKinds {
    /// All kinds.
    All,
    /// Outbound presence only.
    PresenceOut,
    /// Messages and outbound presence, but not all kinds.
    MessagesAndPresenceOut,
    /// Messages, but not outbound presence.
    Messages,
    /// Any other combination.
    Other,
}

/// The entities a rule applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuleTarget {
    /// All entities.
    All,
    /// A specific JID or an entire domain.
    Jid(Jid),
    /// Contacts selected by roster group or subscription state.
    Contacts,
}

/// The child elements that restrict a rule to certain stanza kinds (§2.1).
const STANZAS: [&str; 4] = ["message", "iq", "presence-in", "presence-out"];

impl PrivacyRequest {
    /// Parses the `<query/>` payload of an IQ get or set.
    ///
    /// # Errors
    /// Returns `jid-malformed` if a rule has an invalid JID, or `bad-request` if the request is otherwise malformed.
    pub fn parse(query: &Element, is_set: bool) -> Result<Self, StanzaError> {
        let mut children = query.elements().filter(|child| child.ns == ns::PRIVACY_LISTS);
        let child = match (children.next(), children.next(), is_set) {
            (None, None, false) => return Ok(Self::GetNames),
            (Some(child), None, _) => child,
            _ => return Err(bad_request("request must specify exactly one list")),
        };
        let name = child.get("name").map(str::to_owned);
        match (child.name.as_str(), name, is_set) {
            ("list", Some(name), false) => Ok(Self::Get(name)),
            ("list", Some(name), true) => Ok(Self::Set(name, parse_rules(child)?)),
            ("active", name, true) => Ok(Self::SetActive(name)),
            ("default", name, true) => Ok(Self::SetDefault(name)),
            _ => Err(bad_request("unknown privacy list request")),
        }
    }
}

/// Parses a list's rules and sorts them by `order`.
fn parse_rules(list: &Element) -> Result<Vec<Rule>, StanzaError> {
    let items = list.elements().filter(|item| item.is("item", ns::PRIVACY_LISTS));
    let mut rules = items.map(Rule::parse).collect::<Result<Vec<_>, _>>()?;
    rules.sort_by_key(|rule| rule.order);

    // COMPAT(Openfire clients): §2.1 requires unique values, but a tie only matters between opposite actions.
    let is_ambiguous = |pair: &[Rule]| pair[0].order == pair[1].order && pair[0].is_deny != pair[1].is_deny;
    if rules.windows(2).any(is_ambiguous) {
        return Err(bad_request("duplicate item order"));
    }
    Ok(rules)
}

impl Rule {
    fn parse(item: &Element) -> Result<Self, StanzaError> {
        let order = item.get("order").and_then(|order| order.parse().ok());
        let is_deny = match item.get("action") {
            Some("deny") => true,
            Some("allow") => false,
            _ => return Err(bad_request("missing or invalid item action")),
        };
        let target = match (item.get("type"), item.get("value")) {
            (None, _) => RuleTarget::All,
            (Some("jid"), Some(jid)) => RuleTarget::Jid(jid.parse().map_err(|_| malformed())?),
            (Some("group" | "subscription"), Some(_)) => RuleTarget::Contacts,
            _ => return Err(bad_request("invalid item type or value")),
        };
        let stanzas = match STANZAS.map(|name| item.find(name, ns::PRIVACY_LISTS).is_some()) {
            [false, false, false, false] | [true, true, true, true] => StanzaKinds::All,
            [false, false, false, true] => StanzaKinds::PresenceOut,
            [true, _, _, true] => StanzaKinds::MessagesAndPresenceOut,
            [true, _, _, false] => StanzaKinds::Messages,
            [false, ..] => StanzaKinds::Other,
        };
        Ok(Self {
            order: order.ok_or_else(|| bad_request("missing or invalid item order"))?,
            is_deny,
            target,
            stanzas,
        })
    }
}

fn bad_request(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::BadRequest, text)
}

fn malformed() -> StanzaError {
    StanzaError::with_text(Condition::JidMalformed, "invalid item JID")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(children: &str, is_set: bool) -> Result<PrivacyRequest, Condition> {
        let xml = format!("<query xmlns='jabber:iq:privacy'>{children}</query>");
        let query = tree::parse(xml.as_bytes(), ns::CLIENT).unwrap();
        PrivacyRequest::parse(&query, is_set).map_err(|error| error.condition)
    }

    #[test]
    fn parses_get_and_set_requests() {
        let name = || "a".to_owned();
        for (children, is_set, expected) in [
            ("", false, PrivacyRequest::GetNames),
            ("<list name='a'/>", false, PrivacyRequest::Get(name())),
            ("<list name='a'/>", true, PrivacyRequest::Set(name(), Vec::new())),
            ("<active name='a'/>", true, PrivacyRequest::SetActive(Some(name()))),
            ("<active/>", true, PrivacyRequest::SetActive(None)),
            ("<default/>", true, PrivacyRequest::SetDefault(None)),
        ] {
            assert_eq!(parse(children, is_set), Ok(expected), "{children}");
        }
    }

    #[test]
    fn rejects_invalid_requests() {
        let item = |attributes: &str| format!("<list name='a'><item {attributes}/></list>");
        for (children, is_set, expected) in [
            (String::new(), true, Condition::BadRequest),
            ("<list/>".to_owned(), false, Condition::BadRequest),
            ("<active/>".to_owned(), false, Condition::BadRequest),
            (
                "<list name='a'/><list name='b'/>".to_owned(),
                false,
                Condition::BadRequest,
            ),
            (item("action='deny'"), true, Condition::BadRequest),
            (item("action='deny' order='-1'"), true, Condition::BadRequest),
            (item("action='ask' order='1'"), true, Condition::BadRequest),
            (item("action='deny' order='1' type='jid'"), true, Condition::BadRequest),
            (
                item("action='deny' order='1' type='jid' value='@'"),
                true,
                Condition::JidMalformed,
            ),
            (
                "<list name='a'><item action='deny' order='1'/><item action='allow' order='1'/></list>".to_owned(),
                true,
                Condition::BadRequest,
            ),
        ] {
            assert_eq!(parse(&children, is_set), Err(expected), "{children}");
        }
    }

    #[test]
    fn rules_are_sorted_by_their_order() {
        let children = "<list name='a'><item action='allow' order='9'/>\
                      <item type='jid' value='Tybalt@Example.com' action='deny' order='3'><message/></item>\
                      <item type='group' value='Enemies' action='deny' order='5'>\
                      <message/><iq/><presence-in/><presence-out/></item></list>";
        let rule = |order, is_deny, target, stanzas| Rule {
            order,
            is_deny,
            target,
            stanzas,
        };
        let tybalt = RuleTarget::Jid("tybalt@example.com".parse().unwrap());
        let rules = vec![
            rule(3, true, tybalt, StanzaKinds::Messages),
            rule(5, true, RuleTarget::Contacts, StanzaKinds::All),
            rule(9, false, RuleTarget::All, StanzaKinds::All),
        ];
        assert_eq!(parse(children, true), Ok(PrivacyRequest::Set("a".to_owned(), rules)));
    }
}
