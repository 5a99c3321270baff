//! Recovers the contents of frames that never reached a peer.
//!
//! # Row ownership
//!
//! A *row* is a message stored in the recipient's message log. Until a client acknowledges it, a row is either
//! *waiting* for a replay or *in flight*, meaning that sessions or peers hold it (see `in_flight`).
//!
//! **Invariant:** a row in flight is never replayed, and every hold is eventually released. The first part prevents
//! duplicates, and the second keeps messages from being stranded in the log.
//!
//! 1. A node records a peer as a holder before it sends the row there, and thereby becomes the row's *origin*. The hold
//!    is keyed by node and *generation*. That is 0 for an ordinary `Frame::Deliver`, or the session's generation on its
//!    new node for a `Frame::Transferred`.
//! 2. Once none of the peer's sessions holds the row, the peer *releases* it by sending `Frame::RowsReleased` with the
//!    same generation. The outcome is one of:
//!    - `Acknowledged`: a client has the message, so the origin acknowledges the row in the log.
//!    - `GivenBack`: no client acknowledged the message, so the row is waiting again and is replayed.
//!    - `Disconnected`: the session lost its connection and keeps a copy, so a later replay may deliver the row.
//!    - `MovedBack`: the session returned to a node that is already tracking the row.
//! 3. When the last hold is gone, the origin relays the release to its own origins, if the row had any.
//!
//! A replay may only deliver a waiting row after all nodes confirm that it is free (see `lock_message`).
//!
//! # Recovery
//!
//! A peer cannot release a row that it never received, so this module acts in its place:
//!
//! - A row is released as `GivenBack`, and replayed if it has no other holder.
//! - An ack that did not reach the row's origin is applied locally instead (see `late_acks`). This comes first, so that
//!   the replay cannot redeliver the row.
//! - A stanza without a row is rerouted, unless it is a carbon, part of an archive page, or presence that the resync
//!   can fetch again.
//! - A service message is handed back to its service.
//!
//! All other frames are dropped.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use protocol::{Jid, Stanza};
use storage::LogId;

use super::{
    Inbound,
    frame::{self, Frame, MessageOutcome, Target},
    late_acks::AcknowledgedRow,
};
use crate::{Account, Forwarder, Router, is_archive_result};

/// The recoverable content of an undelivered frame.
enum UndeliveredContent<'a> {
    /// A stored message for the account that `to` belongs to.
    Row {
        to: Target<'a>,
        row: LogId,
        /// The generation under which the peer is recorded as a holder, which is 0 except in a session transfer.
        generation: u64,
    },
    /// A stanza that is not in the log.
    Stanza {
        stanza: Box<Stanza>,
        targets: Vec<&'a str>,
        hops: u8,
    },
    /// A notice that a client has acknowledged these rows.
    Acknowledged { account: &'a str, rows: Vec<i64> },
    /// A message from a service to its counterpart on the peer.
    Service { service: &'a str, message: Bytes },
}

impl Router {
    /// Recovers frames that never reached `node`. They must be in the order in which they were sent.
    pub async fn on_undelivered(self: &Arc<Self>, node: u64, frames: Vec<Bytes>) {
        self.forwarder.retry_undelivered_acks(node, &frames);
        self.inbound.reroute_undelivered(self, node, frames).await;
    }
}

impl Inbound {
    /// Releases and replays the rows in undelivered frames, reroutes unstored stanzas, and hands service messages back
    /// to their senders.
    pub(super) async fn reroute_undelivered(&self, router: &Arc<Router>, node: u64, frames: Vec<Bytes>) {
        let mut stanzas = Vec::new();
        let mut accounts_to_replay = HashMap::new();
        let mut service_messages: HashMap<&str, Vec<Bytes>> = HashMap::new();
        for undelivered in frames.iter().filter_map(|bytes| parse(node, bytes)) {
            match undelivered {
                UndeliveredContent::Row { to, row, generation } => {
                    if let Some(account) = self.forwarder.release_undelivered(node, generation, &to, row) {
                        accounts_to_replay.insert(account.jid.clone(), account);
                    }
                }
                // Rerouted results would arrive out of order, and `<fin/>` vouches for them.
                UndeliveredContent::Stanza { stanza, .. } if is_archive_result(&stanza) => {}
                UndeliveredContent::Stanza { stanza, targets, hops } => stanzas.push((stanza, targets, hops)),
                UndeliveredContent::Service { service, message } => {
                    service_messages.entry(service).or_default().push(message);
                }
                UndeliveredContent::Acknowledged { .. } => {}
            }
        }

        for account in accounts_to_replay.into_values() {
            self.replayer.spawn_replay(router, account);
        }
        self.return_service_messages(router, node, service_messages).await;
        for (stanza, targets, hops) in stanzas {
            router.reroute(*stanza, &targets, hops).await;
        }
    }
}

impl Forwarder {
    /// Applies the acks in undelivered frames locally. Must be called before the log is replayed.
    pub(super) fn retry_undelivered_acks(&self, node: u64, frames: &[Bytes]) {
        let mut acknowledged = Vec::new();
        for undelivered in frames.iter().filter_map(|bytes| parse(node, bytes)) {
            if let UndeliveredContent::Acknowledged { account, rows } = undelivered
                && let Some(account) = self.accounts.get_cached(account)
            {
                let rows = rows.into_iter().map(LogId::from_raw);
                acknowledged.extend(rows.map(|row| AcknowledgedRow::new(&account, row)));
            }
        }
        self.cluster_state.retry_acks(acknowledged);
    }

    /// Releases the hold that `node` has on a row it never received. Returns the account if that was the last hold, in
    /// which case its log needs a replay.
    fn release_undelivered(&self, node: u64, generation: u64, to: &Target<'_>, row: LogId) -> Option<Arc<Account>> {
        let account = self.accounts.get_cached(to.jid.parse::<Jid>().ok()?.bare_str())?;
        let origins = account.in_flight().release_remote(row, node, generation)?;
        account.mark_queued_offline(row);
        self.notify_released(&account, &origins, row, MessageOutcome::GivenBack);
        Some(account)
    }
}

/// Returns whether a frame carries a service message.
pub(super) fn is_service_message(node: u64, bytes: &Bytes) -> bool {
    matches!(frame::decode(node, bytes), Some(Frame::ServiceMessage { .. }))
}

/// Extracts the recoverable content from a frame, or returns `None` if the frame can be dropped.
fn parse(node: u64, bytes: &Bytes) -> Option<UndeliveredContent<'_>> {
    let (targets, row, generation, hops, stanza) = match frame::decode(node, bytes)? {
        Frame::Deliver {
            to,
            carbons,
            log_id,
            hops,
            stanza,
            ..
        } => {
            // A frame that only carries carbons of an unstored message has nothing to recover.
            if to.is_empty() && log_id.is_none() {
                return None;
            }
            let targets = if to.is_empty() { carbons } else { to };
            // A nonzero hop count stops the reroute from sending carbons, which other clients already have.
            (targets, log_id, 0, hops.max(1), stanza)
        }
        Frame::Transferred { to, log_id, stanza, .. } => {
            let generation = to.generation;
            (vec![to], log_id, generation, 0, stanza)
        }
        Frame::StrangerRequest { to, hops, stanza } => (vec![to], None, 0, hops, stanza),
        Frame::RowsReleased {
            account,
            rows,
            outcome: MessageOutcome::Acknowledged,
            ..
        } => return Some(UndeliveredContent::Acknowledged { account, rows }),
        Frame::ServiceMessage { service, message } => {
            let message = bytes.slice_ref(message);
            return Some(UndeliveredContent::Service { service, message });
        }
        _ => return None,
    };

    Some(match row.map(LogId::from_raw) {
        Some(row) => UndeliveredContent::Row {
            to: targets.into_iter().next()?,
            row,
            generation,
        },
        None => UndeliveredContent::Stanza {
            stanza: Box::new(frame::decode_stanza(node, stanza)?),
            targets: targets.iter().map(|target| target.jid).collect(),
            hops,
        },
    })
}
