//! Actions of an invited person on the page of an invitation. The token is the only permission that is needed.

use std::{net::IpAddr, sync::Arc};

use arc_swap::ArcSwap;
use auth::{
    Applicant, Authenticator, InvitationToken, RegistrationError,
    admission::{EntryPoint, Subject},
};
use base::settings::Properties;
use i18n::{Translatable, text};
use protocol::{
    Element, Jid, ns,
    stream::tree,
    xep::pre_auth::{register_uri, roster_uri},
};
use storage::{AccountId, Invitation, InvitationPurpose, Storage};
use transport::PublicUrl;

use crate::{OpsError, accounts::Password, lookup::account_address, sessions::SessionControl};

/// Longest name of a person, in characters.
const FULL_NAME_CHARS_MAX: usize = 100;

/// The links of invitations, and their use.
#[derive(Clone)]
pub struct Invitations {
    /// The database.
    pub storage: Storage,
    /// Live sessions.
    pub sessions: Arc<dyn SessionControl>,
    /// Passwords.
    pub authenticator: Authenticator,
    /// Settings. They may change at any time.
    pub settings: Arc<ArcSwap<InvitationSettings>>,
    /// Beginning of the links.
    pub public_url: Arc<PublicUrl>,
    /// Sends the notice after a password reset.
    pub mailer: transport::mail::Mailer,
}

/// Settings of the invitations that users make in their chat client.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct InvitationSettings {
    /// People invited by a user can create an account here. If off, users can invite only people who already have an
    /// account, here or on another server.
    #[property("invitations.by_users", "Users can invite new people")]
    #[effects(none)]
    pub users_may_invite: bool,
    /// After this many days, the invitation can no longer be used.
    #[property(
        "invitations.valid_days", "Invitations by users expire after", range = 1..=super::INVITATION_DAYS_MAX as i64
    )]
    #[effects(none)]
    #[default(7)]
    pub user_days: u32,
}

/// A valid invitation, for the person who opens it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenInvitation {
    /// Everything about it.
    pub info: super::Invitation,
    /// Address of the page that explains everything.
    pub page: String,
    /// Address that opens a chat client; none for a new password.
    pub uri: Option<String>,
}

impl Invitations {
    /// Finds a valid invitation by the token in its link.
    ///
    /// # Errors
    /// If there is none, the address has too many pending requests, or the database fails.
    #[crate::boxed]
    pub async fn open(&self, token: &str, from: IpAddr) -> Result<OpenInvitation, OpsError> {
        // The link's purpose is not known yet, and a password link must open from a blocked address.
        let _arrival = self.authenticator.arrive(EntryPoint::PasswordLink, from)?;
        let (token, invitation) = self.found(token).await?;
        Ok(self.with_links(invitation, &token))
    }

    /// The links of a valid invitation again, for an administrator who has its token.
    ///
    /// # Errors
    /// If there is none, or the database fails.
    #[crate::boxed]
    pub async fn links(&self, token: &str) -> Result<super::CreatedInvitation, OpsError> {
        let (token, invitation) = self.found(token).await?;
        Ok(self.created(invitation, &token))
    }

    pub(super) fn created(&self, invitation: Invitation, token: &InvitationToken) -> super::CreatedInvitation {
        let is_local = self.public_url.is_local(&invitation.domain);
        let OpenInvitation { info, page, uri } = self.with_links(invitation, token);
        super::CreatedInvitation {
            id: info.id,
            page,
            uri,
            is_local,
            expires_at: info.expires_at,
        }
    }

    fn with_links(&self, invitation: Invitation, token: &InvitationToken) -> OpenInvitation {
        OpenInvitation {
            page: format!("{}/invite/{}", self.public_url.of(&invitation.domain), token.reveal()),
            uri: client_uri(&invitation, token),
            info: invitation.into(),
        }
    }

    /// Creates an account with an invitation. If that names a name, `name` is ignored. `full_name` is for the vCard, and
    /// may be empty. Returns the new address, and whether the account waits for approval.
    ///
    /// # Errors
    /// If the invitation is not valid, the name is taken, the full name or the password cannot be used, or there are
    /// too many registrations.
    #[crate::boxed]
    pub async fn register(
        &self,
        token: &str,
        name: &str,
        full_name: &str,
        password: &Password,
        from: IpAddr,
    ) -> Result<(String, bool), OpsError> {
        let arrival = self.authenticator.arrive(EntryPoint::Invitation, from)?;
        let (token, invitation) = self.found(token).await?;
        if invitation.purpose != InvitationPurpose::Account {
            return Err(OpsError::NoInvitation);
        }
        let token_hash = token.hash();
        let is_unprintable = |letter: char| letter.is_control() || matches!(letter, '\u{fffe}' | '\u{ffff}');
        if full_name.chars().count() > FULL_NAME_CHARS_MAX || full_name.contains(is_unprintable) {
            return Err(OpsError::Field(text!(
                "write your name in one line of up to {max} characters",
                max = FULL_NAME_CHARS_MAX
            )));
        }
        let name = invitation.localpart.as_deref().unwrap_or_else(|| name.trim());
        let (jid, _) = account_address(&format!("{name}@{}", invitation.domain))?;
        let applicant = Applicant {
            host: invitation.host,
            jid: &jid,
            password: password.reveal(),
            address: from,
            invitation: Some((&token_hash, &invitation)),
        };
        let grant = arrival.admit(Subject::host(&invitation.domain), applicant).await?;
        let prepared = self.authenticator.prepare_registration(grant).await;
        let registered = prepared.map_err(refusal)?.complete().await.map_err(refusal)?;
        self.welcome(registered.account, &jid, full_name, &invitation).await;
        Ok((jid.to_string(), registered.is_waiting))
    }

    /// Sets a new password with a link that an administrator has made. Returns the address of the account. All its
    /// links for a new password then end, and so do all its sessions.
    ///
    /// # Errors
    /// If the link is not valid, the account is not admitted, or the password cannot be used.
    #[crate::boxed]
    pub async fn set_password(&self, token: &str, password: &Password, from: IpAddr) -> Result<String, OpsError> {
        let arrival = self.authenticator.arrive(EntryPoint::PasswordLink, from)?;
        let (token, invitation) = self.found(token).await?;
        let (InvitationPurpose::Password, Some((account, address))) = (invitation.purpose, invitation.account) else {
            return Err(OpsError::NoInvitation);
        };
        let (jid, _) = account_address(&address)?;
        let stored = self
            .storage
            .accounts()
            .get(account)
            .await?
            .ok_or(OpsError::NoInvitation)?;
        let subject = Subject::account(&jid, stored.is_locked(self.storage.now()));
        let grant = arrival.admit(subject, account).await?;
        let is_administrator = self.storage.administrators().role(account).await?.is_some();
        let name = address.split('@').next().unwrap_or_default();
        self.authenticator
            .check_new_password(name, password.reveal(), is_administrator)?;
        let token_hash = token.hash();
        let changed = self
            .authenticator
            .change_password_with_link(&grant, &token_hash, password.reveal());
        if !changed.await? {
            return Err(OpsError::NoInvitation);
        }
        if let Ok(jid) = address.parse::<Jid>() {
            self.sessions.access_changed(&jid, account).await;
        }
        tracing::info!(account = address, "a user set a new password with a link");
        if let Err(error) = self.send_reset_notice(account, &address).await {
            tracing::warn!(account = address, %error, "could not send a password reset notice");
        }
        Ok(address)
    }

    async fn send_reset_notice(&self, account: AccountId, jid: &str) -> Result<(), OpsError> {
        let Some(recovery) = self.storage.accounts().recovery_address(account).await? else {
            return Ok(());
        };
        let body = format!(
            "The password for your chat account {jid} was reset, and all devices were logged out.\n\n\
             If you did not do this, contact your administrator now.\n"
        );
        self.mailer
            .send(&[recovery.address], "Your password was reset", &body)
            .await?;
        Ok(())
    }

    async fn found(&self, token: &str) -> Result<(InvitationToken, Invitation), OpsError> {
        let token = InvitationToken::parse(token).ok_or(OpsError::NoInvitation)?;
        let found = self.storage.invitations().find(&token.hash()).await?;
        Ok((token, found.ok_or(OpsError::NoInvitation)?))
    }

    /// Makes the new account known to the router, and gives it its name and its first contact.
    async fn welcome(&self, id: AccountId, jid: &Jid, full_name: &str, invitation: &Invitation) {
        self.sessions.forget(jid);
        // The name comes first, because the inviter's client asks for it as soon as it has the contact.
        if !full_name.is_empty() {
            // The invitation may have brought a card, with an email address.
            let invited = self.storage.vcards().get(id).await.ok().flatten();
            let invited = invited.and_then(|card| tree::parse(&card, "").ok());
            let kept = invited
                .iter()
                .flat_map(Element::elements)
                .filter(|it| !it.is("FN", ns::VCARD));
            let name = Element::new("FN", ns::VCARD).text(full_name);
            let card = Element::new("vCard", ns::VCARD)
                .child(name)
                .children_from(kept.cloned());
            if let Err(error) = self.sessions.change(jid, id, card).await {
                tracing::warn!(account = %jid, %error, "could not store the name of a new account");
            }
        }
        if let Some((inviter, address)) = &invitation.account
            && let Ok(address) = address.parse::<Jid>()
        {
            self.sessions.make_contacts((id, jid), (*inviter, &address)).await;
        }
    }
}

fn refusal(error: RegistrationError) -> OpsError {
    match error {
        // The answer does not say which name it resembles.
        RegistrationError::Taken | RegistrationError::LooksLike => OpsError::NameTaken,
        RegistrationError::NotInvited => OpsError::NoInvitation,
        RegistrationError::TooMany(_) | RegistrationError::NoSource | RegistrationError::Refused(_) => {
            OpsError::Refused(error.text())
        }
        RegistrationError::Password(error) => error.into(),
        RegistrationError::Storage(error) => error.into(),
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
