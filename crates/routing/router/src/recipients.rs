//! Resolves a stanza's recipient to an account, creating the account on demand if an authentication backend knows the
//! user.

use std::sync::Arc;

use protocol::{Condition, ErrorType, IqType, Jid, Kind, MessageType, PresenceType, StanzaError};

use crate::{Account, Accounts, RoutingState, async_trait, database_stanza_error};

/// Creates accounts on demand for recipients that exist only in an authentication backend.
#[async_trait]
pub trait RecipientProvisioner: Send + Sync {
    /// Creates the account for this bare JID if a backend knows the user. Returns whether the account now exists, or
    /// `None` if that could not be determined.
    ///
    /// The lookup counts against the rate limit of `payer`, which is the bare JID of a local user, or the domain of any
    /// other sender.
    async fn create(&self, recipient: &Jid, payer: &str) -> Option<bool>;
}

impl Accounts {
    /// Sets the authentication backends to consult for recipients that have no account. Only the first call has any
    /// effect.
    pub fn set_backends(&self, backends: Arc<dyn RecipientProvisioner>) {
        let _ = self.backends.set(backends);
    }

    /// Looks up the recipient's account, falling back to the authentication backends for stanzas that initiate contact.
    pub(crate) async fn find_recipient(
        &self,
        flow: &RoutingState<'_>,
        to: &Jid,
    ) -> Result<Option<Arc<Account>>, StanzaError> {
        let lookup_error = |error| database_stanza_error("looking up an account", &error);
        let found = self.find(to).await.map_err(lookup_error)?;
        let (None, Some(backends), Some(from)) = (&found, self.backends.get(), &flow.stanza.from) else {
            return Ok(found);
        };
        let initiates_contact = matches!(
            flow.stanza.kind,
            Kind::Message(MessageType::Chat | MessageType::Normal)
                | Kind::Presence(PresenceType::Subscribe)
                | Kind::Iq(IqType::Get)
        );
        if !initiates_contact {
            return Ok(None);
        }

        let is_user = flow.sender_session.is_some_and(|sender| !sender.account.is_anonymous);
        let payer = if is_user { from.bare_str() } else { from.domain() };
        match backends.create(&to.to_bare(), payer).await {
            Some(true) => self.find(to).await.map_err(lookup_error),
            None if is_user => {
                let text = "the server cannot look up this recipient right now; try again later";
                Err(StanzaError::with_text(Condition::InternalServerError, text).with_type(ErrorType::Wait))
            }
            // For other senders, an error would reveal which accounts exist.
            None | Some(false) => Ok(None),
        }
    }
}
