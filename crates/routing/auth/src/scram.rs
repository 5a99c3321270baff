//! The server side of the SCRAM mechanisms (RFC 5802).
//!
//! The client does the expensive password hashing, so checking an account password only costs the server one database
//! read, two HMACs and one hash. A client may instead use a device password, which is a generated password that is
//! valid for one device.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use protocol::sasl::scram::{self, ChannelContext, ClientFirst, Hash, Keys};
use protocol::sasl::{ChannelBinding, Failure, Mechanism, downgrade};
use storage::{Credentials, DevicePassword, ScramKeys};

use crate::account_lookup::AccountLookup;
use crate::exchange::{Exchange, Progress};
use crate::step::VerifiedKey;
use crate::{AuthenticatedClient, DowngradeProtection, random};

/// Random bytes in the server nonce: 144 bits, or 24 base64 characters.
const NONCE_BYTES: usize = 18;

/// The state of a SCRAM exchange between the server's challenge and the client's final message.
pub(crate) struct PendingScram {
    hash: Hash,
    exchange: scram::Exchange,
    lookup: AccountLookup,
    authzid: Option<String>,
    /// The account's device passwords, if an authentication backend such as LDAP manages the account. Such an account
    /// can only use SCRAM with a device password. `None` for local accounts.
    device_passwords: Option<Vec<DevicePassword>>,
}

impl Exchange {
    /// Handles the client-first message and returns the challenge. `plus` is set for the `-PLUS` mechanisms, which use
    /// channel binding.
    pub(crate) async fn scram_first(&self, hash: Hash, plus: bool, message: &[u8]) -> Result<Progress, Failure> {
        let plus_offered = self
            .offered
            .iter()
            .any(|offered| matches!(offered, Mechanism::Scram { plus: true, .. }));
        let context = ChannelContext {
            plus,
            plus_offered,
            channel: self.connection.channel(),
        };
        let first = ClientFirst::parse(message, context)?;
        let lookup = self.look_up_account(&first.username).await?;

        // Unknown accounts get a challenge based on fake keys. These are generated even if they are not needed, so that
        // timing does not reveal whether the account exists.
        let fake_keys = self.fake_keys(&lookup, Some(hash));
        let login = lookup.found.as_ref().map(|found| &found.login);
        let device_passwords =
            match login.and_then(|login| self.inner.managing_backend(&self.connection.host, &login.link)) {
                Some(_) => Some(self.device_passwords(&lookup).await?),
                None => None,
            };
        let real_keys = match &device_passwords {
            Some(device_passwords) => device_passwords
                .iter()
                .find_map(|device| keys_for(hash, &device.credentials)),
            None => login.and_then(|login| keys_for(hash, &login.credentials)),
        };
        let keys = real_keys.map_or_else(|| fake_keys.as_keys(), as_keys);

        let nonce = STANDARD_NO_PAD.encode(random::bytes::<NONCE_BYTES>(&*self.inner.random));
        let authzid = first.authzid.clone();
        let (challenge, exchange) = first.challenge(hash, &keys, &nonce, &self.downgrade_attributes(hash));
        Ok(Progress::Challenge(
            challenge,
            Box::new(PendingScram {
                hash,
                exchange,
                lookup,
                authzid,
                device_passwords,
            }),
        ))
    }

    /// Verifies the proof in the client-final message against the account password and any device passwords.
    pub(crate) async fn scram_final(
        &self,
        pending: PendingScram,
        message: &[u8],
    ) -> Result<AuthenticatedClient, Failure> {
        let PendingScram {
            hash,
            mut exchange,
            lookup,
            authzid,
            device_passwords,
        } = pending;
        let _guess_permit = self.reserve_guess(&lookup).await?;
        let local_account = if device_passwords.is_none() {
            lookup.found.clone()
        } else {
            None
        };
        let password_result = exchange.finish(message);
        let device_passwords = match device_passwords {
            // The account password did not match, but a local account can also have device passwords. Ignore errors
            // while loading them, because returning early would keep the wrong password from counting toward a lockout.
            None if password_result.is_err() && self.inner.backend_requirements(&self.connection.host).is_some() => {
                self.device_passwords(&lookup).await.unwrap_or_default()
            }
            device_passwords => device_passwords.unwrap_or_default(),
        };
        for device in device_passwords {
            let Some(keys) = keys_for(hash, &device.credentials) else {
                continue;
            };
            exchange.replace_keys(&as_keys(keys));
            if let Ok(server_final) = exchange.finish(message) {
                return Ok(AuthenticatedClient {
                    additional_data: Some(server_final.into_bytes()),
                    ..self.device_login(&lookup, device, authzid.as_deref()).await?
                });
            }
        }

        let (server_final, found) = match (password_result, local_account) {
            (Ok(server_final), Some(found)) => (server_final, found),
            (Err(failure), _) if failure != Failure::not_authorized() => return Err(failure),
            _ => return Err(self.fail(&lookup, self.stream_guess())),
        };
        let upgrades = self.inner.due_upgrades(&found.login.credentials);
        let verified_key = keys_for(hash, &found.login.credentials).map(|keys| VerifiedKey {
            hash,
            stored_key: keys.stored_key.clone(),
        });
        let authenticated = self.authorize(&lookup, found, authzid.as_deref())?;
        Ok(AuthenticatedClient {
            additional_data: Some(server_final.into_bytes()),
            upgrades,
            verified_key,
            ..authenticated
        })
    }

    /// Builds the challenge attributes that protect against downgrade attacks (XEP-0474, XEP-0515).
    fn downgrade_attributes(&self, hash: Hash) -> String {
        let is_enabled = match self.inner.settings.load().downgrade_protection {
            // COMPAT(Strophe.js, 1.6): it aborts at any unknown attribute, although RFC 5802 §5.1 says to ignore them.
            // Web clients have no channel binding to protect.
            DowngradeProtection::Auto => !self.connection.is_legacy_web_sasl,
            DowngradeProtection::Always => true,
            DowngradeProtection::Never => false,
        };
        if !is_enabled {
            return String::new();
        }

        let mechanisms: Vec<_> = self.offered.iter().map(|mechanism| mechanism.as_str()).collect();
        let types: Vec<_> = self
            .connection
            .channel_binding_types()
            .into_iter()
            .map(ChannelBinding::as_str)
            .collect();
        let offer = downgrade::Offer {
            mechanisms: &mechanisms,
            channel_bindings: (!types.is_empty()).then_some(types.as_slice()),
            tls_version: self.connection.tls_version,
        };
        downgrade::attributes(hash, offer)
    }
}

/// Returns the stored keys for `hash`, if any.
pub(crate) fn keys_for(hash: Hash, credentials: &Credentials) -> Option<&ScramKeys> {
    match hash {
        Hash::Sha1 => credentials.sha1.as_ref(),
        Hash::Sha256 => credentials.sha256.as_ref(),
    }
}

pub(crate) fn as_keys(keys: &ScramKeys) -> Keys<'_> {
    Keys {
        salt: &keys.salt,
        iterations: keys.iterations,
        stored_key: &keys.stored_key,
        server_key: &keys.server_key,
    }
}
