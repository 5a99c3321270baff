//! Pre-Authenticated In-Band Registration (XEP-0445).
//!
//! A client that presents an invitation token may register an account even when open registration is disabled.

use auth::{InvitationToken, LoginKind, admission::charge_to_ip};
use protocol::{Condition, StanzaError};
use storage::{Invitation, InvitationPurpose, with_login_timeout};

use super::{
    Negotiation,
    register::{Response, unavailable},
};

/// An invitation whose token has been verified.
#[derive(Debug, Clone)]
pub(super) struct VerifiedInvitation {
    pub(super) token_hash: [u8; 32],
    /// Snapshot taken when the client presented the token.
    pub(super) invitation: Invitation,
}

impl Negotiation {
    /// Returns whether the client may present an invitation token.
    pub(super) fn accepts_invitations(&self) -> bool {
        self.settings.accepts_invitations && self.may_send_password()
    }

    /// Verifies an invitation token. Expiry is checked only here, and not again when the form is submitted (§5).
    pub(super) async fn accept_invitation(&mut self, token: &str) -> Response {
        if let Some(text) = self.registration_limit_error() {
            return Err(StanzaError::with_text(Condition::ResourceConstraint, text));
        }
        let found = match InvitationToken::parse(token) {
            Some(token) => {
                let hash = token.hash();
                let invitations = self.server.router.storage().invitations().clone();
                let found = with_login_timeout(charge_to_ip(self.peer.address.ip(), invitations.find(&hash))).await;
                found.map_err(|error| unavailable(&error))?.map(|found| (hash, found))
            }
            None => None,
        };
        let domain = self.host().domain();
        let found = found.filter(|(_, found)| found.purpose == InvitationPurpose::Account && found.domain == domain);
        let Some((token_hash, invitation)) = found else {
            self.rejected_registrations += 1;
            let address = self.peer.address.ip();
            let authenticator = &self.server.authenticator;
            authenticator.count_wrong_secret(LoginKind::Xmpp, address, token);
            let text = "the invitation is invalid or has expired; ask for a new one";
            return Err(StanzaError::with_text(Condition::ItemNotFound, text));
        };
        self.allow_time_for_form();
        self.invitation = Some(VerifiedInvitation { token_hash, invitation });
        Ok(None)
    }
}
