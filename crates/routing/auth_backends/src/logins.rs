//! Backend authentication, and on-demand provisioning of stanza recipients that have no account yet.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use auth::{AccountChange, Decision, Proof, SourceNeeds};
use base::limits::{Bound, Limit, Rate, Unit};
use i18n::{Text, text};
use protocol::{
    Jid,
    sasl::{Failure, FailureCondition},
};
use storage::{Login, LoginFailure};
use tokio::time::timeout;

use crate::{
    Answer, Person, SourceError, Sources,
    accounts::known_name,
    identity::{Claim, Link},
    issuer::{Claims, Issuer, other_issuer},
    registry::{Existing, Order},
    source::Source,
};

const LOOKUP_RATE: Rate = Rate::per_second(1, 50);
/// Maximum concurrent recipient lookups. The remaining backend request slots are left for logins.
pub(crate) const LOOKUPS_AT_ONCE: usize = 4;
/// Kept short because a recipient lookup blocks the sender's subsequent stanzas.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) const LOOKUPS: Limit = Limit {
    name: "source_lookups",
    subject: "Authentication backend lookups for recipients without an account",
    unit: Unit::Count,
    bounds: &[("account or remote domain", Bound::Rate(LOOKUP_RATE))],
    excess: "Local senders get a temporary error. For remote senders, the recipient is treated as nonexistent.",
};

/// The OAuth scope that grants normal client access (XEP-0493 §3).
const CHAT_SCOPE: &str = "xmpp:client:normal";

#[async_trait]
impl auth::Sources for Sources {
    fn needs(&self, host: &str) -> Option<SourceNeeds> {
        self.hosts.load().get(host).map(|order| SourceNeeds {
            sees_passwords: order.0.iter().any(|source| source.sees_passwords()),
            takes_tokens: order.0.iter().any(|source| source.token_issuer().is_some()),
        })
    }

    fn has(&self, host: &str, source: &str) -> bool {
        self.order(host).named(source).is_some()
    }

    fn token_challenge(&self, host: &str) -> String {
        let mut challenge = serde_json::json!({"status": "invalid_token"});
        if let Some(url) = self
            .order(host)
            .0
            .iter()
            .find_map(|source| source.token_issuer()?.discovery_url())
        {
            challenge["openid-configuration"] = url.into();
        }
        challenge.to_string()
    }

    fn name_in_token(&self, host: &str, token: &str) -> Result<Jid, Failure> {
        let (order, claims) = (self.order(host), Claims::unverified(token));
        let address =
            issuer_of(&order, &claims).and_then(|(source, issuer)| source.address_of(issuer.name_in(&claims)?));
        address.map_err(|why| bad_token(&why))
    }

    async fn decide(&self, jid: &Jid, login: Option<&Login>, proof: Proof<'_>) -> Decision {
        let (order, account) = (self.order(jid.domain()), login.map(Existing::from));
        let decision = match proof {
            Proof::Password(password, from) => self.log_in(&order, jid, account.as_ref(), Some((password, from))).await,
            Proof::Checked => self.log_in(&order, jid, account.as_ref(), None).await,
            Proof::Token(token) => match self.log_in_by_token(&order, jid, account, token).await {
                Err(SourceError::Entry(why)) => Ok(Decision::BadToken(bad_token(&why))),
                result => result.map(Decision::Accepted),
            },
        };
        decision.unwrap_or_else(|error| {
            match error {
                SourceError::Entry(_) => {
                    tracing::info!(target: "sources", account = %jid, %error, "backend failed to verify a login");
                }
                // Outages are logged per backend, so individual logins only need debug level.
                SourceError::Failed(_) => {
                    tracing::debug!(target: "sources", account = %jid, %error, "login failed because the backend is unavailable");
                }
            }
            Decision::NoAnswer
        })
    }

    async fn knows(&self, jid: &Jid) -> Option<bool> {
        for source in self.order(jid.domain()).with_passwords() {
            if source.knows(jid).await.ok()? {
                return Some(true);
            }
        }
        Some(false)
    }
}

#[async_trait]
impl router::NewRecipients for Sources {
    async fn create(&self, recipient: &Jid, payer: &str) -> Option<bool> {
        let order = self.order(recipient.domain());
        let sources = order.with_passwords();
        if sources.is_empty() {
            return Some(false);
        } else if self.has_outage(recipient.domain()) {
            return None;
        }
        self.lookup_rate.try_spend(payer, LOOKUP_RATE, Instant::now(), 1).ok()?;
        let lookup = async {
            let _permit = self.lookups.acquire().await;
            self.log_in(&order, recipient, None, None).await
        };
        let decision = timeout(LOOKUP_TIMEOUT, lookup).await.ok()?.ok()?;
        Some(matches!(decision, Decision::Accepted(_)))
    }
}

impl Sources {
    /// Authenticates against the backend that is authoritative for `jid`. No other backend receives the password.
    async fn log_in(
        &self,
        order: &Order,
        jid: &Jid,
        account: Option<&Existing>,
        password: Option<(&str, IpAddr)>,
    ) -> Result<Decision, SourceError> {
        let Some(source) = self
            .decider(order, jid, account)
            .await?
            .filter(|it| !it.config.is_local())
        else {
            return Ok(Decision::Local);
        };
        let own = account.filter(|account| account.belongs_to(source));
        if !source.checks_passwords {
            return Ok(match (password, own.and_then(|account| account.link.left_at)) {
                (Some(_), _) => Decision::Refused(LoginFailure::NoPassword),
                (None, Some(_)) => Decision::Refused(LoginFailure::NotInSource),
                (None, None) => Decision::Accepted(AccountChange::SameCredentials),
            });
        }

        let answer = match password {
            Some((password, from)) => source.check_password(jid, &known_name(own), password, from).await?,
            None => source.find(jid, &known_name(own), None).await?,
        };
        Ok(match answer {
            Answer::Accepted(person) => match self.admit(source, jid, account.cloned(), &person).await {
                Err(SourceError::Entry(why)) => {
                    tracing::info!(target: "sources", account = %jid, source = source.name(), %why, "rejected a backend identity");
                    Decision::Refused(LoginFailure::NotInSource)
                }
                change => Decision::Accepted(change?),
            },
            Answer::Wrong => Decision::Refused(LoginFailure::WrongPassword),
            Answer::Disabled(_) => Decision::Refused(LoginFailure::DisabledInSource),
            Answer::Unknown => Decision::Refused(LoginFailure::NotInSource),
        })
    }

    /// Returns the backend that manages `jid` or is about to adopt it.
    async fn decider<'a>(
        &self,
        order: &'a Order,
        jid: &Jid,
        account: Option<&Existing>,
    ) -> Result<Option<&'a Source>, SourceError> {
        let Some(holder) = order.holder(account) else {
            if self.is_protected(account).await? {
                return Ok(None);
            }
            for source in order.with_passwords() {
                if source.knows(jid).await? {
                    return Ok(Some(source));
                }
            }
            return Ok(None);
        };
        for earlier in order.before(holder) {
            if earlier.checks_passwords
                && let Some(Answer::Accepted(person) | Answer::Disabled(person)) = earlier.find_at_once(jid).await
                && !self.is_protected(account).await?
                && self.may_take_over(earlier, jid, account, &person)
            {
                return Ok(Some(earlier));
            }
        }
        Ok(Some(holder))
    }

    /// Returns whether a backend user may adopt an account that has no role. A different user whose name maps to the
    /// same JID must neither block the real user's login nor cause their password to be sent to that backend.
    fn may_take_over(&self, source: &Source, jid: &Jid, account: Option<&Existing>, person: &Person) -> bool {
        account.is_none_or(|account| self.verdict(&Claim::new(source, jid, account, person), false).is_ok())
    }

    async fn log_in_by_token(
        &self,
        order: &Order,
        jid: &Jid,
        account: Option<Existing>,
        token: &str,
    ) -> Result<AccountChange, SourceError> {
        let (source, issuer) = issuer_of(order, &Claims::unverified(token)).map_err(SourceError::Entry)?;
        let (claims, person) = person_in_token(source, issuer, token).await?;
        if source.address_of(&person.name).as_ref() != Ok(jid) {
            return Err(SourceError::Entry(text!("the token is for another account")));
        }
        let left_at = account
            .as_ref()
            .filter(|it| it.belongs_to(source))
            .and_then(|it| it.link.left_at);
        if left_at.is_some() && claims.time("iat") <= left_at {
            return Err(SourceError::Entry(no_active_account()));
        }
        self.admit_by_issuer(order, source, jid, account, &person).await
    }

    /// Creates or links the account for a user authenticated by an issuer. A rejection yields [`SourceError::Entry`].
    pub(crate) async fn admit_by_issuer(
        &self,
        order: &Order,
        source: &Source,
        jid: &Jid,
        account: Option<Existing>,
        person: &Person,
    ) -> Result<AccountChange, SourceError> {
        let shared = source.issuer().map_or(&[][..], |issuer| &issuer.settings.accounts_of);
        let decider = match shared {
            [] => None,
            _ => self.decider(order, jid, account.as_ref()).await?,
        };
        if decider.is_none_or(|other| other.name() == source.name() || !shared.contains(&other.config.name)) {
            self.require_claim(order, source, jid, account.as_ref()).await?;
            return self.admit(source, jid, account, person).await;
        }
        // The account stays with its current backend, which must also accept the user.
        let (change, current) = match self.log_in(order, jid, account.as_ref(), None).await? {
            Decision::Local => (AccountChange::SameCredentials, account),
            Decision::Accepted(change) => (change, None),
            _ => return Err(SourceError::Entry(no_active_account())),
        };
        Ok(match self.link_shared(source, jid, current, person).await? {
            Link::Same | Link::First => change,
            Link::Replacement => AccountChange::NewCredentials,
        })
    }
}

/// Verifies a bearer token for an XMPP login, and returns its claims and user.
pub(crate) async fn person_in_token(
    source: &Source,
    issuer: &Issuer,
    token: &str,
) -> Result<(Claims, Person), SourceError> {
    let verified = issuer.verify(token, &issuer.audience).await;
    if let Err(error @ SourceError::Failed(_)) = &verified {
        source.note(Some(error));
    }
    let claims = verified?;
    // XEP-0493 §3.1: other `xmpp:` scopes do not allow chat. A token with an `events` claim is a logout notification
    // (RFC 8417).
    let is_limited =
        claims.list("scope").iter().any(|scope| scope.starts_with("xmpp:")) && !claims.has("scope", CHAT_SCOPE);
    if is_limited || claims.0.contains_key("events") {
        return Err(SourceError::Entry(text!("the token does not allow chat")));
    }
    let person = issuer.person(&claims).map_err(SourceError::Entry)?;
    Ok((claims, person))
}

/// Selects the backend that should verify a token, matching on issuer and preferring a matching audience.
fn issuer_of<'a>(order: &'a Order, claims: &Claims) -> Result<(&'a Source, &'a Issuer), Text> {
    let issuers = order
        .0
        .iter()
        .filter_map(|source| Some((&**source, source.token_issuer()?)));
    let named = issuers.filter(|(_, issuer)| issuer.id == claims.text("iss"));
    named
        .min_by_key(|(_, issuer)| !claims.has("aud", &issuer.audience))
        .ok_or_else(other_issuer)
}

fn no_active_account() -> Text {
    text!("your organization has no active account with this name")
}

fn bad_token(why: &Text) -> Failure {
    Failure::new(FailureCondition::NotAuthorized, why.to_string())
}
