//! Statistics that let operators identify senders who contact strangers or hit limits.
//!
//! Each node keeps in-memory counters per [origin](TrustPolicy::origin), such as a local account or a remote domain.
//! Only stanzas between strangers are counted, not those between contacts.

mod counts;
mod table;

use std::{collections::HashMap, sync::Arc, time::Duration};

use base::limits::{Bound, KeyedRate, Limit, Rate, Unit};
use protocol::{Jid, Kind, PresenceType, Stanza};
use router::{
    Account, ContentBarrier, Core, Forwarder, Hosts, Router, RoutingState, StanzaView, Trust, TrustPolicy, Verdict,
    is_solicited,
};
use serde::{Deserialize, Serialize};

use crate::Antispam;
pub use counts::{SenderCounts, SenderKind, Suspicion};
use table::Table;
use tokio::time::Instant;

const LOG_RATE: Rate = Rate::per(1, 60, 1);

pub(crate) const LOG_LINES: Limit = Limit {
    name: "senders_log_lines",
    subject: "Log lines about a sender that hits limits",
    unit: Unit::Count,
    bounds: &[("account or remote domain", Bound::Rate(LOG_RATE))],
    when_exceeded: "The line is suppressed.",
};

/// Maximum number of senders in a list.
const MAX_LISTED_SENDERS: usize = 300;
/// Timeout for fetching a peer's counters.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Sender statistics for the last 30 to 60 minutes, summed across all nodes.
#[derive(Debug, Clone, Default)]
pub struct SenderList {
    /// Up to 300 senders: [suspicious](SenderCounts::suspicion) ones first, then the busiest of the rest.
    pub senders: Vec<SenderCounts>,
    /// IDs of the nodes that did not respond.
    pub unreachable_nodes: Vec<u64>,
}

/// Requests a peer's counters.
#[derive(Serialize, Deserialize)]
struct ListSenders;

base::rpc::requests! {
    "senders.list": ListSenders => Vec<SenderCounts>;
}

/// Per-origin statistics on senders that contact strangers or hit limits.
pub struct SenderStats {
    hosts: Arc<Hosts>,
    trust_policy: Arc<TrustPolicy>,
    forwarder: Arc<Forwarder>,
    table: Table,
    log_limiter: KeyedRate<String>,
}

impl SenderStats {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            hosts: core.hosts.clone(),
            trust_policy: core.trust_policy.clone(),
            forwarder: core.forwarder.clone(),
            table: Table::new(Instant::now().into_std()),
            log_limiter: KeyedRate::new(&LOG_LINES),
        }
    }

    /// Records that `sender` has hit a limit.
    ///
    /// Repeated violations make the sender look suspicious to administrators. Do not call this for routine throttling,
    /// or for a limit shared by many senders, where the one that is rejected may not be the one that exhausted it.
    pub(crate) fn record_violation(&self, sender: &Jid, limit: &'static Limit) {
        self.count(sender, |counts| counts.add_violation(limit.name));
        let origin = self.trust_policy.origin(sender);
        let log_limiter = &self.log_limiter;
        if log_limiter
            .try_spend(origin, LOG_RATE, Instant::now().into_std(), 1)
            .is_ok()
        {
            tracing::warn!(target: "router", origin, limit = limit.name, "sender hit a limit");
        }
    }

    /// Counts a stanza whose sender is a stranger to its recipient.
    pub(crate) fn count_for_stranger(&self, from: &Jid, stanza: &Stanza) {
        let Some(to) = &stanza.to else { return };
        let is_message = matches!(stanza.kind, Kind::Message(_))
            && StanzaView::new(stanza).meets_threshold(ContentBarrier::StrangerRate);
        self.count(from, |counts| match stanza.kind {
            Kind::Presence(PresenceType::Subscribe) => counts.add_request(to),
            _ if is_message => counts.add_message(to),
            _ => counts.stanzas += 1,
        });
    }

    /// Routing stage that counts a stanza from a stranger. IQs count only if their recipient exists.
    pub fn count_stranger<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        if flow.recipient.is_some() || !matches!(flow.stanza.kind, Kind::Iq(_)) {
            self.count_received(flow, flow.recipient.as_deref());
        }
        Verdict::Continue
    }

    /// Counts a stanza from a stranger to a local JID.
    ///
    /// `account` is `None` for nonexistent recipients, which still count because a sender guessing JIDs hits many of
    /// them.
    fn count_received(&self, flow: &RoutingState<'_>, account: Option<&Account>) {
        let is_self_or_contact = |from: &Jid| {
            account
                .is_some_and(|account| from.bare_str() == account.jid.as_str() || account.has_contact(from.bare_str()))
        };
        // Skip bounces, and stanzas that were already counted before being forwarded by a peer or held for review.
        let is_new = flow.hops == 0 && flow.held_id.is_none() && !flow.is_bounce;
        if !is_new || flow.stanza.from.as_ref().is_none_or(is_self_or_contact) {
            return;
        }

        let view = self.trust_policy.view(&flow.stanza);
        let Some(author) = view.author().filter(|author| !is_self_or_contact(author)) else {
            return;
        };
        let is_requested = || {
            let is_server_response = flow.initiator().is_none()
                && view.wrappers().next().is_some()
                && self.trust_policy.is_server_generated(flow);
            is_server_response || account.is_some_and(|account| is_solicited(account, &view))
        };
        if self.trust_policy.trust_for_server(author).is_stranger() && !is_requested() {
            self.count_for_stranger(author, &flow.stanza);
        }
    }

    fn count(&self, sender: &Jid, add: impl FnOnce(&mut SenderCounts)) {
        let kind = match self.trust_policy.trust_for_server(sender) {
            // Guests have the same trust level as remote strangers, but a JID on a local host.
            Trust::RemoteStranger if self.hosts.contains(sender.domain()) => SenderKind::Guests,
            Trust::RemoteStranger => SenderKind::Domain,
            Trust::LocalStranger => SenderKind::Account,
            Trust::Trusted | Trust::Contact => SenderKind::Trusted,
        };
        let table = &self.table;
        let now = Instant::now().into_std();
        table.update(self.trust_policy.origin(sender), kind, now, |counts| {
            counts.vote(sender);
            add(counts);
        });
    }

    /// Lists the senders that contact strangers or hit limits, across all nodes.
    pub async fn list(&self) -> SenderList {
        let (responses, unreachable_nodes) = self.forwarder.gather(&ListSenders, REQUEST_TIMEOUT).await;
        let mut sums: HashMap<String, SenderCounts> = HashMap::new();
        for counts in responses.into_iter().flatten().chain(self.local_top_senders()) {
            let sum = sums.entry(counts.origin.clone());
            sum.and_modify(|sum| sum.merge(&counts)).or_insert(counts);
        }
        SenderList {
            senders: top_offenders(sums.into_values().collect()),
            unreachable_nodes,
        }
    }

    fn local_top_senders(&self) -> Vec<SenderCounts> {
        top_offenders(self.table.list(Instant::now().into_std()))
    }
}

fn top_offenders(mut senders: Vec<SenderCounts>) -> Vec<SenderCounts> {
    senders.sort_by_cached_key(|counts| (std::cmp::Reverse(counts.weight()), counts.origin.clone()));
    senders.truncate(MAX_LISTED_SENDERS);
    senders
}

pub(crate) fn register_rpc(router: &Arc<Router>) {
    let handlers = router.services().rpc();
    handlers.register_weak(router, |router, _, ListSenders| async move {
        Antispam::from_router(&router).senders.local_top_senders()
    });
}
