//! Tracks the unavailable presence that is owed, so that it is not lost with a node.
//!
//! The session directory and the rosters say who may see a session now, but not who still believes it to be available
//! because a block, an unsubscription or a change to invisibility was never announced.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    mem::take,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Jid, Kind, PresenceType, Stanza};
use storage::AccountId;
use tokio::time::Instant;

use super::{Gap, early_presence::EarlyPresence};
use crate::{
    Context, Router, Session,
    presence::{is_from_room, is_watching},
};

/// Maximum number of viewers tracked per remote session. The others still learn that a visible session was lost.
const MAX_VIEWERS: usize = 256;
/// Interval at which the records of ended sessions are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_secs(300);

/// The unavailable presence that peers owe to this node's accounts, and that this node owes after being fenced.
#[derive(Default)]
pub struct OwedPresence {
    shown: Mutex<HashMap<Jid, Shown>>,
    pruned_at: Mutex<Option<Instant>>,
    early: EarlyPresence,
    /// Bounded by the number of sessions, since a fenced node binds no new ones.
    ended: Mutex<Vec<Ended>>,
}

/// The accounts that have received a remote session's available presence, and the node that last sent it.
#[derive(Default)]
struct Shown {
    node: u64,
    /// Each account's [online period](Session::online_period) at the time. An entry from an earlier period does not
    /// count, because an offline account is not told that it has lost access.
    viewers: BTreeMap<i64, u64>,
}

fn online_period(viewer: &Session) -> u64 {
    viewer.online_period.load(Ordering::Relaxed)
}

/// A session that ended while this node was fenced.
struct Ended {
    session: Jid,
    /// This node's ID at the time.
    node: u64,
    audience: HashSet<Jid>,
}

impl OwedPresence {
    /// See [`EarlyPresence::on_arrival`].
    pub(crate) fn on_arrival(&self, cx: &Context, node: u64, session: &Jid) {
        self.early.on_arrival(cx, node, session);
    }

    /// See [`EarlyPresence::unlisted_nodes`].
    pub(crate) fn unlisted_nodes<'a>(
        &self,
        cx: &Context,
        accounts: impl IntoIterator<Item = &'a Jid>,
    ) -> BTreeSet<(u64, &'a Jid)> {
        self.early.unlisted_nodes(cx, accounts)
    }

    pub(crate) fn on_available(&self, cx: &Context, node: u64, session: &Jid, viewer: &Session) {
        self.early.on_available(cx, node, session);

        let mut shown = self.shown.lock();
        let record = shown.entry(session.clone()).or_default();
        record.node = node;
        let account = viewer.account.id.get();
        if record.viewers.len() < MAX_VIEWERS || record.viewers.contains_key(&account) {
            record.viewers.insert(account, online_period(viewer));
        }
    }

    /// Returns whether the account of `viewer` is known to have been sent available presence from the remote `session`
    /// since it came online.
    #[must_use]
    pub fn was_shown(&self, session: &Jid, viewer: &Session) -> bool {
        self.shown
            .lock()
            .get(session)
            .is_some_and(|record| record.viewers.get(&viewer.account.id.get()) == Some(&online_period(viewer)))
    }

    /// Records that this node has told `viewer` that the remote `session` is unavailable.
    pub fn on_unavailable(&self, session: &Jid, viewer: AccountId) {
        self.hide(None, session, viewer);
    }

    /// Like [`Self::on_unavailable`], for presence that `node` has sent.
    pub(crate) fn on_unavailable_from(&self, node: u64, session: &Jid, viewer: AccountId) {
        self.hide(Some(node), session, viewer);
    }

    fn hide(&self, peer: Option<u64>, session: &Jid, viewer: AccountId) {
        self.early.on_unavailable(peer, session, viewer);

        let mut shown = self.shown.lock();
        if let Some(record) = shown.get_mut(session) {
            record.viewers.remove(&viewer.get());
            if record.viewers.is_empty() {
                shown.remove(session);
            }
        }
    }

    /// Rechecks the presence of the sessions whose later frames may have been lost. `is_affected` is given each
    /// session's full JID and node.
    ///
    /// Skips sessions whose loss is yet to be announced, or their viewers would be told twice. They are rechecked after
    /// the announcement.
    pub(crate) fn recheck(&self, cx: &Context, is_affected: impl Fn(&Jid, u64) -> bool) {
        let remote_sessions = &cx.router.cluster_state().remote_sessions;
        let mut by_viewer: HashMap<(i64, u64), Vec<Jid>> = HashMap::new();
        for (session, record) in &*self.shown.lock() {
            if !is_affected(session, record.node) || remote_sessions.is_loss_pending(session) {
                continue;
            }
            for (account, period) in &record.viewers {
                by_viewer.entry((*account, *period)).or_default().push(session.clone());
            }
        }
        for viewer in cx.all_local_sessions() {
            let key = (viewer.account.id.get(), online_period(&viewer));
            for session in by_viewer.get(&key).into_iter().flatten() {
                cx.resync()
                    .gaps
                    .add(&viewer.jid, viewer.account.id, presence_gaps(session));
            }
        }
    }

    pub(crate) fn on_ended_while_fenced(&self, cx: &Context, session: &Session) {
        if session.priority().is_some() {
            let ended = Ended {
                session: session.jid.clone(),
                node: cx.node(),
                audience: audience(cx, session),
            };
            self.ended.lock().push(ended);
        }
    }

    /// Announces the sessions that ended while this node was fenced.
    pub(super) fn announce_ended(&self, cx: &Context) {
        let ended = take(&mut *self.ended.lock());
        for Ended {
            session,
            node,
            audience,
        } in ended
        {
            recheck_locally(cx, &session, &audience);
            // Peers that expelled this node have announced its sessions themselves.
            let successor = cx.router.directory().find(&session);
            if node == cx.node() && successor.is_none_or(|successor| successor.priority().is_none()) {
                let recipients: Vec<Jid> = audience.into_iter().collect();
                cx.send_presence_to_nodes(&Stanza::presence(PresenceType::Unavailable).from(session), &recipients);
            }
        }
    }

    pub(super) fn restore_early(&self, cx: &Context) {
        self.early.restore(cx);
    }

    pub(super) fn prune(&self, cx: &Context) {
        let mut pruned_at = self.pruned_at.lock();
        if pruned_at.get_or_insert_with(Instant::now).elapsed() >= PRUNE_INTERVAL {
            *pruned_at = None;
            self.shown.lock().retain(|session, _| cx.is_bound(session));
        }
    }
}

/// Returns the accounts that receive the session's presence broadcasts.
pub(crate) fn audience(cx: &Context, session: &Session) -> HashSet<Jid> {
    let mut accounts = HashSet::from([session.account.jid.clone()]);
    if !session.is_invisible() {
        accounts.extend(cx.watchers(&session.account));
    }
    accounts
}

/// Schedules the current presence of `session` to be sent to the local sessions of `accounts`.
pub(crate) fn recheck_locally(cx: &Context, session: &Jid, accounts: &HashSet<Jid>) {
    for viewer in accounts.iter().flat_map(|account| cx.local_sessions(account)) {
        cx.resync()
            .gaps
            .add(&viewer.jid, viewer.account.id, presence_gaps(session));
    }
}

pub(crate) fn presence_gaps(session: &Jid) -> [Gap; 2] {
    [Gap::Departure(session.to_string()), Gap::Presence(session.to_string())]
}

/// Returns the gaps of a session that has missed this presence.
pub(crate) fn gaps_for_presence(cx: &Context, stanza: &Stanza) -> Vec<Gap> {
    let Some(from) = &stanza.from else { return Vec::new() };
    let is_local = cx.hosts().contains(from.domain());
    let current = if is_local { from.as_str() } else { from.bare_str() };
    let mut gaps = vec![Gap::Presence(current.to_owned())];

    // A probe reports only the resources that are still available. Rooms resend their own occupant lists.
    if stanza.kind == Kind::Presence(PresenceType::Unavailable) && !is_from_room(stanza) {
        gaps.push(Gap::Departure(from.to_string()));
    }
    gaps
}

/// Has a session catch up on this presence if it has moved to a peer since the peers were sent their copies.
pub(crate) fn resend_if_moved(router: &Arc<Router>, session: &Session, presence: &Stanza) {
    if session.has_moved() {
        let gaps = gaps_for_presence(&router.context(), presence);
        router.resync.gaps.add(&session.jid, session.account.id, gaps);
    }
}

/// Returns the gaps that take the place of a presence stanza that did not reach its session, or `None` if it can be
/// routed again.
///
/// Routing a broadcast again would overwrite newer presence on the account's other sessions, as would a probe response on
/// a later session with the same full JID. Routing a subscription stanza again would undo newer changes to the roster.
pub(crate) fn gaps_for_undelivered(cx: &Context, stanza: &Stanza) -> Option<Vec<Gap>> {
    let (Kind::Presence(kind), Some(from), Some(to)) = (stanza.kind, &stanza.from, &stanza.to) else {
        return None;
    };
    match kind {
        PresenceType::Available | PresenceType::Unavailable => {
            let recipient = cx.router.accounts().get_cached(to.bare_str());
            let is_from_contact = !is_from_room(stanza) && recipient.is_some_and(|it| is_watching(&it, from));
            (to.is_bare() || is_from_contact).then(|| gaps_for_presence(cx, stanza))
        }
        PresenceType::Subscribe => Some(vec![Gap::SubscriptionRequest(from.bare_str().to_owned())]),
        PresenceType::Subscribed | PresenceType::Unsubscribe | PresenceType::Unsubscribed => {
            Some(vec![Gap::RosterItem(from.bare_str().to_owned())])
        }
        PresenceType::Probe | PresenceType::Error => None,
    }
}
