//! Clients that watch another session of their account, and record when it ends.

use crate::client::{Sessions, Traffic};
use crate::scan;
use crate::wire::Writers;
use std::time::Instant;

/// Each account watches its session with another resource.
#[derive(Debug)]
pub(super) struct Watchers {
    /// End of the watched full JIDs: a slash and the resource.
    jid_suffix: Vec<u8>,
    /// For each account: when its watched session was reported unavailable.
    gone: Vec<Option<Instant>>,
    pub(super) left: usize,
}

impl Watchers {
    pub(super) fn new(accounts: usize, resource: &str) -> Self {
        Self {
            jid_suffix: format!("/{resource}").into_bytes(),
            gone: vec![None; accounts],
            left: accounts,
        }
    }

    /// Times when the watched sessions were reported unavailable.
    pub(super) fn gone(&self) -> impl Iterator<Item = Instant> {
        self.gone.iter().copied().flatten()
    }
}

impl Traffic for Watchers {
    fn ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn ended(&mut self, _account: usize, _reached: bool) {}

    fn presence(&mut self, account: usize, stanza: &[u8]) {
        let is_end = scan::attribute(stanza, b"type") == Some(b"unavailable");
        let is_watched = scan::attribute(stanza, b"from").is_some_and(|from| from.ends_with(&self.jid_suffix));
        if is_end && is_watched && self.gone[account].is_none() {
            self.gone[account] = Some(Instant::now());
            self.left -= 1;
        }
    }
}
