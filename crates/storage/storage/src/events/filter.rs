//! Per-subscriber event filters.

use std::collections::HashSet;

use crate::events::EventType;

/// A set of event types, stored as a bitmask.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventTypes(pub u64);

/// The event attributes that a filter matches against. Unused array elements are empty strings.
#[derive(Debug, Clone, Copy)]
pub struct EventAttributes<'a> {
    /// Type of the event.
    pub kind: EventType,
    /// The hosts whose administrators may see the event.
    pub hosts: [&'a str; 2],
    /// Bare JIDs that the event concerns.
    pub addresses: [&'a str; 2],
}

/// Selects the events that one subscriber receives.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// The subscribed event types.
    pub types: EventTypes,
    /// Restricts events to one host. `None` matches all hosts as well as server-wide events.
    pub host: Option<String>,
    /// If not empty, an event must concern one of these bare JIDs or domains.
    pub addresses: HashSet<String>,
    /// Whether the subscriber receives message content.
    pub include_content: bool,
}

impl EventTypes {
    /// Returns the types that match `pattern`: a single type (`room.created`), a category (`room.*`) or `*`, which
    /// matches every type that carries no secrets.
    #[must_use]
    pub fn matching(pattern: &str) -> Self {
        let types = EventType::ALL.iter().filter(|kind| match pattern.strip_suffix('*') {
            // A subscriber must ask for device tokens by name, or an upgrade would start sending them to every audit log.
            Some("") => **kind != EventType::PushRequested,
            Some(prefix) => prefix.ends_with('.') && kind.name().starts_with(prefix),
            None => kind.name() == pattern,
        });
        Self(types.fold(0, |all, kind| all | 1 << *kind as u32))
    }

    /// Removes the types that reveal who is messaging whom.
    #[must_use]
    pub fn without_messages(self) -> Self {
        let patterns = ["message.*", "room.message", "push.*"];
        let messages: Self = patterns.into_iter().map(Self::matching).collect();
        Self(self.0 & !messages.0)
    }

    /// Returns whether `kind` is in the set.
    #[must_use]
    pub fn contains(self, kind: EventType) -> bool {
        self.0 & 1 << kind as u32 != 0
    }
}

impl FromIterator<Self> for EventTypes {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        Self(sets.into_iter().fold(0, |all, set| all | set.0))
    }
}

impl Filter {
    /// Returns whether the subscriber should receive the event.
    #[must_use]
    pub fn matches(&self, attributes: &EventAttributes<'_>) -> bool {
        let is_listed = |jid: &str| {
            let domain = jid.split_once('@').map_or(jid, |(_, domain)| domain);
            self.addresses.contains(jid) || self.addresses.contains(domain)
        };
        self.types.contains(attributes.kind)
            && self.host.as_deref().is_none_or(|host| attributes.hosts.contains(&host))
            && (self.addresses.is_empty() || attributes.addresses.into_iter().any(is_listed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_single_type_category_or_all() {
        for (pattern, count) in [
            ("message.sent", 1),
            ("message.*", 2),
            ("push.*", 1),
            ("*", EventType::ALL.len() - 1),
            ("message", 0),
            ("mess*", 0),
            ("", 0),
        ] {
            assert_eq!(
                EventTypes::matching(pattern).0.count_ones() as usize,
                count,
                "{pattern}"
            );
        }
    }

    #[test]
    fn filter_must_match_type_host_and_jid() {
        let attributes = EventAttributes {
            kind: EventType::MessageSent,
            hosts: ["a.example", ""],
            addresses: ["ann@a.example", "bob@b.example"],
        };
        for (pattern, host, address, is_match) in [
            ("message.*", None, None, true),
            ("room.*", None, None, false),
            ("*", Some("a.example"), None, true),
            ("*", Some("b.example"), None, false),
            ("*", None, Some("bob@b.example"), true),
            ("*", None, Some("b.example"), true),
            ("*", None, Some("eve@b.example"), false),
        ] {
            let filter = Filter {
                types: EventTypes::matching(pattern),
                host: host.map(str::to_owned),
                addresses: address.map(str::to_owned).into_iter().collect(),
                include_content: false,
            };
            assert_eq!(filter.matches(&attributes), is_match, "{filter:?}");
        }
    }
}
