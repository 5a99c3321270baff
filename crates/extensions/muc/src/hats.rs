//! Hats (XEP-0317): titles such as "Teacher" that a room assigns to users.

use std::collections::BTreeSet;

use protocol::{Element, Jid, ns};
use storage::{RoomHat, RoomListUsage};

/// Maximum number of hats per user. They are included in every presence broadcast.
const MAX_HATS_PER_USER: usize = 10;
/// Maximum total size of a room's hats.
const MAX_BYTES: usize = 64 * 1024;

/// A hat assigned to a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hat {
    /// The wearer's real bare JID.
    pub(crate) user: Jid,
    /// Identifies the hat. Contains no whitespace.
    pub(crate) uri: String,
    /// Human-readable name.
    pub(crate) title: String,
}

/// All hats assigned in a room. Each user's hats are kept in assignment order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Hats(Vec<Hat>);

impl Hats {
    /// Assigns a hat, or updates its title for this user. Returns `false` if that exceeds a limit, in which case the
    /// caller must discard the modified state.
    pub(crate) fn assign(&mut self, hat: Hat) -> bool {
        self.remove(&hat.user, &hat.uri);
        self.0.push(hat);
        let wearer = self.0.last().map(|hat| &hat.user);
        let user_hats = self.0.iter().filter(|hat| Some(&hat.user) == wearer);
        user_hats.count() <= MAX_HATS_PER_USER && self.0.iter().map(Hat::size).sum::<usize>() <= MAX_BYTES
    }

    /// Removes a hat from `user`. Returns `false` if the user does not have it.
    pub(crate) fn remove(&mut self, user: &Jid, uri: &str) -> bool {
        let before = self.0.len();
        self.0.retain(|hat| hat.user != *user || hat.uri != uri);
        self.0.len() < before
    }

    /// Removes all hats that belong to a deleted account or domain.
    pub(crate) fn purge(&mut self, jid: &Jid) {
        self.0.retain(|hat| match jid.local() {
            Some(_) => hat.user.as_str() != jid.bare_str(),
            None => hat.user.domain() != jid.domain(),
        });
    }

    /// Returns the title of a hat that is already assigned to some user.
    pub(crate) fn title(&self, uri: &str) -> Option<&str> {
        let hat = self.0.iter().rev().find(|hat| hat.uri == uri);
        hat.map(|hat| hat.title.as_str())
    }

    /// Returns the number and total size of the hats.
    pub(crate) fn usage(&self) -> RoomListUsage {
        RoomListUsage {
            entries: self.0.len() as u64,
            bytes: self.0.iter().map(|hat| hat.size() as u64).sum(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Builds the `<hats/>` element for a user's presence, or returns `None` if the user has no hats.
    pub(crate) fn element_for(&self, user: &Jid) -> Option<Element> {
        let hats = self.list(user).map(|hat| {
            Element::new("hat", ns::HATS)
                .attr("uri", &hat.uri)
                .attr("title", &hat.title)
        });
        let hats = Element::new("hats", ns::HATS).children_from(hats);
        (!hats.nodes.is_empty()).then_some(hats)
    }

    fn list<'a>(&'a self, user: &'a Jid) -> impl Iterator<Item = &'a Hat> {
        self.0.iter().filter(move |hat| hat.user == *user)
    }

    /// Builds the list from database rows, skipping invalid ones.
    pub(crate) fn from_rows(rows: Vec<RoomHat>) -> Self {
        let hat = |RoomHat { jid, uri, title }| {
            let user = jid.parse().ok()?;
            Some(Hat { user, uri, title })
        };
        Self(rows.into_iter().filter_map(hat).collect())
    }

    /// Returns the database changes relative to `before`: the users whose hats changed, and all their current hats.
    pub(crate) fn changes_since(&self, before: &Self) -> (Vec<String>, Vec<RoomHat>) {
        let users: BTreeSet<&Jid> = self.0.iter().chain(&before.0).map(|hat| &hat.user).collect();
        let changed = users.into_iter().filter(|user| !self.list(user).eq(before.list(user)));
        let changed: Vec<&Jid> = changed.collect();
        let rows = changed.iter().flat_map(|user| self.list(user)).map(Hat::to_row);
        let rows = rows.collect();
        (changed.into_iter().map(|user| user.as_str().to_owned()).collect(), rows)
    }
}

impl Hat {
    /// Returns the approximate size in bytes.
    fn size(&self) -> usize {
        self.user.as_str().len() + self.uri.len() + self.title.len()
    }

    fn to_row(&self) -> RoomHat {
        RoomHat {
            jid: self.user.as_str().to_owned(),
            uri: self.uri.clone(),
            title: self.title.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn hat(user: &str, uri: &str) -> Hat {
        Hat {
            user: user.parse().unwrap(),
            uri: uri.to_owned(),
            title: "Teacher’s  Assistant".to_owned(),
        }
    }

    #[test]
    fn hats_are_tracked_per_user() {
        let mut hats = Hats::default();
        assert!(
            hats.assign(hat("a@x", "urn:1")) && hats.assign(hat("a@x", "urn:2")) && hats.assign(hat("b@y", "urn:1"))
        );
        assert!(hats.remove(&"a@x".parse().unwrap(), "urn:1"));
        assert!(!hats.remove(&"a@x".parse().unwrap(), "urn:1"));
        assert_eq!(hats.title("urn:1"), Some("Teacher’s  Assistant"), "another user has it");
        hats.purge(&"y".parse().unwrap());
        assert_eq!(hats.title("urn:1"), None);
        hats.purge(&"a@x".parse().unwrap());
        assert!(hats.is_empty());
    }

    #[test]
    fn changes_include_only_affected_users() {
        let mut before = Hats::default();
        assert!(
            before.assign(hat("a@x", "urn:2"))
                && before.assign(hat("a@x", "urn:1"))
                && before.assign(hat("b@y", "urn:1"))
        );
        let (users, rows) = before.changes_since(&Hats::default());
        assert_eq!(users, ["a@x", "b@y"]);
        assert_eq!(Hats::from_rows(rows), before);

        let mut after = before.clone();
        assert!(after.remove(&"b@y".parse().unwrap(), "urn:1") && after.assign(hat("c@z", "urn:1")));
        let (users, rows) = after.changes_since(&before);
        assert_eq!(users, ["b@y", "c@z"]);
        assert_eq!(rows, [hat("c@z", "urn:1").to_row()]);
    }

    #[test]
    fn hats_per_user_are_limited() {
        let mut hats = Hats::default();
        for number in 0..MAX_HATS_PER_USER {
            assert!(hats.assign(hat("a@x", &number.to_string())));
        }
        assert!(!hats.assign(hat("a@x", "another")));
    }
}
