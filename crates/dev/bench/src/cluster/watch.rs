//! Clients that record when another session on their account goes offline.

use crate::client::{SessionHandler, Sessions};
use crate::scan;
use crate::wire::Writers;
use std::time::Instant;

/// Waits, for each account, for unavailable presence from a given resource.
#[derive(Debug)]
pub(super) struct Watchers {
    /// The `/resource` suffix of the watched full JIDs.
    jid_suffix: Vec<u8>,
    /// Per account, when the watched session was reported unavailable.
    unavailable_at: Vec<Option<Instant>>,
    /// Number of watched sessions not yet reported unavailable.
    pub(super) remaining: usize,
}

impl Watchers {
    pub(super) fn new(accounts: usize, resource: &str) -> Self {
        Self {
            jid_suffix: format!("/{resource}").into_bytes(),
            unavailable_at: vec![None; accounts],
            remaining: accounts,
        }
    }

    pub(super) fn unavailable_times(&self) -> impl Iterator<Item = Instant> {
        self.unavailable_at.iter().copied().flatten()
    }
}

impl SessionHandler for Watchers {
    fn on_ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn on_closed(&mut self, _account: usize, _was_ready: bool) {}

    fn on_presence(&mut self, account: usize, stanza: &[u8]) {
        let is_unavailable = scan::attribute(stanza, b"type") == Some(b"unavailable");
        let is_watched = scan::attribute(stanza, b"from").is_some_and(|from| from.ends_with(&self.jid_suffix));
        if is_unavailable && is_watched && self.unavailable_at[account].is_none() {
            self.unavailable_at[account] = Some(Instant::now());
            self.remaining -= 1;
        }
    }
}
