//! SASL (RFC 4422) mechanisms for XMPP (RFC 6120 §6, XEP-0388), implemented as state machines over byte strings.
//!
//! The mechanisms are deterministic and never access the database: the caller supplies the account's keys, the nonce
//! and the channel binding data.
//!
//! [`Mechanism`] lists the supported mechanisms, which are implemented in [`scram`], [`plain`], [`external`],
//! [`anonymous`], [`hashed_token`] (XEP-0484) and [`oauth_bearer`]. They report errors as a [`Failure`].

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
pub use prepare::{InvalidPassword, PASSWORD_MAX_BYTES, saslprep};
