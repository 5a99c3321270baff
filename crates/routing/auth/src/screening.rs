//! The interface to administrator-defined rules and hooks, which can reject an otherwise valid login or registration.

use std::{net::IpAddr, sync::Arc};

use async_trait::async_trait;
use protocol::Jid;

use crate::Authenticator;

/// Policy checks for logins and registrations. A check may take several seconds.
#[async_trait]
pub trait Screening: Send + Sync {
    /// Decides whether a client with valid credentials may log in.
    async fn screen_login(&self, attempt: LoginAttempt<'_>) -> Result<(), PolicyRejection>;

    /// Decides whether the client at `address` may register the bare JID `jid`.
    async fn screen_registration(&self, jid: &Jid, address: IpAddr) -> Result<(), PolicyRejection>;
}

/// A login, or a request with a cookie or token, whose credentials are valid.
#[derive(Debug, Clone, Copy)]
pub struct LoginAttempt<'a> {
    /// Bare JID of the account.
    pub jid: &'a Jid,
    /// IP address of the client.
    pub address: IpAddr,
    /// `xmpp`, `portal`, `console` or `api`.
    pub entry_point: &'static str,
    /// SASL mechanism of an XMPP login.
    pub mechanism: Option<&'static str>,
    /// Name of the client's software, if it is known.
    pub software: Option<&'a str>,
    /// If set, only owner-defined rules and hooks apply, so that a host administrator cannot lock out an owner.
    pub is_administration: bool,
    /// Whether hooks apply in addition to rules.
    pub calls_hooks: bool,
}

/// A rejection by a rule or hook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyRejection {
    /// Explanation for the user.
    pub text: String,
    /// Whether the cause was a hook failure, in which case a retry may succeed.
    pub is_temporary: bool,
}

impl Authenticator {
    /// Installs the policy checks for logins and registrations. Only the first call has any effect.
    pub fn set_screening(&self, screening: Arc<dyn Screening>) {
        let _ = self.inner.screening.set(screening);
    }
}
