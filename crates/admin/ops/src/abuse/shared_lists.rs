//! Shared block lists (RTBL) that the server follows.

use std::time::Duration;

use base::limits::{Bound, Limit, Unit};
use protocol::{Element, IqType, Jid, Stanza, ns};
use storage::SharedListState;

use super::blocklist::{parsed, refresh};
use crate::{lookup::prepared, operation::prelude::*};

/// Node at which services usually have their list.
pub const DEFAULT_LIST_NODE: &str = "muc_bans_sha256";
/// Maximum number of lists. Each stanza of another server is looked up in all of them.
const LISTS_MAX: u32 = 16;
/// Time for which the answer to an unsubscription is awaited.
const UNSUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) const LISTS: Limit = Limit {
    name: "blocklist_shared_lists",
    subject: "Shared block lists that the server follows",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(LISTS_MAX as usize))],
    excess: "The administrator gets an error.",
};

/// List the shared lists that the server follows, with their states.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListSharedBlocklists {}

/// The shared block lists that the server follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharedBlocklists {
    /// The lists, the oldest first.
    pub lists: Vec<SharedBlocklist>,
}

/// A shared block list (RTBL).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharedBlocklist {
    /// JID of the publish-subscribe service.
    pub service: String,
    /// Node that has the list.
    pub node: String,
    /// Host of this server that subscribes.
    pub host: String,
    /// Number of entries.
    pub entries: u64,
    /// Number of refused stanzas and streams.
    pub hits: u64,
    /// `new`, `current`, `unsubscribed`, `incomplete`, `too-long`, `failed` or `deleted`.
    #[schema(value_type = String)]
    pub state: SharedListState,
    /// The state as a sentence, with the error if there was one.
    #[schema(value_type = String)]
    pub message: Text,
    /// Time at which the list was last fetched.
    pub fetched_at: Option<Timestamp>,
}

impl Operation for ListSharedBlocklists {
    const NAME: &str = "blocklist.shared";
    const ROUTE: Route = Route::get("/shared-blocklists");
    const NEEDS: Needs = Needs::Server;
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
                or_dash(list.fetched_at.map(time_text)),
                list.message.to_string(),
            ]
        })
    }
}

/// Follow a shared list (RTBL), or fetch it again now.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct FollowBlocklist {
    /// Address of the publish-subscribe service that has the list.
    pub service: String,
    /// Node of the list at that service.
    #[serde(rename = "name")]
    #[arg(default_value = DEFAULT_LIST_NODE)]
    pub node: String,
    /// Host that subscribes to the list; by default the oldest one.
    #[arg(long)]
    pub host: Option<String>,
}

impl Operation for FollowBlocklist {
    const NAME: &str = "blocklist.follow";
    const ROUTE: Route = Route::put("/shared-blocklists/{service}/{name}").optional_body("NewSharedBlocklist");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.service).after(self.node.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let (service, host) = (
            parsed(&self.service)?,
            subscriber(cx, &self.host.unwrap_or_default()).await?,
        );
        if self.node.is_empty() {
            return Err(OpsError::Field(text!(
                "a shared list needs the name of its node, such as {node}",
                node = DEFAULT_LIST_NODE
            )));
        }
        if !cx
            .storage
            .blocklist()
            .follow(service.as_str(), &self.node, &host, LISTS_MAX)
            .await?
        {
            LISTS.count_refusal();
            return Err(OpsError::Refused(text!(
                "the server follows {max} shared lists already; remove one of them",
                max = LISTS_MAX
            )));
        }
        refresh(cx, None).await.map(drop)
    }
}

impl Command for FollowBlocklist {
    fn print(&self, (): &()) -> Printout {
        "the server follows the list; `hearth blocklist shared` shows its state".into()
    }
}

/// Stop following a shared list. Its entries block nobody any more.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct UnfollowBlocklist {
    /// Address of the publish-subscribe service that has the list.
    pub service: String,
    /// Node of the list at that service.
    #[serde(rename = "name")]
    #[arg(default_value = DEFAULT_LIST_NODE)]
    pub node: String,
}

impl Operation for UnfollowBlocklist {
    const NAME: &str = "blocklist.unfollow";
    const ROUTE: Route = Route::delete("/shared-blocklists/{service}/{name}");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.service).after(self.node.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let (service, blocklist) = (parsed(&self.service)?, cx.storage.blocklist());
        let mut lists = blocklist.shared_lists().await?.into_iter();
        let Some(list) = lists.find(|list| list.service == service.as_str() && list.node == self.node) else {
            return Err(OpsError::Field(text!(
                "the server does not follow this list of {service}"
            )));
        };
        blocklist.unfollow(list.id).await?;
        unsubscribe(cx, service, &list);
        refresh(cx, None).await.map(drop)
    }
}

impl Command for UnfollowBlocklist {
    fn print(&self, (): &()) -> Printout {
        "the server no longer follows the list".into()
    }
}

/// The enabled host with this domain, or the oldest one.
async fn subscriber(cx: Call<'_>, domain: &str) -> Result<String, OpsError> {
    let wanted = (!domain.is_empty()).then(|| prepared(domain)).transpose()?;
    let mut hosts = cx.storage.hosts().list().await?;
    hosts.retain(|host| host.disabled_at.is_none());
    hosts.sort_by_key(|host| host.id.get());
    let domains = hosts.iter().map(|host| host.domain.as_str());
    let found = domains
        .clone()
        .find(|host| wanted.as_deref().is_none_or(|wanted| wanted == *host));
    found.map(str::to_owned).ok_or_else(|| OpsError::NoHost {
        domain: domain.to_owned(),
        hosts: domains.collect::<Vec<_>>().join(", "),
    })
}

/// XEP-0060 §6.2. The answer does not matter: notifications of a list that is not followed have no effect.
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
                text!("the list is fetched once an hour, because the service sends no changes ({detail})")
            }
            SharedListState::Incomplete => text!("the service has sent only a part of the list"),
            SharedListState::TooLong => text!("the list is too long, so only a part of it is used"),
            SharedListState::Failed => {
                text!(
                    "the list cannot be fetched ({detail}); existing entries are kept, and the server will try \
                     again"
                )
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
