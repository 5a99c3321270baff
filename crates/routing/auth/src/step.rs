//! Result of each client message, and the identity after a successful login.

use std::fmt;

use jiff::Timestamp;
use protocol::Jid;
use protocol::sasl::scram::Hash;
use protocol::sasl::{Failure, Mechanism};
use storage::AccountId;

use crate::exchange::Exchange;
use crate::token::UsedToken;
use crate::upgrade::Upgrade;

/// The element to send next.
#[derive(Debug)]
pub enum Step {
    /// `<challenge/>`, possibly empty. Pass the client's response to [`Exchange::respond`].
    Challenge(Vec<u8>, Box<Exchange>),
    /// `<success/>`.
    Success(Box<Authenticated>),
    /// `<failure/>`.
    Failure(Failure),
}

/// An authenticated client.
#[derive(Clone)]
pub struct Authenticated {
    /// The account; `None` for a guest (ANONYMOUS), who has no stored data.
    pub account_id: Option<AccountId>,
    /// Whether it is the server itself, for its self-test. It has no account either.
    pub is_self_test: bool,
    /// The bare JID.
    pub jid: Jid,
    /// Version of the account's credentials. After a change of the password, the login is no longer valid.
    pub credentials_version: i64,
    /// See [`storage::Login::revocations_version`].
    pub revocations_version: i64,
    /// End of the lower limits of an account that its user has registered. It may be past.
    /// `None` for guests, and if an administrator answers for the account.
    pub young_until: Option<Timestamp>,
    /// The mechanism that was used. It is OAUTHBEARER for every token of an issuer, even one that came as a password.
    pub mechanism: Mechanism,
    /// Id of the device, if the client has used a [device password](storage::DevicePassword).
    pub device: Option<String>,
    /// Additional data for `<success/>`.
    pub additional_data: Option<Vec<u8>>,
    /// XEP-0480: upgrade tasks for keys that are missing or too weak.
    pub upgrades: Vec<Upgrade>,
    /// The key with which the client proved its password.
    pub(crate) proven: Option<Proven>,
    pub(crate) used_token: Option<UsedToken>,
}

/// The stored key of the password that the client proved to know.
#[derive(Clone)]
pub(crate) struct Proven {
    pub(crate) hash: Hash,
    pub(crate) stored_key: Vec<u8>,
}

impl fmt::Debug for Authenticated {
    /// Leaves out keys and proofs: they must not reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authenticated")
            .field("account_id", &self.account_id)
            .field("jid", &self.jid)
            .field("mechanism", &self.mechanism)
            .finish_non_exhaustive()
    }
}

impl From<Failure> for Step {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl Authenticated {
    /// Whether the client has used a device password, or the token of an issuer. It may chat, and nothing else.
    pub(crate) fn is_delegated(&self) -> bool {
        self.device.is_some() || self.mechanism == Mechanism::OAuthBearer
    }
}
