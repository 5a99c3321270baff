//! Invitations: links with which people create an account, add a contact, or set a new password.
//!
//! | to find | look in |
//! |---|---|
//! | making, listing and revoking | here |
//! | an invitation, as operators see it | `info` |
//! | what the invited person does | `redeem` |

mod info;
mod redeem;

use std::sync::Arc;

use arc_swap::ArcSwap;
use auth::{Authenticator, InvitationToken, PasswordError, SystemRandom};
use protocol::{
    Jid,
    xep::pre_auth::{register_uri, roster_uri},
};
use storage::{
    HostId, Invitation, InvitationAdded, InvitationPurpose, Invitations as Stored, NewInvitation as NewRow, Storage,
};
use text::{counted, text};
use transport::PublicUrl;

pub use info::{InvitationInfo, InvitationKind, InvitationLinks, NewInvitation};
pub use redeem::OpenInvitation;

use crate::{
    Actor, Audit, OpsError, PAGE_MAX, SessionControl,
    accounts::{account_address, require_account_change, require_account_opening},
    audit::AuditAction,
    cut_page,
};

/// Operations on invitations.
#[derive(Clone)]
pub struct Invitations {
    storage: Storage,
    live: Arc<dyn SessionControl>,
    authenticator: Authenticator,
    audit: Audit,
    settings: Arc<ArcSwap<InvitationSettings>>,
    public_url: Arc<PublicUrl>,
}

/// Dependencies of [`Invitations`].
pub struct InvitationParts {
    /// The database.
    pub storage: Storage,
    /// Live sessions.
    pub live: Arc<dyn SessionControl>,
    /// Passwords.
    pub authenticator: Authenticator,
    /// The audit log.
    pub audit: Audit,
    /// Settings. They may change at any time.
    pub settings: Arc<ArcSwap<InvitationSettings>>,
    /// Beginning of the links.
    pub public_url: Arc<PublicUrl>,
}

/// Settings of the invitations that users make in their chat client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvitationSettings {
    /// Whether the invited people may create an account. Otherwise they need one already, here or elsewhere.
    pub users_may_invite: bool,
    /// Days until an invitation of a user expires (1 to 365).
    pub user_days: u32,
}

/// Longest life of an invitation in days.
pub const INVITATION_DAYS_MAX: u32 = 365;
/// Most people who can use one invitation.
pub const INVITATION_USES_MAX: u32 = Stored::MAX_USES;
/// Days until a link for a new password expires, by default. It opens an account, so they are few.
pub const PASSWORD_LINK_DAYS: u32 = 2;
/// Longest life of a link for a new password in days.
const PASSWORD_LINK_DAYS_MAX: u32 = 30;

const DAY_MICROS: i64 = 86_400_000_000;

impl Default for InvitationSettings {
    fn default() -> Self {
        Self {
            users_may_invite: false,
            user_days: 7,
        }
    }
}

impl Invitations {
    /// Operations on the invitations in the database.
    #[must_use]
    pub fn new(parts: InvitationParts) -> Self {
        let InvitationParts {
            storage,
            live,
            authenticator,
            audit,
            settings,
            public_url,
        } = parts;
        Self {
            storage,
            live,
            authenticator,
            audit,
            settings,
            public_url,
        }
    }

    /// Lists the valid invitations of a host, the newest first. Also returns the cursor for the next page, if there is
    /// one. `before` is the cursor; none: first page.
    ///
    /// # Errors
    /// If there is no such host, or the actor lacks permission.
    #[crate::boxed]
    pub async fn list(
        &self,
        actor: &Actor,
        host: &str,
        before: Option<i64>,
        limit: u32,
    ) -> Result<(Vec<InvitationInfo>, Option<i64>), OpsError> {
        actor.require_host(host)?;
        let (number, limit) = (self.host(host).await?, limit.clamp(1, PAGE_MAX - 1));
        let invitations = self.storage.invitations();
        let mut rows = invitations.list(number, before.unwrap_or(i64::MAX), limit + 1).await?;
        let next = cut_page(&mut rows, limit).map(|row| row.id);
        Ok((rows.into_iter().map(InvitationInfo::from).collect(), next))
    }

    /// Makes an invitation for new accounts.
    ///
    /// # Errors
    /// If the actor lacks permission, a value is not valid, or the name is taken.
    #[crate::boxed]
    pub async fn make(&self, actor: &Actor, new: &NewInvitation) -> Result<InvitationLinks, OpsError> {
        let target = match new.name.as_str() {
            "" => new.host.clone(),
            name => format!("{name}@{}", new.host),
        };
        let (uses, days) = (counted(new.uses, "use", "uses"), counted(new.days, "day", "days"));
        let action = AuditAction {
            after: Some(format!("{uses}, {days}")),
            ..AuditAction::new("invitation.add", &target)
        };
        let work = async {
            actor.require_change(&new.host)?;
            let host = self.host(&new.host).await?;
            check_range(new.uses, INVITATION_USES_MAX)?;
            check_range(new.days, INVITATION_DAYS_MAX)?;
            let name = match new.name.trim() {
                "" => None,
                name => Some(self.new_name(host, &format!("{name}@{}", new.host)).await?),
            };
            if name.is_some() && new.uses != 1 {
                return Err(OpsError::Field(text!("an invitation with a name is for one person")));
            }
            let account = match new.contact.trim() {
                "" => None,
                address => Some(self.contact(&new.host, host, address).await?),
            };
            let mut groups = Vec::new();
            for group in &new.groups {
                let found = self.storage.groups().get(host, group).await?;
                let found = found.ok_or_else(|| OpsError::NoGroup(format!("{group} at {}", new.host)))?;
                groups.push(found.number);
            }
            groups.sort_unstable();
            groups.dedup();
            let row = NewRow {
                localpart: name,
                account,
                groups,
                uses: new.uses,
                expires_at: self.in_days(new.days),
                ..self.row(host, actor.to_string(), InvitationPurpose::Account)
            };
            self.add(row, &new.host).await
        };
        self.audit.record(actor, action, work).await
    }

    /// Makes a link with which the user of an account sets a new password. The old one stays valid until then. The link
    /// expires after `days`, 1 to 30.
    ///
    /// # Errors
    /// If there is no such account, its password is in a directory, the number of days is not valid, or the actor may not
    /// change the password.
    #[crate::boxed]
    pub async fn make_password_link(
        &self,
        actor: &Actor,
        address: &str,
        days: u32,
    ) -> Result<InvitationLinks, OpsError> {
        let work = async {
            check_range(days, PASSWORD_LINK_DAYS_MAX)?;
            let (jid, local) = account_address(address)?;
            require_account_change(&self.storage, actor, &jid).await?;
            let host = self.host(jid.domain()).await?;
            let account = self.storage.accounts().find(host, &local).await?;
            let account = account.ok_or_else(|| OpsError::NoAccount(jid.clone()))?;
            require_account_opening(&self.storage, actor, account.id).await?;
            if account.is_in_directory && self.authenticator.directories_of(jid.domain()).is_some() {
                return Err(PasswordError::InDirectory.into());
            }
            let row = NewRow {
                account: Some(account.id),
                expires_at: self.in_days(days),
                ..self.row(host, actor.to_string(), InvitationPurpose::Password)
            };
            self.add(row, jid.domain()).await
        };
        let action = AuditAction {
            after: Some(counted(days, "day", "days")),
            ..AuditAction::new("invitation.password", address)
        };
        self.audit.record(actor, action, work).await
    }

    /// Makes an invitation in the name of a user, who becomes a contact of the invited person (XEP-0401 §5.1). The
    /// person can also create an account if the settings allow that, or the user is an administrator of the host.
    ///
    /// # Errors
    /// If the account has too many invitations, or does not exist.
    #[crate::boxed]
    pub async fn invite_contact(&self, user: &Actor) -> Result<InvitationLinks, OpsError> {
        let Actor::Account { jid, .. } = user else {
            return Err(user.denied(text!("the server")));
        };
        let (host, settings) = (self.host(jid.domain()).await?, self.settings.load_full());
        let can_register = settings.users_may_invite || user.require_change(jid.domain()).is_ok();
        let purpose = if can_register {
            InvitationPurpose::Account
        } else {
            InvitationPurpose::Contact
        };
        let row = NewRow {
            account: Some(self.contact(jid.domain(), host, jid.bare_str()).await?),
            expires_at: self.in_days(settings.user_days),
            ..self.row(host, jid.to_string(), purpose)
        };
        let links = self.add(row, jid.domain()).await?;
        tracing::info!(%user, can_register, "a user made an invitation");
        Ok(links)
    }

    /// Revokes an invitation.
    ///
    /// # Errors
    /// If it does not exist, or the actor lacks permission.
    #[crate::boxed]
    pub async fn revoke(&self, actor: &Actor, id: i64) -> Result<(), OpsError> {
        let target = id.to_string();
        let work = async {
            let found = self.storage.invitations().get(id).await?;
            let found = found.ok_or(OpsError::NoInvitation)?;
            actor.require_change(&found.domain)?;
            self.storage.invitations().remove(id).await?;
            Ok(())
        };
        let action = AuditAction::new("invitation.revoke", &target);
        self.audit.record(actor, action, work).await
    }

    /// Deletes invitations that nobody can use any more. Returns their number.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn delete_old(&self) -> Result<u64, OpsError> {
        Ok(self.storage.invitations().delete_expired().await?)
    }

    /// A row for one person, without a token.
    fn row(&self, host: HostId, made_by: String, purpose: InvitationPurpose) -> NewRow {
        NewRow {
            token_hash: [0; 32],
            host,
            made_by,
            purpose,
            localpart: None,
            account: None,
            groups: Vec::new(),
            uses: 1,
            expires_at: self.in_days(1),
        }
    }

    /// Gives the row a token and stores it.
    async fn add(&self, row: NewRow, domain: &str) -> Result<InvitationLinks, OpsError> {
        let token = InvitationToken::generate(&SystemRandom);
        let row = NewRow {
            token_hash: token.hash(),
            ..row
        };
        let id = match self.storage.invitations().add(&row).await? {
            InvitationAdded::Done(id) => id,
            InvitationAdded::NameTaken => return Err(OpsError::NameTaken),
            InvitationAdded::TooMany => {
                return Err(OpsError::Field(text!(
                    "there are too many invitations: revoke some, or wait until they expire"
                )));
            }
        };
        let stored = self.storage.invitations().get(id).await?;
        let stored = stored.ok_or(OpsError::NoInvitation)?;
        Ok(InvitationLinks {
            id,
            page: self.page(domain, &token),
            uri: client_uri(&stored, &token),
            is_local: self.public_url.is_local(domain),
            expires_at: row.expires_at,
        })
    }

    /// Address of the page that explains an invitation.
    fn page(&self, domain: &str, token: &InvitationToken) -> String {
        format!("{}/invite/{}", self.public_url.of(domain), token.reveal())
    }

    /// The localpart of a new account. The directory of the host must not have it, nor a deleted account.
    async fn new_name(&self, host: HostId, address: &str) -> Result<String, OpsError> {
        let (jid, local) = account_address(address)?;
        let (accounts, settings) = (self.storage.accounts(), self.authenticator.settings());
        let since = settings.registration.reserved_since(self.storage.now_micros());
        if let Some(name) = accounts
            .find_deleted(host, &local, settings.lookalikes(), since)
            .await?
        {
            return Err(OpsError::Refused(text!(
                "the deleted account {name}@{host} keeps this name reserved: release it first",
                host = jid.domain()
            )));
        }
        match self.authenticator.is_in_directory(jid.domain(), &local).await {
            Some(true) => Err(OpsError::InDirectory(jid)),
            _ => Ok(local),
        }
    }

    /// The account that becomes a contact. It must be on the same host.
    async fn contact(&self, domain: &str, host: HostId, address: &str) -> Result<storage::AccountId, OpsError> {
        let (jid, local) = account_address(address)?;
        let account = if jid.domain() == domain {
            self.storage.accounts().find(host, &local).await?
        } else {
            None
        };
        Ok(account.ok_or(OpsError::NoAccount(jid))?.id)
    }

    async fn host(&self, domain: &str) -> Result<HostId, OpsError> {
        match self.storage.hosts().find(domain).await? {
            Some(host) => Ok(host),
            None => {
                let hosts = self.storage.hosts().list().await?.into_iter();
                Err(OpsError::no_host(domain, hosts.map(|host| host.domain)))
            }
        }
    }

    fn in_days(&self, days: u32) -> i64 {
        self.storage.now_micros() + i64::from(days) * DAY_MICROS
    }
}

/// Address that opens an invitation in a chat client; `None` for a new password.
fn client_uri(invitation: &Invitation, token: &InvitationToken) -> Option<String> {
    let contact = invitation.account.as_ref().and_then(|(_, jid)| jid.parse::<Jid>().ok());
    match (invitation.purpose, contact) {
        (InvitationPurpose::Password, _) => None,
        (InvitationPurpose::Contact, contact) => Some(roster_uri(&contact?, token.reveal(), false)),
        (InvitationPurpose::Account, Some(contact)) if invitation.localpart.is_none() => {
            Some(roster_uri(&contact, token.reveal(), true))
        }
        (InvitationPurpose::Account, _) => {
            let new = Jid::from_parts(invitation.localpart.as_deref(), &invitation.domain, None);
            Some(register_uri(&new.ok()?, token.reveal()))
        }
    }
}

fn check_range(number: u32, max: u32) -> Result<(), OpsError> {
    if (1..=max).contains(&number) {
        return Ok(());
    }
    Err(OpsError::Field(text!("{number} is not a number from 1 to {max}")))
}
