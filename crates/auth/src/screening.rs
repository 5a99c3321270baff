//! The rules and hooks of administrators, which may refuse a login or a registration that is otherwise in order.

use std::{net::IpAddr, pin::Pin, sync::Arc};

use protocol::{
    Jid,
    sasl::{Failure, FailureCondition},
};

use crate::{Authenticated, Authenticator, ConnectionInfo};

/// Decides who gets in.
pub trait Screening: Send + Sync {
    /// Decides about one attempt. That may take seconds.
    fn screen<'a>(&'a self, attempt: Attempt<'a>) -> Pin<Box<dyn Future<Output = Result<(), Refusal>> + Send + 'a>>;
}

/// A registration, or a login whose credentials are right.
#[derive(Debug, Clone, Copy)]
pub struct Attempt<'a> {
    /// Bare JID of the account.
    pub jid: &'a Jid,
    /// IP address of the client.
    pub address: IpAddr,
    /// SASL mechanism of a login. `None` for a registration.
    pub mechanism: Option<&'static str>,
    /// Name of the client's software, if it is known.
    pub software: Option<&'a str>,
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

    /// Asks the rules and hooks about the login of a chat client.
    ///
    /// # Errors
    /// The failure for the client. It is never `not-authorized`: clients would forget their password.
    pub async fn screen_login(&self, login: &Authenticated, connection: &ConnectionInfo) -> Result<(), Failure> {
        let attempt = Attempt {
            jid: &login.jid,
            address: connection.address,
            mechanism: Some(login.mechanism.as_str()),
            software: connection.software.as_deref(),
        };
        self.screen(attempt)
            .await
            .map_err(|refusal| match refusal.is_temporary {
                true => Failure::new(FailureCondition::TemporaryAuthFailure, refusal.text),
                false => Failure::new(FailureCondition::AccountDisabled, refusal.text),
            })
    }

    pub(crate) async fn screen(&self, attempt: Attempt<'_>) -> Result<(), Refusal> {
        match self.inner.screening.get() {
            Some(screening) => screening.screen(attempt).await,
            None => Ok(()),
        }
    }
}
