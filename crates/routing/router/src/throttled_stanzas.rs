//! Keeps the end of a session from silently dropping the stanzas that are waiting for a rate limit.
//!
//! A session that is still sending such a *backlog* is not displaced by a new login. If the server closes it anyway,
//! the bounces for the rest are collected here, because the inbox no longer accepts them.

use std::{
    mem::take,
    sync::atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;
use protocol::Stanza;

use crate::{AckMode, MAX_INBOX_BYTES, Session};

/// The state that a session's stream and the router share about its throttled stanzas.
#[derive(Debug, Default)]
pub struct ThrottledStanzas {
    is_buffered: AtomicBool,
    bounces: Mutex<Bounces>,
}

#[derive(Debug, Default)]
struct Bounces {
    stanzas: Vec<Stanza>,
    bytes: usize,
}

impl ThrottledStanzas {
    /// Records whether the stream has buffered throttled stanzas that the client cannot resend by resuming.
    pub fn set_buffered(&self, is_buffered: bool) {
        self.is_buffered.store(is_buffered, Ordering::Relaxed);
    }

    /// Returns the bounces for throttled stanzas that were rejected after the inbox had closed. They are kept only for
    /// clients without acks, which have no other way to learn of the loss.
    #[must_use]
    pub fn take_bounces(&self) -> Vec<Stanza> {
        take(&mut *self.bounces.lock()).stanzas
    }

    /// Keeps a bounce for [`Self::take_bounces`], unless those already kept would fill an inbox.
    pub(crate) fn keep_bounce(&self, bounce: Stanza) {
        let mut bounces = self.bounces.lock();
        if bounces.bytes < MAX_INBOX_BYTES {
            bounces.bytes += bounce.size();
            bounces.stanzas.push(bounce);
        }
    }
}

/// Returns whether closing the session would lose throttled stanzas. A client that can resume keeps its own copies.
pub(crate) fn is_sending_backlog(session: &Session) -> bool {
    if session.inbox.is_closed() {
        return false;
    }
    let may_resume = session.stats.acks() == AckMode::Resumable && !session.inbox.is_ending();
    session.throttled.is_buffered.load(Ordering::Relaxed) || (session.is_throttled() && !may_resume)
}
