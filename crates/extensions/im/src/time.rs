//! XEP-0202: Entity Time.

use protocol::{Element, ns, xep::datetime};
use router::{Feature, IqPayload, IqResult, IqTarget, Request, Xep, async_trait};
use storage::{Clock, SystemClock};

use crate::errors;

/// Reports the server's current time in UTC.
pub(crate) struct Time;

#[async_trait]
impl Feature for Time {
    fn name(&self) -> &'static str {
        "time"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(202, "2.0")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[(IqTarget::Host, "time", ns::TIME)]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        if request.is_set() {
            return Err(errors::wrong_type());
        }
        let child = |name: &str, text: &str| Element::new(name, ns::TIME).text(text);
        Ok(Some(
            Element::new("time", ns::TIME)
                .child(child("tzo", "+00:00"))
                .child(child("utc", &datetime::format(SystemClock.now()))),
        ))
    }
}
