//! Stanzas that were written to a stream, and what becomes of them when it breaks.
//!
//! A stanza is sent again only if the other server surely has not got it. Streams are read in order. So that is true of
//! everything after a stanza that was too large, and of everything that has not left this process. The exception
//! are stanzas of chat rooms, whose recipients would not learn that they have missed something.

use std::{collections::VecDeque, time::Duration};

use protocol::Stanza;
use stream::shrink_if_sparse;
use tokio::time::Instant;

use crate::links::Waiting;

/// Size of stanzas that every server takes, in bytes (RFC 6120 §13.12).
pub(super) const SAFE_BYTES: usize = 10_000;
/// Time in which a server without acknowledgements may still refuse a large stanza.
pub(super) const REFUSAL_TIME: Duration = Duration::from_secs(15);
/// Maximum size of the stanzas that are kept after such a stanza, in bytes.
const KEPT_BYTES_MAX: usize = 512 << 10;
/// Bytes in the output that may belong to no stanza: requests for acknowledgements, and TLS.
const OVERHEAD_BYTES: usize = 256;

/// A written stanza.
pub(super) struct Sent {
    pub(super) waiting: Waiting,
    /// Size of its XML.
    pub(super) bytes: usize,
    pub(super) at: Instant,
}

impl AsRef<Stanza> for Sent {
    fn as_ref(&self) -> &Stanza {
        &self.waiting.stanza
    }
}

/// Stanzas that need no acknowledgement, or have it, but still count for their parties.
#[derive(Default)]
pub(super) struct Finished {
    /// Oldest first.
    pub(super) stanzas: VecDeque<Sent>,
    bytes: usize,
}

impl Finished {
    pub(super) fn push(&mut self, sent: Sent) {
        self.bytes += sent.bytes;
        self.stanzas.push_back(sent);
    }

    /// Drops the oldest stanzas. Keeps those whose XML is in the output. With `may_be_refused`, it also keeps everything
    /// since a large stanza that was written a moment ago.
    pub(super) fn release(&mut self, unsent_bytes: usize, may_be_refused: bool) {
        while let Some(oldest) = self.stanzas.front() {
            let later = self.bytes - oldest.bytes;
            let is_in_doubt = may_be_refused && oldest.bytes > SAFE_BYTES && oldest.at.elapsed() < REFUSAL_TIME;
            if later < unsent_bytes || is_in_doubt && later < KEPT_BYTES_MAX {
                break;
            }
            self.bytes = later;
            self.stanzas.pop_front();
        }
        shrink_if_sparse(&mut self.stanzas);
    }
}

/// Stanzas of a stream that has ended, which the other server has not confirmed. Each list has the oldest first.
#[derive(Default)]
pub(super) struct Unconfirmed {
    /// These may or may not have arrived.
    pub(super) in_doubt: Vec<Waiting>,
    /// The other server has ended the stream because of this one.
    pub(super) too_large: Option<Waiting>,
    /// These have not arrived.
    pub(super) not_sent: Vec<Waiting>,
}

impl Unconfirmed {
    /// Divides the stanzas of a stream that has broken. The first one is never sent again, so no loop is endless.
    /// `too_large`: see [`find_too_large`].
    pub(super) fn new(stanzas: VecDeque<Sent>, too_large: Option<usize>, unsent_bytes: usize) -> Self {
        let mut bytes = OVERHEAD_BYTES;
        let in_output = stanzas.iter().skip(1).rev().take_while(|sent| {
            bytes += sent.bytes;
            bytes <= unsent_bytes
        });
        let written = stanzas.len() - in_output.count();
        let mut in_doubt: Vec<Waiting> = stanzas.into_iter().map(|sent| sent.waiting).collect();
        let not_sent = in_doubt.split_off(too_large.map_or(written, |at| at + 1));
        Self {
            too_large: too_large.and_then(|_| in_doubt.pop()),
            in_doubt,
            not_sent,
        }
    }

    /// Counts the stanzas in doubt as not sent, as far as they [can be repeated](Waiting::can_repeat).
    pub(super) fn repeat_doubtful(&mut self) {
        let repeated = self.in_doubt.extract_if(.., |waiting| waiting.can_repeat());
        self.not_sent.splice(..0, repeated.map(Waiting::repeated));
    }
}

/// Position of a stanza that the other server has not taken, if it has ended the stream because of a size.
///
/// If any stanza was too large, the largest one was. With acknowledgements more is known, because one is requested before
/// each large stanza: the server has not got beyond a large stanza that comes first.
pub(super) fn find_too_large(stanzas: &VecDeque<Sent>, has_acks: bool) -> Option<usize> {
    let large = stanzas.iter().enumerate().filter(|(_, sent)| sent.bytes > SAFE_BYTES);
    match large.clone().next()? {
        (0, _) if has_acks => Some(0),
        // Of equal ones, this returns the first.
        _ => large.rev().max_by_key(|(_, sent)| sent.bytes).map(|(at, _)| at),
    }
}
