//! The interface through which administrator-defined policies can reject an otherwise valid login or registration.
//!
//! A policy is either a rule, which Hearth evaluates itself, or a hook, which calls an external service. The
//! `integrations` crate implements both.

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
    /// The interface that the client is logging in to: `xmpp`, `portal`, `console` or `api`.
    pub entry_point: &'static str,
    /// SASL mechanism of an XMPP login.
    pub mechanism: Option<&'static str>,
    /// Name of the client's software, if it is known.
    pub software: Option<&'a str>,
    /// Whether this is a login to an administrative interface. If so, only the rules and hooks defined by an owner (the
    /// highest administrator role) apply, so that the administrator of a single host cannot lock the owners out.
    pub is_admin_login: bool,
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
