//! XEP-0033: Extended Stanza Addressing. Lets a client send one message or presence to multiple recipients via the
//! server.

use std::sync::Arc;

use protocol::{
    Condition, Kind, MessageType, PresenceType, StanzaError, ns,
    xep::multicast::{Addresses, AddressesError},
};
use router::{Context, Disco, Feature, MulticastCopies, Providers, RoutingState, Trust, Xep};

use crate::LiveSettings;

/// Expands a multicast stanza into one copy per recipient. The router treats each copy as if it had been sent
/// separately.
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
            is_disabled: self.max_recipients() == 0,
            host: &[ns::ADDRESSES],
            ..Disco::default()
        }
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.multicast = Some(self);
    }
}

impl router::Multicast for Multicast {
    fn expand(&self, cx: &Context, flow: &RoutingState<'_>) -> Option<Result<MulticastCopies, StanzaError>> {
        let max = self.max_recipients();
        if max == 0 || !can_multicast(flow.stanza.kind) {
            return None;
        }
        let copies = match Addresses::parse(&flow.stanza, max)? {
            Ok(addresses) => authorize(cx, flow, &addresses)
                .map(|()| Box::new(addresses.into_copies(&flow.stanza)) as MulticastCopies),
            Err(error) => Err(to_stanza_error(error, max)),
        };
        Some(copies)
    }
}

/// Returns whether stanzas of this kind can be multicast. Subscriptions and probes always target a single contact.
fn can_multicast(kind: Kind) -> bool {
    match kind {
        Kind::Message(kind) => kind != MessageType::Error,
        Kind::Presence(kind) => matches!(kind, PresenceType::Available | PresenceType::Unavailable),
        Kind::Iq(_) => false,
    }
}

fn authorize(cx: &Context, flow: &RoutingState<'_>, addresses: &Addresses) -> Result<(), StanzaError> {
    // Multicast would give spammers an amplifier, so allow only local and trusted senders.
    let mut senders = flow.stanza.from.iter();
    if flow.sender_session.is_none() && !senders.any(|from| cx.trust_policy().trust_for_server(from) == Trust::Trusted)
    {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only users of this server may multicast; send a separate stanza to each recipient",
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
        // §2.2: do not act as an open relay.
        if !is_local && flow.sender_session.is_none() {
            return Err(StanzaError::with_text(
                Condition::Forbidden,
                "only users of this server may multicast to remote servers",
            ));
        }
    }
    Ok(())
}

/// Maps a parse failure to the stanza error specified in §9.
fn to_stanza_error(error: AddressesError, max: usize) -> StanzaError {
    match error {
        AddressesError::Malformed => StanzaError::with_text(Condition::JidMalformed, error.to_string()),
        AddressesError::TooLarge => StanzaError::with_text(Condition::NotAcceptable, error.to_string()),
        AddressesError::TooMany => StanzaError::with_text(
            Condition::NotAcceptable,
            format!("a stanza may have at most {max} recipients"),
        ),
    }
}
