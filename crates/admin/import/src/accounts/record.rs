//! The JSON Lines account format, used to move accounts between servers and to create them in bulk.

use auth::PasswordError;
use i18n::text;
use ops::{
    OpsError,
    accounts::{Lock, Password},
};
use serde::{Deserialize, Serialize};
use storage::{Account, Credentials};

use super::password_keys;
use crate::xep0227::Keys;

/// One exported or imported account. To be imported, it needs either a password or SCRAM keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountRecord {
    /// Bare JID.
    pub jid: String,
    /// Plaintext password, accepted only on import and converted to SCRAM keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Password>,
    /// RFC 5802 keys for SCRAM-SHA-1.
    #[serde(default, rename = "scram-sha-1", skip_serializing_if = "Option::is_none")]
    pub sha1: Option<Keys>,
    /// RFC 7677 keys for SCRAM-SHA-256.
    #[serde(default, rename = "scram-sha-256", skip_serializing_if = "Option::is_none")]
    pub sha256: Option<Keys>,
    /// Account lock, which prevents logins while set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
}

impl AccountRecord {
    /// Builds the export record for a stored account.
    #[must_use]
    pub fn from_account(jid: String, account: &Account, credentials: &Credentials) -> Self {
        Self {
            jid,
            password: None,
            sha1: credentials.sha1.as_ref().map(Keys::encode),
            sha256: credentials.sha256.as_ref().map(Keys::encode),
            lock: account.lock.as_ref().map(Lock::from_stored),
        }
    }

    /// Replaces the password with SCRAM keys. Derivation deliberately costs milliseconds of CPU time.
    ///
    /// # Errors
    /// Fails if the password is invalid or the record also has keys.
    pub fn derive_keys(&mut self, iterations: u32) -> Result<(), OpsError> {
        let Some(password) = self.password()? else {
            return Ok(());
        };
        let credentials = password_keys(password.reveal(), iterations).map_err(PasswordError::from)?;
        self.password = None;
        self.sha1 = credentials.sha1.as_ref().map(Keys::encode);
        self.sha256 = credentials.sha256.as_ref().map(Keys::encode);
        Ok(())
    }

    /// Returns the plaintext password, or `None` if the record uses keys instead.
    ///
    /// # Errors
    /// Fails if the record has both.
    pub(crate) fn password(&self) -> Result<Option<&Password>, OpsError> {
        if self.password.is_some() && (self.sha1.is_some() || self.sha256.is_some()) {
            return Err(OpsError::InvalidRecord(text!(
                "both a password and keys were given: use only one of them"
            )));
        }
        Ok(self.password.as_ref())
    }

    /// Decodes the record's SCRAM keys.
    ///
    /// # Errors
    /// Fails if the record has no keys, or if they are invalid for their mechanism.
    pub fn credentials(&self) -> Result<Credentials, OpsError> {
        // The argument to `decode` is the hash function's output size in bytes.
        let sha1 = self
            .sha1
            .as_ref()
            .map(|keys| keys.decode(20))
            .transpose()
            .map_err(OpsError::InvalidRecord)?;
        let sha256 = self
            .sha256
            .as_ref()
            .map(|keys| keys.decode(32))
            .transpose()
            .map_err(OpsError::InvalidRecord)?;
        if sha1.is_none() && sha256.is_none() {
            return Err(OpsError::InvalidRecord(text!("no password or keys were given")));
        }
        Ok(Credentials { sha1, sha256 })
    }
}
