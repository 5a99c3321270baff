//! Redeeming invitations from their landing page. The token in the link is the only credential required.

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

use crate::{OpsError, accounts::Password, lookup::parse_account_jid, sessions::SessionControl};

const MAX_FULL_NAME_CHARS: usize = 100;

/// Builds invitation links and redeems them.
#[derive(Clone)]
pub struct Invitations {
    /// The database.
    pub storage: Storage,
    /// Live sessions.
    pub sessions: Arc<dyn SessionControl>,
    /// Handles admission, registration and password changes.
    pub authenticator: Authenticator,
    /// Current property values, updated at runtime.
    pub settings: Arc<ArcSwap<InvitationSettings>>,
    /// Base URL for links.
    pub public_url: Arc<PublicUrl>,
    /// Sends the notice after a password reset.
    pub mailer: transport::mail::Mailer,
}

/// Properties for the invitations that users create from their chat client.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct InvitationSettings {
    /// Lets anyone invited by a user create an account on this server. If disabled, users can only invite contacts who
    /// already have an account, here or on a remote server.
    #[property("invitations.by_users", "Users can invite new users")]
    #[effects(none)]
    pub users_may_invite: bool,
    /// After this many days, the invitation can no longer be used.
    #[property(
        "invitations.valid_days", "Lifetime of user invitations", range = 1..=super::MAX_INVITATION_DAYS as i64
    )]
    #[effects(none)]
    #[default(7)]
    pub lifetime_days: u32,
}

/// A valid invitation, as shown to the invitee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvitationView {
    /// The invitation's details.
    pub info: super::Invitation,
    /// URL of the landing page.
    pub page: String,
    /// XMPP URI that opens a chat client. `None` for a password reset.
    pub uri: Option<String>,
}

impl Invitations {
    /// Looks up a valid invitation by the token in its link.
    ///
    /// # Errors
    /// Fails if the token is invalid, if the IP address has too many pending requests, or on a database error.
    #[crate::boxed]
    pub async fn look_up(&self, token: &str, from: IpAddr) -> Result<InvitationView, OpsError> {
        // Apply the admission rules for password reset links. The link's purpose is not known yet, and reset links must
        // work even from an IP address that is locked out.
        let _admission = self.authenticator.begin_admission(EntryPoint::PasswordLink, from)?;
        let (token, invitation) = self.find_by_token(token).await?;
        Ok(self.with_links(invitation, &token))
    }

    /// Rebuilds a valid invitation's links for an administrator who has its token.
    ///
    /// # Errors
    /// Fails if the token is invalid, or on a database error.
    #[crate::boxed]
    pub async fn links(&self, token: &str) -> Result<super::CreatedInvitation, OpsError> {
        let (token, invitation) = self.find_by_token(token).await?;
        Ok(self.to_created_invitation(invitation, &token))
    }

    pub(super) fn to_created_invitation(
        &self,
        invitation: Invitation,
        token: &InvitationToken,
    ) -> super::CreatedInvitation {
        let is_local = self.public_url.is_local(&invitation.domain);
        let InvitationView { info, page, uri } = self.with_links(invitation, token);
        super::CreatedInvitation {
            id: info.id,
            page,
            uri,
            is_local,
            expires_at: info.expires_at,
        }
    }

    fn with_links(&self, invitation: Invitation, token: &InvitationToken) -> InvitationView {
        InvitationView {
            page: format!(
                "{}/invite/{}",
                self.public_url.for_domain(&invitation.domain),
                token.reveal()
            ),
            uri: client_uri(&invitation, token),
            info: invitation.into(),
        }
    }

    /// Registers an account using an invitation. Returns the new JID and whether the account is awaiting approval.
    ///
    /// `name` is ignored if the invitation reserves a username. `full_name` goes in the vCard and may be empty.
    ///
    /// # Errors
    /// Fails if the invitation is invalid, the name is taken, the full name or password is unacceptable, or a
    /// registration limit is reached.
    #[crate::boxed]
    pub async fn register(
        &self,
        token: &str,
        name: &str,
        full_name: &str,
        password: &Password,
        from: IpAddr,
    ) -> Result<(String, bool), OpsError> {
        let admission = self.authenticator.begin_admission(EntryPoint::Invitation, from)?;
        let (token, invitation) = self.find_by_token(token).await?;
        if invitation.purpose != InvitationPurpose::Account {
            return Err(OpsError::InvitationNotFound);
        }
        let token_hash = token.hash();
        let is_unprintable = |ch: char| ch.is_control() || matches!(ch, '\u{fffe}' | '\u{ffff}');
        if full_name.chars().count() > MAX_FULL_NAME_CHARS || full_name.contains(is_unprintable) {
            return Err(OpsError::InvalidInput(text!(
                "enter your name as a single line of up to {max} characters",
                max = MAX_FULL_NAME_CHARS
            )));
        }

        let name = invitation.localpart.as_deref().unwrap_or_else(|| name.trim());
        let (jid, _) = parse_account_jid(&format!("{name}@{}", invitation.domain))?;
        let applicant = Applicant {
            host: invitation.host,
            jid: &jid,
            password: password.reveal(),
            address: from,
            invitation: Some((&token_hash, &invitation)),
        };
        let grant = admission.admit(Subject::host(&invitation.domain), applicant).await?;
        let prepared = self.authenticator.prepare_registration(grant).await;
        let registered = prepared
            .map_err(registration_error)?
            .complete()
            .await
            .map_err(registration_error)?;
        self.initialize_account(registered.account, &jid, full_name, &invitation)
            .await;
        Ok((jid.to_string(), registered.is_waiting))
    }

    /// Sets a new password using a reset link, and returns the account's JID.
    ///
    /// This invalidates all of the account's reset links and closes its sessions.
    ///
    /// # Errors
    /// Fails if the link is invalid, the account is denied admission, or the password is unacceptable.
    #[crate::boxed]
    pub async fn set_password(&self, token: &str, password: &Password, from: IpAddr) -> Result<String, OpsError> {
        let admission = self.authenticator.begin_admission(EntryPoint::PasswordLink, from)?;
        let (token, invitation) = self.find_by_token(token).await?;
        let (InvitationPurpose::Password, Some((account, address))) = (invitation.purpose, invitation.account) else {
            return Err(OpsError::InvitationNotFound);
        };
        let (jid, _) = parse_account_jid(&address)?;
        let stored = self
            .storage
            .accounts()
            .get(account)
            .await?
            .ok_or(OpsError::InvitationNotFound)?;
        let subject = Subject::account(&jid, stored.is_locked(self.storage.now()));
        let grant = admission.admit(subject, account).await?;

        let is_administrator = self.storage.administrators().role(account).await?.is_some();
        let name = address.split('@').next().unwrap_or_default();
        self.authenticator
            .check_new_password(name, password.reveal(), is_administrator)?;
        let token_hash = token.hash();
        let changed = self
            .authenticator
            .change_password_with_link(&grant, &token_hash, password.reveal());
        if !changed.await? {
            return Err(OpsError::InvitationNotFound);
        }

        if let Ok(jid) = address.parse::<Jid>() {
            self.sessions.access_changed(&jid, account).await;
        }
        tracing::info!(account = address, "password changed with a reset link");
        if let Err(error) = self.send_reset_notice(account, &address).await {
            tracing::warn!(account = address, %error, "failed to send password reset notice");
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

    async fn find_by_token(&self, token: &str) -> Result<(InvitationToken, Invitation), OpsError> {
        let token = InvitationToken::parse(token).ok_or(OpsError::InvitationNotFound)?;
        let found = self.storage.invitations().find(&token.hash()).await?;
        Ok((token, found.ok_or(OpsError::InvitationNotFound)?))
    }

    /// Makes a new account visible to the router, then sets its full name and adds its first contact.
    async fn initialize_account(&self, id: AccountId, jid: &Jid, full_name: &str, invitation: &Invitation) {
        self.sessions.evict_account(jid);
        // Set the name first, because the inviter's client fetches it as soon as the contact appears.
        if !full_name.is_empty() {
            // Preserve any vCard fields that came with the invitation, such as an email address.
            let initial_card = self.storage.vcards().get(id).await.ok().flatten();
            let initial_card = initial_card.and_then(|card| tree::parse(&card, "").ok());
            let other_fields = initial_card
                .iter()
                .flat_map(Element::elements)
                .filter(|field| !field.is("FN", ns::VCARD));
            let name = Element::new("FN", ns::VCARD).text(full_name);
            let card = Element::new("vCard", ns::VCARD)
                .child(name)
                .children_from(other_fields.cloned());
            if let Err(error) = self.sessions.request_as_account(jid, id, card).await {
                tracing::warn!(account = %jid, %error, "failed to store new account's full name");
            }
        }
        if let Some((inviter, address)) = &invitation.account
            && let Ok(address) = address.parse::<Jid>()
        {
            self.sessions.make_contacts((id, jid), (*inviter, &address)).await;
        }
    }
}

fn registration_error(error: RegistrationError) -> OpsError {
    match error {
        // Do not reveal which existing name is similar.
        RegistrationError::Taken | RegistrationError::Lookalike => OpsError::NameTaken,
        RegistrationError::NotInvited => OpsError::InvitationNotFound,
        RegistrationError::TooMany(_) | RegistrationError::BackendUnavailable | RegistrationError::Rejected(_) => {
            OpsError::Rejected(error.text())
        }
        RegistrationError::Password(error) => error.into(),
        RegistrationError::Storage(error) => error.into(),
    }
}

/// Returns the XMPP URI that opens an invitation in a chat client, or `None` for a password reset.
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
