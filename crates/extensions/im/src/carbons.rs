//! XEP-0280: Message Carbons. A client asks for copies of what the account's other clients send and receive.
//!
//! The router makes the copies (`routing/router/src/carbons.rs`).

use std::sync::Arc;

use protocol::{Condition, Element, ns};
use router::{Answer, Context, Disco, Feature, IqPayload, Request, Session, To, Xep, async_trait};

/// Switches copies on and off.
pub(crate) struct Carbons;

#[async_trait]
impl Feature for Carbons {
    fn name(&self) -> &'static str {
        "carbons"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(280, "1.0.1")]
    }

    fn answers(&self) -> &'static [IqPayload] {
        &[
            (To::OwnAccount, "enable", ns::CARBONS),
            (To::OwnAccount, "disable", ns::CARBONS),
        ]
    }

    fn disco(&self) -> Disco {
        Disco {
            host: &[ns::CARBONS],
            inline: &[ns::CARBONS],
            ..Disco::default()
        }
    }

    async fn answer(&self, request: &Request) -> Answer {
        match &request.sender {
            Some(session) if request.is_set() => {
                session.set_carbons(request.payload.name == "enable");
                Ok(None)
            }
            _ => Err(Condition::BadRequest.into()),
        }
    }

    async fn bound_inline(&self, _cx: &Context, session: &Arc<Session>, request: &Element) -> Option<Element> {
        if request.find("enable", ns::CARBONS).is_some() {
            session.set_carbons(true);
        }
        None
    }
}
