//! An account's named privacy lists, kept in its private XML storage under a namespace that clients cannot use.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{Condition, Element, Jid, StanzaError, ns, stream::tree};
use router::{Account, Context};

use super::named_element;
use crate::errors;

/// Name of the blocklist until a client chooses one. This is the name that Psi has always used.
pub(super) const INITIAL_NAME: &str = "blocked";

/// The JIDs that a list denies.
pub(super) type Denied = BTreeSet<Jid>;

/// Everything about an account's privacy lists except the entries of the blocklist.
#[derive(Default)]
pub(super) struct StoredLists {
    /// The name of the list in effect, whose entries are the blocklist. `None` until a client stores or selects it.
    pub(super) selected: Option<String>,
    /// The other lists, which have no effect until one is selected.
    pub(super) inactive: BTreeMap<String, Denied>,
}

impl StoredLists {
    pub(super) async fn load(cx: &Context, account: &Account) -> Result<Self, StanzaError> {
        let private = cx.storage().private_xml();
        let xml = private.get(account.id, "query", ns::PRIVACY_LISTS).await;
        let xml = xml.map_err(|error| cx.unavailable("reading privacy lists", &error))?;
        let query = xml.and_then(|xml| tree::parse(&xml, "").ok());
        Ok(query.as_ref().map_or_default(Self::parse))
    }

    fn parse(query: &Element) -> Self {
        let mut lists = Self::default();
        for child in query.elements() {
            let Some(name) = child.get("name") else { continue };
            if child.name == "default" {
                lists.selected = Some(name.to_owned());
            } else {
                let denied = child.elements().filter_map(|item| item.get("value")?.parse().ok());
                lists.inactive.insert(name.to_owned(), denied.collect());
            }
        }
        lists
    }

    /// Stores the lists. `max_bytes` is the quota that they share with the account's private XML.
    pub(super) async fn save(&self, cx: &Context, account: &Account, max_bytes: usize) -> Result<(), StanzaError> {
        let default = self.selected.iter().map(|name| named_element("default", name));
        let inactive = self.inactive.iter().map(|(name, denied)| list_element(name, denied));
        let query = Element::new("query", ns::PRIVACY_LISTS).children_from(default.chain(inactive));

        let xml = query.to_xml();
        let private = cx.storage().private_xml();
        let saved = private.set(account.id, "query", ns::PRIVACY_LISTS, xml.as_bytes(), max_bytes);
        saved
            .await
            .map_err(|error| errors::storage(cx, "storing privacy lists", &error, Condition::PolicyViolation))
    }

    /// Gives the blocklist its initial name back, and renames any inactive list that has that name.
    pub(super) fn deselect(&mut self) {
        self.selected = None;
        let Some(denied) = self.inactive.remove(INITIAL_NAME) else {
            return;
        };

        let mut name = format!("{INITIAL_NAME} (old)");
        let mut number = 1;
        while self.inactive.contains_key(&name) {
            number += 1;
            name = format!("{INITIAL_NAME} (old {number})");
        }
        self.inactive.insert(name, denied);
    }

    /// Returns the name under which clients see the blocklist.
    pub(super) fn blocklist_name(&self) -> &str {
        self.selected.as_deref().unwrap_or(INITIAL_NAME)
    }
}

/// Builds a `<list/>` that denies `jids`. If there are none, it allows everyone, since a list needs an item (§2.1).
pub(super) fn list_element(name: &str, jids: &Denied) -> Element {
    let item = |action: &str, order: usize| {
        Element::new("item", ns::PRIVACY_LISTS)
            .attr("action", action)
            .attr("order", order.to_string())
    };
    let list = named_element("list", name);
    if jids.is_empty() {
        return list.child(item("allow", 1));
    }
    let items = jids.iter().zip(1..);
    list.children_from(items.map(|(jid, order)| item("deny", order).attr("type", "jid").attr("value", jid.as_str())))
}
