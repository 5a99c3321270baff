//! Subscriptions to shared real-time blocklists (RTBL).

use std::time::Duration;

use base::limits::{Bound, Limit, Unit};
use protocol::{Element, IqType, Jid, Stanza, ns};
use storage::SharedListState;

use super::blocklist::{parse_bare_jid, refresh};
use crate::{lookup::parse_domain, operation::prelude::*};

/// PubSub node on which services conventionally publish their blocklist.
pub const DEFAULT_LIST_NODE: &str = "muc_bans_sha256";
/// Bounds the number of lists, because every stanza from a remote server is checked against all of them.
const MAX_LISTS: u32 = 16;
const UNSUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) const SHARED_LISTS: Limit = Limit {
    name: "blocklist_shared_lists",
    subject: "Shared blocklists that the server follows",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(MAX_LISTS as usize))],
    when_exceeded: "The administrator gets an error.",
};

/// List the shared blocklists that the server follows, and their status.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListSharedBlocklists {}

/// The shared blocklists that the server follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharedBlocklists {
    /// Shared blocklists, oldest first.
    pub lists: Vec<SharedBlocklist>,
}

/// A shared blocklist (RTBL).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharedBlocklist {
    /// JID of the PubSub service.
    pub service: String,
    /// PubSub node that holds the list.
    pub node: String,
    /// Local host that subscribes to the list.
    pub host: String,
    /// Number of entries.
    pub entries: u64,
    /// Number of rejected stanzas and streams.
    pub hits: u64,
    /// `new`, `current`, `unsubscribed`, `incomplete`, `too-long`, `failed` or `deleted`.
    #[schema(value_type = String)]
    pub state: SharedListState,
    /// Human-readable status, including any error.
    #[schema(value_type = String)]
    pub message: Text,
    /// When the list was last fetched.
    pub fetched_at: Option<Timestamp>,
}

impl Operation for ListSharedBlocklists {
    const NAME: &str = "blocklist.shared";
    const ROUTE: Route = Route::get("/shared-blocklists");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = SharedBlocklists;

    async fn run(self, cx: Call<'_>) -> Result<SharedBlocklists, OpsError> {
        let stored = cx.storage.blocklist().shared_lists().await?;
        Ok(SharedBlocklists {
            lists: stored.into_iter().map(SharedBlocklist::from).collect(),
        })
    }
}

impl Command for ListSharedBlocklists {
    fn print(&self, shared: &SharedBlocklists) -> Printout {
        let headings = ["SERVICE", "NODE", "ENTRIES", "HITS", "FETCHED", "STATE"];
        Printout::table(&shared.lists, headings, |list| {
            [
                list.service.clone(),
                list.node.clone(),
                list.entries.to_string(),
                list.hits.to_string(),
                or_dash(list.fetched_at.map(format_timestamp)),
                list.message.to_string(),
            ]
        })
    }
}

/// Follow a shared blocklist (RTBL), or refetch it now.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct FollowBlocklist {
    /// JID of the PubSub service that publishes the list.
    pub service: String,
    /// PubSub node that holds the list.
    #[serde(rename = "name")]
    #[arg(default_value = DEFAULT_LIST_NODE)]
    pub node: String,
    /// Host to subscribe from. Defaults to the oldest host.
    #[arg(long)]
    pub host: Option<String>,
}

impl Operation for FollowBlocklist {
    const NAME: &str = "blocklist.follow";
    const ROUTE: Route = Route::put("/shared-blocklists/{service}/{name}").optional_body("NewSharedBlocklist");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.service).after(self.node.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let service = parse_bare_jid(&self.service)?;
        let host = subscribing_host(cx, &self.host.unwrap_or_default()).await?;
        if self.node.is_empty() {
            return Err(OpsError::InvalidInput(text!(
                "a shared blocklist requires a PubSub node name, such as {node}",
                node = DEFAULT_LIST_NODE
            )));
        }
        if !cx
            .storage
            .blocklist()
            .add_shared_list(service.as_str(), &self.node, &host, MAX_LISTS)
            .await?
        {
            SHARED_LISTS.count_rejection();
            return Err(OpsError::Rejected(text!(
                "the server already follows {max} shared blocklists; remove one first",
                max = MAX_LISTS
            )));
        }
        refresh(cx, None).await.map(drop)
    }
}

impl Command for FollowBlocklist {
    fn print(&self, (): &()) -> Printout {
        "now following the list; run `hearth blocklist shared` to see its status".into()
    }
}

/// Stop following a shared blocklist. Its entries are no longer enforced.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct UnfollowBlocklist {
    /// JID of the PubSub service that publishes the list.
    pub service: String,
    /// PubSub node that holds the list.
    #[serde(rename = "name")]
    #[arg(default_value = DEFAULT_LIST_NODE)]
    pub node: String,
}

impl Operation for UnfollowBlocklist {
    const NAME: &str = "blocklist.unfollow";
    const ROUTE: Route = Route::delete("/shared-blocklists/{service}/{name}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.service).after(self.node.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let service = parse_bare_jid(&self.service)?;
        let blocklist = cx.storage.blocklist();
        let mut lists = blocklist.shared_lists().await?.into_iter();
        let Some(list) = lists.find(|list| list.service == service.as_str() && list.node == self.node) else {
            return Err(OpsError::InvalidInput(text!(
                "the server does not follow this list at {service}"
            )));
        };
        blocklist.remove_shared_list(list.id).await?;
        unsubscribe(cx, service, &list);
        refresh(cx, None).await.map(drop)
    }
}

impl Command for UnfollowBlocklist {
    fn print(&self, (): &()) -> Printout {
        "the server no longer follows the list".into()
    }
}

/// Returns the enabled host named `domain`, or the oldest enabled host if `domain` is empty.
async fn subscribing_host(cx: Call<'_>, domain: &str) -> Result<String, OpsError> {
    let wanted = (!domain.is_empty()).then(|| parse_domain(domain)).transpose()?;
    let mut hosts = cx.storage.hosts().list().await?;
    hosts.retain(|host| host.disabled_at.is_none());
    hosts.sort_by_key(|host| host.id.get());
    let domains = hosts.iter().map(|host| host.domain.as_str());
    let found = domains
        .clone()
        .find(|host| wanted.as_deref().is_none_or(|wanted| wanted == *host));
    found.map(str::to_owned).ok_or_else(|| OpsError::HostNotFound {
        domain: domain.to_owned(),
        hosts: domains.collect::<Vec<_>>().join(", "),
    })
}

/// Sends a best-effort unsubscribe request (XEP-0060 §6.2). Any further notifications for the list are ignored anyway.
fn unsubscribe(cx: Call<'_>, service: Jid, list: &storage::SharedBlocklist) {
    let (Some(router), Ok(host)) = (cx.router.clone(), list.host.parse::<Jid>()) else {
        return;
    };
    let unsubscribe = Element::new("unsubscribe", ns::PUBSUB)
        .attr("node", &list.node)
        .attr("jid", &list.host);
    let payload = Element::new("pubsub", ns::PUBSUB).child(unsubscribe);
    let request = Stanza::iq(IqType::Set).from(host).to(service).child(&payload);
    tokio::spawn(async move { router.request(request, UNSUBSCRIBE_TIMEOUT).await });
}

impl From<storage::SharedBlocklist> for SharedBlocklist {
    fn from(list: storage::SharedBlocklist) -> Self {
        let detail = list.detail;
        let message = match list.state {
            SharedListState::New => text!("the list is being fetched"),
            SharedListState::Current => text!("the list is up to date"),
            SharedListState::Unsubscribed => {
                text!("the list is polled hourly because the service does not push updates ({detail})")
            }
            SharedListState::Incomplete => text!("the service returned only part of the list"),
            SharedListState::TooLong => text!("the list is too long and was truncated"),
            SharedListState::Failed => {
                text!("failed to fetch the list ({detail}); existing entries are kept, and the server will retry")
            }
            SharedListState::Deleted => text!("the service has deleted the list"),
        };
        Self {
            service: list.service,
            node: list.node,
            host: list.host,
            entries: list.entries,
            hits: list.hits,
            state: list.state,
            message,
            fetched_at: list.fetched_at,
        }
    }
}
