//! Nodes with published items: those of an account (PEP, XEP-0163), and those of a host's service (XEP-0060). Only an
//! export shows what the items contain.

use protocol::{Element, ns, xep::pubsub::NodeConfig};
use storage::{ItemStart, PubsubNode};

use crate::{export, lookup::prepared_or_same, operation::prelude::*};

pub(crate) fn declare(table: &mut impl Table) {
    table.add_with_command::<ListPubsubNodes>();
    table.add_with_command::<ListSubscribers>();
    table.add_with_command::<ListPubsubItems>();
    table.add_with_command::<DeletePubsubItem>();
    table.add_with_command::<ExportPubsubNode>();
    table.add_with_command::<DeletePubsubNode>();
}

/// Number of nodes, or of items, that are read at a time.
const STEP: u32 = 50;

/// List what an account publishes, or users publish at the service of a host.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListPubsubNodes {
    /// Address of the account, or domain of the host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// Only nodes with this text in their name, in upper or lower case.
    #[serde(default)]
    #[arg(skip)]
    pub text: String,
    /// The page of the list.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of nodes, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PublishedPage {
    /// The nodes.
    pub nodes: Vec<Published>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// A node with published items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Published {
    /// Name.
    pub name: String,
    /// Title for people. It may be empty.
    pub title: String,
    /// Access model: `open`, `presence`, `roster`, `authorize` or `whitelist`.
    #[schema(example = "presence")]
    pub access: String,
    /// The account that created it.
    pub creator: String,
    /// Time of its creation.
    pub created_at: Timestamp,
    /// Number of items.
    pub items: u64,
    /// Size of the items.
    pub bytes: u64,
}

impl Operation for ListPubsubNodes {
    const NAME: &str = "published.list";
    const ROUTE: Route = Route::get("/pubsub/{owner}");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = PublishedPage;

    async fn run(self, cx: Call<'_>) -> Result<PublishedPage, OpsError> {
        let (size, owner) = (self.page.size()?, publisher(cx, &self.owner).await?);
        let (text, mut after, mut nodes) = (self.text.to_lowercase(), self.page.after, Vec::new());
        while nodes.len() <= size as usize {
            let stored = cx.storage.pubsub().nodes(&owner, "", &after, STEP).await?;
            let Some((last, _)) = stored.last() else { break };
            after = last.name.clone();
            let found = stored
                .into_iter()
                .filter(|(node, _)| node.name.to_lowercase().contains(&text));
            nodes.extend(found.map(|(node, _)| Published::of(node)));
        }
        let next = cut_page(&mut nodes, size).map(|last| last.name.clone());
        Ok(PublishedPage { nodes, next })
    }
}

impl Command for ListPubsubNodes {
    const COMMAND: &str = "pubsub.list";

    fn print(&self, page: &PublishedPage) -> Printout {
        let headings = ["NODE", "TITLE", "ACCESS", "ITEMS", "BYTES", "CREATED"];
        Printout::table(&page.nodes, headings, |node| {
            [
                node.name.clone(),
                node.title.clone(),
                node.access.clone(),
                node.items.to_string(),
                node.bytes.to_string(),
                time_text(node.created_at),
            ]
        })
    }
}

/// List the subscribers of a node, and the affiliations with it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListSubscribers {
    /// Address of the account, or domain of the host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// Name of the node.
    pub node: String,
}

/// Subscribers of a node, and affiliations with it, by address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = PublishedPeople)]
pub struct Subscribers {
    /// The subscribers.
    pub subscribers: Vec<Subscriber>,
    /// The affiliations.
    pub affiliations: Vec<PublishedAffiliation>,
}

/// A subscriber of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Subscriber {
    /// Address that gets the notifications.
    pub jid: String,
    /// State of the subscription: `subscribed`, or `pending` until an owner approves it.
    pub state: String,
}

/// An affiliation with a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PublishedAffiliation {
    /// Bare JID.
    pub jid: String,
    /// The affiliation, such as `owner`, `publisher` or `outcast`.
    pub affiliation: String,
}

impl Operation for ListSubscribers {
    const NAME: &str = "published.people";
    const ROUTE: Route = Route::get("/pubsub/{owner}/{node}/subscribers");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = Subscribers;

    async fn run(self, cx: Call<'_>) -> Result<Subscribers, OpsError> {
        let node = find_node(cx, &self.owner, &self.node).await?;
        let subscribers = cx.storage.pubsub().subscriptions(&node).await?.into_iter();
        let affiliations = cx.storage.pubsub().affiliations(&node).await?.into_iter();
        Ok(Subscribers {
            subscribers: subscribers
                .map(|it| Subscriber {
                    jid: it.jid,
                    state: it.state,
                })
                .collect(),
            affiliations: affiliations
                .map(|it| PublishedAffiliation {
                    jid: it.jid,
                    affiliation: it.affiliation,
                })
                .collect(),
        })
    }
}

impl Command for ListSubscribers {
    const COMMAND: &str = "pubsub.subscribers";

    fn print(&self, found: &Subscribers) -> Printout {
        let subscribers = found.subscribers.iter().map(|it| format!("{}: {}", it.jid, it.state));
        let affiliations = found
            .affiliations
            .iter()
            .map(|it| format!("{}: {}", it.jid, it.affiliation));
        subscribers.chain(affiliations).collect()
    }
}

/// List the items of a node, the newest first, without their contents.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListPubsubItems {
    /// Address of the account, or domain of the host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// Name of the node.
    pub node: String,
    /// The page of the list.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of items, the newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PublishedItemPage {
    /// The items.
    pub items: Vec<PublishedItem>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// An item of a node, without its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PublishedItem {
    /// ID, unique in the node.
    pub id: String,
    /// Bare JID of the publisher.
    pub publisher: String,
    /// Time of the publication.
    pub published_at: Timestamp,
    /// Size.
    pub bytes: u64,
}

impl Operation for ListPubsubItems {
    const NAME: &str = "published.items";
    const ROUTE: Route = Route::get("/pubsub/{owner}/{node}/items");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = PublishedItemPage;

    async fn run(self, cx: Call<'_>) -> Result<PublishedItemPage, OpsError> {
        let (start, size) = (
            ItemStart::Before(self.page.number()?.unwrap_or(i64::MAX)),
            self.page.size()?,
        );
        let node = find_node(cx, &self.owner, &self.node).await?;
        let mut stored = cx.storage.pubsub().items(&node, start, size + 1).await?;
        stored.reverse();
        let next = cut_page(&mut stored, size).map(|item| item.ordinal.to_string());
        let items = stored.into_iter().map(|item| PublishedItem {
            id: item.id,
            publisher: item.publisher,
            published_at: item.published_at,
            bytes: item.payload.len() as u64,
        });
        Ok(PublishedItemPage {
            items: items.collect(),
            next,
        })
    }
}

impl Command for ListPubsubItems {
    const COMMAND: &str = "pubsub.items";

    fn print(&self, page: &PublishedItemPage) -> Printout {
        Printout::table(&page.items, ["ITEM", "PUBLISHER", "BYTES", "PUBLISHED"], |item| {
            [
                item.id.clone(),
                item.publisher.clone(),
                item.bytes.to_string(),
                time_text(item.published_at),
            ]
        })
    }
}

/// Delete an item of a node. The subscribers of the node are notified.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DeletePubsubItem {
    /// Address of the account, or domain of the host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// Name of the node.
    pub node: String,
    /// ID of the item.
    pub item: String,
}

impl Operation for DeletePubsubItem {
    const NAME: &str = "published.item.delete";
    const ROUTE: Route = Route::delete("/pubsub/{owner}/{node}/items/{item}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(node_change(&self.owner).before(format!("{}: {}", self.node, self.item)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let retract = Element::new("retract", ns::PUBSUB)
            .attr("node", &self.node)
            .attr("notify", "true")
            .child(Element::new("item", ns::PUBSUB).attr("id", &self.item));
        change(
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
        format!("{} is deleted", self.item).into()
    }
}

/// Print all items of a node as XML.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ExportPubsubNode {
    /// Address of the account, or domain of the host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// Name of the node.
    pub node: String,
}

/// The items of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PublishedItems {
    /// All items as XML (XEP-0060).
    pub xml: String,
}

impl Operation for ExportPubsubNode {
    const NAME: &str = "published.export";
    const ROUTE: Route = Route::get("/pubsub/{owner}/{node}");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = PublishedItems;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.owner).before(self.node.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<PublishedItems, OpsError> {
        let node = find_node(cx, &self.owner, &self.node).await?;
        let items = export::items_element(&self.node, &export::published_items(&cx.storage, &node, &mut 0).await?);
        let xml = Element::new("pubsub", ns::PUBSUB).child(items).to_xml();
        Ok(PublishedItems { xml })
    }
}

impl Command for ExportPubsubNode {
    const COMMAND: &str = "pubsub.export";

    fn print(&self, items: &PublishedItems) -> Printout {
        items.xml.clone().into()
    }
}

/// Delete a node with its items. The subscribers of the node are notified.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DeletePubsubNode {
    /// Address of the account, or domain of the host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub owner: String,
    /// Name of the node.
    pub node: String,
}

impl Operation for DeletePubsubNode {
    const NAME: &str = "published.delete";
    const ROUTE: Route = Route::delete("/pubsub/{owner}/{node}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(node_change(&self.owner).before(self.node.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let delete = Element::new("delete", ns::PUBSUB_OWNER).attr("node", &self.node);
        change(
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
        format!("{} is deleted", self.node).into()
    }
}

fn node_change(owner: &str) -> Entry {
    Entry::of(owner)
        .logged(|actor, operation, owner| tracing::info!(%actor, owner, operation, "a pubsub node was changed"))
}

/// Sends a change of a node to the running server.
async fn change(cx: Call<'_>, owner: &str, name: &str, payload: Element) -> Result<(), OpsError> {
    if owner.contains('@') {
        let found = cx.account_to_change(owner).await?;
        find_node(cx, owner, name).await?;
        return found.send(cx, payload).await;
    }
    let node = find_node(cx, owner, name).await?;
    cx.sessions.change_service(&node.owner, payload).await
}

async fn find_node(cx: Call<'_>, owner: &str, name: &str) -> Result<PubsubNode, OpsError> {
    let found = cx.storage.pubsub().node(&publisher(cx, owner).await?, name, "").await?;
    Ok(found.ok_or_else(|| OpsError::NoPublished(name.to_owned()))?.0)
}

/// Address under which the database has the nodes of an account, or of a host's service.
async fn publisher(cx: Call<'_>, owner: &str) -> Result<String, OpsError> {
    if owner.contains('@') {
        return Ok(cx.account(owner).await?.jid.to_string());
    }
    let domain = prepared_or_same(owner);
    cx.host(&domain).await?;
    Ok(domain)
}

impl Published {
    fn of(node: PubsubNode) -> Self {
        let base = if node.owner.contains('@') {
            NodeConfig::of_account()
        } else {
            NodeConfig::of_service()
        };
        let config = NodeConfig::of_stored(&node.config, base);
        Self {
            access: config
                .as_ref()
                .map(|config| config.access.as_str())
                .unwrap_or_default()
                .to_owned(),
            title: config.map(|config| config.title).unwrap_or_default(),
            name: node.name,
            creator: node.creator,
            created_at: node.created_at,
            items: node.items,
            bytes: node.bytes,
        }
    }
}
