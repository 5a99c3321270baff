//! Senders that write to strangers or hit limits, and the warnings about them.

use std::collections::BTreeMap;

use antispam::{SenderCounts, SenderKind, Suspicion};
use protocol::{Jid, jid::registrable_domain};

use crate::{Role, Services, cluster::NodeNames, lookup::find_account, operation::prelude::*, server::Finding};

/// Maximum number of warnings about senders. The list has the others.
const WARNINGS_MAX: usize = 10;

/// List who has written to strangers or hit limits in the last 30 to 60 minutes, the worst sender first.
///
/// An administrator of one host sees its accounts.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListSenders {}

/// Senders of the last 30 to 60 minutes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SenderList {
    /// The senders, the worst first. At most 300.
    pub senders: Vec<Sender>,
    /// Whether all nodes have answered.
    pub is_complete: bool,
    /// IDs of the nodes that did not respond.
    #[serde(default)]
    pub unreachable_nodes: Vec<u64>,
    /// Names for the node IDs in this result.
    #[serde(default)]
    pub node_names: NodeNames,
}

/// Counts of a sender, summed over all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Sender {
    /// Bare JID of a local account, host of guests, domain of a local service, or a remote domain with its subdomains.
    pub origin: String,
    /// Whether it is a remote domain.
    pub is_remote: bool,
    /// Stanzas of all kinds to strangers.
    pub stanzas: u64,
    /// Messages among them.
    pub messages: u64,
    /// Contact requests among them.
    pub requests: u64,
    /// Estimated number of different strangers that got these messages and requests.
    pub strangers: u64,
    /// Times that it has hit each limit, by the name of the limit.
    pub limits: BTreeMap<String, u64>,
    /// The one address of a remote domain that causes most of its counts.
    pub main_address: Option<String>,
    /// Whether the domain is blocked, or the account is locked or gone.
    pub is_stopped: bool,
    /// The warning about it.
    #[schema(value_type = Option<String>)]
    pub warning: Option<Text>,
    /// Whether it is a local account.
    #[serde(skip)]
    pub is_account: bool,
    /// Whether it stands for all guests of a host.
    #[serde(skip)]
    pub is_guests: bool,
}

impl Operation for ListSenders {
    const NAME: &str = "sender.list";
    const ROUTE: Route = Route::get("/senders");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = SenderList;

    async fn run(self, cx: Call<'_>) -> Result<SenderList, OpsError> {
        let host = match cx.actor.role() {
            Role::Host(domain) => format!("@{domain}"),
            _ => String::new(),
        };
        let counted = cx.sessions.senders().await?;
        let mut senders = Vec::new();
        for counts in counted.senders {
            if counts.origin.ends_with(&host) {
                senders.push(Sender::of(&cx, counts).await?);
            }
        }
        Ok(SenderList {
            senders,
            is_complete: counted.unreachable_nodes.is_empty(),
            unreachable_nodes: counted.unreachable_nodes,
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
        Printout::table(&list.senders, headings, row).with_note(
            list.node_names
                .incomplete_note(&list.unreachable_nodes)
                .map(|note| note.to_string()),
        )
    }
}

fn row(sender: &Sender) -> [String; 8] {
    let limits = sender.limits.iter().map(|(name, times)| format!("{name}: {times}"));
    let limits = limits.collect::<Vec<_>>().join(", ");
    let state = match sender.is_stopped {
        true => Some("stopped"),
        false => sender.warning.as_ref().map(|_| "warning"),
    };
    [
        sender.origin.clone(),
        sender.strangers.to_string(),
        sender.messages.to_string(),
        sender.requests.to_string(),
        sender.stanzas.to_string(),
        or_dash(Some(limits).filter(|limits| !limits.is_empty())),
        or_dash(sender.main_address.as_ref()),
        or_dash(state),
    ]
}

impl Services {
    /// Warnings about the worst senders that are not stopped. They have no numbers, so that they can be dismissed.
    ///
    /// # Errors
    /// If no server runs, or the database fails.
    #[crate::boxed]
    pub async fn sender_findings(&self) -> Result<Vec<Finding>, OpsError> {
        let mut findings = Vec::new();
        for counts in self.sessions.senders().await?.senders {
            if counts.suspicion().is_none() || findings.len() == WARNINGS_MAX {
                break;
            }
            findings.extend(Sender::of(self, counts).await?.warning.map(|message| Finding {
                severity: "warn",
                subject: text!("abuse"),
                message,
                advice: Some(text!(
                    "review the sender's activity (hearth sender list), and block or lock the sender if it is spam"
                )),
            }));
        }
        Ok(findings)
    }
}

impl Sender {
    async fn of(services: &Services, counts: SenderCounts) -> Result<Self, OpsError> {
        let is_blocked = |address: &str| address.parse().is_ok_and(|jid| services.sessions.is_blocked(&jid));
        let is_stopped = match (counts.kind, counts.origin.parse::<Jid>()) {
            (SenderKind::Account, Ok(jid)) => {
                let (account, now) = (find_account(&services.storage, &jid).await?, services.storage.now());
                account.is_none_or(|account| account.lock.is_some_and(|lock| lock.is_in_force(now)))
            }
            _ => is_blocked(&counts.origin),
        };
        let is_calmed = is_stopped || counts.main_address().is_some_and(is_blocked);
        let origin = &counts.origin;
        let warning = counts
            .suspicion()
            .filter(|_| !is_calmed)
            .map(|suspicion| match suspicion {
                Suspicion::ManyStrangers => text!("{origin} is messaging many strangers"),
                Suspicion::ManyMessages => text!("{origin} is sending a large number of messages to strangers"),
                Suspicion::Excesses => text!("{origin} keeps hitting limits"),
            });
        Ok(Self {
            strangers: counts.strangers(),
            main_address: counts.main_address().filter(|_| !is_calmed).map(str::to_owned),
            warning,
            is_stopped,
            is_remote: counts.kind == SenderKind::Domain,
            is_account: counts.kind == SenderKind::Account,
            is_guests: counts.kind == SenderKind::Guests,
            stanzas: counts.stanzas,
            messages: counts.messages,
            requests: counts.requests,
            limits: counts.excesses.into_iter().collect(),
            origin: counts.origin,
        })
    }
}

impl SenderList {
    /// Stanzas to strangers, and times that a limit was hit, of a remote domain together with its related domains.
    #[must_use]
    pub fn of_domain(&self, domain: &str) -> (u64, u64) {
        let origin = registrable_domain(domain);
        let found = self.senders.iter().find(|sender| sender.origin == origin);
        found.map_or((0, 0), |sender| (sender.stanzas, sender.limits.values().sum()))
    }
}
