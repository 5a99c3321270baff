//! Statistics and warnings that help administrators spot spammers: senders that hit limits or message many strangers,
//! meaning users who do not have them as a contact.

use std::collections::BTreeMap;

use antispam::{SenderCounts, SenderKind, Suspicion};
use protocol::{Jid, jid::registrable_domain};

use crate::{Role, Services, cluster::NodeNames, lookup::find_account, operation::prelude::*, server::Finding};

/// Maximum number of sender warnings. Further senders appear only in the sender list.
const MAX_WARNINGS: usize = 10;

/// List senders that messaged strangers or hit limits in the last 30 to 60 minutes, most suspicious first.
///
/// Host administrators see only their own host's accounts.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListSenders {}

/// Sender statistics for the last 30 to 60 minutes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SenderList {
    /// Up to 300 senders, most suspicious first.
    pub senders: Vec<Sender>,
    /// Whether all nodes responded.
    pub is_complete: bool,
    /// IDs of the nodes that did not respond.
    #[serde(default)]
    pub unreachable_nodes: Vec<u64>,
    /// Names for the node IDs in this result.
    #[serde(default)]
    pub node_names: NodeNames,
}

/// Statistics for one sender, summed over all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Sender {
    /// Identifies the sender. This is the bare JID for a local account, the host for its guests as a whole, and the
    /// domain for a local service or a remote server. A remote domain includes its subdomains.
    pub origin: String,
    /// Whether the sender is a remote domain.
    pub is_remote: bool,
    /// Number of stanzas of any kind sent to strangers.
    pub stanzas: u64,
    /// Number of messages sent to strangers.
    pub messages: u64,
    /// Number of contact requests sent to strangers.
    pub requests: u64,
    /// Estimated number of distinct strangers who received these messages and requests.
    pub strangers: u64,
    /// Number of times the sender hit each limit, keyed by limit name.
    pub limits: BTreeMap<String, u64>,
    /// For a remote domain, the JID responsible for most of its activity, if any.
    #[serde(rename = "main_address")]
    pub dominant_jid: Option<String>,
    /// Whether the domain is blocked, or the account is locked or deleted.
    pub is_stopped: bool,
    /// Active warning about this sender, if any.
    #[schema(value_type = Option<String>)]
    pub warning: Option<Text>,
    /// Whether the sender is a local account.
    #[serde(skip)]
    pub is_account: bool,
    /// Whether this entry aggregates all guests of a host.
    #[serde(skip)]
    pub is_guests: bool,
}

impl Operation for ListSenders {
    const NAME: &str = "sender.list";
    const ROUTE: Route = Route::get("/senders");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = SenderList;

    async fn run(self, cx: Call<'_>) -> Result<SenderList, OpsError> {
        let origin_suffix = match cx.actor.role() {
            Role::Host(domain) => format!("@{domain}"),
            _ => String::new(),
        };
        let stats = cx.sessions.senders().await?;
        let mut senders = Vec::new();
        for counts in stats.senders {
            if counts.origin.ends_with(&origin_suffix) {
                senders.push(Sender::from_counts(&cx, counts).await?);
            }
        }
        Ok(SenderList {
            senders,
            is_complete: stats.unreachable_nodes.is_empty(),
            unreachable_nodes: stats.unreachable_nodes,
            node_names: NodeNames::read(&cx, cx.actor).await,
        })
    }
}

impl Command for ListSenders {
    fn print(&self, list: &SenderList) -> Printout {
        let headings = [
            "SENDER",
            "STRANGERS",
            "MESSAGES",
            "REQUESTS",
            "STANZAS",
            "LIMITS HIT",
            "MOSTLY FROM",
            "STATE",
        ];
        Printout::table(&list.senders, headings, table_row).with_note(
            list.node_names
                .incomplete_note(&list.unreachable_nodes)
                .map(|note| note.to_string()),
        )
    }
}

fn table_row(sender: &Sender) -> [String; 8] {
    let limits = sender.limits.iter().map(|(name, times)| format!("{name}: {times}"));
    let limits = limits.collect::<Vec<_>>().join(", ");
    let state = match sender.is_stopped {
        true => Some("cannot send"),
        false => sender.warning.as_ref().map(|_| "warning"),
    };
    [
        sender.origin.clone(),
        sender.strangers.to_string(),
        sender.messages.to_string(),
        sender.requests.to_string(),
        sender.stanzas.to_string(),
        or_dash(Some(limits).filter(|limits| !limits.is_empty())),
        or_dash(sender.dominant_jid.as_ref()),
        or_dash(state),
    ]
}

impl Services {
    /// Returns warnings about the most suspicious senders that are not yet blocked or locked, and about local senders
    /// that have lost stanzas to a quota.
    ///
    /// The messages contain no counts, because a dismissed warning would reappear whenever its text changed.
    ///
    /// # Errors
    /// Fails if the server is not running, or on a database error.
    #[crate::boxed]
    pub async fn sender_findings(&self) -> Result<Vec<Finding>, OpsError> {
        let mut findings = Vec::new();
        for counts in self.sessions.senders().await?.senders {
            if findings.len() >= MAX_WARNINGS {
                break;
            }
            let quota_findings = quota_findings(&counts);
            if counts.suspicion().is_none() && quota_findings.is_empty() {
                continue;
            }
            let sender = Sender::from_counts(self, counts).await?;
            findings.extend(sender.warning.map(|message| Finding {
                severity: "warn",
                subject: text!("abuse"),
                message,
                advice: Some(text!(
                    "review the sender's activity (hearth sender list), and block or lock the sender if it is spam"
                )),
            }));
            if !sender.is_stopped {
                findings.extend(quota_findings);
            }
        }
        Ok(findings)
    }
}

/// Returns a warning for each quota that has rejected a local sender's stanzas. Bots and bridges tend to ignore the errors,
/// so a single rejection is enough.
fn quota_findings(counts: &SenderCounts) -> Vec<Finding> {
    let is_trusted = match counts.kind {
        SenderKind::Account => false,
        SenderKind::Trusted => true,
        SenderKind::Domain | SenderKind::Guests => return Vec::new(),
    };
    let origin = &counts.origin;
    let finding = |limit: &String| {
        let (message, advice) = match (limit.as_str(), is_trusted) {
            ("offline_messages", false) => (
                text!("messages from {origin} were rejected because a recipient's offline queue is full"),
                text!(
                    "if this is a legitimate bot, add it to trust.senders, or raise offline.quota_messages and offline.quota_bytes"
                ),
            ),
            ("offline_messages", true) => (
                text!("messages from {origin} were rejected because a recipient's offline queue is full"),
                text!("raise offline.quota_messages and offline.quota_bytes"),
            ),
            ("muc_created", false) => (
                text!("{origin} has reached the maximum number of created rooms"),
                text!("if this is a legitimate bot, add it to trust.senders, or raise muc.rooms_per_creator"),
            ),
            ("muc_invitations", false) => (
                text!("room invitations from {origin} were rejected because it sends too many"),
                text!("if this is a legitimate bot, add it to trust.senders"),
            ),
            _ => return None,
        };
        Some(Finding {
            severity: "warn",
            subject: text!("quotas"),
            message,
            advice: Some(advice),
        })
    };
    counts.violations.keys().filter_map(finding).collect()
}

impl Sender {
    async fn from_counts(services: &Services, counts: SenderCounts) -> Result<Self, OpsError> {
        let is_blocked = |address: &str| address.parse().is_ok_and(|jid| services.sessions.is_blocked(&jid));
        let is_stopped = match (counts.kind, counts.origin.parse::<Jid>()) {
            (SenderKind::Account, Ok(jid)) => {
                let account = find_account(&services.storage, &jid).await?;
                let now = services.storage.now();
                account.is_none_or(|account| account.lock.is_some_and(|lock| lock.is_active(now)))
            }
            _ => is_blocked(&counts.origin),
        };
        let is_mitigated = is_stopped || counts.dominant_jid().is_some_and(is_blocked);
        let origin = &counts.origin;
        let (suspicion, dominant_jid) = if is_mitigated {
            (None, None)
        } else {
            (counts.suspicion(), counts.dominant_jid().map(str::to_owned))
        };
        let warning = suspicion.map(|suspicion| match suspicion {
            Suspicion::ManyStrangers => text!("{origin} is messaging many strangers"),
            Suspicion::ManyMessages => text!("{origin} is sending a large number of messages to strangers"),
            Suspicion::LimitViolations => text!("{origin} keeps hitting limits"),
        });
        Ok(Self {
            strangers: counts.strangers(),
            dominant_jid,
            warning,
            is_stopped,
            is_remote: counts.kind == SenderKind::Domain,
            is_account: counts.kind == SenderKind::Account,
            is_guests: counts.kind == SenderKind::Guests,
            stanzas: counts.stanzas,
            messages: counts.messages,
            requests: counts.requests,
            limits: counts.violations.into_iter().collect(),
            origin: counts.origin,
        })
    }
}

impl SenderList {
    /// Returns `(stanzas to strangers, limit hits)` for the registrable domain that `domain` belongs to.
    #[must_use]
    pub fn domain_totals(&self, domain: &str) -> (u64, u64) {
        let origin = registrable_domain(domain);
        let found = self.senders.iter().find(|sender| sender.origin == origin);
        found.map_or((0, 0), |sender| (sender.stanzas, sender.limits.values().sum()))
    }
}
