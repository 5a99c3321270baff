//! Sends unavailable presence on behalf of sessions lost in a node failure. Every user on this node who could see a
//! lost session is notified once.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Jid, Kind, PresenceType};
use router::{Account, Context, Gap, RoutingState, Session, SessionEntry};
use storage::AccountId;
use tokio::task::coop::consume_budget;

use crate::contact::audience::{
    available_sessions, copy_addressed_to, is_visible, may_see, try_send_to_session, unavailable,
};

/// Maximum number of sessions on other nodes whose directed presence is tracked. Each session's own node already limits
/// its number of recipients. If an untracked session is lost, it appears online to its recipients until they probe it.
const MAX_SESSIONS: usize = 10_000;
/// Interval between attempts to read the blocklist of a lost session's account.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Maps each session on another node to the local users that it has sent directed presence to (RFC 6121 §4.6),
/// excluding contacts who can see it anyway. The session's own node has the same list, but that list is lost if the
/// node fails.
#[derive(Default)]
pub(super) struct PeerDirectedPresence(Mutex<HashMap<Jid, HashSet<Jid>>>);

impl PeerDirectedPresence {
    /// Records directed available presence, and clears the record on unavailable presence.
    pub(super) fn observe(&self, flow: &RoutingState<'_>) {
        let (Kind::Presence(kind), true) = (flow.stanza.kind, flow.local_only()) else {
            return;
        };
        let (Some(from), Some(to), Some(account)) = (&flow.stanza.from, &flow.stanza.to, &flow.recipient) else {
            return;
        };
        let mut recipients = self.0.lock();
        match kind {
            PresenceType::Available => {
                let is_contact = from.bare_str() == account.jid.as_str() || account.can_see_presence(from.bare_str());
                if !is_contact && (recipients.len() < MAX_SESSIONS || recipients.contains_key(from)) {
                    recipients.entry(from.clone()).or_default().insert(to.clone());
                }
            }
            PresenceType::Unavailable => {
                if let Some(sent_to) = recipients.get_mut(from) {
                    sent_to.remove(to);
                    if sent_to.is_empty() {
                        recipients.remove(from);
                    }
                }
            }
            _ => {}
        }
    }

    fn take(&self, session: &Jid) -> HashSet<Jid> {
        self.0.lock().remove(session).unwrap_or_default()
    }
}

/// Sends unavailable presence for the `lost` sessions to everyone on this node who could see them, and to contacts on
/// remote servers.
pub(super) async fn announce(directed: &PeerDirectedPresence, cx: &Context, lost: &[Arc<SessionEntry>]) {
    record_logouts(cx, lost);
    announce_to_remote_servers(cx, lost);
    announce_locally(directed, cx, lost).await;
}

/// Sends unavailable presence for sessions that went offline just before their node failed, and whose own unavailable
/// presence never reached this node. Skips any full JID that has become available again.
pub(super) async fn announce_departed(directed: &PeerDirectedPresence, cx: &Context, departed: &[Arc<SessionEntry>]) {
    let mut departed = departed.to_vec();
    departed.retain(|entry| {
        let resources = cx.resources(&entry.jid);
        !resources
            .iter()
            .any(|successor| successor.jid == entry.jid && successor.priority.is_some())
    });
    announce_locally(directed, cx, &departed).await;
}

async fn announce_locally(directed: &PeerDirectedPresence, cx: &Context, lost: &[Arc<SessionEntry>]) {
    for entry in lost {
        for to in directed.take(&entry.jid) {
            cx.send(unavailable(&entry.jid).to(to)).await;
        }
    }

    let mut lost_by_account: HashMap<&str, Vec<&Arc<SessionEntry>>> = HashMap::new();
    for entry in lost {
        lost_by_account.entry(entry.jid.bare_str()).or_default().push(entry);
    }

    // Viewers who have already seen a session learn nothing new about it, so they need no check against the blocklist.
    // They are nearly all viewers, which saves a query per lost account.
    let mut unchecked = Vec::new();
    for (account, viewers) in viewers(cx, lost) {
        for entry in lost_by_account.remove(account.as_str()).unwrap_or_default() {
            let (aware, unverified): (Vec<_>, Vec<_>) = viewers
                .iter()
                .cloned()
                .partition(|viewer| cx.resync().presence.was_shown(&entry.jid, viewer));
            notify(cx, entry, &aware);
            if !unverified.is_empty() {
                unchecked.push((Arc::clone(entry), unverified));
            }
        }
        consume_budget().await;
    }

    let mut deferred = Vec::new();
    for (entry, viewers) in unchecked {
        match filter_authorized(cx, &entry.jid.to_bare(), &viewers).await {
            Some(authorized) => notify(cx, &entry, &authorized),
            None => deferred.push((entry, viewers)),
        }
    }
    if !deferred.is_empty() {
        tokio::spawn(notify_after_outage(cx.clone(), deferred));
    }
}

/// Notifies each lost session's viewers once the database can say who is authorized, unless they have logged out.
async fn notify_after_outage(cx: Context, mut deferred: Vec<(Arc<SessionEntry>, Vec<Arc<Session>>)>) {
    while !deferred.is_empty() {
        tokio::time::sleep(RETRY_INTERVAL).await;
        if cx.storage().is_unavailable() {
            continue;
        }
        for (entry, mut viewers) in std::mem::take(&mut deferred) {
            viewers.retain(|viewer| cx.is_bound(&viewer.jid));
            if viewers.is_empty() {
                continue;
            }
            match filter_authorized(&cx, &entry.jid.to_bare(), &viewers).await {
                Some(authorized) => notify(&cx, &entry, &authorized),
                None => deferred.push((entry, viewers)),
            }
        }
    }
}

fn notify(cx: &Context, lost: &SessionEntry, viewers: &[Arc<Session>]) {
    for viewer in viewers.iter().filter(|viewer| lost.is_shown_to(&viewer.jid)) {
        // The client may be back on another node, and its presence can arrive ahead of its directory entry.
        cx.resync()
            .gaps
            .add(&viewer.jid, viewer.account.id, [Gap::Presence(lost.jid.to_string())]);
        if super::gaps::is_published(cx, &lost.jid, &viewer.jid) {
            continue;
        }
        cx.resync().presence.on_unavailable(&lost.jid, viewer.account.id);
        if try_send_to_session(viewer, copy_addressed_to(&unavailable(&lost.jid), &viewer.account.jid)) {
            cx.resync().gaps.cancel(viewer, &Gap::Departure(lost.jid.to_string()));
        }
    }
}

/// Records the logout time (XEP-0012) of accounts that lost their last visible session. One node does this for the whole
/// cluster.
fn record_logouts(cx: &Context, lost: &[Arc<SessionEntry>]) {
    if !cx.has_lowest_node_id() {
        return;
    }
    for entry in lost {
        let is_guest = entry.account == 0;
        let is_logout = (entry.priority.is_some() || !entry.has_been_available) && !entry.is_invisible;
        if is_logout && !is_guest && !is_visible(cx, &entry.jid) {
            cx.storage().accounts().record_logout(AccountId::new(entry.account), "");
        }
    }
}

/// Notifies contacts on remote servers. The surviving node with the lowest ID does this for the whole cluster, in the
/// background because it can take a long time after a busy node fails.
fn announce_to_remote_servers(cx: &Context, lost: &[Arc<SessionEntry>]) {
    let local_node = cx.node();
    let available = lost.iter().filter(|entry| entry.is_shown());
    let lost: Vec<Arc<SessionEntry>> = available.cloned().collect();
    // A node that has left the cluster no longer sees its former peers, but their clients are still online.
    if lost.is_empty() || cx.is_standalone() || cx.nodes().into_iter().any(|node| node < local_node) {
        return;
    }
    let context = cx.clone();
    cx.spawn(async move {
        let deferred = notify_remote_watchers(&context, lost).await;
        if !deferred.is_empty() {
            // Untracked, so that draining this node does not wait for the database.
            tokio::spawn(notify_remote_after_outage(context, deferred));
        }
    });
}

/// Notifies the remote contacts of each lost session. Returns the sessions whose contacts could not be read.
async fn notify_remote_watchers(cx: &Context, lost: Vec<Arc<SessionEntry>>) -> Vec<Arc<SessionEntry>> {
    let mut deferred = Vec::new();
    for entry in lost {
        let Some(contacts) = remote_watchers(cx, &entry).await else {
            deferred.push(entry);
            continue;
        };
        for contact in contacts {
            // The client may have become available again in the meantime.
            if super::gaps::is_published(cx, &entry.jid, &contact) {
                continue;
            }
            cx.send(unavailable(&entry.jid).to(contact.clone())).await;
            if cx.is_bound(&entry.jid) {
                // The successor's presence may have gone out ahead of its directory entry.
                cx.resync()
                    .gaps
                    .add_by_jid(cx, &entry.jid, Gap::Probe(contact.to_string()));
            }
        }
    }
    deferred
}

/// Retries [`notify_remote_watchers`] until it succeeds or this node leaves the cluster.
async fn notify_remote_after_outage(cx: Context, mut deferred: Vec<Arc<SessionEntry>>) {
    while !deferred.is_empty() {
        tokio::time::sleep(RETRY_INTERVAL).await;
        if cx.is_standalone() {
            return;
        }
        if cx.is_active() && !cx.storage().is_unavailable() {
            deferred = notify_remote_watchers(&cx, deferred).await;
        }
    }
}

/// Returns the remote contacts who can see the account's presence, or `None` if the database is unavailable.
async fn remote_watchers(cx: &Context, lost: &SessionEntry) -> Option<Vec<Jid>> {
    let account = cx.find_account(&lost.jid.to_bare()).await.ok()?;
    let Some(account) = account.filter(|account| account.id.get() == lost.account) else {
        return Some(Vec::new());
    };
    account.profile(cx.storage()).await.ok()?;
    // A failed reload leaves the old profile, which may predate a subscription or a block.
    if !account.is_fresh() {
        return None;
    }

    let watchers = cx.watchers(&account).into_iter();
    Some(watchers.filter(|jid| !cx.hosts().contains(jid.domain())).collect())
}

/// Maps each account with lost sessions to the available local sessions that watch its presence.
fn viewers(cx: &Context, lost: &[Arc<SessionEntry>]) -> HashMap<Jid, Vec<Arc<Session>>> {
    let accounts: HashSet<Jid> = lost.iter().map(|entry| entry.jid.to_bare()).collect();
    let mut viewers: HashMap<Jid, Vec<Arc<Session>>> = HashMap::new();
    for session in cx.all_local_sessions() {
        if session.priority().is_none() {
            continue;
        }
        for account in watched_by_roster(&session.account).filter(|jid| accounts.contains(jid)) {
            viewers.entry(account).or_default().push(session.clone());
        }
    }

    // For shared groups, start from the lost accounts instead, since there may be many local sessions.
    let sharing = cx.sharing();
    for account in accounts {
        for watcher in cx.shared_watchers(&sharing, &account) {
            let sessions = viewers.entry(account.clone()).or_default();
            for session in available_sessions(cx, &watcher) {
                if sessions.iter().all(|other| other.generation != session.generation) {
                    sessions.push(session);
                }
            }
        }
    }
    viewers
}

/// Returns the account's own JID and the contacts it subscribes to through its personal roster.
fn watched_by_roster(account: &Account) -> impl Iterator<Item = Jid> + use<> {
    let contacts = account.loaded_profile().map(|profile| {
        let contacts = profile.contacts();
        let subscriptions = contacts.iter().filter(|contact| contact.has_subscription_to());
        subscriptions.map(|contact| contact.jid.clone()).collect::<Vec<_>>()
    });
    contacts.into_iter().flatten().chain([account.jid.clone()])
}

/// Filters `viewers` to those allowed to see the account. Returns `None` if the database is unavailable.
async fn filter_authorized(cx: &Context, account: &Jid, viewers: &[Arc<Session>]) -> Option<Vec<Arc<Session>>> {
    let mut authorized = viewers.to_vec();
    // A guest or a deleted account has no stored blocklist.
    if let Some(account) = cx.find_account(account).await.ok()? {
        account.profile(cx.storage()).await.ok()?;
        // A failed reload leaves the old profile, which may predate a block.
        if !account.is_fresh() {
            return None;
        }
        authorized.retain(|viewer| may_see(&account, &viewer.jid));
    }
    Some(authorized)
}
