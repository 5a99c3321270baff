//! The rules and hooks of administrators, which may refuse a login or a registration that is otherwise in order.

use std::{net::IpAddr, sync::Arc};

use async_trait::async_trait;
use protocol::Jid;

use crate::Authenticator;

/// Decides who gets in. A decision may take seconds.
#[async_trait]
pub trait Screening: Send + Sync {
    /// Decides about a client with valid credentials.
    async fn screen_login(&self, attempt: LoginAttempt<'_>) -> Result<(), Refusal>;

    /// Decides whether the client at `address` may register the bare JID `jid`.
    async fn screen_registration(&self, jid: &Jid, address: IpAddr) -> Result<(), Refusal>;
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
    /// If set, only rules and hooks of owners apply, so that a host administrator cannot lock an owner out.
    pub is_administration: bool,
    /// Whether hooks apply in addition to rules.
    pub calls_hooks: bool,
}

/// The decision of a rule or a hook against something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// Explanation for the user.
    pub text: String,
    /// Whether a hook has failed, so that a later attempt may succeed.
    pub is_temporary: bool,
}

impl Authenticator {
    /// Lets rules and hooks decide about logins and registrations. The first call counts.
    pub fn use_screening(&self, screening: Arc<dyn Screening>) {
        let _ = self.inner.screening.set(screening);
    }
}
