//! The ANONYMOUS mechanism (XEP-0175). Guests get a random JID for the lifetime of the stream, and nothing is stored.

use protocol::Jid;
use protocol::sasl::{Failure, anonymous};

use crate::exchange::Exchange;
use crate::{AuthenticatedClient, random};

impl Exchange {
    pub(crate) fn authenticate_anonymous(&self, message: &[u8]) -> Result<AuthenticatedClient, Failure> {
        anonymous::check(message)?;
        let localpart = anonymous::guest_name(&random::bytes(&*self.inner.random));
        let jid = Jid::from_parts(Some(&localpart), &self.connection.host, None);
        Ok(AuthenticatedClient::guest(jid.expect(
            "hex digits form a valid localpart, and the host is already prepared",
        )))
    }
}
