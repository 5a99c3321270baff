//! Moves in-band file transfers (XEP-0047) between local users from the client's rate limit to the budget for proxied
//! transfers.
//!
//! Every block is first charged like any other stanza. Its payload is refunded only when the recipient acknowledges the
//! block (§2.2), so data for a recipient who has declined, closed the bytestream or stopped reading stays at the normal
//! rate. The XML around the payload is never refunded, which bounds the stanza rate.
//!
//! Blocks in `<message/>` stanzas (§3) have no acknowledgment, and need the rate limit as their flow control.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash, Hasher},
};

use base::limits::{Rate, RateLimit};
use protocol::{IqType, Jid, Kind, Stanza};
use router::Hosts;
use tokio::time::Instant;

const NS: &str = "http://jabber.org/protocol/ibb";
/// Base64 size of the largest block (§2.1).
const MAX_PAYLOAD_BYTES: usize = 65_535 / 3 * 4;
/// Maximum number of tracked blocks. The oldest are not refunded.
const MAX_UNCONFIRMED_BLOCKS: usize = 256;

/// A client's outgoing in-band transfers. Allocates only once the client sends a block.
#[derive(Default)]
pub(super) struct InBandTransfers(Option<Box<State>>);

struct State {
    unconfirmed: VecDeque<Block>,
    budget: RateLimit,
}

struct Block {
    /// Hash of the recipient and the IQ's ID.
    key: u64,
    payload_bytes: usize,
}

impl InBandTransfers {
    /// Tracks a stanza from the client if it is a block for another local client.
    pub(super) fn record_sent(&mut self, stanza: &Stanza, hosts: &Hosts, rate: Rate) {
        let (Kind::Iq(IqType::Set), Some(to), [data]) = (stanza.kind, &stanza.to, &stanza.children[..]) else {
            return;
        };
        if !data.is("data", NS) || to.is_bare() || stanza.to == stanza.from || !hosts.contains(to.domain()) {
            return;
        }

        let state = self.0.get_or_insert_with(|| {
            Box::new(State {
                unconfirmed: VecDeque::new(),
                budget: RateLimit::new(rate),
            })
        });
        if state.unconfirmed.len() == MAX_UNCONFIRMED_BLOCKS {
            state.unconfirmed.pop_front();
        }
        state.unconfirmed.push_back(Block {
            key: key(to, stanza),
            payload_bytes: data.text().len().min(MAX_PAYLOAD_BYTES),
        });
    }

    /// Inspects a stanza for the client. Returns the number of bytes to refund if it acknowledges a block.
    pub(super) fn take_refund(&mut self, response: &Stanza) -> Option<usize> {
        let state = self.0.as_mut()?;
        if !matches!(response.kind, Kind::Iq(IqType::Result | IqType::Error)) {
            return None;
        }
        let key = key(response.from.as_ref()?, response);
        let position = state.unconfirmed.iter().position(|block| block.key == key)?;
        let block = state.unconfirmed.remove(position)?;
        if response.kind.is_error() {
            return None;
        }

        let now = Instant::now().into_std();
        state.budget.try_spend(now, block.payload_bytes).ok()?;
        Some(block.payload_bytes)
    }
}

fn key(peer: &Jid, iq: &Stanza) -> u64 {
    let mut hasher = DefaultHasher::new();
    (peer.as_str(), iq.id.as_deref()).hash(&mut hasher);
    hasher.finish()
}
