//! The block list of the server: JIDs and domains that it does not talk to, and exemptions.

use std::time::Duration;

use antispam::{Antispam, BlockRule, Removed};
use base::limits::{Bound, Limit, Unit};
use protocol::{Jid, jid::registrable_domain};

use crate::{operation::prelude::*, properties::change_list};

/// Property with more blocked domains. A configuration file can set it.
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

/// List the blocked and the exempt addresses and domains.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListBlocklist {
    /// The page of the list.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of the block list, sorted by JID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlocklistPage {
    /// The entries.
    pub entries: Vec<BlocklistEntry>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// An entry of the block list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlocklistEntry {
    /// Bare JID, or a domain with its subdomains.
    pub jid: String,
    /// Whether it is never blocked, whatever wider entries and shared lists say.
    pub is_exempt: bool,
    /// Explanation by the administrator. It may be empty.
    pub reason: String,
    /// The administrator; null: the property `s2s.blocked` has the domain.
    pub added_by: Option<String>,
    /// Time of the entry; null for the property.
    pub added_at: Option<Timestamp>,
    /// Number of refused stanzas and streams. Those of the last 10 seconds may be missing.
    pub hits: u64,
}

impl Operation for ListBlocklist {
    const NAME: &str = "blocklist.list";
    const ROUTE: Route = Route::get("/blocklist");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = BlocklistPage;

    async fn run(self, cx: Call<'_>) -> Result<BlocklistPage, OpsError> {
        let (after, size) = (&self.page.after, self.page.size()?);
        let stored = cx.storage.blocklist().list(after, size + 1).await?.into_iter();
        let stored = stored.map(|entry| BlocklistEntry {
            jid: entry.jid,
            is_exempt: entry.is_exempt,
            reason: entry.reason,
            added_by: Some(entry.added_by),
            added_at: Some(entry.added_at),
            hits: entry.hits,
        });
        // An encrypted value is never shown: it is no list then.
        let property = cx.properties.get(PROPERTY).await?;
        let domains = property
            .value
            .as_list()
            .unwrap_or_default()
            .iter()
            .map(|domain| normalised(domain));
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
        let next = cut_page(&mut entries, size).map(|last| last.jid.clone());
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
                or_dash(entry.added_at.map(time_text)),
                entry.added_by.as_deref().unwrap_or(PROPERTY).to_owned(),
                entry.reason.clone(),
            ]
        })
    }
}

/// Block an address, or a domain with its subdomains, for all users and rooms. Remove what it has left.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct Block {
    /// Address or domain, such as seller@example.org or example.org.
    pub address: String,
    /// Explanation for other administrators, of at most 500 characters.
    #[arg(long)]
    pub reason: Option<String>,
}

/// Result of a block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockResult {
    /// The JID or domain, normalised.
    pub jid: String,
    /// Number of removed messages that were not delivered yet.
    pub messages: u64,
    /// Number of removed held messages.
    pub held_messages: u64,
    /// Number of removed contact requests.
    pub contact_requests: u64,
    /// Number of removed subscriptions to publish-subscribe nodes.
    pub subscriptions: u64,
    /// Number of occupants that were removed from rooms.
    pub occupants: u64,
    /// Number of contacts and rooms that were declared unavailable, once for each session.
    pub presences: u64,
    /// Number of closed connections with other servers.
    pub closed_connections: usize,
    /// Whether the removal is over. If not, the server continues it within minutes, or after its next start.
    pub is_finished: bool,
    /// Whether all nodes have confirmed the block.
    pub is_everywhere: bool,
}

impl Operation for Block {
    const NAME: &str = "blocklist.block";
    const ROUTE: Route = Route::put("/blocklist/{address}").optional_body("NewBlocklistEntry");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = BlockResult;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(entry(&self.address, self.reason.as_deref()))
    }

    async fn run(self, cx: Call<'_>) -> Result<BlockResult, OpsError> {
        let (jid, version) = put(cx, &self.address, false, &self.reason.unwrap_or_default()).await?;
        enforce(cx, &[jid], version).await
    }
}

impl Command for Block {
    const COMMAND: &str = "blocklist.add";

    fn print(&self, result: &BlockResult) -> Printout {
        result.line().into()
    }
}

/// Block several addresses, and search only once for what they have left. The addresses before a refused one are
/// blocked. The result has the normalised addresses.
#[derive(Debug, Default)]
pub struct BlockAll {
    /// Bare JIDs or domains.
    pub addresses: Vec<String>,
}

impl Operation for BlockAll {
    const NAME: &str = "blocklist.block-all";
    const NEEDS: Needs = Block::NEEDS;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let (mut jids, mut version, mut outcome) = (Vec::new(), None, Ok(()));
        for address in &self.addresses {
            match cx
                .audit
                .record_work(cx.actor, Block::NAME, entry(address, None), put(cx, address, false, ""))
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

/// Applies new entries, which the list has from this version on, and removes what waits.
async fn enforce(cx: Call<'_>, jids: &[Jid], version: i64) -> Result<BlockResult, OpsError> {
    let (mut removed, is_everywhere) = refresh(cx, Some(version)).await?;
    let mut closed_connections = 0;
    for jid in jids {
        if jid.local().is_some() {
            continue;
        }
        closed_connections += match cx.federation.close(jid.domain()).await {
            Err(OpsError::NoServer) => 0,
            closed => closed?,
        };
    }
    let is_finished = match &cx.router {
        Some(router) => {
            Antispam::of(router)
                .blocklist
                .remove_blocked(&mut removed, REMOVAL_TIMEOUT)
                .await?
        }
        None => false,
    };
    let jid = jids.iter().map(Jid::as_str).collect::<Vec<_>>().join(", ");
    tracing::info!(actor = %cx.actor, jid, ?removed, "an address was added to the block list");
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
        is_everywhere,
    })
}

impl BlockResult {
    /// The result as a command prints it.
    #[must_use]
    pub fn line(&self) -> String {
        let counts = [
            self.messages,
            self.held_messages,
            self.contact_requests,
            self.subscriptions,
            self.occupants,
            self.closed_connections as u64,
        ];
        let line = describe_removal(format!("{} is blocked", self.jid), &counts, self.is_finished);
        line + if self.is_everywhere {
            ""
        } else {
            "; a server of the cluster has not confirmed it"
        }
    }
}

/// Continues `line` with what a removal has done. `counts` are in the order of `NAMES`; the last ones may be missing.
pub(crate) fn describe_removal(line: String, counts: &[u64], is_finished: bool) -> String {
    const NAMES: [(&str, &str); 6] = [
        ("waiting message", "waiting messages"),
        ("held message", "held messages"),
        ("contact request", "contact requests"),
        ("subscription", "subscriptions"),
        ("occupant of a room", "occupants of rooms"),
        ("connection", "connections"),
    ];
    let removed = counts.iter().zip(NAMES).filter(|(count, _)| **count > 0);
    let removed: Vec<String> = removed.map(|(count, (one, many))| counted(*count, one, many)).collect();
    let mut parts = vec![line];
    if !removed.is_empty() {
        parts.push(format!("removed {}", removed.join(", ")));
    }
    if !is_finished {
        parts.push("the server removes the rest of what waits later".to_owned());
    }
    parts.join("; ")
}

/// Never block an address or a domain, whatever wider entries and shared lists say.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct Exempt {
    /// Address or domain, such as seller@example.org or example.org.
    pub address: String,
    /// Explanation for other administrators, of at most 500 characters.
    #[arg(long)]
    pub reason: Option<String>,
}

impl Operation for Exempt {
    const NAME: &str = "blocklist.exempt";
    const ROUTE: Route = Route::put("/blocklist/{address}/exempt").optional_body("NewBlocklistEntry");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(entry(&self.address, self.reason.as_deref()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        put(cx, &self.address, true, &self.reason.unwrap_or_default()).await?;
        refresh(cx, None).await.map(drop)
    }
}

impl Command for Exempt {
    fn print(&self, (): &()) -> Printout {
        format!("{} is exempt from the block list", self.address).into()
    }
}

/// Remove an entry of the block list: a block or an exemption.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveFromBlocklist {
    /// Address or domain from the list.
    pub address: String,
    /// Whether only a block is removed.
    #[serde(skip)]
    #[arg(skip)]
    pub keeps_exemption: bool,
}

impl Operation for RemoveFromBlocklist {
    const NAME: &str = "blocklist.remove";
    const ROUTE: Route = Route::delete("/blocklist/{address}");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.address))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let jid = parsed(&self.address)?.to_string();
        let is_named = |domain: &String| normalised(domain) == jid;
        let is_in_property = cx.properties.effective_list(PROPERTY).await?.iter().any(is_named);
        if is_in_property {
            let remove = |domains: &mut Vec<String>| {
                domains.retain(|domain| !is_named(domain));
                Ok(())
            };
            change_list(cx, PROPERTY, remove).await?;
        }
        let is_removed = match self.keeps_exemption {
            true => cx.storage.blocklist().unblock(&jid).await?,
            false => cx.storage.blocklist().remove(&jid).await?,
        };
        if !is_removed && !is_in_property {
            return Err(OpsError::Field(text!(
                "{jid} is not on the block list; if it is blocked through its domain or a shared list, exempt it \
                 instead"
            )));
        }
        refresh(cx, None).await.map(drop)
    }
}

impl Command for RemoveFromBlocklist {
    fn print(&self, (): &()) -> Printout {
        format!("{} is not on the block list any more", self.address).into()
    }
}

/// Say whether an address is blocked, and by which entry or shared list.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct CheckBlocklist {
    /// Address or domain.
    pub address: String,
}

/// The reason why an address is blocked, or is not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockCheck {
    /// The address, normalised.
    pub jid: String,
    /// Whether it is blocked.
    pub is_blocked: bool,
    /// The entry that blocks or exempts it.
    pub entry: Option<String>,
    /// Service of the shared list that blocks it.
    pub service: Option<String>,
    /// Node of that list.
    pub node: Option<String>,
}

impl Operation for CheckBlocklist {
    const NAME: &str = "blocklist.check";
    const ROUTE: Route = Route::get("/blocklist/{address}");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = BlockCheck;

    async fn run(self, cx: Call<'_>) -> Result<BlockCheck, OpsError> {
        let jid = self
            .address
            .trim()
            .parse::<Jid>()
            .map_err(|_| no_address(&self.address))?;
        let router = cx.router.as_ref().ok_or(OpsError::NoServer)?;
        Antispam::of(router).blocklist.refresh(router).await?;
        let rule = Antispam::of(router).blocklist.rule(&jid);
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
            (Some(entry), _) => format!("{jid} is exempt by the entry {entry}"),
            (None, Some((service, node))) => format!("{jid} is blocked by the shared list {node} of {service}"),
            (None, None) => format!("{jid} is not blocked"),
        })
    }
}

/// Checks and stores an entry. Returns its JID, and the new version of the list.
async fn put(cx: Call<'_>, address: &str, is_exempt: bool, reason: &str) -> Result<(Jid, i64), OpsError> {
    let (jid, reason) = (parsed(address)?, reason.trim());
    require_remote(cx, &jid).await?;
    if jid.local().is_none() && is_public_suffix(jid.domain()) {
        return Err(OpsError::Field(text!(
            "{jid} is a domain suffix shared by many different owners; enter a single domain or address"
        )));
    }
    if reason.chars().count() > REASON_CHARS_MAX {
        return Err(OpsError::Field(text!(
            "the reason can have at most {max} characters",
            max = REASON_CHARS_MAX
        )));
    }
    let (blocklist, by) = (cx.storage.blocklist(), cx.actor.to_string());
    let Some(version) = blocklist.put(jid.as_str(), is_exempt, reason, &by, ENTRIES_MAX).await? else {
        ENTRIES.count_refusal();
        return Err(OpsError::Refused(text!(
            "the block list is full ({max} entries); block whole domains instead of single addresses",
            max = ENTRIES_MAX
        )));
    };
    Ok((jid, version))
}

/// Refuses the addresses of this server. Without a running one, every subdomain of a host may be a service.
async fn require_remote(cx: Call<'_>, jid: &Jid) -> Result<(), OpsError> {
    let (domain, hosts) = (jid.domain(), cx.storage.hosts().list().await?);
    let is_host = hosts.iter().any(|host| host.domain == domain);
    let is_service = match &cx.router {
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

/// Makes all nodes apply the list: `ServerBlocklist::refresh_everywhere`.
pub(super) async fn refresh(cx: Call<'_>, version: Option<i64>) -> Result<(Removed, bool), OpsError> {
    match &cx.router {
        Some(router) => Ok(Antispam::of(router)
            .blocklist
            .refresh_everywhere(router, version)
            .await?),
        None => Ok((Removed::default(), true)),
    }
}

/// Whether anybody can register subdomains of this normalised domain, as of `com` and `co.uk`. The block list refuses
/// it: the entry would hold for all of them.
#[must_use]
pub fn is_public_suffix(domain: &str) -> bool {
    let is_ipv6 = domain.starts_with('[');
    !is_ipv6 && registrable_domain(&format!("a.{domain}")).len() > domain.len()
}

fn entry(address: &str, reason: Option<&str>) -> Entry {
    let reason: String = reason
        .unwrap_or_default()
        .trim()
        .chars()
        .take(REASON_CHARS_MAX)
        .collect();
    Entry::of(address).after((!reason.is_empty()).then_some(reason))
}

/// Parses a bare JID or a domain.
pub(super) fn parsed(address: &str) -> Result<Jid, OpsError> {
    let jid = address.trim().parse().ok().filter(Jid::is_bare);
    jid.ok_or_else(|| no_address(address))
}

fn no_address(address: &str) -> OpsError {
    OpsError::Field(text!(
        "{address} is neither an address such as name@example.org nor a domain",
        address = i18n::quoted(address)
    ))
}

/// The normal form of a domain in the property, which has it as it was typed.
fn normalised(domain: &str) -> String {
    parsed(domain).map_or_else(|_| domain.to_owned(), |jid| jid.to_string())
}
