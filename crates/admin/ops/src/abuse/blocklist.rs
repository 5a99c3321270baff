//! The server-wide blocklist of JIDs and domains, and its exemptions.

use std::time::Duration;

use antispam::{Antispam, BlockRule, RemovalCounts};
use base::limits::{Bound, Limit, Unit};
use protocol::{Jid, jid::registrable_domain};

use crate::{operation::prelude::*, properties::change_list};

/// Property that lists additional blocked domains. It can be pinned in the configuration file.
const BLOCKED_DOMAINS_PROPERTY: &str = "s2s.blocked";
/// Bounds the blocklist's size, because every node reloads the whole list after each change.
const MAX_ENTRIES: u32 = 50_000;
const MAX_REASON_CHARS: usize = 500;
/// Maximum time a request waits for a sender's pending stanzas to be removed. Removal then continues in the background.
///
/// The whole request must finish within 20 seconds, of which up to 5 may already have been spent waiting for peers.
pub const REMOVAL_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) const BLOCKLIST_ENTRIES: Limit = Limit {
    name: "blocklist_entries",
    subject: "Blocklist entries",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(MAX_ENTRIES as usize))],
    when_exceeded: "The administrator gets an error.",
};

/// List blocked and exempt JIDs and domains.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListBlocklist {
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of the blocklist, sorted by JID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlocklistPage {
    /// Entries on this page.
    pub entries: Vec<BlocklistEntry>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A blocklist entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlocklistEntry {
    /// Bare JID or domain. A domain also covers its subdomains.
    pub jid: String,
    /// Whether this is an exemption, which overrides broader entries and shared blocklists.
    pub is_exempt: bool,
    /// Reason given by the administrator. May be empty.
    pub reason: String,
    /// Administrator who added the entry. Null if it comes from the `s2s.blocked` property.
    pub added_by: Option<String>,
    /// When the entry was added. Null if it comes from the `s2s.blocked` property.
    pub added_at: Option<Timestamp>,
    /// Number of rejected stanzas and streams. May lag by up to 10 seconds.
    pub hits: u64,
}

impl Operation for ListBlocklist {
    const NAME: &str = "blocklist.list";
    const ROUTE: Route = Route::get("/blocklist");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = BlocklistPage;

    async fn run(self, cx: Call<'_>) -> Result<BlocklistPage, OpsError> {
        let after = &self.page.after;
        let size = self.page.size()?;
        let stored = cx.storage.blocklist().list(after, size + 1).await?.into_iter();
        let stored = stored.map(|entry| BlocklistEntry {
            jid: entry.jid,
            is_exempt: entry.is_exempt,
            reason: entry.reason,
            added_by: Some(entry.added_by),
            added_at: Some(entry.added_at),
            hits: entry.hits,
        });
        // If the property is stored encrypted, its value is redacted and is treated as an empty list here.
        let property = cx.properties.get(BLOCKED_DOMAINS_PROPERTY).await?;
        let domains = property
            .value
            .as_list()
            .unwrap_or_default()
            .iter()
            .map(|domain| normalize_domain(domain));
        let domains = domains.filter(|domain| domain > after).map(|jid| BlocklistEntry {
            jid,
            is_exempt: false,
            reason: String::new(),
            added_by: None,
            added_at: None,
            hits: 0,
        });
        let mut entries: Vec<BlocklistEntry> = stored.chain(domains).collect();
        entries.sort_by(|one, other| one.jid.cmp(&other.jid));
        entries.dedup_by(|one, other| one.jid == other.jid);
        let next = truncate_page(&mut entries, size).map(|last| last.jid.clone());
        Ok(BlocklistPage { entries, next })
    }
}

impl Command for ListBlocklist {
    fn print(&self, page: &BlocklistPage) -> Printout {
        let headings = ["ADDRESS", "STATE", "HITS", "SINCE", "BY", "REASON"];
        Printout::table(&page.entries, headings, |entry| {
            [
                entry.jid.clone(),
                if entry.is_exempt { "exempt" } else { "blocked" }.to_owned(),
                entry.hits.to_string(),
                or_dash(entry.added_at.map(format_timestamp)),
                entry.added_by.as_deref().unwrap_or(BLOCKED_DOMAINS_PROPERTY).to_owned(),
                entry.reason.clone(),
            ]
        })
    }
}

/// Block a JID or domain for all users and rooms, and remove its pending stanzas. A domain includes its subdomains.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct Block {
    /// JID or domain, such as seller@example.org or example.org.
    pub address: String,
    /// Note for other administrators, up to 500 characters.
    #[arg(long)]
    pub reason: Option<String>,
}

/// Result of blocking a JID or domain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockResult {
    /// Normalized JID or domain.
    pub jid: String,
    /// Number of undelivered messages removed.
    pub messages: u64,
    /// Number of messages removed that were being held because the sender was not a contact.
    pub held_messages: u64,
    /// Number of contact requests removed.
    pub contact_requests: u64,
    /// Number of PubSub subscriptions removed.
    pub subscriptions: u64,
    /// Number of occupants removed from rooms.
    pub occupants: u64,
    /// Number of unavailable presences sent to local sessions on behalf of the blocked contacts and rooms.
    pub presences: u64,
    /// Number of s2s connections closed.
    pub closed_connections: usize,
    /// Whether the cleanup is complete. If not, the server resumes it within minutes, or at its next start.
    pub is_finished: bool,
    /// Whether all nodes have confirmed the block.
    #[serde(rename = "is_everywhere")]
    pub all_nodes_confirmed: bool,
}

impl Operation for Block {
    const NAME: &str = "blocklist.block";
    const ROUTE: Route = Route::put("/blocklist/{address}").optional_body("NewBlocklistEntry");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = BlockResult;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(audit_entry(&self.address, self.reason.as_deref()))
    }

    async fn run(self, cx: Call<'_>) -> Result<BlockResult, OpsError> {
        let (jid, version) = store_entry(cx, &self.address, false, &self.reason.unwrap_or_default()).await?;
        enforce(cx, &[jid], version).await
    }
}

impl Command for Block {
    const COMMAND: &str = "blocklist.add";

    fn print(&self, result: &BlockResult) -> Printout {
        result.summary().into()
    }
}

/// Block several JIDs or domains with a single cleanup pass, and return them normalized.
///
/// Stops at the first failure. Entries added before it stay blocked.
#[derive(Debug, Default)]
pub struct BlockAll {
    /// Bare JIDs or domains.
    pub addresses: Vec<String>,
}

impl Operation for BlockAll {
    const NAME: &str = "blocklist.block-all";
    const PERMISSION: Permission = Block::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let mut jids = Vec::new();
        let mut version = None;
        let mut outcome = Ok(());
        for address in &self.addresses {
            match cx
                .audit
                .record_work(
                    cx.actor,
                    Block::NAME,
                    audit_entry(address, None),
                    store_entry(cx, address, false, ""),
                )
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
            enforce(cx, &jids, version).await?;
        }
        outcome.map(|()| jids.iter().map(Jid::to_string).collect())
    }
}

/// Enforces the new blocklist entries for `jids` by closing their connections and removing their pending stanzas.
/// `version` is the blocklist version after the last entry was added.
async fn enforce(cx: Call<'_>, jids: &[Jid], version: i64) -> Result<BlockResult, OpsError> {
    let (mut removed, all_nodes_confirmed) = refresh(cx, Some(version)).await?;
    let mut closed_connections = 0;
    for jid in jids {
        if jid.local().is_some() {
            continue;
        }
        closed_connections += match cx.federation.close(jid.domain()).await {
            Err(OpsError::NotRunning) => 0,
            closed => closed?,
        };
    }
    let is_finished = match &cx.router {
        Some(router) => {
            Antispam::from_router(router)
                .blocklist
                .remove_blocked(&mut removed, REMOVAL_TIMEOUT)
                .await?
        }
        None => false,
    };
    let jid = jids.iter().map(Jid::as_str).collect::<Vec<_>>().join(", ");
    tracing::info!(actor = %cx.actor, jid, ?removed, "blocklist entry added");
    Ok(BlockResult {
        jid,
        messages: removed.messages,
        held_messages: removed.held,
        contact_requests: removed.requests,
        subscriptions: removed.subscriptions,
        occupants: removed.occupants,
        presences: removed.presences,
        closed_connections,
        is_finished,
        all_nodes_confirmed,
    })
}

impl BlockResult {
    /// Formats the result as one line of CLI output.
    #[must_use]
    pub fn summary(&self) -> String {
        let counts = [
            self.messages,
            self.held_messages,
            self.contact_requests,
            self.subscriptions,
            self.occupants,
            self.closed_connections as u64,
        ];
        let line = describe_removal(format!("{} is blocked", self.jid), &counts, self.is_finished);
        line + if self.all_nodes_confirmed {
            ""
        } else {
            "; not all nodes have confirmed the block"
        }
    }
}

/// Appends a cleanup summary to `line`. `counts` follows the order of `NAMES`, and trailing counts may be omitted.
pub(crate) fn describe_removal(line: String, counts: &[u64], is_finished: bool) -> String {
    const NAMES: [(&str, &str); 6] = [
        ("pending message", "pending messages"),
        ("held message", "held messages"),
        ("contact request", "contact requests"),
        ("subscription", "subscriptions"),
        ("room occupant", "room occupants"),
        ("connection", "connections"),
    ];
    let removed = counts.iter().zip(NAMES).filter(|(count, _)| **count > 0);
    let removed: Vec<String> = removed.map(|(count, (one, many))| counted(*count, one, many)).collect();
    let mut parts = vec![line];
    if !removed.is_empty() {
        parts.push(format!("removed {}", removed.join(", ")));
    }
    if !is_finished {
        parts.push("the server will finish the cleanup later".to_owned());
    }
    parts.join("; ")
}

/// Exempt a JID or domain from broader blocklist entries and shared blocklists.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct Exempt {
    /// JID or domain, such as seller@example.org or example.org.
    pub address: String,
    /// Note for other administrators, up to 500 characters.
    #[arg(long)]
    pub reason: Option<String>,
}

impl Operation for Exempt {
    const NAME: &str = "blocklist.exempt";
    const ROUTE: Route = Route::put("/blocklist/{address}/exempt").optional_body("NewBlocklistEntry");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(audit_entry(&self.address, self.reason.as_deref()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        store_entry(cx, &self.address, true, &self.reason.unwrap_or_default()).await?;
        refresh(cx, None).await.map(drop)
    }
}

impl Command for Exempt {
    fn print(&self, (): &()) -> Printout {
        format!("{} is exempt from the blocklist", self.address).into()
    }
}

/// Remove a block or an exemption from the blocklist.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveFromBlocklist {
    /// JID or domain, as listed.
    pub address: String,
    /// If set, only a block is removed, and an exemption is left in place.
    #[serde(skip)]
    #[arg(skip)]
    pub keeps_exemption: bool,
}

impl Operation for RemoveFromBlocklist {
    const NAME: &str = "blocklist.remove";
    const ROUTE: Route = Route::delete("/blocklist/{address}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.address))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let jid = parse_bare_jid(&self.address)?.to_string();
        let matches_jid = |domain: &String| normalize_domain(domain) == jid;
        let is_in_property = cx
            .properties
            .effective_list(BLOCKED_DOMAINS_PROPERTY)
            .await?
            .iter()
            .any(matches_jid);
        if is_in_property {
            let remove = |domains: &mut Vec<String>| {
                domains.retain(|domain| !matches_jid(domain));
                Ok(())
            };
            change_list(cx, BLOCKED_DOMAINS_PROPERTY, remove).await?;
        }
        let is_removed = match self.keeps_exemption {
            true => cx.storage.blocklist().unblock(&jid).await?,
            false => cx.storage.blocklist().remove(&jid).await?,
        };
        if !is_removed && !is_in_property {
            return Err(OpsError::InvalidInput(text!(
                "{jid} is not on the blocklist; if it is blocked through its domain or a shared blocklist, exempt \
                 it instead"
            )));
        }
        refresh(cx, None).await.map(drop)
    }
}

impl Command for RemoveFromBlocklist {
    fn print(&self, (): &()) -> Printout {
        format!("{} is no longer on the blocklist", self.address).into()
    }
}

/// Check whether a JID is blocked, and by which entry or shared blocklist.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct CheckBlocklist {
    /// JID or domain.
    pub address: String,
}

/// Result of a blocklist lookup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockCheck {
    /// Normalized bare JID or domain.
    pub jid: String,
    /// Whether the JID is blocked.
    pub is_blocked: bool,
    /// Entry that blocks or exempts the JID, if any.
    pub entry: Option<String>,
    /// PubSub service of the matching shared blocklist, if any.
    pub service: Option<String>,
    /// PubSub node of the matching shared blocklist, if any.
    pub node: Option<String>,
}

impl Operation for CheckBlocklist {
    const NAME: &str = "blocklist.check";
    const ROUTE: Route = Route::get("/blocklist/{address}");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = BlockCheck;

    async fn run(self, cx: Call<'_>) -> Result<BlockCheck, OpsError> {
        let jid = self
            .address
            .trim()
            .parse::<Jid>()
            .map_err(|_| invalid_jid(&self.address))?;
        let router = cx.router.as_ref().ok_or(OpsError::NotRunning)?;
        Antispam::from_router(router).blocklist.refresh(router).await?;
        let rule = Antispam::from_router(router).blocklist.rule(&jid);
        let is_blocked = rule.as_ref().is_some_and(BlockRule::is_block);
        let (entry, list) = match rule {
            Some(BlockRule::Entry(entry) | BlockRule::Exemption(entry)) => (Some(entry), None),
            Some(BlockRule::SharedList(id)) => {
                let mut lists = cx.storage.blocklist().shared_lists().await?.into_iter();
                (None, lists.find(|list| list.id == id))
            }
            None => (None, None),
        };
        let (service, node) = list.map(|list| (list.service, list.node)).unzip();
        Ok(BlockCheck {
            jid: jid.bare_str().to_owned(),
            is_blocked,
            entry,
            service,
            node,
        })
    }
}

impl Command for CheckBlocklist {
    fn print(&self, check: &BlockCheck) -> Printout {
        let jid = &check.jid;
        Printout::from(match (&check.entry, check.service.as_ref().zip(check.node.as_ref())) {
            (Some(entry), _) if check.is_blocked => format!("{jid} is blocked by the entry {entry}"),
            (Some(entry), _) => format!("{jid} is exempted by the entry {entry}"),
            (None, Some((service, node))) => format!("{jid} is blocked by the shared blocklist {node} at {service}"),
            (None, None) => format!("{jid} is not blocked"),
        })
    }
}

/// Validates and stores an entry. Returns its JID and the new blocklist version.
async fn store_entry(cx: Call<'_>, address: &str, is_exempt: bool, reason: &str) -> Result<(Jid, i64), OpsError> {
    let jid = parse_bare_jid(address)?;
    let reason = reason.trim();
    require_remote(cx, &jid).await?;
    if jid.local().is_none() && is_public_suffix(jid.domain()) {
        return Err(OpsError::InvalidInput(text!(
            "{jid} is a public suffix shared by many unrelated domains; enter a single domain or JID"
        )));
    }
    if reason.chars().count() > MAX_REASON_CHARS {
        return Err(OpsError::InvalidInput(text!(
            "the reason must be at most {max} characters long",
            max = MAX_REASON_CHARS
        )));
    }
    let blocklist = cx.storage.blocklist();
    let by = cx.actor.to_string();
    let Some(version) = blocklist.put(jid.as_str(), is_exempt, reason, &by, MAX_ENTRIES).await? else {
        BLOCKLIST_ENTRIES.count_rejection();
        return Err(OpsError::Rejected(text!(
            "the blocklist is full ({max} entries); block whole domains instead of individual JIDs",
            max = MAX_ENTRIES
        )));
    };
    Ok((jid, version))
}

/// Rejects local JIDs. If the server is not running, any subdomain of a host is assumed to be a local service.
async fn require_remote(cx: Call<'_>, jid: &Jid) -> Result<(), OpsError> {
    let domain = jid.domain();
    let hosts = cx.storage.hosts().list().await?;
    let is_host = hosts.iter().any(|host| host.domain == domain);
    let is_service = match &cx.router {
        Some(router) => router.services().is_local(domain),
        None => hosts.iter().any(|host| domain.ends_with(&format!(".{}", host.domain))),
    };
    if is_host && jid.local().is_some() {
        Err(OpsError::InvalidInput(text!(
            "{jid} is a local account; lock it instead, in the admin console or with `hearth account lock`"
        )))
    } else if is_host || is_service {
        Err(OpsError::InvalidInput(text!(
            "{domain} is a local domain; the blocklist only applies to remote JIDs"
        )))
    } else {
        Ok(())
    }
}

/// Reloads the blocklist on every node. After adding blocks, pass the new blocklist `version`. Returns counts of what
/// the nodes removed as a result, and whether every node confirmed the reload.
pub(super) async fn refresh(cx: Call<'_>, version: Option<i64>) -> Result<(RemovalCounts, bool), OpsError> {
    match &cx.router {
        Some(router) => Ok(Antispam::from_router(router)
            .blocklist
            .refresh_all_nodes(router, version)
            .await?),
        None => Ok((RemovalCounts::default(), true)),
    }
}

/// Returns whether a normalized domain is a public suffix, such as `com` or `co.uk`.
///
/// The blocklist rejects these because the entry would cover every domain registered under the suffix.
#[must_use]
pub fn is_public_suffix(domain: &str) -> bool {
    let is_ipv6 = domain.starts_with('[');
    !is_ipv6 && registrable_domain(&format!("a.{domain}")).len() > domain.len()
}

fn audit_entry(address: &str, reason: Option<&str>) -> Entry {
    let reason: String = reason
        .unwrap_or_default()
        .trim()
        .chars()
        .take(MAX_REASON_CHARS)
        .collect();
    Entry::new(address).after((!reason.is_empty()).then_some(reason))
}

/// Parses a bare JID or a domain.
pub(super) fn parse_bare_jid(address: &str) -> Result<Jid, OpsError> {
    let jid = address.trim().parse().ok().filter(Jid::is_bare);
    jid.ok_or_else(|| invalid_jid(address))
}

fn invalid_jid(address: &str) -> OpsError {
    OpsError::InvalidInput(text!(
        "{address} is not a valid JID (such as name@example.org) or domain",
        address = i18n::quoted(address)
    ))
}

/// Normalizes a domain from `s2s.blocked`, which stores domains as they were typed.
fn normalize_domain(domain: &str) -> String {
    parse_bare_jid(domain).map_or_else(|_| domain.to_owned(), |jid| jid.to_string())
}
