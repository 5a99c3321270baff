//! XEP-0033: Extended Stanza Addressing. A client sends one message or presence to the server, for several recipients.

use std::sync::Arc;

use protocol::{
    Condition, Kind, MessageType, PresenceType, StanzaError, ns,
    xep::multicast::{Addresses, BadAddresses},
};
use router::{Context, Disco, Expanded, Feature, Flow, Ports, Trust, Xep};

use crate::LiveSettings;

/// Makes the copies for the recipients. The router sends each as if the client had sent it alone.
pub(crate) struct Multicast {
    settings: LiveSettings,
}

impl Multicast {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
        })
    }

    fn max_recipients(&self) -> usize {
        self.settings.load().multicast.max_recipients
    }
}

impl Feature for Multicast {
    fn name(&self) -> &'static str {
        "multicast"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(33, "1.2.1")]
    }

    fn disco(&self) -> Disco {
        Disco {
            is_off: self.max_recipients() == 0,
            host: &[ns::ADDRESSES],
            ..Disco::default()
        }
    }

    fn connect(self: Arc<Self>, ports: &mut Ports) {
        ports.multicast = Some(self);
    }
}

impl router::Multicast for Multicast {
    fn expand(&self, cx: &Context, flow: &Flow<'_>) -> Option<Result<Expanded, StanzaError>> {
        let max = self.max_recipients();
        if max == 0 || !can_be_copied(flow.stanza.kind) {
            return None;
        }
        let copies = match Addresses::parse(&flow.stanza, max)? {
            Ok(addresses) => {
                check(cx, flow, &addresses).map(|()| Box::new(addresses.into_copies(&flow.stanza)) as Expanded)
            }
            Err(bad) => Err(refusal(bad, max)),
        };
        Some(copies)
    }
}

/// Subscriptions and probes are for one contact each.
fn can_be_copied(kind: Kind) -> bool {
    match kind {
        Kind::Message(kind) => kind != MessageType::Error,
        Kind::Presence(kind) => matches!(kind, PresenceType::Available | PresenceType::Unavailable),
        Kind::Iq(_) => false,
    }
}

fn check(cx: &Context, flow: &Flow<'_>, addresses: &Addresses) -> Result<(), StanzaError> {
    // One stanza of a spammer would become many.
    let mut senders = flow.stanza.from.iter();
    if flow.sender.is_none() && !senders.any(|from| cx.trust_policy().trust_of_server(from) == Trust::Trusted) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only users of this server may name several recipients; send a stanza to each",
        ));
    }
    for to in addresses.recipients() {
        let is_local = cx.hosts().contains(to.domain());
        if is_local && to.local().is_none() {
            return Err(StanzaError::with_text(
                Condition::NotAcceptable,
                "the server itself cannot be a recipient",
            ));
        }
        // §2.2: others may not use this server as a relay.
        if !is_local && flow.sender.is_none() {
            return Err(StanzaError::with_text(
                Condition::Forbidden,
                "only users of this server may send to other servers through it",
            ));
        }
    }
    Ok(())
}

/// The errors of §9.
fn refusal(bad: BadAddresses, max: usize) -> StanzaError {
    match bad {
        BadAddresses::Malformed => StanzaError::with_text(Condition::JidMalformed, bad.to_string()),
        BadAddresses::TooLarge => StanzaError::with_text(Condition::NotAcceptable, bad.to_string()),
        BadAddresses::TooMany => StanzaError::with_text(
            Condition::NotAcceptable,
            format!("one stanza may have {max} recipients at most"),
        ),
    }
}
