//! Senders that write to strangers or hit limits, and the warnings about them.

use std::sync::Arc;

use protocol::{Jid, jid::registrable_domain};
use router::{SenderCounts, SenderKind, Suspicion};
use storage::Storage;
use text::{Text, text};

use crate::{Actor, Finding, OpsError, Role, SessionControl, lookup::find_account};

/// Maximum number of warnings about senders. The list has the others.
const WARNINGS_MAX: usize = 10;

/// Operations on the counts of senders.
#[derive(Clone)]
pub struct Senders {
    storage: Storage,
    live: Arc<dyn SessionControl>,
}

/// Senders of the last 30 to 60 minutes, on all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SenderList {
    /// The senders, the worst first. At most 300.
    pub senders: Vec<SenderInfo>,
    /// Whether all nodes have answered.
    pub is_complete: bool,
}

/// A local account or service, the guests of a host, or a remote domain with its subdomains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SenderInfo {
    /// Bare JID or domain.
    pub origin: String,
    /// Kind of the sender.
    pub kind: SenderKind,
    /// Stanzas of all kinds to strangers.
    pub stanzas: u64,
    /// Messages among them.
    pub messages: u64,
    /// Contact requests among them.
    pub requests: u64,
    /// Estimated number of different strangers that got these messages and requests.
    pub strangers: u64,
    /// Names of the limits that it has hit, each with the number of times.
    pub excesses: Vec<(String, u64)>,
    /// The one address of a remote domain that causes most of its counts, unless it is blocked.
    pub main_address: Option<String>,
    /// Whether the domain is blocked, or the account is locked or gone.
    pub is_stopped: bool,
    /// Reason for a warning. None if the sender or its main address is stopped.
    pub suspicion: Option<Suspicion>,
}

impl Senders {
    /// Operations on the counts of the running servers (`live`).
    #[must_use]
    pub fn new(storage: Storage, live: Arc<dyn SessionControl>) -> Self {
        Self { storage, live }
    }

    /// Lists the senders. An administrator of one host sees only its accounts.
    ///
    /// # Errors
    /// If the actor lacks permission, no server runs, or the database fails.
    #[crate::boxed]
    pub async fn list(&self, actor: &Actor) -> Result<SenderList, OpsError> {
        let host = match actor.role() {
            Role::Host(domain) => Some(format!("@{domain}")),
            _ => actor.require_server().map(|()| None)?,
        };
        let counted = self.live.senders().await?;
        let mut senders = Vec::new();
        for counts in counted.senders {
            if host.as_ref().is_none_or(|host| counts.origin.ends_with(host)) {
                senders.push(self.describe(counts).await?);
            }
        }
        Ok(SenderList {
            senders,
            is_complete: counted.is_complete,
        })
    }

    /// Warnings about the worst senders that are not stopped. They have no numbers, so that they can be dismissed.
    ///
    /// # Errors
    /// If no server runs, or the database fails.
    #[crate::boxed]
    pub async fn findings(&self) -> Result<Vec<Finding>, OpsError> {
        let mut findings = Vec::new();
        for counts in self.live.senders().await?.senders {
            if counts.suspicion().is_none() || findings.len() == WARNINGS_MAX {
                break;
            }
            findings.extend(self.describe(counts).await?.finding());
        }
        Ok(findings)
    }

    async fn describe(&self, counts: SenderCounts) -> Result<SenderInfo, OpsError> {
        let is_blocked = |address: &str| address.parse().is_ok_and(|jid| self.live.is_blocked(&jid));
        let is_stopped = match (counts.kind, counts.origin.parse::<Jid>()) {
            (SenderKind::Account, Ok(jid)) => {
                let (account, now) = (find_account(&self.storage, &jid).await?, self.storage.now_micros());
                account.is_none_or(|account| account.lock.is_some_and(|lock| lock.is_in_force(now)))
            }
            _ => is_blocked(&counts.origin),
        };
        let is_calmed = is_stopped || counts.main_address().is_some_and(is_blocked);
        Ok(SenderInfo {
            strangers: counts.strangers(),
            main_address: counts.main_address().filter(|_| !is_calmed).map(str::to_owned),
            suspicion: counts.suspicion().filter(|_| !is_calmed),
            is_stopped,
            kind: counts.kind,
            stanzas: counts.stanzas,
            messages: counts.messages,
            requests: counts.requests,
            excesses: counts.excesses.into_iter().collect(),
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
        found.map_or((0, 0), |sender| {
            (sender.stanzas, sender.excesses.iter().map(|(_, times)| times).sum())
        })
    }
}

impl SenderInfo {
    /// The warning about the sender, if there is one.
    #[must_use]
    pub fn warning(&self) -> Option<Text> {
        let origin = &self.origin;
        Some(match self.suspicion? {
            Suspicion::ManyStrangers => text!("{origin} writes to many strangers"),
            Suspicion::ManyMessages => text!("{origin} sends very many messages to strangers"),
            Suspicion::Excesses => text!("{origin} keeps hitting limits"),
        })
    }

    fn finding(&self) -> Option<Finding> {
        Some(Finding {
            severity: "warn",
            subject: text!("abuse"),
            message: self.warning()?,
            advice: Some(text!(
                "look at its counts (hearth sender list), and block or lock it if it sends spam"
            )),
        })
    }
}
