//! Single sign-on: the return of a browser from its provider, and the login at the console after it.

use std::{net::IpAddr, time::Instant};

use auth::admission::{EntryPoint, Subject, on_behalf_of};
use auth_backends::{Attempt, SignedOn, SourceError};
use base::limits::{Bound, Limit, Rate, Unit};
use i18n::{Translatable, text};
use ops::{Actor, OpsError, Services, access::Token, lookup::find_account};

use super::{LoginError, LoginStep, Logins, login::unavailable};

/// Enough for an office behind one address.
const RATE: Rate = Rate::per_second(2, 100);

pub(crate) const SIGN_ONS: Limit = Limit {
    name: "sign_ons",
    subject: "Browsers that come back from a provider of single sign-on",
    unit: Unit::Count,
    bounds: &[("IP address, at each server", Bound::Rate(RATE))],
    excess: "The page says to try again.",
};

/// Checks the query with which a browser has come back. Anybody can make one up, and each costs a question to the
/// provider.
///
/// # Errors
/// As [`auth_backends::Sources::finish_sign_on`], and if this IP address has come too often.
#[crate::boxed]
pub async fn finish_sign_on(
    services: &Services,
    attempt: &Attempt,
    query: &str,
    from: IpAddr,
) -> Result<SignedOn, SourceError> {
    let allowed =
        services
            .subsystem::<Logins>()
            .sign_ons
            .try_spend(&transport::client_network(from), RATE, Instant::now(), 1);
    allowed.map_err(|_| SourceError::Entry(text!("too many logins from this address; try again in a minute")))?;
    on_behalf_of(from, services.sources.finish_sign_on(attempt, query)).await
}

/// Whether an administrator proves their identity at a provider of single sign-on, and not by a password.
///
/// # Errors
/// If the database fails.
#[crate::boxed]
pub async fn uses_sign_on(services: &Services, actor: &Actor) -> Result<bool, OpsError> {
    let Actor::Account { jid, .. } = actor else {
        return Ok(false);
    };
    let mut providers = services.sources.providers();
    providers.retain(|provider| provider.host == jid.domain());
    let Some(account) = find_account(&services.storage, jid)
        .await?
        .filter(|_| !providers.is_empty())
    else {
        return Ok(false);
    };
    let is_of_provider = providers
        .iter()
        .any(|provider| account.link.source.as_ref() == Some(&provider.source));
    Ok(is_of_provider || services.storage.administrators().needs_sign_on(account.id).await?)
}

impl Logins {
    /// Starts a login after single sign-on, or asks for a code. If the browser has the login `present` of the same
    /// administrator, and that needs no code, it is confirmed instead.
    ///
    /// # Errors
    /// If the person has no role or is not admitted, or the database fails.
    #[crate::boxed]
    pub async fn sign_on(
        &self,
        person: &SignedOn,
        present: Option<Token>,
        from: IpAddr,
    ) -> Result<LoginStep, LoginError> {
        let arrival = self.authenticator.arrive(EntryPoint::ConsoleSso, from)?;
        if !person.has_role {
            self.failed
                .record_failure(from, person.jid.as_str(), self.storage.now())
                .await;
            return Err(LoginError::NoRole(person.jid.to_string()));
        }
        // `find` reads the role, and refuses everybody but owners at a disabled host.
        let subject = Subject::account(&person.jid, person.account.is_locked(self.storage.now())).owner(true);
        let grant = arrival
            .admit(subject, (person.account.id, person.account.credentials_version))
            .await?;
        let login = match &present {
            Some(token) => self
                .find(token, from, true)
                .await
                .map_err(|error| LoginError::NotNow(error.text()))?,
            None => None,
        };
        let login = login.filter(|login| login.actor.to_string() == person.jid.as_str() && !login.has_second_factor);
        let step = match present.zip(login) {
            Some((token, login)) => LoginStep::In(token, login.actor),
            None => self.enter_or_wait(&grant).await?,
        };
        if let LoginStep::In(token, _) = &step {
            // A provider that lets an open browser through has not seen a proof now. It tells no time if somebody has
            // removed `max_age` from the address of its page.
            let now = self.storage.now();
            let (hash, proven_at) = (token.hash(), person.proven_at.unwrap_or_default().min(now));
            self.storage
                .console_sessions()
                .prove(&hash, proven_at)
                .await
                .map_err(unavailable)?;
        }
        Ok(step)
    }
}
