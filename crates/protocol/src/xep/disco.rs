//! XEP-0030: Service Discovery, and the verification string from XEP-0115: Entity Capabilities.

use base64::{Engine, engine::general_purpose::STANDARD};
use sha1::{Digest, Sha1};

use super::data_forms::Form;
use crate::{Element, Jid, ns};

/// A `disco#info` payload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Info {
    /// The disco node being queried, if any.
    pub node: Option<String>,
    /// The entity's identities, such as a server or a chat room.
    pub identities: Vec<Identity>,
    /// Supported features, as namespaces.
    pub features: Vec<String>,
    /// Extended information (XEP-0128).
    pub forms: Vec<Form>,
}

/// An `<identity/>`, which describes what kind of entity a JID represents.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// Category, such as `server` or `conference`.
    pub category: String,
    /// Type, such as `im` or `text`.
    pub kind: String,
    /// Language of the name.
    pub lang: Option<String>,
    /// Human-readable name.
    pub name: Option<String>,
}

/// A `disco#items` payload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Items {
    /// The disco node being queried, if any.
    pub node: Option<String>,
    /// The items associated with the entity or disco node.
    pub items: Vec<Item>,
}

/// An entry in a `disco#items` result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// The JID at which the item can be queried.
    pub jid: Jid,
    /// The disco node under `jid`, if any.
    pub node: Option<String>,
    /// Human-readable name.
    pub name: Option<String>,
}

/// An entity capabilities `<c/>` element (XEP-0115).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caps {
    /// Name of the hash function; absent in the legacy format, which cannot be verified.
    pub hash: Option<String>,
    /// URI that identifies the software.
    pub node: String,
    /// Verification string: the hash of the capabilities.
    pub ver: String,
}

impl Info {
    /// Builds the `<query/>` element.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let identities = self.identities.iter().map(|identity| {
            Element::new("identity", ns::DISCO_INFO)
                .attr("category", &identity.category)
                .attr("type", &identity.kind)
                .maybe_attr("xml:lang", identity.lang.as_ref())
                .maybe_attr("name", identity.name.as_ref())
        });
        let features = self.features.iter();
        Element::new("query", ns::DISCO_INFO)
            .maybe_attr("node", self.node.as_ref())
            .children_from(identities)
            .children_from(features.map(|var| Element::new("feature", ns::DISCO_INFO).attr("var", var)))
            .children_from(self.forms.iter().map(Form::to_element))
    }

    /// Parses a `disco#info` query. Returns `None` for any other element.
    #[must_use]
    pub fn parse(element: &Element) -> Option<Self> {
        if !element.is("query", ns::DISCO_INFO) {
            return None;
        }
        let named = |name: &'static str| element.elements().filter(move |child| child.is(name, ns::DISCO_INFO));
        Some(Self {
            node: owned_attr(element, "node"),
            identities: named("identity").filter_map(Identity::parse).collect(),
            features: named("feature")
                .filter_map(|feature| owned_attr(feature, "var"))
                .collect(),
            forms: element.elements().filter_map(Form::parse).collect(),
        })
    }

    /// Computes the SHA-1 verification string (XEP-0115 §5.1).
    ///
    /// Returns `None` if the payload is ill-formed (§5.4), meaning that it has a duplicate identity, feature or form,
    /// or a form with more than one `FORM_TYPE`.
    #[must_use]
    pub fn verification_string(&self) -> Option<String> {
        Some(STANDARD.encode(Sha1::digest(self.hash_input()?)))
    }

    fn hash_input(&self) -> Option<String> {
        let mut text = String::new();
        for identity in sorted_unique(self.identities.iter().map(Identity::hash_input))? {
            append(&mut text, &identity);
        }
        for feature in sorted_unique(self.features.iter().cloned())? {
            append(&mut text, &feature);
        }

        let mut forms = Vec::new();
        for form in self.forms.iter().filter(|form| form.form_type().is_some()) {
            forms.push((form.form_type()?, form_hash_input(form)?));
        }
        forms.sort_unstable();
        if forms.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return None;
        }
        forms.iter().for_each(|(_, form)| text.push_str(form));
        Some(text)
    }
}

/// Sorts strings by octet value (RFC 4790 §9.3). Returns `None` if there are duplicates.
fn sorted_unique(strings: impl Iterator<Item = String>) -> Option<Vec<String>> {
    let mut strings: Vec<_> = strings.collect();
    strings.sort_unstable();
    strings.windows(2).all(|pair| pair[0] != pair[1]).then_some(strings)
}

fn append(text: &mut String, part: &str) {
    text.push_str(part);
    text.push('<');
}

fn form_hash_input(form: &Form) -> Option<String> {
    let types = form
        .fields
        .iter()
        .filter(|field| field.var.as_deref() == Some("FORM_TYPE"));
    if types.map(|field| field.values.len()).sum::<usize>() != 1 {
        return None;
    }

    let mut text = String::new();
    append(&mut text, form.form_type()?);
    let mut fields: Vec<_> = form
        .fields
        .iter()
        .filter_map(|field| field.var.as_ref().map(|var| (var, field.values.clone())))
        .filter(|(var, _)| *var != "FORM_TYPE")
        .collect();
    fields.sort_unstable();
    for (var, mut values) in fields {
        append(&mut text, var);
        values.sort_unstable();
        values.iter().for_each(|value| append(&mut text, value));
    }
    Some(text)
}

impl Identity {
    /// Creates a named identity with no language tag.
    #[must_use]
    pub fn new(category: &str, kind: &str, name: &str) -> Self {
        Self {
            category: category.to_owned(),
            kind: kind.to_owned(),
            lang: None,
            name: Some(name.to_owned()),
        }
    }

    fn parse(element: &Element) -> Option<Self> {
        Some(Self {
            category: owned_attr(element, "category")?,
            kind: owned_attr(element, "type")?,
            lang: owned_attr(element, "xml:lang"),
            name: owned_attr(element, "name"),
        })
    }

    fn hash_input(&self) -> String {
        let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
        let lang = or_empty(&self.lang);
        let name = or_empty(&self.name);
        format!("{}/{}/{lang}/{name}", self.category, self.kind)
    }
}

impl Items {
    /// Builds the `<query/>` element.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let items = self.items.iter().map(|item| {
            Element::new("item", ns::DISCO_ITEMS)
                .attr("jid", &item.jid)
                .maybe_attr("node", item.node.as_ref())
                .maybe_attr("name", item.name.as_ref())
        });
        Element::new("query", ns::DISCO_ITEMS)
            .maybe_attr("node", self.node.as_ref())
            .children_from(items)
    }

    /// Parses a `disco#items` query, skipping items without a valid JID. Returns `None` for any other element.
    #[must_use]
    pub fn parse(element: &Element) -> Option<Self> {
        if !element.is("query", ns::DISCO_ITEMS) {
            return None;
        }
        let items = element.elements().filter(|item| item.is("item", ns::DISCO_ITEMS));
        Some(Self {
            node: owned_attr(element, "node"),
            items: items.filter_map(Item::parse).collect(),
        })
    }
}

impl Item {
    fn parse(element: &Element) -> Option<Self> {
        Some(Self {
            jid: element.get("jid")?.parse().ok()?,
            node: owned_attr(element, "node"),
            name: owned_attr(element, "name"),
        })
    }
}

impl Caps {
    /// Builds the `<c/>` element.
    #[must_use]
    pub fn to_element(&self) -> Element {
        Element::new("c", ns::CAPS)
            .maybe_attr("hash", self.hash.as_ref())
            .attr("node", &self.node)
            .attr("ver", &self.ver)
    }

    /// Parses a `<c/>` element. Returns `None` for any other element, or if `node` or `ver` is missing.
    #[must_use]
    pub fn parse(element: &Element) -> Option<Self> {
        if !element.is("c", ns::CAPS) {
            return None;
        }
        Some(Self {
            hash: owned_attr(element, "hash"),
            node: owned_attr(element, "node")?,
            ver: owned_attr(element, "ver")?,
        })
    }
}

fn owned_attr(element: &Element, name: &str) -> Option<String> {
    element.get(name).map(str::to_owned)
}

#[cfg(test)]
mod tests;
