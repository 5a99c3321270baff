//! Grants the owner role, which gives full control of the server, to the old server's administrators.
//!
//! An account in Hearth may have the same username as an administrator but belong to a different user. It therefore
//! becomes an owner only if it also has the same password or the same authentication backend.
//!
//! An account with a weak password gets no role at all. Forcing a password change at first login would not help,
//! because an attacker who guessed the password could make that change.
//!
//! Each administrator is one [`RecordPart`] of the imported settings record. The [`RecordDiff`] lists the parts that
//! were added, changed or removed on the old server since the previous import.

use auth::PasswordRules;
use ops::{
    access::{GrantRole, RoleName, weak_password_error},
    prelude::*,
};
use protocol::sasl::{
    saslprep,
    scram::{DerivedKeys, Hash},
};
use storage::{Account, ScramKeys};

use super::{
    BatchWriter,
    diff::{RecordDiff, digest_key},
};
use crate::records::{Category, Record, RecordKind, RecordPart};

/// The password in Openfire's initial schema.
const OPENFIRE_DEFAULT_PASSWORD: &str = "admin";
const SHA_1_BYTES: usize = 20;

impl BatchWriter<'_> {
    /// Grants the roles and lists each new owner in the report. Must be called after the authentication backends in the
    /// same record have been stored.
    pub(super) async fn store_administrators(&self, diff: &mut RecordDiff<'_>) -> Result<(), OpsError> {
        let record = diff.record;
        for part in &record.parts {
            let RecordPart::Administrator { localpart, password } = part else {
                continue;
            };
            let password = password.as_deref();
            let account = self.cx.storage.accounts().find(self.host.id, localpart).await?;
            if let Some(account) = &account
                && self.cx.is_administrator(account).await?
            {
                if self.is_weak_password(localpart, password).await? && self.password_matches(account, password).await?
                {
                    diff.warn(
                        &part.key(),
                        text!("already an administrator, but the password is too weak: change it now"),
                    );
                }
                continue;
            }

            if diff.remove_pending(part) {
                let granted = self.grant_owner_role(localpart, password, account, diff).await;
                if diff.skip_if_rejected(part, granted)?.is_some() {
                    diff.warn(
                        &part.key(),
                        text!("the account becomes an owner, with full access to all hosts"),
                    );
                }
            }
        }
        Ok(())
    }

    /// Skips a weak password that would replace an administrator's current one.
    pub(super) async fn skip_weak_admin_password(
        &self,
        account: &Account,
        diff: &mut RecordDiff<'_>,
    ) -> Result<(), OpsError> {
        let Some(part) = diff
            .pending
            .iter()
            .copied()
            .find(|part| matches!(part, RecordPart::Password { .. }))
        else {
            return Ok(());
        };
        if replaces_password(account, diff, part)
            && self.cx.is_administrator(account).await?
            && self.is_weak_password(&account.localpart, Some(part)).await?
        {
            diff.remove_pending(part);
            diff.skip(
                part,
                text!("the new password is too weak for an administrator, so the previous one stays valid"),
            );
        }
        Ok(())
    }

    /// Grants the owner role to an account, provided that it passes the checks described in the module documentation.
    async fn grant_owner_role(
        &self,
        localpart: &str,
        password: Option<&RecordPart>,
        account: Option<Account>,
        diff: &RecordDiff<'_>,
    ) -> Result<(), OpsError> {
        if let Some(account) = &account {
            self.require_same_credential(account, password, diff).await?;
        }
        let is_weak = self.is_weak_password(localpart, password).await?;
        if self.is_dry_run {
            return if is_weak { Err(weak_password_error()) } else { Ok(()) };
        }

        let imported = self.require_imported_account(localpart).await?;
        if is_weak {
            self.cx.storage.accounts().mark_weak_password(imported.id).await?;
            return Err(weak_password_error());
        }
        // First-run setup is disabled as soon as an owner exists, so an owner who cannot log in would lock everyone
        // out.
        if account.is_none() || imported.is_locked(self.cx.now()) {
            return Err(cannot_log_in_error());
        }
        let grant = GrantRole {
            jid: self.account_jid(localpart)?.to_string(),
            role: RoleName::Owner,
            host: None,
        };
        self.cx.call(grant).await
    }

    /// Rejects an account unless it uses the imported password or an imported authentication backend.
    async fn require_same_credential(
        &self,
        account: &Account,
        password: Option<&RecordPart>,
        diff: &RecordDiff<'_>,
    ) -> Result<(), OpsError> {
        let is_same_user = match &account.link.backend {
            Some(backend) => diff.is_part_accepted(&(Category::AuthBackends, backend.clone())),
            None if !account.has_keys && password.is_none() => return Err(cannot_log_in_error()),
            None if self.is_dry_run => {
                self.would_set_password(account, password).await? || self.password_matches(account, password).await?
            }
            None => self.password_matches(account, password).await?,
        };
        if is_same_user {
            return Ok(());
        }
        Err(OpsError::Rejected(text!(
            "the account has a different password or authentication backend in Hearth: if it belongs to the same \
             user, run hearth admin grant"
        )))
    }

    /// In a dry run, returns whether a real import would already have set the account's password to `password`.
    async fn would_set_password(&self, account: &Account, password: Option<&RecordPart>) -> Result<bool, OpsError> {
        let Some(password) = password else {
            return Ok(false);
        };
        let key = digest_key(RecordKind::Account, &account.localpart);
        let mut digests = self
            .cx
            .storage
            .hosts()
            .load_import_digests(self.host.id, &[&key])
            .await?;
        let record = Record::new(RecordKind::Account, account.localpart.as_str(), vec![password.clone()]);
        let diff = RecordDiff::new(&record, digests.remove(&key));
        Ok(!diff.pending.is_empty() && replaces_password(account, &diff, password))
    }

    /// Returns whether the account's current password is the imported `password`.
    async fn password_matches(&self, account: &Account, password: Option<&RecordPart>) -> Result<bool, OpsError> {
        let credentials = self.cx.storage.accounts().credentials(account.id).await?;
        let Some(stored) = credentials.and_then(|credentials| credentials.sha1) else {
            return Ok(false);
        };
        match password {
            Some(RecordPart::Password {
                password: Some(password),
                ..
            }) => keys_match_any_password(stored, vec![password.clone()]).await,
            Some(RecordPart::Password { keys: Some(keys), .. }) => {
                Ok(keys.decode(SHA_1_BYTES).is_ok_and(|keys| keys == stored))
            }
            _ => Ok(false),
        }
    }

    /// Returns whether the imported password is too weak for an administrator. If only SCRAM keys are available, the
    /// password rules cannot be applied, so the keys are tested against a list of obvious passwords instead.
    async fn is_weak_password(&self, localpart: &str, password: Option<&RecordPart>) -> Result<bool, OpsError> {
        match password {
            Some(RecordPart::Password {
                password: Some(password),
                ..
            }) => Ok(self
                .cx
                .authenticator
                .check_new_password(localpart, password, true)
                .is_err()),
            Some(RecordPart::Password { keys: Some(keys), .. }) => {
                let mut guesses = vec![OPENFIRE_DEFAULT_PASSWORD.to_owned(), localpart.to_owned()];
                guesses.extend(PasswordRules::default().blocklist);
                keys_match_any_password(keys.decode(SHA_1_BYTES).map_err(OpsError::InvalidRecord)?, guesses).await
            }
            _ => Ok(false),
        }
    }
}

/// Returns whether a new or changed [`RecordPart::Password`] overwrites the account's password.
fn replaces_password(account: &Account, diff: &RecordDiff<'_>, part: &RecordPart) -> bool {
    diff.was_part_imported(part) || diff.was_deleted_on_old_server() || !account.has_keys
}

/// Returns whether the SCRAM-SHA-1 `keys` were derived from any of `passwords`.
async fn keys_match_any_password(keys: ScramKeys, passwords: Vec<String>) -> Result<bool, OpsError> {
    let search = tokio::task::spawn_blocking(move || {
        passwords.iter().any(|password| {
            let prepared = saslprep(password).unwrap_or(password.as_str().into());
            let derived = DerivedKeys::from_password(Hash::Sha1, &prepared, &keys.salt, keys.iterations);
            derived.stored_key[..] == keys.stored_key[..]
        })
    });
    search
        .await
        .map_err(|error| OpsError::Rejected(Text::untranslated(error)))
}

fn cannot_log_in_error() -> OpsError {
    OpsError::Rejected(text!("the account cannot log in"))
}
