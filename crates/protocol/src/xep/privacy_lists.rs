//! XEP-0016: Privacy Lists. Requests of clients.

use std::collections::HashSet;

use crate::{Condition, Element, Jid, StanzaError, ns};

/// Request of a client for its privacy lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrivacyRequest {
    /// The names of all lists.
    GetNames,
    /// The list with this name.
    Get(String),
    /// Another content for the list with this name. Without rules, the list is removed.
    Set(String, Vec<Rule>),
    /// The list for this session; none: the default list.
    SetActive(Option<String>),
    /// The list for all sessions without an active one.
    SetDefault(Option<String>),
}

/// Rule of a list. The first one that matches a stanza decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// Position among the rules.
    pub order: u32,
    /// Whether matching stanzas are blocked, instead of allowed.
    pub is_block: bool,
    /// The others to whom the rule applies.
    pub others: Others,
    /// The stanzas to which the rule applies.
    pub stanzas: Stanzas,
}

/// The stanzas to which a rule applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stanzas {
    /// All kinds.
    All,
    /// Only the user's own presence.
    PresenceOut,
    /// Another selection.
    Other,
}

/// The others to whom a rule applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Others {
    /// Everybody.
    All,
    /// The owner of this address, or everybody at this domain.
    Address(Jid),
    /// A roster group, or contacts with a certain subscription.
    Contacts,
}

/// Kinds of stanzas that a rule can name (§2.1).
const STANZAS: [&str; 4] = ["message", "iq", "presence-in", "presence-out"];

impl PrivacyRequest {
    /// Parses the `<query/>` of a request of type `get` or `set`.
    ///
    /// # Errors
    /// `bad-request`, or `jid-malformed` for a rule with an invalid address.
    pub fn parse(query: &Element, is_set: bool) -> Result<Self, StanzaError> {
        let mut children = query.elements().filter(|child| child.ns == ns::PRIVACY_LISTS);
        let child = match (children.next(), children.next(), is_set) {
            (None, None, false) => return Ok(Self::GetNames),
            (Some(child), None, _) => child,
            _ => return Err(bad_request("a request names one list")),
        };
        let name = child.get("name").map(str::to_owned);
        match (child.name.as_str(), name, is_set) {
            ("list", Some(name), false) => Ok(Self::Get(name)),
            ("list", Some(name), true) => Ok(Self::Set(name, rules(child)?)),
            ("active", name, true) => Ok(Self::SetActive(name)),
            ("default", name, true) => Ok(Self::SetDefault(name)),
            _ => Err(bad_request("unknown request for privacy lists")),
        }
    }
}

/// The rules of a list in their order.
fn rules(list: &Element) -> Result<Vec<Rule>, StanzaError> {
    let items = list.elements().filter(|item| item.is("item", ns::PRIVACY_LISTS));
    let mut rules = items.map(Rule::parse).collect::<Result<Vec<_>, _>>()?;
    let orders: HashSet<u32> = rules.iter().map(|rule| rule.order).collect();
    if orders.len() < rules.len() {
        return Err(bad_request("two items have the same order"));
    }
    rules.sort_by_key(|rule| rule.order);
    Ok(rules)
}

impl Rule {
    fn parse(item: &Element) -> Result<Self, StanzaError> {
        let order = item.get("order").and_then(|order| order.parse().ok());
        let is_block = match item.get("action") {
            Some("deny") => true,
            Some("allow") => false,
            _ => return Err(bad_request("an item has no valid action")),
        };
        let others = match (item.get("type"), item.get("value")) {
            (None, _) => Others::All,
            (Some("jid"), Some(address)) => Others::Address(address.parse().map_err(|_| malformed())?),
            (Some("group" | "subscription"), Some(_)) => Others::Contacts,
            _ => return Err(bad_request("an item has no valid type or value")),
        };
        let stanzas = match STANZAS.map(|name| item.find(name, ns::PRIVACY_LISTS).is_some()) {
            [false, false, false, false] | [true, true, true, true] => Stanzas::All,
            [false, false, false, true] => Stanzas::PresenceOut,
            _ => Stanzas::Other,
        };
        Ok(Self {
            order: order.ok_or_else(|| bad_request("an item has no valid order"))?,
            is_block,
            others,
            stanzas,
        })
    }
}

fn bad_request(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::BadRequest, text)
}

fn malformed() -> StanzaError {
    StanzaError::with_text(Condition::JidMalformed, "an item has no valid jid")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(inside: &str, is_set: bool) -> Result<PrivacyRequest, Condition> {
        let xml = format!("<query xmlns='jabber:iq:privacy'>{inside}</query>");
        let query = tree::parse(xml.as_bytes(), ns::CLIENT).unwrap();
        PrivacyRequest::parse(&query, is_set).map_err(|error| error.condition)
    }

    #[test]
    fn requests_of_both_types_are_parsed() {
        let name = || "a".to_owned();
        for (inside, is_set, expected) in [
            ("", false, PrivacyRequest::GetNames),
            ("<list name='a'/>", false, PrivacyRequest::Get(name())),
            ("<list name='a'/>", true, PrivacyRequest::Set(name(), Vec::new())),
            ("<active name='a'/>", true, PrivacyRequest::SetActive(Some(name()))),
            ("<active/>", true, PrivacyRequest::SetActive(None)),
            ("<default/>", true, PrivacyRequest::SetDefault(None)),
        ] {
            assert_eq!(parse(inside, is_set), Ok(expected), "{inside}");
        }
    }

    #[test]
    fn invalid_requests_are_refused() {
        let item = |attributes: &str| format!("<list name='a'><item {attributes}/></list>");
        for (inside, is_set, expected) in [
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
            assert_eq!(parse(&inside, is_set), Err(expected), "{inside}");
        }
    }

    #[test]
    fn rules_are_sorted_by_their_order() {
        let inside = "<list name='a'><item action='allow' order='9'/>\
                      <item type='jid' value='Tybalt@Example.com' action='deny' order='3'><message/></item>\
                      <item type='group' value='Enemies' action='deny' order='5'>\
                      <message/><iq/><presence-in/><presence-out/></item></list>";
        let rule = |order, is_block, others, stanzas| Rule {
            order,
            is_block,
            others,
            stanzas,
        };
        let tybalt = Others::Address("tybalt@example.com".parse().unwrap());
        let rules = vec![
            rule(3, true, tybalt, Stanzas::Other),
            rule(5, true, Others::Contacts, Stanzas::All),
            rule(9, false, Others::All, Stanzas::All),
        ];
        assert_eq!(parse(inside, true), Ok(PrivacyRequest::Set("a".to_owned(), rules)));
    }
}
