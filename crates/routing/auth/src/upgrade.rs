//! SASL Upgrade Tasks (XEP-0480), which let a client that authenticated with outdated keys supply stronger ones.

use std::fmt;
use std::str::FromStr;

use protocol::sasl::Failure;
use protocol::sasl::scram::{DerivedKeys, Hash};
use storage::{Credentials, ScramKeys, with_login_timeout};

use crate::authenticator::{Authenticator, database_unavailable};
use crate::fake_credentials::SALT_BYTES;
use crate::{AuthenticatedClient, Settings, random, scram};

/// A task that the server can request from a client after its login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Upgrade {
    /// `UPGR-SCRAM-SHA-256`.
    ScramSha256,
}

impl Upgrade {
    /// All tasks. These are advertised to every client, so that the list does not reveal which keys an account has.
    pub const ALL: [Self; 1] = [Self::ScramSha256];

    /// Returns the task name used on the wire.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ScramSha256 => "UPGR-SCRAM-SHA-256",
        }
    }

    /// Returns the tasks needed to replace keys that are missing or have too few iterations.
    pub(crate) fn needed_for(credentials: &Credentials, settings: &Settings) -> Vec<Self> {
        let is_current = |keys: &ScramKeys| keys.iterations >= settings.iterations;
        if credentials.sha256.as_ref().is_some_and(is_current) {
            Vec::new()
        } else {
            vec![Self::ScramSha256]
        }
    }
}

impl fmt::Display for Upgrade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Error for an unknown task name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown upgrade task")]
pub struct UnknownUpgrade;

impl FromStr for Upgrade {
    type Err = UnknownUpgrade;

    fn from_str(name: &str) -> Result<Self, UnknownUpgrade> {
        Self::ALL
            .into_iter()
            .find(|upgrade| upgrade.as_str() == name)
            .ok_or(UnknownUpgrade)
    }
}

/// Parameters that the client needs for its task: `<salt iterations='…'/>` (XEP-0480 §4).
#[derive(Debug, Clone)]
pub struct UpgradeTask {
    /// A freshly generated random salt.
    pub salt: Vec<u8>,
    /// The PBKDF2 iteration count.
    pub iterations: u32,
}

impl Authenticator {
    /// Generates the parameters that the client uses to derive its new key.
    #[must_use]
    pub fn begin_upgrade(&self, upgrade: Upgrade) -> UpgradeTask {
        let Upgrade::ScramSha256 = upgrade;
        let salt = random::bytes::<SALT_BYTES>(&*self.inner.random).to_vec();
        UpgradeTask {
            salt,
            iterations: self.settings().iterations,
        }
    }

    /// Derives keys from the `SaltedPassword` that the client sends, and stores them.
    ///
    /// # Errors
    /// Returns `malformed-request` if `salted_password` has the wrong length, `temporary-auth-failure` on a database
    /// error, and `not-authorized` if the account was deleted or its password changed in the meantime.
    #[crate::boxed]
    pub async fn finish_upgrade(
        &self,
        authenticated: &AuthenticatedClient,
        task: UpgradeTask,
        salted_password: &[u8],
    ) -> Result<(), Failure> {
        if salted_password.len() != Hash::Sha256.output_bytes() {
            return Err(Failure::malformed("the salted password must be 32 bytes long"));
        }
        let account = authenticated.account_id.ok_or(Failure::not_authorized())?;
        let keys = DerivedKeys::from_salted(Hash::Sha256, salted_password);
        let accounts = self.inner.storage.accounts();
        let credentials = with_login_timeout(accounts.credentials(account)).await;
        let credentials = credentials.map_err(|error| database_unavailable(&error))?;
        // If the password has changed since login, keys derived from the old one must not be stored.
        let credentials = credentials.filter(|credentials| authenticated.was_verified_with(credentials));
        let credentials = credentials.ok_or(Failure::not_authorized())?;
        let sha256 = Some(scram_keys(task.salt, task.iterations, &keys));
        let upgraded = Credentials {
            sha256,
            ..credentials.clone()
        };
        let is_stored = with_login_timeout(accounts.upgrade_credentials(account, &credentials, &upgraded)).await;
        if is_stored.map_err(|error| database_unavailable(&error))? {
            Ok(())
        } else {
            Err(Failure::not_authorized())
        }
    }
}

impl AuthenticatedClient {
    /// Returns `true` if this login was verified against `credentials`.
    fn was_verified_with(&self, credentials: &Credentials) -> bool {
        let verified_key = self.verified_key.as_ref();
        verified_key.is_some_and(|verified_key| {
            scram::keys_for(verified_key.hash, credentials)
                .is_some_and(|keys| keys.stored_key == verified_key.stored_key)
        })
    }
}

pub(crate) fn scram_keys(salt: Vec<u8>, iterations: u32, keys: &DerivedKeys) -> ScramKeys {
    ScramKeys {
        salt,
        iterations,
        stored_key: keys.stored_key.to_vec(),
        server_key: keys.server_key.to_vec(),
    }
}
