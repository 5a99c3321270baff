//! Forwards stanzas to sessions on peers.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::sync::Arc;

use protocol::{Jid, Stanza};
use storage::{LogId, Storage};

use super::{frame::MessageOutcome, log_barrier::LogCompletion};
use crate::{
    Accounts, ClusterState, Delivery, RoutingState, Session, SessionDirectory, SessionEntry,
    carbons::targets,
    inbox::QueryKey,
    peers::frame::{self, Frame},
    sequencer::Sequencer,
};

/// Forwards stanzas to peers and tracks the stored messages in flight to them.
pub struct Forwarder {
    pub(super) storage: Storage,
    pub(super) accounts: Arc<Accounts>,
    pub(super) directory: Arc<SessionDirectory>,
    pub(super) cluster_state: Arc<ClusterState>,
    pub(super) sequencer: Arc<Sequencer>,
    pub(super) log_completion: LogCompletion,
}

impl Forwarder {
    pub(crate) fn new(
        storage: &Storage,
        accounts: &Arc<Accounts>,
        directory: &Arc<SessionDirectory>,
        cluster_state: &Arc<ClusterState>,
        sequencer: &Arc<Sequencer>,
    ) -> Self {
        Self {
            storage: storage.clone(),
            accounts: accounts.clone(),
            directory: directory.clone(),
            cluster_state: cluster_state.clone(),
            sequencer: sequencer.clone(),
            log_completion: LogCompletion::default(),
        }
    }

    /// Forwards a stanza to the sessions in `to` on one node, with carbons for those in `carbons`. `preceding_row` is a
    /// row waiting in the log that must be delivered first. Returns `false` if the node is dead or too far behind.
    pub(crate) fn send_to_node(
        &self,
        flow: &RoutingState<'_>,
        log_id: Option<LogId>,
        preceding_row: Option<LogId>,
        node: u64,
        to: &[Arc<SessionEntry>],
        carbons: &[Arc<SessionEntry>],
    ) -> bool {
        let stanza = frame::encode_stanza(&flow.stanza);
        let frame = Frame::Deliver {
            to: targets(to),
            carbons: targets(carbons),
            log_id: log_id.map(LogId::raw),
            preceding_row: preceding_row.map(LogId::raw),
            hops: flow.hops,
            stanza: &stanza,
        };
        self.send_frame(flow, node, &frame)
    }

    /// Sends a frame carrying the flow's stanza, throttling the sender's stream if the peer is slow. Returns `false` if
    /// the peer is dead or too far behind.
    pub(crate) fn send_frame(&self, flow: &RoutingState<'_>, node: u64, frame: &Frame<'_>) -> bool {
        let sent = self.cluster_state.peers().send(node, frame::encode(frame));
        if let (Ok(pause), Some(sender)) = (&sent, flow.sender_session) {
            sender.throttle(*pause);
        }
        sent.is_ok()
    }

    /// Tells a session on any node that an archive result for it was dropped. The report takes the same route as the
    /// rest of the page, and so precedes it.
    pub(crate) fn report_lost_result(&self, full_jid: &Jid, results: QueryKey) {
        let _guard = self.cluster_state.routing_guard(full_jid.bare_str());
        if let Some(session) = self.directory.find(full_jid)
            && session.inbox.fail_query(results)
        {
            return;
        }
        if let Some(entry) = self.cluster_state.remote_sessions.find(full_jid) {
            let to = frame::Target {
                jid: entry.jid.as_str(),
                generation: entry.generation,
            };
            self.cluster_state.send(entry.node, &Frame::ResultLost { to, results });
        }
    }

    /// Advances the position of the account's sessions to which the message `id` was not due. `reached` lists the peers
    /// that were sent the message, and so advance their sessions themselves.
    pub(crate) fn announce_position(&self, account: &Jid, id: LogId, reached: &[u64]) {
        self.advance_positions(account.as_str(), id);
        for node in self.cluster_state.nodes_with_sessions(account) {
            if !reached.contains(&node) {
                let account = account.as_str();
                self.cluster_state.send(node, &Frame::Position { account, id });
            }
        }
    }

    /// Records that nothing up to the message `id` is still due to the account's local sessions.
    pub(super) fn advance_positions(&self, account: &str, id: LogId) {
        self.storage.log().observe(id);
        for session in self.directory.sessions(account) {
            session.position.skip_to(id);
        }
    }

    /// Sends an unstored stanza to one session, following the session if it has just moved to another node.
    pub fn send_to_session(&self, session: &Session, stanza: Stanza) {
        self.deliver_to_session(session, Delivery::new(stanza));
    }

    /// Like [`Self::send_to_session`], but takes a prepared delivery.
    pub(crate) fn deliver_to_session(&self, session: &Session, delivery: Delivery) {
        self.try_deliver(session, delivery);
    }

    /// Like [`Self::deliver_to_session`], but returns whether the stanza was queued or forwarded.
    pub(crate) fn try_deliver(&self, session: &Session, delivery: Delivery) -> bool {
        let Err(rejected) = session.inbox.push(delivery) else {
            return true;
        };
        let flow = RoutingState::new(*rejected.into_delivery().stanza, None);
        let _guard = self.cluster_state.routing_guard(session.jid.bare_str());
        let entry = self.cluster_state.remote_sessions.find(&session.jid);
        let is_sent = entry
            .is_some_and(|entry| self.send_to_node(&flow, None, None, entry.node, std::slice::from_ref(&entry), &[]));
        if !is_sent {
            base::metrics::STANZAS_FOR_ENDED_SESSIONS.increment();
        }
        is_sent
    }

    /// Gives a row back to the node that sent it because the target session is gone. That node then looks for another
    /// session.
    pub(super) fn return_row(&self, node: u64, generation: u64, to: &Jid, row: LogId) {
        let frame = Frame::RowsReleased {
            account: to.bare_str(),
            rows: vec![row.raw()],
            generation,
            outcome: MessageOutcome::GivenBack,
        };
        self.cluster_state.send_after_commit(node, &frame);
    }

    /// Notifies a transferred session's old node that this node has stopped sending stanzas for the session there.
    pub(super) fn send_flushed(&self, old_entry: &SessionEntry) {
        self.cluster_state
            .remote_sessions
            .wait_for_senders(old_entry.jid.bare_str());
        let frame = Frame::Flushed {
            jid: old_entry.jid.as_str(),
            generation: old_entry.generation,
        };
        self.cluster_state.send(old_entry.node, &frame);
    }

    /// Gives back rows that `session` will not deliver, and notifies their origins.
    pub(crate) fn unlock_messages(&self, session: &Session, rows: &[LogId]) {
        let account = &session.account;
        for row in rows {
            let origins = account.in_flight().give_back(*row, session.generation);
            self.notify_released(account, &origins, *row, MessageOutcome::GivenBack);
        }
    }

    /// Returns whether there are live peers that clients could connect to.
    #[must_use]
    pub fn has_other_nodes(&self) -> bool {
        !self.cluster_state.is_standalone() && !self.cluster_state.peers().nodes().is_empty()
    }

    /// Releases all rows of a disconnected session that has dropped its copies. The rows remain in the log.
    pub fn release_copies(&self, session: &Session) {
        let account = &session.account;
        account.set_has_offline_messages(true);
        for (row, origins) in account.in_flight().drop_copies(session.generation) {
            self.notify_released(account, &origins, row, MessageOutcome::GivenBack);
        }
    }
}
