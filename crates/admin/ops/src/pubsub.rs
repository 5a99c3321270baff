//! Operations on PubSub nodes, both an account's (PEP, XEP-0163) and those on a host's PubSub service (XEP-0060).
//!
//! Only the export operation reveals item payloads.

use protocol::{Element, ns, xep::pubsub::NodeConfig};
use storage::{ItemStart, PubsubNode};

use crate::{export, lookup::normalize_domain, operation::prelude::*};

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ListPubsubNodes>();
    table.add_with_command::<ListSubscribers>();
    table.add_with_command::<ListPubsubItems>();
    table.add_with_command::<DeletePubsubItem>();
    table.add_with_command::<ExportPubsubNode>();
    table.add_with_command::<DeletePubsubNode>();
}

/// PubSub nodes fetched per database query.
const BATCH_SIZE: u32 = 50;

/// List an account's PEP nodes, or the nodes on a host's PubSub service.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListPubsubNodes {
    /// Account JID or host domain.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// Only PubSub nodes whose name contains this text, ignoring case.
    #[serde(default)]
    #[arg(skip)]
    pub text: String,
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of PubSub nodes, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PubsubNodePage {
    /// PubSub nodes on this page.
    pub nodes: Vec<PubsubNodeInfo>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A PubSub node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PubsubNodeInfo {
    /// PubSub node name.
    pub name: String,
    /// Human-readable title. May be empty.
    pub title: String,
    /// Access model: `open`, `presence`, `roster`, `authorize` or `whitelist`.
    #[schema(example = "presence")]
    pub access: String,
    /// Bare JID of the creator.
    pub creator: String,
    /// Creation time.
    pub created_at: Timestamp,
    /// Number of items.
    pub items: u64,
    /// Total size of the items, in bytes.
    pub bytes: u64,
}

impl Operation for ListPubsubNodes {
    const NAME: &str = "published.list";
    const ROUTE: Route = Route::get("/pubsub/{owner}");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = PubsubNodePage;

    async fn run(self, cx: Call<'_>) -> Result<PubsubNodePage, OpsError> {
        let size = self.page.size()?;
        let owner = owner_key(cx, &self.owner).await?;
        let text = self.text.to_lowercase();
        let mut after = self.page.after;
        let mut nodes = Vec::new();
        while nodes.len() <= size as usize {
            let stored = cx.storage.pubsub().nodes(&owner, "", &after, BATCH_SIZE).await?;
            let Some((last, _)) = stored.last() else { break };
            after = last.name.clone();
            let found = stored
                .into_iter()
                .filter(|(node, _)| node.name.to_lowercase().contains(&text));
            nodes.extend(found.map(|(node, _)| PubsubNodeInfo::from_stored(node)));
        }
        let next = truncate_page(&mut nodes, size).map(|last| last.name.clone());
        Ok(PubsubNodePage { nodes, next })
    }
}

impl Command for ListPubsubNodes {
    const COMMAND: &str = "pubsub.list";

    fn print(&self, page: &PubsubNodePage) -> Printout {
        let headings = ["NODE", "TITLE", "ACCESS", "ITEMS", "BYTES", "CREATED"];
        Printout::table(&page.nodes, headings, |node| {
            [
                node.name.clone(),
                node.title.clone(),
                node.access.clone(),
                node.items.to_string(),
                node.bytes.to_string(),
                format_timestamp(node.created_at),
            ]
        })
    }
}

/// List a PubSub node's subscribers and affiliations.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListSubscribers {
    /// Account JID or host domain.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// PubSub node name.
    pub node: String,
}

/// A PubSub node's subscribers and affiliations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = PubsubSubscribers)]
pub struct Subscribers {
    /// Subscribers, sorted by JID.
    pub subscribers: Vec<Subscriber>,
    /// Affiliations, sorted by JID.
    pub affiliations: Vec<PubsubAffiliationInfo>,
}

/// A subscription to a PubSub node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Subscriber {
    /// JID that receives the notifications.
    pub jid: String,
    /// Subscription state: `subscribed`, or `pending` until an owner approves it.
    pub state: String,
}

/// An affiliation with a PubSub node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PubsubAffiliationInfo {
    /// Bare JID.
    pub jid: String,
    /// The affiliation, such as `owner`, `publisher` or `outcast`.
    pub affiliation: String,
}

impl Operation for ListSubscribers {
    const NAME: &str = "published.people";
    const ROUTE: Route = Route::get("/pubsub/{owner}/{node}/subscribers");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Subscribers;

    async fn run(self, cx: Call<'_>) -> Result<Subscribers, OpsError> {
        let node = find_node(cx, &self.owner, &self.node).await?;
        let subscribers = cx.storage.pubsub().subscriptions(&node).await?.into_iter();
        let affiliations = cx.storage.pubsub().affiliations(&node).await?.into_iter();
        Ok(Subscribers {
            subscribers: subscribers
                .map(|entry| Subscriber {
                    jid: entry.jid,
                    state: entry.state,
                })
                .collect(),
            affiliations: affiliations
                .map(|entry| PubsubAffiliationInfo {
                    jid: entry.jid,
                    affiliation: entry.affiliation,
                })
                .collect(),
        })
    }
}

impl Command for ListSubscribers {
    const COMMAND: &str = "pubsub.subscribers";

    fn print(&self, found: &Subscribers) -> Printout {
        let subscribers = found
            .subscribers
            .iter()
            .map(|entry| format!("{}: {}", entry.jid, entry.state));
        let affiliations = found
            .affiliations
            .iter()
            .map(|entry| format!("{}: {}", entry.jid, entry.affiliation));
        subscribers.chain(affiliations).collect()
    }
}

/// List a PubSub node's items, newest first, without their payloads.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListPubsubItems {
    /// Account JID or host domain.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// PubSub node name.
    pub node: String,
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of PubSub items, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PubsubItemPage {
    /// Items on this page.
    pub items: Vec<PubsubItemInfo>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// Metadata about a PubSub item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PubsubItemInfo {
    /// Item ID, unique within its PubSub node.
    pub id: String,
    /// Bare JID of the publisher.
    pub publisher: String,
    /// When the item was published.
    pub published_at: Timestamp,
    /// Payload size in bytes.
    pub bytes: u64,
}

impl Operation for ListPubsubItems {
    const NAME: &str = "published.items";
    const ROUTE: Route = Route::get("/pubsub/{owner}/{node}/items");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = PubsubItemPage;

    async fn run(self, cx: Call<'_>) -> Result<PubsubItemPage, OpsError> {
        let start = ItemStart::Before(self.page.numeric_cursor()?.unwrap_or(i64::MAX));
        let size = self.page.size()?;
        let node = find_node(cx, &self.owner, &self.node).await?;
        let mut stored = cx.storage.pubsub().items(&node, start, size + 1).await?;
        stored.reverse();
        let next = truncate_page(&mut stored, size).map(|item| item.ordinal.to_string());
        let items = stored.into_iter().map(|item| PubsubItemInfo {
            id: item.id,
            publisher: item.publisher,
            published_at: item.published_at,
            bytes: item.payload.len() as u64,
        });
        Ok(PubsubItemPage {
            items: items.collect(),
            next,
        })
    }
}

impl Command for ListPubsubItems {
    const COMMAND: &str = "pubsub.items";

    fn print(&self, page: &PubsubItemPage) -> Printout {
        Printout::table(&page.items, ["ITEM", "PUBLISHER", "BYTES", "PUBLISHED"], |item| {
            [
                item.id.clone(),
                item.publisher.clone(),
                item.bytes.to_string(),
                format_timestamp(item.published_at),
            ]
        })
    }
}

/// Delete an item from a PubSub node and notify the subscribers.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DeletePubsubItem {
    /// Account JID or host domain.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// PubSub node name.
    pub node: String,
    /// ID of the item.
    pub item: String,
}

impl Operation for DeletePubsubItem {
    const NAME: &str = "published.item.delete";
    const ROUTE: Route = Route::delete("/pubsub/{owner}/{node}/items/{item}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(audit_entry(&self.owner).before(format!("{}: {}", self.node, self.item)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let retract = Element::new("retract", ns::PUBSUB)
            .attr("node", &self.node)
            .attr("notify", "true")
            .child(Element::new("item", ns::PUBSUB).attr("id", &self.item));
        submit_change(
            cx,
            &self.owner,
            &self.node,
            Element::new("pubsub", ns::PUBSUB).child(retract),
        )
        .await
    }
}

impl Command for DeletePubsubItem {
    const COMMAND: &str = "pubsub.delete-item";

    fn print(&self, (): &()) -> Printout {
        format!("{} deleted", self.item).into()
    }
}

/// Export all items in a PubSub node as XML.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ExportPubsubNode {
    /// Account JID or host domain.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// PubSub node name.
    pub node: String,
}

/// The exported contents of a PubSub node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PubsubExport {
    /// All items as XML (XEP-0060).
    pub xml: String,
}

impl Operation for ExportPubsubNode {
    const NAME: &str = "published.export";
    const ROUTE: Route = Route::get("/pubsub/{owner}/{node}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = PubsubExport;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.owner).before(self.node.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<PubsubExport, OpsError> {
        let node = find_node(cx, &self.owner, &self.node).await?;
        let items = export::items_element(&self.node, &export::read_all_items(&cx.storage, &node, &mut 0).await?);
        let xml = Element::new("pubsub", ns::PUBSUB).child(items).to_xml();
        Ok(PubsubExport { xml })
    }
}

impl Command for ExportPubsubNode {
    const COMMAND: &str = "pubsub.export";

    fn print(&self, items: &PubsubExport) -> Printout {
        items.xml.clone().into()
    }
}

/// Delete a PubSub node and its items, and notify the subscribers.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DeletePubsubNode {
    /// Account JID or host domain.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// PubSub node name.
    pub node: String,
}

impl Operation for DeletePubsubNode {
    const NAME: &str = "published.delete";
    const ROUTE: Route = Route::delete("/pubsub/{owner}/{node}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(audit_entry(&self.owner).before(self.node.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let delete = Element::new("delete", ns::PUBSUB_OWNER).attr("node", &self.node);
        submit_change(
            cx,
            &self.owner,
            &self.node,
            Element::new("pubsub", ns::PUBSUB_OWNER).child(delete),
        )
        .await
    }
}

impl Command for DeletePubsubNode {
    const COMMAND: &str = "pubsub.delete";

    fn print(&self, (): &()) -> Printout {
        format!("{} deleted", self.node).into()
    }
}

fn audit_entry(owner: &str) -> Entry {
    Entry::new(owner)
        .with_log(|actor, operation, owner| tracing::info!(%actor, owner, operation, "PubSub node changed"))
}

/// Submits a request that modifies a PubSub node to the running server.
async fn submit_change(cx: Call<'_>, owner: &str, name: &str, payload: Element) -> Result<(), OpsError> {
    if owner.contains('@') {
        let found = cx.writable_account(owner).await?;
        find_node(cx, owner, name).await?;
        return found.send_request(cx, payload).await;
    }
    let node = find_node(cx, owner, name).await?;
    cx.sessions.request_as_host(&node.owner, payload).await
}

async fn find_node(cx: Call<'_>, owner: &str, name: &str) -> Result<PubsubNode, OpsError> {
    let found = cx.storage.pubsub().node(&owner_key(cx, owner).await?, name, "").await?;
    Ok(found.ok_or_else(|| OpsError::PubsubNodeNotFound(name.to_owned()))?.0)
}

/// Checks access to an account or host, and returns the key under which its PubSub nodes are stored.
async fn owner_key(cx: Call<'_>, owner: &str) -> Result<String, OpsError> {
    if owner.contains('@') {
        return Ok(cx.account(owner).await?.jid.to_string());
    }
    let domain = normalize_domain(owner);
    cx.host(&domain).await?;
    Ok(domain)
}

impl PubsubNodeInfo {
    fn from_stored(node: PubsubNode) -> Self {
        let base = if node.owner.contains('@') {
            NodeConfig::pep_default()
        } else {
            NodeConfig::service_default()
        };
        let config = NodeConfig::from_stored(&node.config, base);
        Self {
            access: config
                .as_ref()
                .map_or_default(|config| config.access.as_str())
                .to_owned(),
            title: config.map_or_default(|config| config.title),
            name: node.name,
            creator: node.creator,
            created_at: node.created_at,
            items: node.items,
            bytes: node.bytes,
        }
    }
}
