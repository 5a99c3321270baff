//! Service discovery for PubSub features, nodes and items (XEP-0060 §5.1 to §5.5).

use protocol::{
    Element, Jid, StanzaError, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        datetime,
        disco::{Identity, Info, Item, Items},
        pubsub::{NodeKind, form_types},
        rsm::{PageInfo, PageRequest},
    },
};

use crate::{call::RequestContext, node::Node, permissions::Action};

/// Defines the advertised feature lists. Features before the first `|` are common to accounts and services.
macro_rules! features {
    ($($common:literal)+ | account: $($account:literal)+ | service: $($service:literal)+) => {
        /// Features advertised by accounts, which clients use to decide what requests to send.
        pub(crate) const ACCOUNT_FEATURES: &[&str] = &[
            "urn:xmpp:bookmarks-conversion:0",
            "urn:xmpp:bookmarks:1#compat",
            "urn:xmpp:bookmarks:1#compat-pep",
            "urn:xmpp:pep-vcard-conversion:0",
            ns::VCARD4,
            $(concat!("http://jabber.org/protocol/pubsub#", $common),)+
            $(concat!("http://jabber.org/protocol/pubsub#", $account),)+
        ];

        /// Features advertised by services.
        pub(crate) const SERVICE_FEATURES: &[&str] = &[
            ns::PUBSUB,
            $(concat!("http://jabber.org/protocol/pubsub#", $common),)+
            $(concat!("http://jabber.org/protocol/pubsub#", $service),)+
            ns::DISCO_INFO,
            ns::DISCO_ITEMS,
            ns::COMMANDS,
            ns::PING,
            ns::RSM,
        ];
    };
}

features! {
    "config-node" "config-node-max" "create-and-configure" "create-nodes" "delete-items" "delete-nodes" "instant-nodes"
    "item-ids" "manage-subscriptions" "member-affiliation" "meta-data" "modify-affiliations" "multi-items"
    "outcast-affiliation" "persistent-items" "publish" "publish-node-full" "publish-only-affiliation" "publish-options"
    "publisher-affiliation" "purge-nodes" "retract-items" "retrieve-affiliations" "retrieve-default"
    "retrieve-default-sub" "retrieve-items" "retrieve-subscriptions" "rsm" "subscribe" "subscription-notifications"
    "subscription-options"
    | account: "access-presence" "auto-create" "auto-subscribe" "filtered-notifications" "last-published"
    "presence-subscribe" "pubsub-on-a-jid"
    | service: "access-open" "collections" "get-pending"
}

/// Maximum number of entries per response.
const MAX_ENTRIES: usize = 1_000;
/// Number of nodes fetched per query.
const BATCH_SIZE: u32 = 200;
/// Maximum number of nodes scanned per response, including those hidden from the requester.
const MAX_SCANNED_NODES: usize = 10_000;

/// Lists the top-level nodes that the requester may read, ordered by name. Child nodes are listed under their
/// collection.
pub(crate) async fn top_level_nodes(ctx: &RequestContext<'_>) -> Result<Vec<Item>, StanzaError> {
    list(ctx, None, None).await.map(|(items, _)| items)
}

/// Returns a page of the service's top-level nodes.
pub(crate) async fn node_list(ctx: &RequestContext<'_>, payload: &Element) -> Result<Element, StanzaError> {
    let page = PageRequest::find_in(payload)?;
    let (items, is_complete) = list(ctx, None, page.as_ref()).await?;
    let name = |item: &Item| item.node.clone().unwrap_or_default();
    let info = PageInfo {
        first: items.first().map(|item| (name(item), None)),
        last: items.last().map(name),
        count: None,
    };
    let items = Items { node: None, items }.to_element();
    Ok(items.children_from((page.is_some() || !is_complete).then(|| info.to_element())))
}

/// Returns a page of the nodes in `collection` (or at the top level) and whether it is the last page. Only forward
/// pagination is supported.
async fn list(
    ctx: &RequestContext<'_>,
    collection: Option<&str>,
    page: Option<&PageRequest>,
) -> Result<(Vec<Item>, bool), StanzaError> {
    let limit = page.and_then(|page| page.max).map_or(MAX_ENTRIES, |max| max as usize);
    let limit = limit.min(MAX_ENTRIES);
    let mut after = page.map_or(Ok(""), PageRequest::after)?.to_owned();
    let pubsub = ctx.cx.storage().pubsub();
    let mut items = Vec::new();
    let mut scanned = 0;
    let mut bytes = 0;

    while scanned < MAX_SCANNED_NODES {
        let rows = ctx.map_db_err(
            pubsub
                .nodes(&ctx.owner.stored.jid, ctx.sender_bare_jid(), &after, BATCH_SIZE)
                .await,
        )?;
        let is_last = rows.len() < BATCH_SIZE as usize;
        for (stored, relation) in rows {
            if items.len() >= limit || bytes >= ctx.max_response_bytes() {
                return Ok((items, false));
            }
            (after, scanned) = (stored.name.clone(), scanned + 1);
            let is_child = stored.collection.as_deref() == collection;
            let node = Node::from_stored(ctx.sender_bare_jid(), stored, &relation);
            if is_child && ctx.check(Action::Read, &node).is_ok() {
                let item = entry(ctx, &node);
                bytes += entry_bytes(&item);
                items.push(item);
            }
        }
        if is_last {
            return Ok((items, true));
        }
    }
    Ok((items, false))
}

fn entry(ctx: &RequestContext<'_>, node: &Node) -> Item {
    Item {
        jid: ctx.owner.jid.clone(),
        node: Some(node.name().to_owned()),
        name: Some(node.config.title.clone()).filter(|title| !title.is_empty()),
    }
}

/// Returns an entry's serialized size in bytes.
fn entry_bytes(item: &Item) -> usize {
    let texts = [&item.node, &item.name].into_iter().flatten();
    "<item jid='' node='' name=''/>".len() + item.jid.as_str().len() + texts.map(String::len).sum::<usize>()
}

/// Handles a disco#info or disco#items query for one node.
///
/// # Errors
/// Fails if the node is not visible to the requester.
pub(crate) async fn query_node(
    ctx: &RequestContext<'_>,
    name: &str,
    payload: &Element,
) -> Result<Element, StanzaError> {
    match payload.is("query", ns::DISCO_INFO) {
        true => {
            let node = ctx.read_node(name, Action::Subscribe).await?;
            info(ctx, &node).await
        }
        false => {
            let node = ctx.read_node(name, Action::Read).await?;
            items(ctx, &node).await
        }
    }
}

/// Returns a node's type and metadata (§5.3, §5.4).
async fn info(ctx: &RequestContext<'_>, node: &Node) -> Result<Element, StanzaError> {
    let count = ctx.map_db_err(ctx.cx.storage().pubsub().count_subscriptions(&node.stored).await)?;
    let config = &node.config;
    let creator = node.stored.creator.parse::<Jid>().ok();
    let text = |var: &str, value: &str| Field::new(var, FieldKind::TextSingle).value(value);
    let choice = |var: &str, value: &str| {
        Field::new(var, FieldKind::ListSingle).values_from(Some(value).filter(|value| !value.is_empty()))
    };
    let form = Form::with_form_type(FormKind::Result, form_types::META_DATA)
        .field(text("pubsub#type", &config.payload_type))
        .field(Field::new("pubsub#creator", FieldKind::JidSingle).values_from(creator.map(|jid| jid.to_string())))
        .field(text("pubsub#creation_date", &datetime::format(node.stored.created_at)))
        .field(text("pubsub#title", &config.title))
        .field(text("pubsub#description", &config.description))
        .field(choice("pubsub#language", &config.language))
        .field(Field::new("pubsub#contact", FieldKind::JidMulti).values_from(config.contacts.clone()))
        .field(choice("pubsub#access_model", config.access.as_str()))
        .field(choice("pubsub#publish_model", config.publish_model.as_str()))
        .field(text("pubsub#num_subscribers", &count.to_string()));
    let info = Info {
        node: Some(node.name().to_owned()),
        identities: vec![identity(config.kind.as_str(), None)],
        features: vec![ns::PUBSUB.to_owned()],
        forms: vec![form],
    };
    Ok(info.to_element())
}

/// Lists a leaf's newest item IDs or a collection's child nodes (§5.5).
async fn items(ctx: &RequestContext<'_>, node: &Node) -> Result<Element, StanzaError> {
    let items = match node.config.kind {
        NodeKind::Collection => list(ctx, Some(node.name()), None).await?.0,
        NodeKind::Leaf => {
            let ids = ctx.map_db_err(ctx.cx.storage().pubsub().item_ids(&node.stored, BATCH_SIZE).await)?;
            let items = ids.into_iter().map(|id| Item {
                jid: ctx.owner.jid.clone(),
                node: None,
                name: Some(id),
            });
            let mut bytes = 0;
            let fits = |item: &Item| {
                bytes += entry_bytes(item);
                bytes <= ctx.max_response_bytes()
            };
            items.take_while(fits).collect()
        }
    };
    let items = Items {
        node: Some(node.name().to_owned()),
        items,
    };
    Ok(items.to_element())
}

/// Returns the service's identity and features (§5.1).
pub(crate) fn service_info() -> Info {
    Info {
        identities: vec![identity("service", Some("Publish-subscribe"))],
        features: SERVICE_FEATURES.iter().map(|&feature| feature.to_owned()).collect(),
        ..Info::default()
    }
}

/// Returns the service's entry in its host's disco#items.
pub(crate) fn service_item(domain: &Jid) -> Item {
    Item {
        jid: domain.clone(),
        node: None,
        name: Some("Publish-subscribe".to_owned()),
    }
}

fn identity(kind: &str, name: Option<&str>) -> Identity {
    Identity {
        category: "pubsub".to_owned(),
        kind: kind.to_owned(),
        lang: None,
        name: name.map(str::to_owned),
    }
}
