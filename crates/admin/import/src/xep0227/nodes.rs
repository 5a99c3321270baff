//! Import and export of an account's PEP nodes (XEP-0163), with their configuration and items (XEP-0227 §4.10).

use std::{collections::BTreeMap, time::Duration};

use i18n::text;
use jiff::Timestamp;
use ops::export::{items_element, read_all_items};
use protocol::{
    Element, Jid, ns,
    xep::{
        data_forms::{Form, FormKind},
        pubsub::{
            AccessModel, Affiliation, Limit, NodeConfig, NodeKind, SubscriptionOptions, SubscriptionState,
            UnknownFields, known_nodes,
        },
    },
};
use storage::{
    AccountId, NewPubsubItem, NodeOwner, NodeOwnerId, PubsubAffiliation, PubsubItem, PubsubNode, PubsubSubscription,
    Storage, StorageError,
};

use super::{Omissions, pep, read::excerpt};

/// Number of PEP nodes fetched per query.
const NODES_PER_PAGE: u32 = 50;
/// Maximum number of items in an imported node, at least as high as the limit of any server we import from.
const MAX_ITEMS: u32 = 1_000_000;

/// A PEP node with its configuration, affiliations, subscriptions and items.
#[derive(Debug)]
pub struct NodeData {
    name: String,
    config: NodeConfig,
    affiliations: Vec<PubsubAffiliation>,
    subscriptions: Vec<PubsubSubscription>,
    /// Ordered oldest first. Ordinals and timestamps are ignored.
    items: Vec<PubsubItem>,
}

impl NodeData {
    /// Returns the bare JIDs that have an affiliation or a subscription.
    #[must_use]
    pub fn jids(&self) -> Vec<String> {
        let affiliated = self.affiliations.iter().map(|entry| entry.jid.as_str());
        let subscribed = self.subscriptions.iter().map(|entry| strip_resource(&entry.jid));
        affiliated.chain(subscribed).map(str::to_owned).collect()
    }

    /// Removes a bare JID's affiliation and subscriptions.
    pub fn remove_jid(&mut self, bare_jid: &str) {
        self.affiliations.retain(|entry| entry.jid != bare_jid);
        self.subscriptions
            .retain(|entry| strip_resource(&entry.jid) != bare_jid);
    }
}

fn strip_resource(jid: &str) -> &str {
    jid.split('/').next().unwrap_or_default()
}

/// Loads all of an account's PEP nodes, adding the size of their items to `bytes`.
///
/// # Errors
/// Fails on a database error, or if the total exceeds [`super::DOCUMENT_MAX_BYTES`].
#[crate::boxed]
pub async fn load(storage: &Storage, owner: &str, bytes: &mut usize) -> Result<Vec<NodeData>, StorageError> {
    let mut nodes = Vec::new();
    let mut after = String::new();
    loop {
        let page = storage.pubsub().nodes(owner, "", &after, NODES_PER_PAGE).await?;
        let Some((last, _)) = page.last() else {
            return Ok(nodes);
        };
        after = last.name.clone();
        for (node, _) in page {
            nodes.push(load_node(storage, node, bytes).await?);
        }
    }
}

async fn load_node(storage: &Storage, node: PubsubNode, bytes: &mut usize) -> Result<NodeData, StorageError> {
    let pubsub = storage.pubsub();
    // Fail closed, so that a corrupt configuration does not expose private items.
    let config = NodeConfig::from_stored(&node.config, NodeConfig::pep_default()).unwrap_or_else(private_config);
    Ok(NodeData {
        config,
        affiliations: pubsub.affiliations(&node).await?,
        subscriptions: pubsub.subscriptions(&node).await?,
        items: read_all_items(storage, &node, bytes).await?,
        name: node.name,
    })
}

/// Stores a PEP node, unless the account already has one with the same name.
///
/// # Errors
/// Fails on a database error.
#[crate::boxed]
pub async fn store_node(storage: &Storage, id: AccountId, jid: &Jid, node: &NodeData) -> Result<(), StorageError> {
    let owner = NodeOwner {
        jid: jid.to_string(),
        id: NodeOwnerId::Account(id),
    };
    let mut tx = storage.pubsub().begin(&owner).await?;
    let config = node.config.to_stored(&NodeConfig::pep_default());
    let Some(stored) = tx.create(&node.name, &owner.jid, &config, None).await? else {
        return Ok(());
    };

    let lifetime = match node.config.item_expire {
        Limit::Max => None,
        Limit::Count(seconds) => Some(Duration::from_secs(u64::from(seconds))),
    };
    for item in &node.items {
        let item = NewPubsubItem {
            id: &item.id,
            publisher: if item.publisher.is_empty() {
                &owner.jid
            } else {
                &item.publisher
            },
            payload: &item.payload,
            lifetime,
        };
        tx.put_item(&stored, &item).await?;
    }
    tx.trim(&stored, node.config.max_items.capped_at(MAX_ITEMS)).await?;

    // The account is always the owner, so skip any explicit affiliation for it.
    for entry in node.affiliations.iter().filter(|entry| entry.jid != owner.jid) {
        tx.set_affiliation(&stored, &entry.jid, Some(&entry.affiliation))
            .await?;
    }
    for subscription in &node.subscriptions {
        tx.subscribe(&stored, strip_resource(&subscription.jid), subscription)
            .await?;
    }
    tx.commit().await
}

/// Builds the two `pubsub` elements that hold the nodes' settings and items.
pub(super) fn write(nodes: &[NodeData]) -> Vec<Element> {
    if nodes.is_empty() {
        return Vec::new();
    }
    let settings = nodes.iter().flat_map(NodeData::settings_elements);
    let items = nodes.iter().map(|node| items_element(&node.name, &node.items));
    vec![
        Element::new("pubsub", pep::SETTINGS_NS).children_from(settings),
        Element::new("pubsub", pep::ITEMS_NS).children_from(items),
    ]
}

/// Parses a user's PEP nodes, skipping and reporting invalid data.
pub(super) fn read(user: &Element, omissions: &mut Omissions) -> Vec<NodeData> {
    let mut nodes = BTreeMap::new();
    let is_pubsub = |child: &&Element| child.is("pubsub", pep::SETTINGS_NS) || child.is("pubsub", pep::ITEMS_NS);
    for child in user.elements().filter(is_pubsub).flat_map(Element::elements) {
        let name = child.get("node").unwrap_or_default();
        if name.is_empty() {
            omissions.add(text!("an unnamed PEP node"));
        }
        // Legacy bookmarks are imported as private XML instead.
        if name.is_empty() || name == ns::LEGACY_BOOKMARKS {
            continue;
        }
        let node = nodes.entry(name).or_insert_with(|| NodeData::new(name));
        match child.name.as_str() {
            "configure" => node.read_config(child, omissions),
            "affiliations" => {
                node.affiliations
                    .extend(parse_entries(child, |entry| parse_affiliation(name, entry), omissions));
            }
            "subscriptions" => {
                node.subscriptions
                    .extend(parse_entries(child, |entry| parse_subscription(name, entry), omissions));
            }
            "items" => node.items.extend(parse_entries(child, parse_item, omissions)),
            other => omissions.add(text!(
                "the element {other} in PEP node {node}",
                other = excerpt(other),
                node = excerpt(name)
            )),
        }
    }

    for node in nodes.values() {
        if node.items.len() > node.config.max_items.capped_at(MAX_ITEMS) as usize {
            let name = excerpt(&node.name);
            omissions.add(text!(
                "the oldest items in PEP node {name}, which exceeds its item limit"
            ));
        }
    }
    nodes.into_values().collect()
}

/// Parses each child of `list` with `read`, skipping and reporting invalid ones.
fn parse_entries<T>(list: &Element, read: impl Fn(&Element) -> Option<T>, omissions: &mut Omissions) -> Vec<T> {
    // An entry such as `<affiliation affiliation='none'/>` is valid, but there is nothing to import.
    let is_none_entry = |entry: &Element| entry.get(&entry.name) == Some("none");
    let entries = list
        .elements()
        .filter(|entry| !is_none_entry(entry))
        .filter_map(|entry| {
            let parsed = read(entry);
            if parsed.is_none() {
                let kind = excerpt(&entry.name);
                let node = excerpt(list.get("node").unwrap_or_default());
                omissions.add(text!("an invalid {kind} element in PEP node {node}"));
            }
            parsed
        });
    entries.collect()
}

impl NodeData {
    fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            config: known_nodes::initial_config(name),
            affiliations: Vec::new(),
            subscriptions: Vec::new(),
            items: Vec::new(),
        }
    }

    fn read_config(&mut self, configure: &Element, omissions: &mut Omissions) {
        let Some(form) = configure.elements().find_map(Form::parse) else {
            return;
        };
        let mut config = self.config.clone();
        if config.apply(&form, UnknownFields::Ignore).is_err() {
            let name = excerpt(&self.name);
            omissions.add(text!(
                "the settings for PEP node {name}, which is now readable only by its owner"
            ));
            self.config = private_config();
            return;
        }
        if known_nodes::is_private(&self.name) {
            config.access = AccessModel::Whitelist;
        }
        // PEP does not support collection nodes.
        config.kind = NodeKind::Leaf;
        config.collection = String::new();
        self.config = config;
    }

    /// Builds the node's `<configure/>`, `<affiliations/>` and `<subscriptions/>` elements.
    fn settings_elements(&self) -> Vec<Element> {
        let node_element = |name: &str| Element::new(name, pep::SETTINGS_NS).attr("node", &self.name);
        let mut settings = vec![node_element("configure").child(self.config.to_form(FormKind::Submit).to_element())];
        if !self.affiliations.is_empty() {
            let entry = |entry: &PubsubAffiliation| {
                Element::new("affiliation", pep::SETTINGS_NS)
                    .attr("jid", &entry.jid)
                    .attr("affiliation", &entry.affiliation)
            };
            settings.push(node_element("affiliations").children_from(self.affiliations.iter().map(entry)));
        }
        if !self.subscriptions.is_empty() {
            let entry = |entry: &PubsubSubscription| {
                Element::new("subscription", pep::SETTINGS_NS)
                    .attr("jid", &entry.jid)
                    .attr("subscription", &entry.state)
            };
            settings.push(node_element("subscriptions").children_from(self.subscriptions.iter().map(entry)));
        }
        settings
    }
}

/// Returns a configuration under which only the owner can read the node.
fn private_config() -> NodeConfig {
    NodeConfig {
        access: AccessModel::Whitelist,
        max_items: Limit::Max,
        ..NodeConfig::pep_default()
    }
}

fn parse_affiliation(node: &str, entry: &Element) -> Option<PubsubAffiliation> {
    let affiliation = Affiliation::parse(entry.get("affiliation")?)?;
    (affiliation != Affiliation::None).then_some(PubsubAffiliation {
        node: node.to_owned(),
        jid: entry.get("jid")?.parse::<Jid>().ok()?.to_bare().to_string(),
        affiliation: affiliation.as_str().to_owned(),
    })
}

fn parse_subscription(node: &str, entry: &Element) -> Option<PubsubSubscription> {
    let state = SubscriptionState::parse(entry.get("subscription")?)?;
    (state != SubscriptionState::None).then_some(PubsubSubscription {
        node: node.to_owned(),
        jid: entry.get("jid")?.parse::<Jid>().ok()?.to_string(),
        state: state.as_str().to_owned(),
        options: SubscriptionOptions::default().to_stored(),
    })
}

fn parse_item(item: &Element) -> Option<PubsubItem> {
    let publisher = item.get("publisher").and_then(|jid| jid.parse::<Jid>().ok());
    Some(PubsubItem {
        ordinal: 0,
        id: item.get("id")?.to_owned(),
        publisher: publisher.map_or_default(|jid| jid.to_bare().to_string()),
        published_at: Timestamp::UNIX_EPOCH,
        payload: pep::payload(item).map_or_default(Element::to_xml).into_bytes(),
    })
}
