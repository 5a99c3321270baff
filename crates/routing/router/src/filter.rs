//! Filters: places where features may change or refuse a stanza on its way.
//!
//! Every stanza is filtered twice: when the sender's side accepts it ([`Side::Sending`]) and when the recipient's side
//! does ([`Side::Receiving`]). On each side the phases run in this order:
//!
//! | phase | a filter may | example |
//! |---|---|---|
//! | [`Phase::Guard`] | refuse the stanza | blocking |
//! | [`Phase::Change`] | add and remove children | removing forged stanza ids |
//! | [`Phase::Observe`] | look at it | directed presence |
//!
//! Filters are not async, so that they cannot delay a stanza.

use protocol::StanzaError;

/// Decision of a filter.
#[derive(Debug)]
pub enum FilterResult {
    /// The next filter decides.
    Continue,
    /// The stanza is dropped; its sender is not told.
    Drop,
    /// The stanza is refused, and its sender gets this error.
    Refuse(StanzaError),
}

impl FilterResult {
    /// Whether the stanza goes on.
    #[must_use]
    pub fn is_continue(&self) -> bool {
        matches!(self, Self::Continue)
    }
}

/// Phase of a filter, in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Refuses stanzas.
    Guard,
    /// Adds and removes children.
    Change,
    /// Looks at the stanza as it is delivered.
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
