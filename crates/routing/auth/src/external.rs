//! The EXTERNAL mechanism: login with a client certificate (XEP-0178 §2).

use protocol::Jid;
use protocol::sasl::{Failure, FailureCondition, external};

use crate::exchange::Exchange;
use crate::{AuthenticatedClient, certificate};

impl Exchange {
    pub(crate) async fn authenticate_external(&self, message: &[u8]) -> Result<AuthenticatedClient, Failure> {
        let authzid = external::parse(message)?;
        let accounts = certificate::accounts(&self.connection, &self.inner.settings.load());
        let jid = self.choose_account(accounts, authzid)?;
        let username = jid.local().expect("certificate accounts always have a localpart");
        let lookup = self.look_up_account(username).await?;
        lookup.found.as_ref().ok_or(Failure::not_authorized())?;
        let change = self.require_active_in_backend(&lookup).await?;
        let found = self.reload_if_changed(&lookup, change).await?;
        self.authorize(&lookup, found, None)
    }

    /// Selects the account named by `authzid`, or the certificate's only account if there is no `authzid`.
    fn choose_account(&self, mut accounts: Vec<Jid>, authzid: Option<&str>) -> Result<Jid, Failure> {
        let invalid = |text| Failure::new(FailureCondition::InvalidAuthzid, text);
        let Some(authzid) = authzid else {
            if accounts.len() != 1 {
                return Err(invalid(
                    "the certificate names multiple accounts; specify which one to use",
                ));
            }
            return Ok(accounts.remove(0));
        };
        accounts
            .into_iter()
            .find(|jid| self.authzid_matches(authzid, jid))
            .ok_or_else(|| invalid("the certificate does not name this account"))
    }
}
