//! Hats (XEP-0317): titles such as "Teacher" that a room defines and assigns to users.
//!
//! Definitions are stored with the room's settings, and assignments in a table of their own.
//!
//! **Invariant:** every assigned hat is defined. Hearth 0.1.0 stored only assignments, so loading them defines their
//! hats.

use std::collections::BTreeSet;

use protocol::{
    Element, Jid, ns,
    sasl::scram::Hash,
    xep::data_forms::{Field, FieldKind},
};
use storage::{RoomHat, RoomListUsage};

pub(crate) const URI_FIELD: &str = "hats#uri";
pub(crate) const TITLE_FIELD: &str = "hats#title";
pub(crate) const HUE_FIELD: &str = "hats#hue";

/// Maximum number of hats per user. They are included in every presence broadcast.
const MAX_HATS_PER_USER: usize = 10;
/// Maximum total size of a room's assignments.
const MAX_BYTES: usize = 64 * 1024;
/// Maximum number of hats that a room defines.
const MAX_DEFINITIONS: usize = 100;
/// Maximum total size of a room's definitions, which are read whenever its settings are.
const MAX_DEFINITION_BYTES: usize = 16 * 1024;

/// A room's hats and their wearers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Hats {
    definitions: Vec<HatDefinition>,
    /// Each user's hats are kept in assignment order. Loaded only for rooms that have a running task.
    assignments: Vec<Hat>,
}

/// A hat that can be assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HatDefinition {
    /// Identifies the hat. Contains no whitespace.
    pub(crate) uri: String,
    /// Human-readable name.
    pub(crate) title: String,
    /// Color, as a decimal angle in degrees (XEP-0392).
    pub(crate) hue: Option<String>,
}

/// A hat assigned to a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hat {
    /// The wearer's real bare JID.
    pub(crate) user: Jid,
    pub(crate) uri: String,
    /// The definition's title, unless the hat was assigned with another one through version 0.2 of the protocol.
    pub(crate) title: String,
}

impl Hats {
    /// Creates a hat, or updates it for all its wearers. Returns `false` if that exceeds a limit, in which case the
    /// caller must discard the modified state.
    pub(crate) fn define(&mut self, definition: HatDefinition) -> bool {
        let old_count = self.definitions.len();
        let old_bytes = self.definition_bytes();
        for hat in self.assignments.iter_mut().filter(|hat| hat.uri == definition.uri) {
            hat.title.clone_from(&definition.title);
        }
        match self.definitions.iter_mut().find(|old| old.uri == definition.uri) {
            Some(old) => *old = definition,
            None => self.definitions.push(definition),
        }

        // A room that 0.1.0 left over the limits may still edit its hats.
        self.definitions.len() <= MAX_DEFINITIONS.max(old_count)
            && self.definition_bytes() <= MAX_DEFINITION_BYTES.max(old_bytes)
            && self.assignment_bytes() <= MAX_BYTES
    }

    /// Removes a hat from the room and from all its wearers. Returns `false` if it does not exist.
    pub(crate) fn destroy(&mut self, uri: &str) -> bool {
        let before = self.definitions.len();
        self.definitions.retain(|definition| definition.uri != uri);
        self.assignments.retain(|hat| hat.uri != uri);
        self.definitions.len() < before
    }

    /// Assigns a defined hat. Returns `false` if that exceeds a limit, in which case the caller must discard the
    /// modified state.
    pub(crate) fn assign(&mut self, hat: Hat) -> bool {
        self.remove(&hat.user, &hat.uri);
        let has_space = self.list(&hat.user).count() < MAX_HATS_PER_USER;
        self.assignments.push(hat);
        has_space && self.assignment_bytes() <= MAX_BYTES
    }

    /// Removes a hat from `user`. Returns `false` if the user does not have it.
    pub(crate) fn remove(&mut self, user: &Jid, uri: &str) -> bool {
        let before = self.assignments.len();
        self.assignments.retain(|hat| hat.user != *user || hat.uri != uri);
        self.assignments.len() < before
    }

    /// Removes all hats from a deleted account or domain.
    pub(crate) fn purge(&mut self, jid: &Jid) {
        self.assignments.retain(|hat| match jid.local() {
            Some(_) => hat.user.as_str() != jid.bare_str(),
            None => hat.user.domain() != jid.domain(),
        });
    }

    pub(crate) fn definitions(&self) -> &[HatDefinition] {
        &self.definitions
    }

    pub(crate) fn definition(&self, uri: &str) -> Option<&HatDefinition> {
        self.definitions.iter().find(|definition| definition.uri == uri)
    }

    pub(crate) fn assignments(&self) -> &[Hat] {
        &self.assignments
    }

    pub(crate) fn hue(&self, uri: &str) -> Option<&str> {
        self.definition(uri)?.hue.as_deref()
    }

    /// Returns a value that changes whenever the definitions do, or `None` if there are none (XEP-0317 §2).
    pub(crate) fn hash(&self) -> Option<String> {
        if self.definitions.is_empty() {
            return None;
        }
        let mut content = String::new();
        for HatDefinition { uri, title, hue } in &self.definitions {
            content.extend([
                uri.as_str(),
                "\0",
                title,
                "\0",
                hue.as_deref().unwrap_or_default(),
                "\0",
            ]);
        }
        Some(data_encoding::HEXLOWER.encode(&Hash::Sha1.digest(content.as_bytes())))
    }

    /// Returns the number and total size of the assignments.
    pub(crate) fn usage(&self) -> RoomListUsage {
        RoomListUsage {
            entries: self.assignments.len() as u64,
            bytes: self.assignment_bytes() as u64,
        }
    }

    fn assignment_bytes(&self) -> usize {
        self.assignments.iter().map(Hat::size).sum()
    }

    fn definition_bytes(&self) -> usize {
        let size = |definition: &HatDefinition| definition.uri.len() + definition.title.len();
        self.definitions.iter().map(size).sum()
    }

    /// Builds the `<hats/>` element for a user's presence, or returns `None` if the user has no hats.
    pub(crate) fn element_for(&self, user: &Jid) -> Option<Element> {
        let hats = self.list(user).map(|hat| {
            Element::new("hat", ns::HATS)
                .attr("uri", &hat.uri)
                .attr("title", &hat.title)
                .maybe_attr("hue", self.hue(&hat.uri))
        });
        let hats = Element::new("hats", ns::HATS).children_from(hats);
        (!hats.nodes.is_empty()).then_some(hats)
    }

    fn list<'a>(&'a self, user: &'a Jid) -> impl Iterator<Item = &'a Hat> {
        self.assignments.iter().filter(move |hat| hat.user == *user)
    }

    /// Parses the definitions that [`HatDefinition::to_item`] produced, skipping invalid ones.
    pub(crate) fn from_items(items: &[Vec<Field>]) -> Self {
        Self {
            definitions: items.iter().filter_map(|item| HatDefinition::from_item(item)).collect(),
            assignments: Vec::new(),
        }
    }

    /// Adds the assignments from database rows, skipping invalid ones.
    pub(crate) fn load_assignments(&mut self, rows: Vec<RoomHat>) {
        for RoomHat { jid, uri, title } in rows {
            let Ok(user) = jid.parse() else { continue };
            if self.definition(&uri).is_none() {
                self.definitions.push(HatDefinition {
                    uri: uri.clone(),
                    title: title.clone(),
                    hue: None,
                });
            }
            self.assignments.push(Hat { user, uri, title });
        }
    }

    /// Returns the database changes relative to `before`: the users whose hats changed, and all their current hats.
    pub(crate) fn changes_since(&self, before: &Self) -> (Vec<String>, Vec<RoomHat>) {
        let users: BTreeSet<&Jid> = self
            .assignments
            .iter()
            .chain(&before.assignments)
            .map(|hat| &hat.user)
            .collect();
        let changed = users.into_iter().filter(|user| !self.list(user).eq(before.list(user)));
        let changed: Vec<&Jid> = changed.collect();
        let rows = changed.iter().flat_map(|user| self.list(user)).map(Hat::to_row);
        let rows = rows.collect();
        (changed.into_iter().map(|user| user.as_str().to_owned()).collect(), rows)
    }
}

impl HatDefinition {
    /// Returns the hat as an item of a result form.
    pub(crate) fn to_item(&self) -> Vec<Field> {
        let field = |var, value: &str| Field::new(var, FieldKind::TextSingle).value(value);
        vec![
            field(TITLE_FIELD, &self.title),
            field(URI_FIELD, &self.uri),
            field(HUE_FIELD, self.hue.as_deref().unwrap_or_default()),
        ]
    }

    fn from_item(item: &[Field]) -> Option<Self> {
        let value = |var| {
            let field = item.iter().find(|field| field.var.as_deref() == Some(var))?;
            field.values.first().filter(|value| !value.is_empty()).cloned()
        };
        Some(Self {
            uri: value(URI_FIELD)?,
            title: value(TITLE_FIELD)?,
            hue: value(HUE_FIELD),
        })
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
        hats.purge(&"y".parse().unwrap());
        assert_eq!(hats.assignments(), [hat("a@x", "urn:2")]);
        hats.purge(&"a@x".parse().unwrap());
        assert!(hats.assignments().is_empty());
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
        let mut loaded = Hats::default();
        loaded.load_assignments(rows);
        assert_eq!(loaded.assignments(), before.assignments());

        let mut after = before.clone();
        assert!(after.remove(&"b@y".parse().unwrap(), "urn:1") && after.assign(hat("c@z", "urn:1")));
        let (users, rows) = after.changes_since(&before);
        assert_eq!(users, ["b@y", "c@z"]);
        assert_eq!(rows, [hat("c@z", "urn:1").to_row()]);
    }

    #[test]
    fn definitions_are_limited_in_number_and_size() {
        for (title_bytes, expected) in [(1, MAX_DEFINITIONS), (1020, MAX_DEFINITION_BYTES / 1024)] {
            let mut hats = Hats::default();
            let definitions = (1000..2000).map(|number| HatDefinition {
                uri: format!("{number}"),
                title: "x".repeat(title_bytes),
                hue: None,
            });
            let accepted = definitions.take_while(|definition| hats.define(definition.clone()));
            assert_eq!(accepted.count(), expected);
        }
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
