//! The PLAIN mechanism: derives the SCRAM key from the password and compares it with the stored one.

use std::borrow::Cow;

use protocol::sasl::scram::{DerivedKeys, Hash};
use protocol::sasl::{Failure, FailureCondition, InvalidPassword, plain, saslprep};
use storage::LoginFailure;
use subtle::ConstantTimeEq;
use tokio::time::Instant;

use crate::account_lookup::AccountLookup;
use crate::exchange::Exchange;
use crate::key_derivation::KeyDerivationParams;
use crate::lockout::Guess;
use crate::oauth_bearer::looks_like_jwt;
use crate::{AuthenticatedClient, Decision, DeviceSecret, LoginCredential, LoginKind, scram};

/// Returns the variants of a password that stored keys may have been derived from, starting with the SASLprep form.
///
/// COMPAT(Openfire, 5.1): Openfire derives keys without SASLprep and allows characters that SASLprep forbids.
pub(crate) fn password_variants(password: &str) -> Vec<Cow<'_, str>> {
    match saslprep(password) {
        Ok(prepared) if prepared == password => vec![prepared],
        Ok(prepared) => vec![prepared, password.into()],
        Err(InvalidPassword::ProhibitedCharacter) => vec![password.into()],
        Err(InvalidPassword::Empty | InvalidPassword::TooLong) => Vec::new(),
    }
}

impl Exchange {
    pub(crate) async fn authenticate_plain(&self, message: &[u8]) -> Result<AuthenticatedClient, Failure> {
        let message = plain::Message::parse(message)?;
        let lookup = self.look_up_account(message.authcid).await?;
        // Check this before key derivation, which takes milliseconds of CPU time.
        self.ensure_not_blocked(&lookup)?;
        let guess = Guess::Secret(message.password);
        let authzid = Some(message.authzid).filter(|authzid| !authzid.is_empty());

        // Bearer tokens and device passwords are only valid for chat, not for the admin console.
        let requirements = self.inner.backend_requirements(&self.connection.host);
        let is_chat = self.connection.kind == LoginKind::Xmpp;
        if is_chat && requirements.is_some_and(|required| required.accepts_tokens) && looks_like_jwt(message.password) {
            return self.bearer_login(&lookup, message.password, authzid).await;
        }

        // Guesses beyond the limit must not reach a backend, which might lock the account in response.
        let _guess_permit = self.reserve_guess(&lookup).await?;
        if is_chat && let Some(secret) = DeviceSecret::parse(message.password) {
            let devices = self.device_passwords(&lookup).await?;
            let device = devices.into_iter().find(|device| secret.matches(device));
            // Never forward a device password (see `device_password`) to an authentication backend. A phone that keeps
            // retrying a revoked one would get the user locked out of that backend. On a host without backends, an
            // unmatched value falls through, since it may be an account password that happens to have the same format.
            if device.is_some() || requirements.is_some() {
                return self
                    .device_login(&lookup, device.ok_or_else(|| self.fail(&lookup, guess))?, authzid)
                    .await;
            }
        }

        let _first_login_permit = self.reserve_first_login(&lookup).await?;
        let started_at = Instant::now();
        let login = self.password_login(&lookup, message.password, authzid).await;
        if login.is_err() && requirements.is_some_and(|required| required.needs_plaintext) {
            self.inner.rejection_delay.wait(started_at).await;
        }
        login
    }

    async fn password_login(
        &self,
        lookup: &AccountLookup,
        password: &str,
        authzid: Option<&str>,
    ) -> Result<AuthenticatedClient, Failure> {
        let guess = Guess::Secret(password);
        let started_at = Instant::now();
        // Skip SASLprep, because external systems hash the password exactly as typed.
        let decision = self
            .query_backends(lookup, LoginCredential::Password(password, self.connection.address))
            .await;
        let mut matching_variant = None;
        match &decision {
            Decision::Unavailable => return Err(self.report_backend_unavailable(lookup)),
            Decision::Local => {
                for variant in password_variants(password) {
                    if self.is_correct_password(lookup, &variant).await? {
                        matching_variant = Some(variant);
                        break;
                    }
                }
            }
            // Derive a key anyway. A name that no backend knows is checked against local keys, and the response time
            // must not distinguish the two cases.
            Decision::Rejected(_) => drop(self.is_correct_password(lookup, "-").await?),
            _ => {}
        }
        if matches!(
            decision,
            Decision::Accepted(_) | Decision::Rejected(LoginFailure::WrongPassword)
        ) {
            self.inner.rejection_delay.record(started_at);
        }

        // Concurrent failures may have blocked this IP address in the meantime.
        self.ensure_not_blocked(lookup)?;
        let found = match (decision, matching_variant.zip(lookup.found.clone())) {
            (Decision::Accepted(change), _) => self.reload_if_changed(lookup, change).await?,
            (Decision::Rejected(reason), _) => return Err(self.fail_with_reason(lookup, guess, reason)),
            (_, Some((password, found))) => {
                self.upgrade_keys(&found, &password);
                found
            }
            _ => return Err(self.fail(lookup, guess)),
        };
        self.authorize(lookup, found, authzid)
    }

    /// Verifies a password against the account's keys. Nonexistent accounts use fake keys, so the check takes as long
    /// as it would for a real account on the host.
    pub(crate) async fn is_correct_password(&self, lookup: &AccountLookup, password: &str) -> Result<bool, Failure> {
        let settings = self.inner.settings.load_full();
        let keys = lookup.found.as_ref().and_then(|found| {
            let by_preference = [Hash::Sha256, Hash::Sha1].into_iter();
            by_preference
                .filter_map(|hash| Some((hash, scram::keys_for(hash, &found.login.credentials)?)))
                .next()
        });
        let fake = self.fake_keys(lookup, None);
        let (hash, keys) = keys.map_or_else(
            || (fake.hash, fake.as_keys()),
            |(hash, keys)| (hash, scram::as_keys(keys)),
        );
        let params = KeyDerivationParams {
            hash,
            salt: keys.salt.to_vec(),
            iterations: keys.iterations,
        };
        let derived = self
            .inner
            .key_derivation
            .derive(password, vec![params], settings.password_queue)
            .await;
        let derived = derived.map_err(|_| busy())?;
        Ok(derived
            .iter()
            .all(|derived| matches_stored_key(derived, keys.stored_key)))
    }
}

fn matches_stored_key(derived: &DerivedKeys, stored_key: &[u8]) -> bool {
    derived.stored_key.ct_eq(stored_key).into()
}

pub(crate) fn busy() -> Failure {
    Failure::new(
        FailureCondition::TemporaryAuthFailure,
        "the server is busy with other logins; try again later",
    )
}
