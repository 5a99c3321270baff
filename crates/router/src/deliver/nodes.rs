//! Stanzas for sessions on other nodes.

use std::sync::Arc;

use protocol::Stanza;
use storage::LogId;

use crate::{
    Delivery, Flow, Router, Session, SessionEntry,
    carbons::targets,
    peers::frame::{self, Frame},
};

/// Sends a stanza to sessions of one node, and copies to others. `behind` is a row that waits in the log and must be
/// delivered first. Returns false if the node is dead or far behind.
pub(crate) fn send_to_node(
    router: &Router,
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
    send_frame(router, flow, node, &frame)
}

/// Sends a frame with the stanza to a node. Returns false if the node is dead or far behind. If the node is slow, the
/// sender's stream is slowed down.
pub(crate) fn send_frame(router: &Router, flow: &Flow<'_>, node: u64, frame: &Frame<'_>) -> bool {
    let sent = router.cluster_state().peers().send(node, frame::encode(frame));
    if let (Ok(pause), Some(sender)) = (&sent, flow.sender) {
        sender.throttle(*pause);
    }
    sent.is_ok()
}

/// Sends a stanza that is not in the log to one session, even if the session has just moved to another node.
pub(crate) fn send_to_session(router: &Router, session: &Session, stanza: Stanza) {
    let Err(refused) = session.inbox.push(Delivery::new(stanza)) else {
        return;
    };
    let flow = Flow::new(*refused.into_delivery().stanza, None);
    let _guard = router.cluster_state().routing_guard(session.jid.bare_str());
    let entry = router.cluster_state().remote_sessions.find(&session.jid);
    let is_sent = entry
        .is_some_and(|entry| send_to_node(router, &flow, None, None, entry.node, std::slice::from_ref(&entry), &[]));
    if !is_sent {
        monitoring::STANZAS_FOR_ENDED_SESSIONS.increment();
    }
}
