//! XEP-0199: XMPP Ping.

use protocol::ns;
use router::{Feature, IqPayload, IqResult, IqTarget, Request, Xep, async_trait};

/// Replies to pings with an empty result.
pub(crate) struct Ping;

#[async_trait]
impl Feature for Ping {
    fn name(&self) -> &'static str {
        "ping"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(199, "2.0.1")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::Host, "ping", ns::PING),
            (IqTarget::OwnAccount, "ping", ns::PING),
        ]
    }

    async fn handle_iq(&self, _request: &Request) -> IqResult {
        Ok(None)
    }
}
