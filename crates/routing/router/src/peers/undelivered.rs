//! Frames that could not be delivered to a node. Their stanzas are routed again.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use protocol::{Jid, Stanza};
use storage::LogId;

use super::{
    Inbound,
    frame::{self, Frame, MessageOutcome, Target},
    late_acks::Acknowledged,
};
use crate::{Account, Forwarder, Router};

/// Content of an undelivered frame.
enum Undelivered<'a> {
    /// Message that is in the log, for this session's account.
    Row {
        to: Target<'a>,
        row: LogId,
        generation: u64,
    },
    /// Stanza that is not in the log.
    Stanza { stanza: Box<Stanza>, hops: u8 },
    /// Report that a client has acknowledged these rows.
    Acknowledged { account: &'a str, rows: Vec<i64> },
    /// Message of a service.
    Service { service: &'a str, message: Bytes },
}

impl Router {
    /// Handles frames that a node did not get, in their order.
    pub async fn on_undelivered(self: &Arc<Self>, node: u64, frames: Vec<Bytes>) {
        self.forwarder.retry_undelivered_acks(node, &frames);
        self.inbound.reroute_undelivered(self, node, frames).await;
    }
}

impl Inbound {
    /// Routes the stanzas of undelivered frames again, and returns the messages of services to them.
    pub(super) async fn reroute_undelivered(&self, router: &Arc<Router>, node: u64, frames: Vec<Bytes>) {
        let mut others = Vec::new();
        let mut freed = HashMap::new();
        let mut of_services: HashMap<&str, Vec<Bytes>> = HashMap::new();
        for undelivered in frames.iter().filter_map(|bytes| parse(node, bytes)) {
            match undelivered {
                Undelivered::Row { to, row, generation } => {
                    if let Some(account) = self.forwarder.release_undelivered(node, generation, &to, row) {
                        freed.insert(account.jid.clone(), account);
                    }
                }
                Undelivered::Stanza { stanza, hops } => others.push((stanza, hops)),
                Undelivered::Service { service, message } => of_services.entry(service).or_default().push(message),
                Undelivered::Acknowledged { .. } => {}
            }
        }
        for account in freed.into_values() {
            self.replayer.spawn_replay(router, account);
        }
        self.return_service_messages(router, node, of_services).await;
        for (stanza, hops) in others {
            router.reroute(*stanza, hops).await;
        }
    }
}

impl Forwarder {
    /// Handles the acknowledgements in undelivered frames. Must be called before the log is replayed.
    pub(super) fn retry_undelivered_acks(&self, node: u64, frames: &[Bytes]) {
        let mut acknowledged = Vec::new();
        for undelivered in frames.iter().filter_map(|bytes| parse(node, bytes)) {
            if let Undelivered::Acknowledged { account, rows } = undelivered
                && let Some(account) = self.accounts.cached(account)
            {
                let rows = rows.into_iter().map(LogId::from_raw);
                acknowledged.extend(rows.map(|row| Acknowledged::of(&account, row)));
            }
        }
        self.cluster_state.retry_acks(acknowledged);
    }

    /// Releases a row that did not arrive at `node`. Returns the account if no session has the row now.
    fn release_undelivered(&self, node: u64, generation: u64, to: &Target<'_>, row: LogId) -> Option<Arc<Account>> {
        let account = self.accounts.cached(to.jid.parse::<Jid>().ok()?.bare_str())?;
        let origins = account.in_flight().release_remote(row, node, generation)?;
        account.mark_waiting(row);
        self.notify_released(&account, &origins, row, MessageOutcome::GivenBack);
        Some(account)
    }
}

/// Whether a frame has a message of a service.
pub(super) fn is_of_service(node: u64, bytes: &Bytes) -> bool {
    matches!(frame::decode(node, bytes), Some(Frame::ServiceMessage { .. }))
}

fn parse(node: u64, bytes: &Bytes) -> Option<Undelivered<'_>> {
    let (to, row, generation, hops, stanza) = match frame::decode(node, bytes)? {
        Frame::Deliver {
            to,
            carbons,
            log_id,
            hops,
            stanza,
            ..
        } => {
            if to.is_empty() && log_id.is_none() {
                return None;
            }
            let first = to.into_iter().chain(carbons).next()?;
            // Not as if it were new: other clients have their copies already.
            (first, log_id, 0, hops.max(1), stanza)
        }
        Frame::Transferred { to, log_id, stanza, .. } => {
            let generation = to.generation;
            (to, log_id, generation, 0, stanza)
        }
        Frame::StrangerRequest { to, hops, stanza } => (to, None, 0, hops, stanza),
        Frame::RowsReleased {
            account,
            rows,
            outcome: MessageOutcome::Acknowledged,
            ..
        } => return Some(Undelivered::Acknowledged { account, rows }),
        Frame::ServiceMessage { service, message } => {
            let message = bytes.slice_ref(message);
            return Some(Undelivered::Service { service, message });
        }
        _ => return None,
    };
    Some(match row.map(LogId::from_raw) {
        Some(row) => Undelivered::Row { to, row, generation },
        None => Undelivered::Stanza {
            stanza: Box::new(frame::stanza(node, stanza)?),
            hops,
        },
    })
}
