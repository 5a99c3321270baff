//! The account for which a stanza is meant. A source of accounts may know a person who has no account here yet.

use std::sync::Arc;

use protocol::{Condition, ErrorType, IqType, Jid, Kind, MessageType, PresenceType, StanzaError};

use crate::{Account, Accounts, Flow, async_trait, unavailable};

/// The sources of accounts, as routing needs them.
#[async_trait]
pub trait NewRecipients: Send + Sync {
    /// Creates the account with this bare JID if a source knows the person. Returns whether it exists now; `None` if
    /// that is not known. `payer` is the bare JID of a local sender, or the domain of another one.
    async fn create(&self, recipient: &Jid, payer: &str) -> Option<bool>;
}

impl Accounts {
    /// Asks these sources about recipients without an account. Only the first call counts.
    pub fn use_sources(&self, sources: Arc<dyn NewRecipients>) {
        let _ = self.sources.set(sources);
    }

    pub(crate) async fn find_recipient(&self, flow: &Flow<'_>, to: &Jid) -> Result<Option<Arc<Account>>, StanzaError> {
        let failed = |error| unavailable("looking up an account", &error);
        let found = self.find(to).await.map_err(failed)?;
        let (None, Some(sources), Some(from)) = (&found, self.sources.get(), &flow.stanza.from) else {
            return Ok(found);
        };
        let is_request = matches!(
            flow.stanza.kind,
            Kind::Message(MessageType::Chat | MessageType::Normal)
                | Kind::Presence(PresenceType::Subscribe)
                | Kind::Iq(IqType::Get)
        );
        if !is_request {
            return Ok(None);
        }
        let is_user = flow.sender.is_some_and(|sender| !sender.account.is_anonymous);
        let payer = if is_user { from.bare_str() } else { from.domain() };
        match sources.create(&to.to_bare(), payer).await {
            Some(true) => self.find(to).await.map_err(failed),
            None if is_user => {
                let text = "the server cannot ask its source of accounts about this address now; try again later";
                Err(StanzaError::with_text(Condition::InternalServerError, text).of_type(ErrorType::Wait))
            }
            // Others would learn from the error which accounts exist.
            None | Some(false) => Ok(None),
        }
    }
}
