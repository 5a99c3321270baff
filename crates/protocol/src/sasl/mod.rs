//! SASL (RFC 4422) as XMPP uses it (RFC 6120 §6, XEP-0388): mechanisms as state machines from bytes to bytes.
//!
//! Nothing here uses a database or generates random numbers. The caller provides the account's keys, a nonce and the
//! channel binding data.
//!
//! | to find | look in |
//! |---|---|
//! | names of mechanisms, and which use channel binding | [`Mechanism`] |
//! | SCRAM client and server, and its keys | [`scram`] |
//! | PLAIN, EXTERNAL, ANONYMOUS | [`plain`], [`external`], [`anonymous`] |
//! | HT-SHA-256-…, for tokens (XEP-0484) | [`hashed_token`] |
//! | OAUTHBEARER | [`oauth_bearer`] |
//! | failures | [`Failure`] |

pub mod anonymous;
mod channel_binding;
pub mod downgrade;
pub mod external;
mod failure;
pub mod hashed_token;
mod mechanism;
pub mod oauth_bearer;
pub mod payload;
pub mod plain;
mod prepare;
pub mod scram;

pub use channel_binding::{Channel, ChannelBinding};
pub use failure::{Failure, FailureCondition};
pub use mechanism::{Mechanism, UnknownMechanism};
pub use prepare::{BadPassword, PASSWORD_MAX_BYTES, saslprep};
