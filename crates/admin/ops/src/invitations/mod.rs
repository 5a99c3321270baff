//! Invitations: links that let the recipient create an account, add a contact or reset a password.
//!
//! This module creates, lists and revokes them. `redeem` builds the links and handles the recipient's side.

mod redeem;

use auth::{InvitationToken, PasswordError, SystemRandom};
use storage::{
    AccountId, AddInvitationOutcome, GrantParent, HostId, InvitationPurpose, Invitations as Stored, NewInvitation,
};

pub use redeem::{InvitationSettings, InvitationView, Invitations};

use crate::{
    Success,
    accounts::initial_vcard,
    lookup::{FoundAccount, find_account, parse_account_jid},
    operation::prelude::*,
};

pub(crate) fn cleanup_job(services: &Services) -> Job {
    Job::new(
        StaticText("Delete old invitations"),
        HOUR,
        services.storage.clone(),
        |storage| async move {
            let confirmations = storage.accounts().delete_expired_recovery_confirmations().await?;
            Ok(JobSuccess::deleted(
                confirmations + storage.invitations().delete_expired().await?,
            ))
        },
    )
}

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add::<CreateInvitation>();
    table.add::<ListInvitations>();
    table.add_with_command::<RevokeInvitation>();
    table.add::<CreatePasswordLink>();
    table.add::<MailPasswordLink>();
}

/// Maximum lifetime of an invitation, in days.
pub const MAX_INVITATION_DAYS: u32 = 365;
/// Maximum number of times one invitation can be used.
pub const MAX_INVITATION_USES: u32 = Stored::MAX_USES;
/// Default lifetime of a password reset link. Kept short because the link grants access to an account.
pub const PASSWORD_LINK_DAYS: u32 = 2;
const MAX_PASSWORD_LINK_DAYS: u32 = 30;
/// Default lifetime of an invitation.
const DEFAULT_INVITATION_DAYS: u32 = 7;

/// List a host's valid invitations, newest first.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListInvitations {
    /// Domain of the host. Defaults to the first host that the token can access.
    pub host: Option<String>,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of valid invitations, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InvitationPage {
    /// Invitations on this page.
    pub invitations: Vec<Invitation>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A valid invitation. The link is not included, because only a hash of it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Invitation {
    /// Invitation ID.
    pub id: String,
    /// Domain of the host.
    pub host: String,
    /// Purpose of the invitation.
    pub purpose: InvitationFor,
    /// Username reserved for the new account. Null if the invitee chooses it.
    pub name: Option<String>,
    /// The invitee's full name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_name: Option<String>,
    /// Account that is added to the invitee's roster, or whose password is reset.
    pub account: Option<String>,
    /// Administrator or user who created the invitation.
    #[serde(rename = "made_by")]
    pub created_by: String,
    /// Number of remaining uses.
    pub uses: u32,
    /// Creation time.
    pub created_at: Timestamp,
    /// Expiry time.
    pub expires_at: Timestamp,
}

/// Purpose of an invitation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum InvitationFor {
    /// Create an account.
    Account,
    /// Add a contact.
    Contact,
    /// Reset a password.
    Password,
}

impl Operation for ListInvitations {
    const NAME: &str = "invitation.list";
    const ROUTE: Route = Route::get("/invitations");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = InvitationPage;

    async fn run(self, cx: Call<'_>) -> Result<InvitationPage, OpsError> {
        let before = self.page.numeric_cursor()?.unwrap_or(i64::MAX);
        let size = self.page.size()?;
        let host = cx.host(&cx.domain_or_first(self.host).await?).await?;
        let mut stored = cx.storage.invitations().list(host, before, size + 1).await?;
        Ok(InvitationPage {
            next: truncate_page(&mut stored, size).map(|invitation| invitation.id.to_string()),
            invitations: stored.into_iter().map(Invitation::from).collect(),
        })
    }
}

/// Create an invitation to register an account, and show its links.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct CreateInvitation {
    /// Host on which the accounts will be created.
    pub host: String,
    /// Username for the new account, without the domain. By default, the invitee chooses it.
    #[serde(default)]
    pub name: String,
    /// The invitee's full name, for the new account's vCard.
    #[serde(default)]
    pub full_name: String,
    /// The invitee's email address, for the new account's vCard.
    #[serde(default)]
    pub email: String,
    /// Account to add as a contact for each invitee. By default, no contact is added.
    #[serde(default)]
    pub contact: String,
    /// Groups that the new accounts join.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Number of times the invitation can be used, 1 to 1000. Default: 1.
    pub uses: Option<u32>,
    /// Days until the invitation expires, 1 to 365. Default: 7.
    pub days: Option<u32>,
}

/// A new invitation's links. They cannot be retrieved again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreatedInvitation {
    /// Invitation ID.
    pub id: String,
    /// URL of the landing page with instructions.
    pub page: String,
    /// XMPP URI that opens a chat client. Null for a password reset.
    pub uri: Option<String>,
    /// Whether the page is only reachable from the server's own machine.
    pub is_local: bool,
    /// Expiry time.
    pub expires_at: Timestamp,
}

impl Operation for CreateInvitation {
    const NAME: &str = "invitation.add";
    const ROUTE: Route = Route::post("/invitations")
        .body("NewInvitation")
        .success(Success::Created("/invitations/{id}"));
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = CreatedInvitation;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let target = match self.name.as_str() {
            "" => self.host.clone(),
            name => format!("{name}@{}", self.host),
        };
        let uses = counted(self.uses.unwrap_or(1), "use", "uses");
        let days = counted(self.days.unwrap_or(DEFAULT_INVITATION_DAYS), "day", "days");
        Some(Entry::new(target).after(format!("{uses}, {days}")))
    }

    async fn run(self, cx: Call<'_>) -> Result<CreatedInvitation, OpsError> {
        let host = cx.host(&self.host).await?;
        let uses = require_in_range(self.uses.unwrap_or(1), MAX_INVITATION_USES)?;
        let days = require_in_range(self.days.unwrap_or(DEFAULT_INVITATION_DAYS), MAX_INVITATION_DAYS)?;
        let localpart = match self.name.trim() {
            "" => None,
            name => Some(available_localpart(cx, host, &format!("{name}@{}", self.host)).await?),
        };
        let vcard = initial_vcard(&self.full_name, &self.email)?;
        if (localpart.is_some() || vcard.is_some()) && uses != 1 {
            return Err(OpsError::InvalidInput(text!(
                "an invitation that reserves a name can be used only once"
            )));
        }

        let account = match self.contact.trim() {
            "" => None,
            address => Some(find_contact(cx, &self.host, host, address).await?),
        };
        let mut groups = Vec::new();
        for group in &self.groups {
            let found = cx.storage.groups().get(host, group).await?;
            groups.push(
                found
                    .ok_or_else(|| OpsError::GroupNotFound(format!("{group} at {}", self.host)))?
                    .id,
            );
        }
        groups.sort_unstable();
        groups.dedup();

        let new = NewInvitation {
            localpart,
            account,
            groups,
            uses,
            vcard,
            ..single_use_template(cx, host, InvitationPurpose::Account, days)
        };
        store_invitation(cx, new).await
    }
}

/// Create an invitation on behalf of a user, who becomes the invitee's contact (XEP-0401 §5.1).
///
/// The invitee can also register an account if `invitations.by_users` is enabled or the user administers the host.
#[derive(Debug, Default)]
pub struct InviteContact;

impl Operation for InviteContact {
    const NAME: &str = "invitation.contact";
    const PERMISSION: Permission = Permission::AnyAccount;
    const EFFECTS: &[Effect] = &[];
    type Output = CreatedInvitation;

    async fn run(self, cx: Call<'_>) -> Result<CreatedInvitation, OpsError> {
        let Actor::Account { jid, .. } = cx.actor else {
            return Err(cx.actor.permission_denied(text!("the server")));
        };
        let settings = cx.invitations.settings.load_full();
        let account = find_account(&cx.storage, jid).await?;
        let account = account.ok_or_else(|| OpsError::AccountNotFound(jid.clone()))?;
        let is_administrator =
            CreateInvitation::PERMISSION.allows(cx.actor.role()) && cx.actor.can_access(jid.domain());
        let can_register = settings.users_may_invite || is_administrator;
        let purpose = if can_register {
            InvitationPurpose::Account
        } else {
            InvitationPurpose::Contact
        };

        let new = NewInvitation {
            account: Some(account.id),
            ..single_use_template(cx, account.host, purpose, settings.lifetime_days)
        };
        let links = store_invitation(cx, new).await?;
        tracing::info!(user = %cx.actor, can_register, "invitation created by user");
        Ok(links)
    }
}

/// Revoke an invitation, invalidating its links.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RevokeInvitation {
    /// Invitation ID, as listed.
    pub id: String,
}

impl Operation for RevokeInvitation {
    const NAME: &str = "invitation.revoke";
    const ROUTE: Route = Route::delete("/invitations/{id}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.id))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let id = parse_id(&self.id, "id")?;
        let found = cx
            .storage
            .invitations()
            .get(id)
            .await?
            .ok_or(OpsError::InvitationNotFound)?;
        cx.actor.require_host(&found.domain)?;
        cx.storage.invitations().remove(id).await?;
        Ok(())
    }
}

impl Command for RevokeInvitation {
    const COMMAND: &str = "invite.revoke";

    fn print(&self, (): &()) -> Printout {
        "invitation revoked".into()
    }
}

/// Create a password reset link for an account. The old password stays valid until the link is used.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct CreatePasswordLink {
    /// Bare JID of the account.
    pub jid: String,
    /// Days until the link expires, 1 to 30. Default: 2.
    pub days: Option<u32>,
}

impl Operation for CreatePasswordLink {
    const NAME: &str = "invitation.password";
    const ROUTE: Route = Route::post("/accounts/{jid}/password-link").success(Success::Created("/invitations/{id}"));
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl];
    type Output = CreatedInvitation;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid).after(counted(self.days.unwrap_or(PASSWORD_LINK_DAYS), "day", "days")))
    }

    async fn has_effect(&self, cx: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        cx.account_access_has_effect(&self.jid, effect).await
    }

    async fn run(self, cx: Call<'_>) -> Result<CreatedInvitation, OpsError> {
        let days = require_in_range(self.days.unwrap_or(PASSWORD_LINK_DAYS), MAX_PASSWORD_LINK_DAYS)?;
        let FoundAccount { jid, account } = cx.writable_account(&self.jid).await?;
        if let Some(backend) = cx.authenticator.managing_backend(jid.domain(), &account.link) {
            return Err(PasswordError::ManagedByBackend(backend.to_owned()).into());
        }
        let new = single_use_template(cx, account.host, InvitationPurpose::Password, days);
        store_invitation(
            cx,
            NewInvitation {
                account: Some(account.id),
                ..new
            },
        )
        .await
    }
}

/// Email a password reset link to an account's confirmed recovery email address.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct MailPasswordLink {
    /// Bare JID of the account.
    pub jid: String,
    /// Days until the link expires, 1 to 30. Default: 2.
    pub days: Option<u32>,
}

/// Result of emailing a password reset link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SentPasswordLink {
    /// Bare JID of the account.
    pub jid: String,
    /// Email address that the link was sent to.
    pub address: String,
}

impl Operation for MailPasswordLink {
    const NAME: &str = "invitation.password.mail";
    const ROUTE: Route = Route::post("/accounts/{jid}/password-link/mail");
    const PERMISSION: Permission = CreatePasswordLink::PERMISSION;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = SentPasswordLink;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        // The nested `CreatePasswordLink` operation writes the audit entry.
        None
    }

    async fn run(self, cx: Call<'_>) -> Result<SentPasswordLink, OpsError> {
        let Self { jid: account, days } = self;
        let found = cx.writable_account(&account).await?;
        if let Some(backend) = cx
            .authenticator
            .managing_backend(found.jid.domain(), &found.account.link)
        {
            return Err(PasswordError::ManagedByBackend(backend.to_owned()).into());
        }
        let Some(address) = found.active_recovery_address(&cx).await? else {
            return Err(OpsError::Rejected(text!(
                "{account} has no active recovery email address: create a link and deliver it yourself"
            )));
        };
        let links = cx
            .call(CreatePasswordLink {
                jid: account.clone(),
                days,
            })
            .await?;
        let period = counted(days.unwrap_or(PASSWORD_LINK_DAYS), "day", "days");
        send_or_revoke(cx, &address, &found, links, &period).await?;
        Ok(SentPasswordLink { jid: account, address })
    }
}

/// Email a self-service password reset link. Anyone can request one, so it expires after an hour.
pub struct MailResetLink {
    /// The account whose password is being reset.
    pub found: FoundAccount,
    /// Recipient email address.
    pub to: String,
}

impl Operation for MailResetLink {
    const NAME: &str = "invitation.password.reset";
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl, Effect::Outbound];
    type Output = ();

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let account = &self.found.account;
        let new = NewInvitation {
            account: Some(account.id),
            expires_at: storage::later(cx.now(), HOUR),
            ..single_use_template(cx, account.host, InvitationPurpose::Password, 0)
        };
        send_or_revoke(cx, &self.to, &self.found, store_invitation(cx, new).await?, "an hour").await
    }
}

/// Emails a reset link, and revokes it if that fails. `period` is the link's lifetime in words, such as "2 days".
async fn send_or_revoke(
    cx: Call<'_>,
    to: &str,
    found: &FoundAccount,
    links: CreatedInvitation,
    period: &str,
) -> Result<(), OpsError> {
    let sent = send_link(cx, to, found, &links, period).await;
    if sent.is_err() {
        // The link was never delivered, so do not leave it valid.
        cx.call(RevokeInvitation { id: links.id }).await?;
    }
    sent
}

async fn send_link(
    cx: Call<'_>,
    to: &str,
    found: &FoundAccount,
    links: &CreatedInvitation,
    period: &str,
) -> Result<(), OpsError> {
    if links.is_local {
        return Err(OpsError::Rejected(text!(
            "the link would work only on the server's own machine: set the public URL (http.public_url) first"
        )));
    }
    let link = parse_id(&links.id, "id")?;
    if !cx
        .storage
        .accounts()
        .bind_recovery_link(found.account.id, to, link)
        .await?
    {
        return Err(OpsError::InvitationNotFound);
    }
    let text = reset_email_body(found.jid.as_str(), &links.page, period);
    cx.mailer.send(&[to.to_owned()], "Reset your password", &text).await?;
    Ok(())
}

fn reset_email_body(account: &str, link: &str, period: &str) -> String {
    format!(
        "Use this link to set a new password for your chat account {account}:\n\n{link}\n\n\
         The link works once and expires in {period}. Your old password stays valid until you use it.\n\
         If you do not need a new password, you can ignore this email.\n"
    )
}

/// Builds a single-use invitation with placeholders for `token_hash` and `parent`, which are filled in when it is
/// stored.
fn single_use_template(cx: Call<'_>, host: HostId, purpose: InvitationPurpose, days: u32) -> NewInvitation {
    NewInvitation {
        token_hash: [0; 32],
        host,
        created_by: cx.actor.to_string(),
        parent: GrantParent::SERVER,
        purpose,
        localpart: None,
        account: None,
        groups: Vec::new(),
        uses: 1,
        vcard: None,
        expires_at: storage::later(cx.storage.now(), storage::days(days)),
    }
}

/// Generates a token for an invitation, stores the invitation and returns its links.
///
/// The actor is recorded as the invitation's parent (its grantor), and the invitation expires no later than the actor's
/// own access.
async fn store_invitation(cx: Call<'_>, new: NewInvitation) -> Result<CreatedInvitation, OpsError> {
    let parent = cx.grant_parent().await?;
    let expires_at = new.expires_at.min(cx.actor.expires_at().unwrap_or(Timestamp::MAX));
    let token = InvitationToken::generate(&SystemRandom);
    let id = match cx
        .storage
        .invitations()
        .add(&NewInvitation {
            token_hash: token.hash(),
            parent,
            expires_at,
            ..new
        })
        .await?
    {
        AddInvitationOutcome::Added(id) => id,
        AddInvitationOutcome::NameTaken => return Err(OpsError::NameTaken),
        AddInvitationOutcome::TooMany => {
            return Err(OpsError::InvalidInput(text!(
                "there are too many invitations: revoke some, or wait until they expire"
            )));
        }
    };
    let stored = cx
        .storage
        .invitations()
        .get(id)
        .await?
        .ok_or(OpsError::InvitationNotFound)?;
    Ok(cx.invitations.to_created_invitation(stored, &token))
}

/// Returns the localpart of `address` for use by a new account. Fails if the name exists in an authentication backend
/// or is still reserved after an account was deleted.
async fn available_localpart(cx: Call<'_>, host: HostId, address: &str) -> Result<String, OpsError> {
    let (jid, local) = parse_account_jid(address)?;
    let accounts = cx.storage.accounts();
    let settings = cx.authenticator.settings();
    let since = settings.registration.reserved_since(cx.storage.now());
    if let Some(name) = accounts
        .find_deleted(host, &local, settings.lookalikes(), since)
        .await?
    {
        return Err(OpsError::Rejected(text!(
            "this name is reserved by the deleted account {name}@{host}: release it first",
            host = jid.domain()
        )));
    }
    match cx.authenticator.exists_in_backend(&jid).await {
        Some(true) => Err(OpsError::InAuthBackend(jid)),
        _ => Ok(local),
    }
}

/// Looks up the account to add as the invitee's contact, which must be on the same host.
async fn find_contact(cx: Call<'_>, domain: &str, host: HostId, address: &str) -> Result<AccountId, OpsError> {
    let (jid, local) = parse_account_jid(address)?;
    let account = if jid.domain() == domain {
        cx.storage.accounts().find(host, &local).await?
    } else {
        None
    };
    Ok(account.ok_or(OpsError::AccountNotFound(jid))?.id)
}

fn require_in_range(number: u32, max: u32) -> Result<u32, OpsError> {
    if (1..=max).contains(&number) {
        return Ok(number);
    }
    Err(OpsError::InvalidInput(text!(
        "{number} is not a number from 1 to {max}"
    )))
}

impl From<storage::Invitation> for Invitation {
    fn from(invitation: storage::Invitation) -> Self {
        Self {
            id: invitation.id.to_string(),
            host: invitation.domain,
            purpose: match invitation.purpose {
                InvitationPurpose::Account => InvitationFor::Account,
                InvitationPurpose::Contact => InvitationFor::Contact,
                InvitationPurpose::Password => InvitationFor::Password,
            },
            name: invitation.localpart,
            full_name: invitation.full_name,
            account: invitation.account.map(|(_, jid)| jid),
            created_by: invitation.created_by,
            uses: invitation.uses,
            created_at: invitation.created_at,
            expires_at: invitation.expires_at,
        }
    }
}

impl Invitation {
    /// Returns whether the invitee can create an account.
    #[must_use]
    pub fn can_register(&self) -> bool {
        self.purpose == InvitationFor::Account
    }
}
