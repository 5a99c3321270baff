//! The block list of the server: JIDs and domains that it does not talk to, and exemptions. `shared` has the lists of
//! others that it follows.

mod shared;

use std::{sync::Arc, time::Duration};

use limits::{Bound, Limit, Unit};
use protocol::{Jid, jid::registrable_domain};
use router::{BlockRule, Removed, Router};
use storage::{BlocklistEntry, Storage};
use text::text;

pub(crate) use shared::LISTS;
pub use shared::{DEFAULT_LIST_NODE, SharedListInfo};

use crate::{Actor, Audit, OpsError, PAGE_MAX, Properties, RemoteServerControl, audit::AuditAction};

/// Property with more blocked domains. A configuration file can set it, and version 0.1.0 knows no other list.
const PROPERTY: &str = "s2s.blocked";
/// Maximum number of entries. Every node reads all of them after each change.
const ENTRIES_MAX: u32 = 50_000;
/// Maximum length of a reason, in characters.
const REASON_CHARS_MAX: usize = 500;
/// Time that an administrator waits for the removal of what waits. The server then continues by itself. The whole
/// request must be over after 20 seconds, and other nodes may have taken 5 of them.
pub const REMOVAL_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) const ENTRIES: Limit = Limit {
    name: "blocklist_entries",
    subject: "Entries of the block list",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(ENTRIES_MAX as usize))],
    excess: "The administrator gets an error.",
};

/// Operations on the block list of the server.
#[derive(Clone)]
pub struct Blocklist {
    storage: Storage,
    properties: Properties,
    router: Option<Arc<Router>>,
    connections: Arc<dyn RemoteServerControl>,
    audit: Audit,
}

/// An entry of the block list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockInfo {
    /// Bare JID, or a domain with its subdomains.
    pub jid: String,
    /// Whether it is never blocked, whatever wider entries and shared lists say.
    pub is_exempt: bool,
    /// Explanation by the administrator; may be empty.
    pub reason: String,
    /// The administrator, and the time in microseconds since 1970; none: the property `s2s.blocked` has the domain.
    pub added: Option<(String, i64)>,
    /// Number of refused stanzas and streams. It is not counted for the property.
    pub hits: u64,
}

/// Result of a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockResult {
    /// The JID or domain, normalised.
    pub jid: String,
    /// Things that were removed.
    pub removed: Removed,
    /// Number of closed connections with other servers.
    pub connections: usize,
    /// Whether the removal is over. If not, the server continues it within minutes, or after its next start.
    pub is_finished: bool,
    /// Whether all nodes have confirmed the block. A node of version 0.1.0 blocks domains only.
    pub is_everywhere: bool,
}

/// The reason why an address is blocked, or is not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockCheck {
    /// The address, normalised.
    pub jid: String,
    /// Whether it is blocked.
    pub is_blocked: bool,
    /// The entry that blocks or exempts it.
    pub entry: Option<String>,
    /// Service and node of the shared list that blocks it.
    pub list: Option<(String, String)>,
}

impl Blocklist {
    /// Operations on the list in `storage`. `router` and `connections` are those of the running server, if there is one.
    #[must_use]
    pub fn new(
        storage: Storage,
        properties: Properties,
        router: Option<Arc<Router>>,
        connections: Arc<dyn RemoteServerControl>,
        audit: Audit,
    ) -> Self {
        Self {
            storage,
            properties,
            router,
            connections,
            audit,
        }
    }

    /// Lists entries in the order of their JIDs. `after` is the last JID of the previous page, or empty.
    ///
    /// # Errors
    /// If the actor lacks permission, or the database fails.
    #[crate::boxed]
    pub async fn list(&self, actor: &Actor, after: &str, limit: u32) -> Result<Vec<BlockInfo>, OpsError> {
        actor.require_server()?;
        let limit = limit.clamp(1, PAGE_MAX);
        let stored = self.storage.blocklist().list(after, limit).await?;
        let mut entries: Vec<BlockInfo> = stored.into_iter().map(BlockInfo::from).collect();
        // An encrypted value is never shown: it is no list then.
        let property = self.properties.get(actor, PROPERTY).await?;
        let domains = property.value.as_list().unwrap_or_default().iter();
        let domains = domains
            .map(|domain| normalised(domain))
            .filter(|domain| domain.as_str() > after);
        entries.extend(domains.map(|jid| BlockInfo {
            jid,
            is_exempt: false,
            reason: String::new(),
            added: None,
            hits: 0,
        }));
        entries.sort_by(|one, other| one.jid.cmp(&other.jid));
        entries.dedup_by(|one, other| one.jid == other.jid);
        entries.truncate(limit as usize);
        Ok(entries)
    }

    /// Blocks a bare JID, or a domain with its subdomains, on all nodes. Closes the connections with a domain, and removes
    /// what waits.
    ///
    /// # Errors
    /// If the actor is not an owner, the text is no bare JID or domain of another server or is a
    /// [public suffix](is_public_suffix), or the database fails.
    #[crate::boxed]
    pub async fn block(&self, actor: &Actor, address: &str, reason: &str) -> Result<BlockResult, OpsError> {
        let work = async {
            let (jid, version) = self.put(actor, address, false, reason).await?;
            self.enforce(actor, &[jid], version).await
        };
        let action = action("blocklist.block", address, reason);
        self.audit.record(actor, action, work).await
    }

    /// Like [`Self::block`] for each address, but searches only once for what waits. Returns the normalised addresses.
    ///
    /// # Errors
    /// As [`Self::block`]. The addresses before the refused one are blocked.
    #[crate::boxed]
    pub async fn block_all(&self, actor: &Actor, addresses: &[&str]) -> Result<Vec<String>, OpsError> {
        let (mut jids, mut version, mut outcome) = (Vec::new(), None, Ok(()));
        for address in addresses {
            let work = self.put(actor, address, false, "");
            match self
                .audit
                .record(actor, action("blocklist.block", address, ""), work)
                .await
            {
                Ok((jid, latest)) => {
                    jids.push(jid);
                    version = Some(latest);
                }
                Err(error) => {
                    outcome = Err(error);
                    break;
                }
            }
        }
        if let Some(version) = version {
            self.enforce(actor, &jids, version).await?;
        }
        outcome.map(|()| jids.iter().map(Jid::to_string).collect())
    }

    /// Applies new entries, which the list has from this version on, and removes what waits.
    #[crate::boxed]
    async fn enforce(&self, actor: &Actor, jids: &[Jid], version: i64) -> Result<BlockResult, OpsError> {
        let (removed, is_everywhere) = self.refresh(Some(version)).await?;
        let mut result = BlockResult {
            jid: jids.iter().map(Jid::as_str).collect::<Vec<_>>().join(", "),
            removed,
            connections: 0,
            is_finished: false,
            is_everywhere,
        };
        for jid in jids {
            if jid.local().is_some() {
                continue;
            }
            if !is_everywhere {
                self.add_to_property(actor, jid.domain()).await;
            }
            result.connections += match self.connections.close(jid.domain()).await {
                Err(OpsError::NoServer) => 0,
                closed => closed?,
            };
        }
        if let Some(router) = &self.router {
            result.is_finished = router.remove_blocked(&mut result.removed, REMOVAL_TIMEOUT).await?;
        }
        tracing::info!(%actor, jid = result.jid, removed = ?result.removed, "an address was added to the block list");
        Ok(result)
    }

    /// Exempts a bare JID, or a domain with its subdomains, from wider entries and from shared lists.
    ///
    /// # Errors
    /// As [`Self::block`].
    #[crate::boxed]
    pub async fn exempt(&self, actor: &Actor, address: &str, reason: &str) -> Result<(), OpsError> {
        let work = async {
            self.put(actor, address, true, reason).await?;
            self.refresh(None).await.map(|_| ())
        };
        let action = action("blocklist.exempt", address, reason);
        self.audit.record(actor, action, work).await
    }

    /// Removes an entry: a block or an exemption.
    ///
    /// # Errors
    /// If the actor is not an owner, there is no such entry, the configuration has it, or the database fails.
    pub async fn remove(&self, actor: &Actor, address: &str) -> Result<(), OpsError> {
        self.remove_entry(actor, address, false).await
    }

    /// Removes an entry that blocks. An exemption stays.
    ///
    /// # Errors
    /// As [`Self::remove`].
    pub async fn unblock(&self, actor: &Actor, address: &str) -> Result<(), OpsError> {
        self.remove_entry(actor, address, true).await
    }

    #[crate::boxed]
    async fn remove_entry(&self, actor: &Actor, address: &str, keeps_exemption: bool) -> Result<(), OpsError> {
        let work = async {
            actor.require_owner()?;
            let jid = parsed(address)?.to_string();
            let is_named = |domain: &String| normalised(domain) == jid;
            let is_in_property = self.properties.effective_list(PROPERTY).await?.iter().any(is_named);
            if is_in_property {
                let remove = |domains: &mut Vec<String>| {
                    domains.retain(|domain| !is_named(domain));
                    Ok(())
                };
                self.properties.change_list(actor, PROPERTY, remove).await?;
            }
            let is_removed = match keeps_exemption {
                true => self.storage.blocklist().unblock(&jid).await?,
                false => self.storage.blocklist().remove(&jid).await?,
            };
            if !is_removed && !is_in_property {
                return Err(OpsError::Field(text!(
                    "the block list has no entry that blocks {jid}; if its domain or a shared list blocks it, exempt it"
                )));
            }
            self.refresh(None).await.map(|_| ())
        };
        let action = AuditAction::new("blocklist.remove", address);
        self.audit.record(actor, action, work).await
    }

    /// Says whether a JID or a domain is blocked, and by which entry or shared list.
    ///
    /// # Errors
    /// If the actor lacks permission, the text is no JID, or no server runs.
    #[crate::boxed]
    pub async fn check(&self, actor: &Actor, address: &str) -> Result<BlockCheck, OpsError> {
        actor.require_server()?;
        let jid = address.trim().parse::<Jid>().map_err(|_| no_address(address))?;
        let router = self.router.as_ref().ok_or(OpsError::NoServer)?;
        router.refresh_blocklist().await?;
        let rule = router.blocklist().rule(&jid);
        let mut check = BlockCheck {
            jid: jid.bare_str().to_owned(),
            is_blocked: rule.as_ref().is_some_and(BlockRule::is_block),
            entry: None,
            list: None,
        };
        match rule {
            Some(BlockRule::Entry(entry) | BlockRule::Exemption(entry)) => check.entry = Some(entry),
            Some(BlockRule::SharedList(id)) => {
                let mut lists = self.storage.blocklist().shared_lists().await?.into_iter();
                check.list = lists.find(|list| list.id == id).map(|list| (list.service, list.node));
            }
            None => {}
        }
        Ok(check)
    }

    /// Checks and stores an entry. Returns its JID, and the new version of the list.
    async fn put(&self, actor: &Actor, address: &str, is_exempt: bool, reason: &str) -> Result<(Jid, i64), OpsError> {
        actor.require_owner()?;
        let (jid, reason) = (parsed(address)?, reason.trim());
        self.require_remote(&jid).await?;
        if jid.local().is_none() && is_public_suffix(jid.domain()) {
            return Err(OpsError::Field(text!(
                "{jid} is an ending of domains with many different owners; name one domain or address"
            )));
        }
        if reason.chars().count() > REASON_CHARS_MAX {
            return Err(OpsError::Field(text!(
                "the reason can have at most {max} characters",
                max = REASON_CHARS_MAX
            )));
        }
        let (blocklist, by) = (self.storage.blocklist(), actor.to_string());
        let Some(version) = blocklist.put(jid.as_str(), is_exempt, reason, &by, ENTRIES_MAX).await? else {
            ENTRIES.count_refusal();
            return Err(OpsError::Refused(text!(
                "the block list is full with {max} entries; replace addresses by their domains",
                max = ENTRIES_MAX
            )));
        };
        Ok((jid, version))
    }

    /// Refuses the addresses of this server. Without a running one, every subdomain of a host may be a service.
    async fn require_remote(&self, jid: &Jid) -> Result<(), OpsError> {
        let (domain, hosts) = (jid.domain(), self.storage.hosts().list().await?);
        let is_host = hosts.iter().any(|host| host.domain == domain);
        let is_service = match &self.router {
            Some(router) => router.services().is_local(domain),
            None => hosts.iter().any(|host| domain.ends_with(&format!(".{}", host.domain))),
        };
        if is_host && jid.local().is_some() {
            Err(OpsError::Field(text!(
                "{jid} is an account of this server; lock it instead, on its page or with `hearth account lock`"
            )))
        } else if is_host || is_service {
            Err(OpsError::Field(text!(
                "{domain} belongs to this server; the block list is for addresses at other servers"
            )))
        } else {
            Ok(())
        }
    }

    /// Makes all nodes apply the list: [`Router::refresh_blocklist_everywhere`].
    async fn refresh(&self, version: Option<i64>) -> Result<(Removed, bool), OpsError> {
        match &self.router {
            Some(router) => Ok(router.refresh_blocklist_everywhere(version).await?),
            None => Ok((Removed::default(), true)),
        }
    }

    /// COMPAT(Hearth, 0.1.0): during a rolling upgrade, the old nodes learn of a blocked domain by the property.
    async fn add_to_property(&self, actor: &Actor, domain: &str) {
        let add = |domains: &mut Vec<String>| {
            if !domains.iter().any(|other| other == domain) {
                domains.push(domain.to_owned());
            }
            Ok(())
        };
        if let Err(error) = self.properties.change_list(actor, PROPERTY, add).await {
            tracing::warn!(%error, domain, "could not add a blocked domain to s2s.blocked; old nodes do not block it");
        }
    }
}

impl From<BlocklistEntry> for BlockInfo {
    fn from(entry: BlocklistEntry) -> Self {
        Self {
            jid: entry.jid,
            is_exempt: entry.is_exempt,
            reason: entry.reason,
            added: Some((entry.added_by, entry.added_at)),
            hits: entry.hits,
        }
    }
}

/// Whether anybody can register subdomains of this normalised domain, as of `com` and `co.uk`. The block list refuses
/// it: the entry would hold for all of them.
#[must_use]
pub fn is_public_suffix(domain: &str) -> bool {
    let is_ipv6 = domain.starts_with('[');
    !is_ipv6 && registrable_domain(&format!("a.{domain}")).len() > domain.len()
}

fn action<'a>(act: &'static str, address: &'a str, reason: &str) -> AuditAction<'a> {
    let reason: String = reason.trim().chars().take(REASON_CHARS_MAX).collect();
    AuditAction {
        after: (!reason.is_empty()).then_some(reason),
        ..AuditAction::new(act, address)
    }
}

/// Parses a bare JID or a domain.
fn parsed(address: &str) -> Result<Jid, OpsError> {
    let jid = address.trim().parse().ok().filter(Jid::is_bare);
    jid.ok_or_else(|| no_address(address))
}

fn no_address(address: &str) -> OpsError {
    OpsError::Field(text!(
        "{address} is neither an address such as name@example.org nor a domain",
        address = text::quoted(address)
    ))
}

/// The normal form of a domain in the property, which has it as it was typed.
fn normalised(domain: &str) -> String {
    parsed(domain).map_or_else(|_| domain.to_owned(), |jid| jid.to_string())
}
