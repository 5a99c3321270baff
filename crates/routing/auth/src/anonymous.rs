//! The ANONYMOUS mechanism (XEP-0175): a random address for as long as the stream lasts, and no stored data.

use protocol::Jid;
use protocol::sasl::{Failure, anonymous};

use crate::exchange::Exchange;
use crate::{Authenticated, random};

impl Exchange {
    pub(crate) fn anonymous(&self, message: &[u8]) -> Result<Authenticated, Failure> {
        anonymous::check(message)?;
        let localpart = anonymous::guest_name(&random::bytes(&*self.inner.random));
        let jid = Jid::from_parts(Some(&localpart), &self.connection.host, None);
        Ok(Authenticated::guest(jid.expect(
            "hexadecimal digits are a localpart, and the host is prepared",
        )))
    }
}
