//! Stanzas for sessions on other nodes.

use std::sync::Arc;

use protocol::{Jid, Stanza};
use storage::{LogId, Storage};

use super::{complete_log::LogCompletion, frame::MessageOutcome};
use crate::{
    Accounts, ClusterState, Delivery, Directory, Flow, Session, SessionEntry,
    carbons::targets,
    peers::frame::{self, Frame},
};

/// Forwards stanzas to other nodes, and accounts for the stored messages that are in flight there.
pub struct Forwarder {
    pub(super) storage: Storage,
    pub(super) accounts: Arc<Accounts>,
    pub(super) directory: Arc<Directory>,
    pub(super) cluster_state: Arc<ClusterState>,
    pub(super) log_completion: LogCompletion,
}

impl Forwarder {
    pub(crate) fn new(
        storage: &Storage,
        accounts: &Arc<Accounts>,
        directory: &Arc<Directory>,
        cluster_state: &Arc<ClusterState>,
    ) -> Self {
        Self {
            storage: storage.clone(),
            accounts: accounts.clone(),
            directory: directory.clone(),
            cluster_state: cluster_state.clone(),
            log_completion: LogCompletion::default(),
        }
    }

    /// Sends a stanza to sessions of one node, and copies to others. `behind` is a row that waits in the log and must
    /// be delivered first. Returns false if the node is dead or far behind.
    pub(crate) fn send_to_node(
        &self,
        flow: &Flow<'_>,
        log_id: Option<LogId>,
        behind: Option<LogId>,
        node: u64,
        to: &[Arc<SessionEntry>],
        carbons: &[Arc<SessionEntry>],
    ) -> bool {
        let stanza = frame::bytes(&flow.stanza);
        let frame = Frame::Deliver {
            to: targets(to),
            carbons: targets(carbons),
            log_id: log_id.map(LogId::raw),
            behind: behind.map(LogId::raw),
            hops: flow.hops,
            stanza: &stanza,
        };
        self.send_frame(flow, node, &frame)
    }

    /// Sends a frame with the stanza to a node. Returns false if the node is dead or far behind. If the node is slow,
    /// the sender's stream is slowed down.
    pub(crate) fn send_frame(&self, flow: &Flow<'_>, node: u64, frame: &Frame<'_>) -> bool {
        let sent = self.cluster_state.peers().send(node, frame::encode(frame));
        if let (Ok(pause), Some(sender)) = (&sent, flow.sender) {
            sender.throttle(*pause);
        }
        sent.is_ok()
    }

    /// Sends a stanza that is not in the log to one session, even if the session has just moved to another node.
    pub fn send_to_session(&self, session: &Session, stanza: Stanza) {
        self.deliver_to_session(session, Delivery::new(stanza));
    }

    /// Like [`Self::send_to_session`], for a prepared delivery.
    pub(crate) fn deliver_to_session(&self, session: &Session, delivery: Delivery) {
        let Err(refused) = session.inbox.push(delivery) else {
            return;
        };
        let flow = Flow::new(*refused.into_delivery().stanza, None);
        let _guard = self.cluster_state.routing_guard(session.jid.bare_str());
        let entry = self.cluster_state.remote_sessions.find(&session.jid);
        let is_sent = entry
            .is_some_and(|entry| self.send_to_node(&flow, None, None, entry.node, std::slice::from_ref(&entry), &[]));
        if !is_sent {
            base::metrics::STANZAS_FOR_ENDED_SESSIONS.increment();
        }
    }

    /// Reports to the sending node that the row's session has gone. That node then looks for another session.
    pub(super) fn return_row(&self, node: u64, generation: u64, to: &Jid, row: LogId) {
        let frame = Frame::RowsReleased {
            account: to.bare_str(),
            rows: vec![row.raw()],
            generation,
            outcome: MessageOutcome::GivenBack,
        };
        self.cluster_state.send_after_commit(node, &frame);
    }

    /// Tells the old node of a moved session that this node sends nothing more to it. `before` is the old entry.
    pub(super) fn send_flushed(&self, before: &SessionEntry) {
        self.cluster_state
            .remote_sessions
            .wait_for_senders(before.jid.bare_str());
        let frame = Frame::Flushed {
            jid: before.jid.as_str(),
            generation: before.generation,
        };
        self.cluster_state.send(before.node, &frame);
    }

    /// Releases rows that a session does not keep.
    pub(crate) fn unlock_messages(&self, session: &Session, rows: &[LogId]) {
        let account = &session.account;
        for row in rows {
            let origins = account.in_flight().give_back(*row, session.generation);
            self.notify_released(account, &origins, *row, MessageOutcome::GivenBack);
        }
    }

    /// Whether there are other nodes that clients can connect to.
    #[must_use]
    pub fn has_other_nodes(&self) -> bool {
        !self.cluster_state.is_standalone() && !self.cluster_state.peers().nodes().is_empty()
    }

    /// Releases all rows of a disconnected session, which has dropped its copies. They stay in the log.
    pub fn release_copies(&self, session: &Session) {
        let account = &session.account;
        account.set_has_waiting(true);
        for (row, origins) in account.in_flight().drop_duplicates(session.generation) {
            self.notify_released(account, &origins, row, MessageOutcome::GivenBack);
        }
    }
}
