//! XEP-0445: Pre-Authenticated In-Band Registration. A client sends the token of an invitation, and may then register
//! an account although registration is not open to everybody.

use auth::{InvitationToken, LoginKind, admission::on_behalf_of};
use protocol::{Condition, StanzaError};
use storage::{Invitation, InvitationPurpose, within_login_timeout};

use super::{
    Negotiation,
    register::{Answer, unavailable},
};

/// A valid invitation.
#[derive(Debug, Clone)]
pub(super) struct Invited {
    /// Hash of its token.
    pub(super) token_hash: [u8; 32],
    /// The invitation, as it was when the client sent the token.
    pub(super) invitation: Invitation,
}

impl Negotiation {
    /// Whether the client may send the token of an invitation.
    pub(super) fn may_be_invited(&self) -> bool {
        self.settings.accepts_invitations && self.peer.is_encrypted()
    }

    /// Checks a token. Its expiry time counts only now, not when the person has filled in the form (§5).
    pub(super) async fn accept_invitation(&mut self, token: &str) -> Answer {
        if let Some(text) = self.registration_obstacle() {
            return Err(StanzaError::with_text(Condition::ResourceConstraint, text));
        }
        let found = match InvitationToken::parse(token) {
            Some(token) => {
                let (hash, invitations) = (token.hash(), self.server.router.storage().invitations().clone());
                let found = within_login_timeout(on_behalf_of(self.peer.address.ip(), invitations.find(&hash))).await;
                found.map_err(|error| unavailable(&error))?.map(|found| (hash, found))
            }
            None => None,
        };
        let domain = self.host().domain();
        let found = found.filter(|(_, found)| found.purpose == InvitationPurpose::Account && found.domain == domain);
        let Some((token_hash, invitation)) = found else {
            self.refused_registrations += 1;
            let address = self.peer.address.ip();
            let authenticator = &self.server.authenticator;
            authenticator.count_wrong_secret(LoginKind::Xmpp, address, token);
            let text = "the invitation is not valid, or not any more: ask for another one";
            return Err(StanzaError::with_text(Condition::ItemNotFound, text));
        };
        self.allow_time_for_form();
        self.invitation = Some(Invited { token_hash, invitation });
        Ok(None)
    }
}
