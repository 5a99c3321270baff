//! Two-factor authentication (TOTP) for administrators.
//!
//! Administrators enroll and remove their own second factor. Owners can also remove another administrator's.

use std::time::Duration;

use auth::totp;
use cluster::secrets::SecretCipher;
use storage::{AccountId, SecondFactor};

use super::administrators::account_id;
use crate::{access::recovery, lookup::parse_account_jid, operation::prelude::*};

/// Time allowed for confirming a new secret. The console keeps displaying an unconfirmed secret, so without a limit it
/// could be read much later from an unattended browser.
const ENROLLMENT_TIMEOUT: Duration = Duration::from_mins(10);

/// Show the actor's two-factor authentication status.
#[derive(Debug, Default)]
pub struct ShowSecondFactor;

/// An account's two-factor authentication status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecondFactorStatus {
    /// When enrollment was confirmed, or `None` if the account has no second factor.
    pub confirmed_at: Option<Timestamp>,
    /// Number of unused recovery codes.
    pub recovery_codes: u32,
}

/// A new secret that has not been confirmed yet.
#[derive(Clone, PartialEq, Eq)]
pub struct Enrollment {
    /// The secret, formatted for manual entry in an authenticator app.
    pub secret: String,
    /// URI for the QR code.
    pub uri: String,
}

impl Operation for ShowSecondFactor {
    const NAME: &str = "console.second-factor.show";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = SecondFactorStatus;

    async fn run(self, cx: Call<'_>) -> Result<SecondFactorStatus, OpsError> {
        let factor = cx.storage.second_factors().get(own_account(cx).await?).await?;
        let factor = factor.filter(|factor| factor.confirmed_at.is_some());
        Ok(SecondFactorStatus {
            confirmed_at: factor.as_ref().and_then(|factor| factor.confirmed_at),
            recovery_codes: factor.map_or(0, |factor| factor.recovery_codes),
        })
    }
}

/// Start enrollment by generating a secret, which the actor must then confirm.
#[derive(Debug, Default)]
pub struct BeginSecondFactor;

impl Operation for BeginSecondFactor {
    const NAME: &str = "console.second-factor.begin";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let account = own_account(cx).await?;
        let secret = cx
            .sealing
            .seal(&associated_data(account), &totp::generate_secret())
            .await?;
        let has_begun = cx.storage.second_factors().begin_enrollment(account, &secret).await?;
        has_begun.then_some(()).ok_or(OpsError::HasSecondFactor)
    }
}

/// Show the actor's pending enrollment, if any.
#[derive(Debug, Default)]
pub struct ShowEnrollment;

impl Operation for ShowEnrollment {
    const NAME: &str = "console.second-factor.pending";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Option<Enrollment>;

    async fn run(self, cx: Call<'_>) -> Result<Option<Enrollment>, OpsError> {
        let account = own_account(cx).await?;
        let Some(factor) = pending_factor(cx, account).await? else {
            return Ok(None);
        };
        let secret = decrypt_secret(&cx.sealing, account, &factor.secret).await?;
        Ok(Some(Enrollment {
            secret: totp::format_secret(&secret),
            uri: totp::provisioning_uri(&secret, &cx.actor.to_string()),
        }))
    }
}

/// Confirm the new secret and return the recovery codes. Subsequent logins require a code.
#[derive(Debug, Default)]
pub struct ConfirmSecondFactor {
    /// The current code from the authenticator app.
    pub code: String,
}

impl Operation for ConfirmSecondFactor {
    const NAME: &str = "console.second-factor.add";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(Entry::new(cx.actor.to_string()))
    }

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let account = own_account(cx).await?;
        let factors = cx.storage.second_factors();
        let missing = || OpsError::NoSecondFactor(cx.actor.to_string());
        let pending = pending_factor(cx, account).await?.ok_or_else(missing)?;
        if !factors.record_attempt(account).await? {
            return Err(OpsError::TooManyCodes);
        }
        let secret = decrypt_secret(&cx.sealing, account, &pending.secret).await?;
        let step =
            totp::matching_step(&secret, &strip_whitespace(&self.code), cx.storage.now()).ok_or(OpsError::WrongCode)?;
        let codes = recovery::generate_codes();
        let hashes: Vec<_> = codes.iter().map(|code| recovery::hash(code)).collect();
        let is_confirmed = factors.confirm(account, &pending.secret, step, &hashes).await?;
        is_confirmed.then_some(codes).ok_or_else(missing)
    }
}

/// Replace the actor's recovery codes.
#[derive(Debug, Default)]
pub struct RenewRecoveryCodes;

impl Operation for RenewRecoveryCodes {
    const NAME: &str = "console.second-factor.codes";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(Entry::new(cx.actor.to_string()))
    }

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let account = own_account(cx).await?;
        let codes = recovery::generate_codes();
        let hashes: Vec<_> = codes.iter().map(|code| recovery::hash(code)).collect();
        let is_replaced = cx
            .storage
            .second_factors()
            .replace_recovery_codes(account, &hashes)
            .await?;
        is_replaced
            .then_some(codes)
            .ok_or_else(|| OpsError::NoSecondFactor(cx.actor.to_string()))
    }
}

/// Remove the actor's own second factor.
#[derive(Debug, Default)]
pub struct RemoveOwnSecondFactor;

impl Operation for RemoveOwnSecondFactor {
    const NAME: &str = "console.second-factor.remove";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(
            Entry::new(cx.actor.to_string())
                .with_log(|actor, _, account| tracing::info!(%actor, account, "second factor removed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let is_removed = cx.storage.second_factors().remove(own_account(cx).await?).await?;
        is_removed
            .then_some(())
            .ok_or_else(|| OpsError::NoSecondFactor(cx.actor.to_string()))
    }
}

/// Reset two-factor authentication for an administrator who lost their device, and log them out of the console.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveSecondFactor {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for RemoveSecondFactor {
    const NAME: &str = "console.second-factor.remove";
    const ROUTE: Route = Route::delete("/administrators/{jid}/second-factor").local();
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::new(&self.jid)
                .with_log(|actor, _, account| tracing::info!(%actor, account, "second factor removed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let (jid, _) = parse_account_jid(&self.jid)?;
        let account = account_id(&cx.storage, &self.jid).await?;
        if !cx.storage.second_factors().remove(account).await? {
            return Err(OpsError::NoSecondFactor(jid.to_string()));
        }
        if !matches!(cx.actor, Actor::Account { jid: own, .. } if *own == jid) {
            cx.storage.console_sessions().remove_all(account).await?;
        }
        Ok(())
    }
}

impl Command for RemoveSecondFactor {
    const COMMAND: &str = "admin.remove-second-factor";

    fn print(&self, (): &()) -> Printout {
        format!("{} can now log in without a second factor", self.jid).into()
    }
}

async fn pending_factor(cx: Call<'_>, account: AccountId) -> Result<Option<SecondFactor>, OpsError> {
    let since = cx.storage.now() - ENROLLMENT_TIMEOUT;
    let factor = cx.storage.second_factors().get(account).await?;
    Ok(factor.filter(|factor| factor.confirmed_at.is_none() && factor.created_at > since))
}

async fn own_account(cx: Call<'_>) -> Result<AccountId, OpsError> {
    match cx.actor {
        Actor::Account { jid, .. } => account_id(&cx.storage, jid.as_str()).await,
        // Local users and API tokens cannot log in to the console.
        Actor::Local { user: name } | Actor::Token { name, .. } => Err(OpsError::InvalidAccountJid(name.clone())),
    }
}

/// Returns the associated data that binds an encrypted secret to its account.
fn associated_data(account: AccountId) -> String {
    format!("second factor {}", account.get())
}

/// Strips whitespace, which users often paste along with a code.
pub fn strip_whitespace(code: &str) -> String {
    code.chars().filter(|character| !character.is_whitespace()).collect()
}

/// Decrypts the secret of an account's second factor.
pub async fn decrypt_secret(cipher: &SecretCipher, account: AccountId, secret: &[u8]) -> Result<Vec<u8>, OpsError> {
    Ok(cipher.open(&associated_data(account), secret).await?)
}
