//! The result of each step in a SASL exchange, and the identity established by a successful login.

use std::fmt;

use jiff::Timestamp;
use protocol::Jid;
use protocol::sasl::scram::Hash;
use protocol::sasl::{Failure, Mechanism};
use storage::AccountId;

use crate::exchange::Exchange;
use crate::token::UsedToken;
use crate::upgrade::Upgrade;

/// The outcome of one SASL step, which determines the element that the server sends next.
#[derive(Debug)]
pub enum Step {
    /// `<challenge/>`, possibly empty. Pass the client's response to [`Exchange::respond`].
    Challenge(Vec<u8>, Box<Exchange>),
    /// `<success/>`.
    Success(Box<AuthenticatedClient>),
    /// `<failure/>`.
    Failure(Failure),
}

/// An authenticated client.
#[derive(Clone)]
pub struct AuthenticatedClient {
    /// The account ID, or `None` for an anonymous guest, who has no stored data.
    pub account_id: Option<AccountId>,
    /// Whether this is the server's own self-test client, which also has no account.
    pub is_self_test: bool,
    /// The bare JID.
    pub jid: Jid,
    /// The account's password change counter at the time of the login. The login is invalid once the counter changes.
    pub credentials_version: i64,
    /// The account's device logout counter at the time of the login. See [`storage::Login::revocations_version`].
    pub revocations_version: i64,
    /// When the stricter limits for newly self-registered accounts stop applying to this account. This may be in the
    /// past. `None` for guests and for accounts that an administrator vouches for.
    pub new_account_limits_until: Option<Timestamp>,
    /// The mechanism used. Bearer tokens always report OAUTHBEARER, even when sent as a password.
    pub mechanism: Mechanism,
    /// The device ID, if the client used a [device password](storage::DevicePassword).
    pub device: Option<String>,
    /// Additional data for `<success/>`.
    pub additional_data: Option<Vec<u8>>,
    /// XEP-0480: upgrade tasks for keys that are missing or too weak.
    pub upgrades: Vec<Upgrade>,
    /// The key that the client's SCRAM proof was verified against.
    pub(crate) verified_key: Option<VerifiedKey>,
    /// The FAST token (XEP-0484) that the client logged in with, if any.
    pub(crate) used_token: Option<UsedToken>,
}

/// The `StoredKey` that a SCRAM login was verified against, kept to detect a concurrent password change.
#[derive(Clone)]
pub(crate) struct VerifiedKey {
    pub(crate) hash: Hash,
    pub(crate) stored_key: Vec<u8>,
}

impl fmt::Debug for AuthenticatedClient {
    /// Omits keys and proofs to keep them out of logs.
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

impl AuthenticatedClient {
    /// Returns whether the client used a device password or bearer token, which only grant chat access.
    pub(crate) fn is_delegated(&self) -> bool {
        self.device.is_some() || self.mechanism == Mechanism::OAuthBearer
    }
}
