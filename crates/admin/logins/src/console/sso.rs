//! Single sign-on (SSO): the identity provider's callback and the console login that follows.

use std::{net::IpAddr, time::Instant};

use auth::admission::{EntryPoint, Subject, charge_to_ip};
use auth_backends::{BackendError, SsoAttempt, SsoLogin};
use base::limits::{Bound, Limit, Rate, Unit};
use i18n::{Translatable, text};
use ops::{Actor, OpsError, Services, access::Token, lookup::find_account};

use super::{LoginError, LoginStep, Logins, login::database_unavailable};

/// Rate limit for SSO callbacks, set high enough for a whole office behind one IP address.
const CALLBACK_RATE: Rate = Rate::per_second(2, 100);

pub(crate) const SSO_CALLBACK_LIMIT: Limit = Limit {
    name: "sign_ons",
    subject: "Single sign-on callbacks",
    unit: Unit::Count,
    bounds: &[("IP address, per node", Bound::Rate(CALLBACK_RATE))],
    when_exceeded: "The page asks the user to try again.",
};

/// Validates the query string of an SSO callback. Callbacks are rate-limited, because anyone can forge one and each
/// triggers a request to the provider.
///
/// # Errors
/// Fails if [`auth_backends::BackendRegistry::finish_sso`] does, or if the IP address is rate-limited.
#[crate::boxed]
pub async fn finish_sso(
    services: &Services,
    attempt: &SsoAttempt,
    query: &str,
    from: IpAddr,
) -> Result<SsoLogin, BackendError> {
    let allowed = services.subsystem::<Logins>().sso_rate_limiter.try_spend(
        &transport::client_network(from),
        CALLBACK_RATE,
        Instant::now(),
        1,
    );
    allowed.map_err(|_| {
        BackendError::UserSpecific(text!("too many logins from this IP address; try again in a minute"))
    })?;
    charge_to_ip(from, services.backends.finish_sso(attempt, query)).await
}

/// Returns whether an administrator authenticates through SSO rather than with a password.
///
/// # Errors
/// Fails on a database error.
#[crate::boxed]
pub async fn uses_sso(services: &Services, actor: &Actor) -> Result<bool, OpsError> {
    let Actor::Account { jid, .. } = actor else {
        return Ok(false);
    };
    let mut providers = services.backends.providers();
    providers.retain(|provider| provider.host == jid.domain());
    let Some(account) = find_account(&services.storage, jid).await? else {
        return Ok(false);
    };
    if providers.is_empty() {
        return Ok(false);
    }

    let is_linked = providers
        .iter()
        .any(|provider| account.link.backend.as_ref() == Some(&provider.backend));
    Ok(is_linked || services.storage.administrators().requires_sso(account.id).await?)
}

impl Logins {
    /// Completes a login after SSO, or requests a 2FA code. If the browser's `current` login belongs to the same
    /// administrator and needs no code, that login is re-authenticated instead.
    ///
    /// # Errors
    /// Fails if the user has no role or is not admitted, or on a database error.
    #[crate::boxed]
    pub async fn sso_login(
        &self,
        user: &SsoLogin,
        current: Option<Token>,
        from: IpAddr,
    ) -> Result<LoginStep, LoginError> {
        let admission = self.authenticator.begin_admission(EntryPoint::ConsoleSso, from)?;
        if !user.has_role {
            self.failed_logins
                .record_failure(from, user.jid.as_str(), self.storage.now())
                .await;
            return Err(LoginError::NoRole(user.jid.to_string()));
        }

        // Provisionally treat the account as an owner, the only role that may log in on a disabled host. `Logins::find`
        // checks its actual role when it looks up the new login.
        let subject = Subject::account(&user.jid, user.account.is_locked(self.storage.now())).exempt_if_owner(true);
        let grant = admission
            .admit(subject, (user.account.id, user.account.credentials_version))
            .await?;

        let login = match &current {
            Some(token) => self
                .find(token, from, true)
                .await
                .map_err(|error| LoginError::Unavailable(error.text()))?,
            None => None,
        };
        let login = login.filter(|login| login.actor.to_string() == user.jid.as_str() && !login.has_second_factor);
        let step = match current.zip(login) {
            Some((token, login)) => LoginStep::Complete(token, login.actor),
            None => self.complete_or_challenge(&grant).await?,
        };

        if let LoginStep::Complete(token, _) = &step {
            // The provider may have reused an existing browser session instead of asking for credentials, so record its
            // authentication time rather than the current time. It reports no time if `max_age` was stripped from the
            // authorization URL, in which case the login does not count as recently authenticated.
            let now = self.storage.now();
            let hash = token.hash();
            let authenticated_at = user.authenticated_at.unwrap_or_default().min(now);
            self.storage
                .console_sessions()
                .record_reauthentication(&hash, authenticated_at)
                .await
                .map_err(database_unavailable)?;
        }
        Ok(step)
    }
}
