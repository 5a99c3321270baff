//! Shared block lists (RTBL) that the server follows.

use std::time::Duration;

use limits::{Bound, Limit, Unit};
use protocol::{Element, IqType, Jid, Stanza, ns};
use storage::{SharedBlocklist, SharedListState};
use text::{Text, text};

use super::{Blocklist, parsed};
use crate::{Actor, OpsError, audit::AuditAction, hosts::prepared};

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

/// A shared list that the server follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedListInfo {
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
    /// Result of the last attempt to fetch the list.
    pub state: SharedListState,
    /// The state as a sentence.
    pub message: Text,
    /// Time at which the list was last fetched, in microseconds since 1970.
    pub fetched_at: Option<i64>,
}

impl Blocklist {
    /// Lists the shared lists that the server follows.
    ///
    /// # Errors
    /// If the actor lacks permission, or the database fails.
    #[crate::boxed]
    pub async fn shared_lists(&self, actor: &Actor) -> Result<Vec<SharedListInfo>, OpsError> {
        actor.require_server()?;
        let lists = self.storage.blocklist().shared_lists().await?;
        Ok(lists.into_iter().map(SharedListInfo::from).collect())
    }

    /// Follows the list at a node of a publish-subscribe service. The server fetches it soon, also if it follows it
    /// already. `host` subscribes; if that is empty, the oldest host does.
    ///
    /// # Errors
    /// If the actor is not an owner, a value is not valid, too many lists are followed, or the database fails.
    #[crate::boxed]
    pub async fn follow(&self, actor: &Actor, service: &str, node: &str, host: &str) -> Result<(), OpsError> {
        let work = async {
            actor.require_owner()?;
            let (service, host) = (parsed(service)?, self.subscriber(host).await?);
            if node.is_empty() {
                return Err(OpsError::Field(text!(
                    "a shared list needs the name of its node, such as {node}",
                    node = DEFAULT_LIST_NODE
                )));
            }
            let blocklist = self.storage.blocklist();
            if !blocklist.follow(service.as_str(), node, &host, LISTS_MAX).await? {
                LISTS.count_refusal();
                return Err(OpsError::Refused(text!(
                    "the server follows {max} shared lists already; remove one of them",
                    max = LISTS_MAX
                )));
            }
            self.refresh(None).await.map(|_| ())
        };
        self.audit
            .record(actor, action("blocklist.follow", service, node), work)
            .await
    }

    /// Stops following a list. Its entries block nobody any more.
    ///
    /// # Errors
    /// If the actor is not an owner, the list is not followed, or the database fails.
    #[crate::boxed]
    pub async fn unfollow(&self, actor: &Actor, service: &str, node: &str) -> Result<(), OpsError> {
        let work = async {
            actor.require_owner()?;
            let (service, blocklist) = (parsed(service)?, self.storage.blocklist());
            let mut lists = blocklist.shared_lists().await?.into_iter();
            let Some(list) = lists.find(|list| list.service == service.as_str() && list.node == node) else {
                return Err(OpsError::Field(text!(
                    "the server does not follow this list of {service}"
                )));
            };
            blocklist.unfollow(list.id).await?;
            self.unsubscribe(service, &list);
            self.refresh(None).await.map(|_| ())
        };
        self.audit
            .record(actor, action("blocklist.unfollow", service, node), work)
            .await
    }

    /// The enabled host with this domain, or the oldest one.
    async fn subscriber(&self, domain: &str) -> Result<String, OpsError> {
        let wanted = (!domain.is_empty()).then(|| prepared(domain)).transpose()?;
        let mut hosts = self.storage.hosts().list().await?;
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
    fn unsubscribe(&self, service: Jid, list: &SharedBlocklist) {
        let (Some(router), Ok(host)) = (self.router.clone(), list.host.parse::<Jid>()) else {
            return;
        };
        let unsubscribe = Element::new("unsubscribe", ns::PUBSUB)
            .attr("node", &list.node)
            .attr("jid", &list.host);
        let payload = Element::new("pubsub", ns::PUBSUB).child(unsubscribe);
        let request = Stanza::iq(IqType::Set).from(host).to(service).child(&payload);
        tokio::spawn(async move { router.request(request, UNSUBSCRIBE_TIMEOUT).await });
    }
}

impl From<SharedBlocklist> for SharedListInfo {
    fn from(list: SharedBlocklist) -> Self {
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
                text!("the list cannot be fetched ({detail}); its entries stay, and the server tries again")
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

fn action<'a>(act: &'static str, service: &'a str, node: &str) -> AuditAction<'a> {
    AuditAction {
        after: Some(node.to_owned()),
        ..AuditAction::new(act, service)
    }
}
