//! Tracks written stanzas and decides what to do with them when a stream fails.
//!
//! A stanza is resent only if the remote server cannot have processed it. Because streams are read in order, that holds
//! for everything after an oversized stanza, and for everything that never left this process.
//!
//! Any other unconfirmed stanza is *in doubt*: it may or may not have arrived, so it is bounced to its sender. The
//! exception is a stanza from a room to an occupant, which is resent even when in doubt, because the occupant would
//! otherwise never learn of the gap.

use std::{collections::VecDeque, time::Duration};

use protocol::Stanza;
use stream::shrink_if_sparse;
use tokio::time::Instant;

use crate::links::QueuedStanza;

/// Stanza size that every server must accept (RFC 6120 §13.12).
pub(super) const SAFE_STANZA_BYTES: usize = 10_000;
/// Time during which a server that does not send acks might still reject a large stanza.
pub(super) const REJECTION_WINDOW: Duration = Duration::from_secs(15);
/// Maximum total size of the stanzas retained after a large stanza that might be rejected.
const MAX_RETAINED_BYTES: usize = 512 << 10;
/// Allowance for non-stanza data in the output buffer, such as ack requests and TLS framing.
const OVERHEAD_BYTES: usize = 256;

/// A stanza that has been written to the stream.
pub(super) struct SentStanza {
    pub(super) queued: QueuedStanza,
    /// Serialized size.
    pub(super) bytes: usize,
    pub(super) sent_at: Instant,
}

impl AsRef<Stanza> for SentStanza {
    fn as_ref(&self) -> &Stanza {
        &self.queued.stanza
    }
}

/// Written stanzas that are kept although no ack is expected for them, because they are still in the output buffer or
/// might yet be rejected as too large. They count toward the memory quotas until they are released.
#[derive(Default)]
pub(super) struct RetainedStanzas {
    /// Oldest first.
    pub(super) stanzas: VecDeque<SentStanza>,
    bytes: usize,
}

impl RetainedStanzas {
    pub(super) fn push(&mut self, sent: SentStanza) {
        self.bytes += sent.bytes;
        self.stanzas.push_back(sent);
    }

    /// Releases stanzas that have left the output buffer, oldest first.
    ///
    /// If the remote server might still reject a recent large stanza, that stanza and everything after it are retained.
    pub(super) fn release(&mut self, unsent_bytes: usize, may_be_rejected: bool) {
        while let Some(oldest) = self.stanzas.front() {
            let newer_bytes = self.bytes - oldest.bytes;
            let is_delivery_unknown =
                may_be_rejected && oldest.bytes > SAFE_STANZA_BYTES && oldest.sent_at.elapsed() < REJECTION_WINDOW;
            if newer_bytes < unsent_bytes || is_delivery_unknown && newer_bytes < MAX_RETAINED_BYTES {
                break;
            }
            self.bytes = newer_bytes;
            self.stanzas.pop_front();
        }
        shrink_if_sparse(&mut self.stanzas);
    }
}

/// The stanzas left unconfirmed when a stream ended. Each list is ordered oldest first.
#[derive(Default)]
pub(super) struct UnconfirmedStanzas {
    /// Stanzas that may or may not have arrived.
    pub(super) in_doubt: Vec<QueuedStanza>,
    /// The oversized stanza that caused the remote server to close the stream.
    pub(super) too_large: Option<QueuedStanza>,
    /// Stanzas that definitely did not arrive.
    pub(super) not_sent: Vec<QueuedStanza>,
}

impl UnconfirmedStanzas {
    /// Classifies the stanzas of a failed stream. `too_large` is the result of [`find_too_large`].
    ///
    /// The first stanza is never classified as unsent, which rules out an endless resend loop.
    pub(super) fn new(stanzas: VecDeque<SentStanza>, too_large: Option<usize>, unsent_bytes: usize) -> Self {
        let mut bytes = OVERHEAD_BYTES;
        let in_output = stanzas.iter().skip(1).rev().take_while(|sent| {
            bytes += sent.bytes;
            bytes <= unsent_bytes
        });
        let written = stanzas.len() - in_output.count();
        let mut in_doubt: Vec<QueuedStanza> = stanzas.into_iter().map(|sent| sent.queued).collect();
        let not_sent = in_doubt.split_off(too_large.map_or(written, |index| index + 1));
        Self {
            too_large: too_large.and_then(|_| in_doubt.pop()),
            in_doubt,
            not_sent,
        }
    }

    /// Moves in-doubt stanzas that [can be resent](QueuedStanza::can_resend) to the front of `not_sent`.
    pub(super) fn requeue_in_doubt(&mut self) {
        let resendable = self.in_doubt.extract_if(.., |queued| queued.can_resend());
        self.not_sent.splice(..0, resendable.map(QueuedStanza::into_resend));
    }
}

/// Returns the index of a stanza that the remote server cannot have accepted, assuming that it closed the stream
/// because of its size limit.
///
/// We do not know that limit, but if any stanza exceeded it, the largest one did. With acks we can be more precise. An
/// ack is requested before every large stanza, so if the oldest unacked stanza is large, the remote server never got
/// past it.
pub(super) fn find_too_large(stanzas: &VecDeque<SentStanza>, has_acks: bool) -> Option<usize> {
    let large = stanzas
        .iter()
        .enumerate()
        .filter(|(_, sent)| sent.bytes > SAFE_STANZA_BYTES);
    match large.clone().next()? {
        (0, _) if has_acks => Some(0),
        // Reversing makes `max_by_key` return the earliest of equally large stanzas.
        _ => large.rev().max_by_key(|(_, sent)| sent.bytes).map(|(index, _)| index),
    }
}
