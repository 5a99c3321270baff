//! Filters let features modify or reject a stanza while it is being routed.
//!
//! A stanza is filtered once for a local sender ([`Side::Sending`]) and once for a local recipient
//! ([`Side::Receiving`]). On each side the phases run in this order:
//!
//! | phase | a filter may | example |
//! |---|---|---|
//! | [`Phase::Guard`] | reject the stanza | blocking |
//! | [`Phase::Modify`] | add and remove child elements | removing forged stanza IDs |
//! | [`Phase::Observe`] | inspect the stanza | directed presence |
//!
//! Filters are synchronous so that they cannot delay a stanza.

use protocol::StanzaError;

/// A filter's decision.
#[derive(Debug)]
pub enum FilterResult {
    /// Pass the stanza to the next filter.
    Continue,
    /// Drop the stanza silently.
    Drop,
    /// Reject the stanza and return this error to the sender.
    Reject(StanzaError),
}

impl FilterResult {
    /// Returns whether routing continues.
    #[must_use]
    pub fn is_continue(&self) -> bool {
        matches!(self, Self::Continue)
    }
}

/// The filter phases, in execution order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Rejects stanzas.
    Guard,
    /// Adds and removes children.
    Modify,
    /// Inspects the stanza in its final form.
    Observe,
}

/// Side on which a filter runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The side of the local client that sent the stanza.
    Sending,
    /// The side of the local account that receives the stanza.
    Receiving,
}
