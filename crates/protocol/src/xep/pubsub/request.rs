//! Parsing of PubSub IQ requests (XEP-0060 §5 to §8).

use std::collections::HashSet;

use super::{Affiliation, NodeKind, Problem, SubscriptionState, form_types, unsupported};
use crate::{
    Condition, Element, Jid, StanzaError, ns,
    xep::{
        data_forms::{Form, FormKind},
        rsm::PageRequest,
    },
};

/// A parsed PubSub request. Section numbers refer to XEP-0060.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "fields are defined in the XEP")]
pub enum NodeRequest {
    /// Retrieves items (§6.5). If `ids` is empty, selects all items, the last `max_items`, or a page.
    Items {
        node: String,
        ids: Vec<String>,
        max_items: Option<u32>,
        page: Option<PageRequest>,
    },
    /// Lists the sender's subscriptions (§5.6).
    OwnSubscriptions { node: Option<String> },
    /// Lists the sender's affiliations (§5.7).
    OwnAffiliations { node: Option<String> },
    /// Retrieves a subscription's options (§6.3.2).
    GetOptions { node: String, jid: Jid },
    /// Updates a subscription's options (§6.3.7).
    SetOptions { node: String, jid: Jid, form: Form },
    /// Retrieves the default subscription options (§6.4).
    DefaultOptions,
    /// Subscribes `jid` to `node` (§6.1).
    Subscribe {
        node: String,
        jid: Jid,
        options: Option<Form>,
    },
    /// Unsubscribes `jid` from `node` (§6.2).
    Unsubscribe { node: String, jid: Jid },
    /// Publishes items (§7.1). `options` holds preconditions on the configuration.
    Publish {
        node: String,
        items: Vec<NewItem>,
        options: Option<Form>,
    },
    /// Retracts items (§7.2).
    Retract {
        node: String,
        ids: Vec<String>,
        notifies: bool,
    },
    /// Creates a PubSub node (§8.1). If `node` is `None`, the server generates a name.
    Create { node: Option<String>, config: Option<Form> },
    /// Retrieves the configuration (§8.2.1).
    GetConfig { node: String },
    /// Updates the configuration (§8.2.4). `form` is `None` if the owner canceled.
    SetConfig { node: String, form: Option<Form> },
    /// Retrieves the default configuration (§8.3).
    DefaultConfig { kind: NodeKind },
    /// Deletes a PubSub node (§8.4). `redirect_uri` is the URI of its replacement.
    Delete { node: String, redirect_uri: Option<String> },
    /// Removes all items (§8.5).
    Purge { node: String },
    /// Lists the subscriptions to `node` (§8.8.1).
    GetSubscriptions { node: String },
    /// Modifies subscriptions (§8.8.2).
    SetSubscriptions {
        node: String,
        changes: Vec<(Jid, SubscriptionState)>,
    },
    /// Lists the affiliations with `node` (§8.9.1).
    GetAffiliations { node: String },
    /// Modifies affiliations (§8.9.2).
    SetAffiliations {
        node: String,
        changes: Vec<(Jid, Affiliation)>,
    },
}

/// An item in a publish request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewItem {
    /// The item ID, or `None` to let the server generate one.
    pub id: Option<String>,
    /// The item's child element, if any.
    pub payload: Option<Element>,
}

impl NodeRequest {
    /// Parses a `<pubsub/>` IQ payload in either the `pubsub` or the `pubsub#owner` namespace.
    ///
    /// # Errors
    /// Returns the error that the XEP specifies for the missing or invalid part.
    pub fn parse(payload: &Element, is_set: bool) -> Result<Self, StanzaError> {
        let action = payload.elements().find(|action| action.ns == payload.ns);
        let action = action.ok_or(Condition::BadRequest)?;
        match (payload.ns == ns::PUBSUB_OWNER, is_set) {
            (false, false) => parse_get(payload, action),
            (false, true) => parse_set(payload, action),
            (true, false) => parse_owner_get(action),
            (true, true) => parse_owner_set(payload, action),
        }
    }

    /// Returns the PubSub node that the request targets, or `None` if the request is service-wide or leaves the name to
    /// the server.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::OwnSubscriptions { node } | Self::OwnAffiliations { node } | Self::Create { node, .. } => {
                node.as_deref()
            }
            Self::DefaultOptions | Self::DefaultConfig { .. } => None,
            Self::Items { node, .. }
            | Self::GetOptions { node, .. }
            | Self::SetOptions { node, .. }
            | Self::Subscribe { node, .. }
            | Self::Unsubscribe { node, .. }
            | Self::Publish { node, .. }
            | Self::Retract { node, .. }
            | Self::GetConfig { node }
            | Self::SetConfig { node, .. }
            | Self::Delete { node, .. }
            | Self::Purge { node }
            | Self::GetSubscriptions { node }
            | Self::SetSubscriptions { node, .. }
            | Self::GetAffiliations { node }
            | Self::SetAffiliations { node, .. } => Some(node),
        }
    }
}

fn parse_get(payload: &Element, action: &Element) -> Result<NodeRequest, StanzaError> {
    let optional_node = || action.get("node").map(str::to_owned);
    Ok(match action.name.as_str() {
        "items" => NodeRequest::Items {
            node: parse_node(action)?,
            ids: parse_item_ids(action, false)?,
            max_items: match action.get("max_items") {
                Some(number) => Some(number.parse().map_err(|_| Condition::BadRequest)?),
                None => None,
            },
            page: PageRequest::find_in(payload)?,
        },
        "subscriptions" => NodeRequest::OwnSubscriptions { node: optional_node() },
        "affiliations" => NodeRequest::OwnAffiliations { node: optional_node() },
        "options" => NodeRequest::GetOptions {
            node: parse_node(action)?,
            jid: parse_jid(action, Problem::JidRequired)?,
        },
        "default" => NodeRequest::DefaultOptions,
        _ => return Err(Condition::BadRequest.into()),
    })
}

fn parse_set(payload: &Element, action: &Element) -> Result<NodeRequest, StanzaError> {
    let submitted_form = |name, form_type| match parse_form(payload, name, form_type)? {
        Some(form) if form.kind == FormKind::Cancel => Err(bad_form(name)),
        form => Ok(form),
    };
    Ok(match action.name.as_str() {
        "create" => NodeRequest::Create {
            node: action.get("node").filter(|node| !node.is_empty()).map(str::to_owned),
            config: submitted_form("configure", form_types::NODE_CONFIG)?,
        },
        "subscribe" => NodeRequest::Subscribe {
            node: parse_node(action)?,
            jid: parse_jid(action, Problem::InvalidJid)?,
            options: submitted_form("options", form_types::SUBSCRIBE_OPTIONS)?,
        },
        "unsubscribe" => NodeRequest::Unsubscribe {
            node: parse_node(action)?,
            jid: parse_jid(action, Problem::JidRequired)?,
        },
        "options" => NodeRequest::SetOptions {
            node: parse_node(action)?,
            jid: parse_jid(action, Problem::JidRequired)?,
            form: submitted_form("options", form_types::SUBSCRIBE_OPTIONS)?.ok_or(Problem::InvalidOptions)?,
        },
        "publish" => NodeRequest::Publish {
            node: parse_node(action)?,
            items: parse_new_items(action)?,
            options: submitted_form("publish-options", form_types::PUBLISH_OPTIONS)?,
        },
        "retract" => NodeRequest::Retract {
            node: parse_node(action)?,
            ids: parse_item_ids(action, true)?,
            notifies: matches!(action.get("notify"), Some("1" | "true")),
        },
        _ => return Err(Condition::BadRequest.into()),
    })
}

fn parse_owner_get(action: &Element) -> Result<NodeRequest, StanzaError> {
    Ok(match action.name.as_str() {
        "configure" => NodeRequest::GetConfig {
            node: parse_node(action)?,
        },
        "default" => NodeRequest::DefaultConfig {
            kind: match action.get("type") {
                Some(kind) => NodeKind::parse(kind).ok_or(Condition::BadRequest)?,
                None => NodeKind::Leaf,
            },
        },
        "subscriptions" => NodeRequest::GetSubscriptions {
            node: parse_node(action)?,
        },
        "affiliations" => NodeRequest::GetAffiliations {
            node: parse_node(action)?,
        },
        _ => return Err(Condition::BadRequest.into()),
    })
}

fn parse_owner_set(payload: &Element, action: &Element) -> Result<NodeRequest, StanzaError> {
    Ok(match action.name.as_str() {
        "configure" => NodeRequest::SetConfig {
            node: parse_node(action)?,
            form: parse_form(payload, "configure", form_types::NODE_CONFIG)?
                .filter(|form| form.kind != FormKind::Cancel),
        },
        "delete" => NodeRequest::Delete {
            node: parse_node(action)?,
            redirect_uri: action
                .find("redirect", ns::PUBSUB_OWNER)
                .and_then(|redirect| redirect.get("uri"))
                .map(str::to_owned),
        },
        "purge" => NodeRequest::Purge {
            node: parse_node(action)?,
        },
        "subscriptions" => NodeRequest::SetSubscriptions {
            node: parse_node(action)?,
            changes: parse_changes(action, "subscription", SubscriptionState::parse)?,
        },
        "affiliations" => NodeRequest::SetAffiliations {
            node: parse_node(action)?,
            changes: parse_changes(action, "affiliation", Affiliation::parse)?,
        },
        _ => return Err(Condition::BadRequest.into()),
    })
}

fn parse_node(action: &Element) -> Result<String, Problem> {
    let node = action.get("node").filter(|node| !node.is_empty());
    node.map(str::to_owned).ok_or(Problem::NodeRequired)
}

fn parse_jid(element: &Element, missing_error: Problem) -> Result<Jid, Problem> {
    let jid = element.get("jid").ok_or(missing_error)?;
    jid.parse().map_err(|_| Problem::InvalidJid)
}

/// Parses the form inside the payload's `name` child and checks it against `form_type`. Returns `None` if that child is
/// missing or empty.
///
/// A malformed or misplaced form is an error rather than being ignored, because it may have been meant to restrict
/// access (§7.1.5).
fn parse_form(payload: &Element, name: &str, form_type: &str) -> Result<Option<Form>, StanzaError> {
    let is_form = |element: &Element| matches!(element.name.as_str(), "x" | "field");
    let has_form = |element: &Element| is_form(element) || element.elements().any(is_form);
    let mut contents = Vec::new();
    for child in payload.elements() {
        // Early versions of the XEP had the access model in this attribute.
        let mut is_misplaced = child.get("access").is_some();
        if child.is(name, &payload.ns) {
            contents.extend(child.elements());
        } else {
            let mut grandchildren = child.elements().filter(|inner| inner.name != "item");
            is_misplaced |= is_form(child) || grandchildren.any(has_form);
        }
        if is_misplaced {
            return Err(bad_form(name));
        }
    }

    let form = match contents[..] {
        [] => return Ok(None),
        [form] => Form::parse(form).ok_or_else(|| bad_form(name))?,
        _ => return Err(bad_form(name)),
    };
    match form.form_type() {
        // Only reject a mismatch: XEP-0004 makes `FORM_TYPE` optional, and some clients omit it.
        Some(found) if found != form_type => Err(Problem::InvalidOptions.into()),
        _ => Ok(Some(form)),
    }
}

fn bad_form(name: &str) -> StanzaError {
    let mut error = StanzaError::from(Problem::InvalidOptions);
    error.text = Some(format!("options must be a single form of type submit inside <{name}/>").into());
    error
}

fn items(action: &Element) -> impl Iterator<Item = &Element> {
    action.elements().filter(move |item| item.is("item", &action.ns))
}

/// Collects the IDs of the `<item/>` children. Fails if one has no ID, or if there are none and `is_required` is set.
fn parse_item_ids(action: &Element, is_required: bool) -> Result<Vec<String>, Problem> {
    let ids = items(action).map(|item| item.get("id").filter(|id| !id.is_empty()).map(str::to_owned));
    let ids: Option<Vec<String>> = ids.collect();
    ids.filter(|ids| !is_required || !ids.is_empty())
        .ok_or(Problem::ItemRequired)
}

fn parse_new_items(action: &Element) -> Result<Vec<NewItem>, Problem> {
    let new_item = |item: &Element| {
        let mut payloads = item.elements();
        let payload = payloads.next().cloned();
        match payloads.next() {
            Some(_) => Err(Problem::InvalidPayload),
            None => Ok(NewItem {
                id: item.get("id").filter(|id| !id.is_empty()).map(str::to_owned),
                payload,
            }),
        }
    };
    items(action).map(new_item).collect()
}

/// Parses subscription or affiliation changes, skipping entries that specify no new value (§8.8.2, §8.9.2).
fn parse_changes<T>(
    action: &Element,
    name: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<(Jid, T)>, StanzaError> {
    let mut changes = Vec::new();
    let mut seen = HashSet::new();
    for entry in action.elements().filter(|entry| entry.is(name, &action.ns)) {
        let jid = parse_jid(entry, Problem::JidRequired)?;
        let Some(value) = entry.get(name) else { continue };
        let value = parse(value).ok_or_else(|| unsupported(&format!("{value}-{name}")))?;
        if !seen.insert(jid.clone()) {
            return Err(Condition::BadRequest.into());
        }
        changes.push((jid, value));
    }
    Ok(changes)
}

#[cfg(test)]
mod tests;
