//! How a sender stands to a recipient. Every quota that others can fill is divided by it.
//!
//! Chat rooms and publish-subscribe are [relays](crate::Service::is_relay): they send what others have written. An
//! account does not trust them for being here. [`TrustPolicy::sender_of`] looks behind them where it can.

use std::{borrow::Cow, sync::Arc};

use arc_swap::{ArcSwap, Guard};
use protocol::{
    Jid, Kind, MessageType, Stanza, ns,
    xep::carbons::{self, Carbon},
};

use crate::{Account, Hosts, Services, SessionTable, TrustSettings, message_rules::is_archive_result};

/// How a sender stands to an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Trust {
    /// The account itself, this server, its services and components, and senders that an administrator has named.
    Trusted,
    /// Somebody in the account's roster or shared groups, somebody that the user has written to, or a room that the
    /// user has entered. A request that waits for an answer makes nobody a contact.
    Contact,
    /// Any other account of this server.
    LocalStranger,
    /// Anybody else, guests included. They can invent addresses, so they count by [`TrustPolicy::origin`].
    RemoteStranger,
}

/// The party behind a stanza for an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sender<'a> {
    /// Its address: see [`TrustPolicy::author`].
    pub jid: Cow<'a, Jid>,
    /// How it stands to the account.
    pub trust: Trust,
}

impl Trust {
    /// Whether the sender is a local or a remote stranger.
    #[must_use]
    pub fn is_stranger(self) -> bool {
        matches!(self, Self::LocalStranger | Self::RemoteStranger)
    }
}

/// Classifies senders as trusted, contacts or strangers.
pub struct TrustPolicy {
    pub(crate) hosts: Arc<Hosts>,
    services: Arc<Services>,
    session_table: Arc<SessionTable>,
    settings: ArcSwap<TrustSettings>,
}

impl TrustPolicy {
    pub(crate) fn new(
        hosts: &Arc<Hosts>,
        services: &Arc<Services>,
        session_table: &Arc<SessionTable>,
        settings: TrustSettings,
    ) -> Self {
        Self {
            hosts: hosts.clone(),
            services: services.clone(),
            session_table: session_table.clone(),
            settings: ArcSwap::from_pointee(settings),
        }
    }

    /// How an address stands to an account. Its profile must be loaded, as it is for filters. For a stanza, use
    /// [`Self::sender_of`].
    #[must_use]
    pub fn trust(&self, account: &Account, sender: &Jid) -> Trust {
        let is_relay = self.is_relay(sender);
        let is_own = sender.bare_str() == account.jid.as_str();
        if is_own || self.is_named(sender) || !is_relay && self.is_server(sender) {
            Trust::Trusted
        } else if account.knows(sender.bare_str()) {
            Trust::Contact
        } else if is_relay {
            Trust::LocalStranger
        } else {
            self.kind_of_stranger(sender)
        }
    }

    /// How a sender stands to this server and its services. Nobody is their contact.
    #[must_use]
    pub fn trust_of_server(&self, sender: &Jid) -> Trust {
        match self.is_server(sender) || self.is_named(sender) {
            true => Trust::Trusted,
            false => self.kind_of_stranger(sender),
        }
    }

    /// The party behind a stanza for an account, and how it stands to the account.
    ///
    /// | stanza | counts as |
    /// |---|---|
    /// | copy of a received message (XEP-0280) | that message |
    /// | invitation by way of a local room | from the inviter |
    /// | private message or request of an occupant there | from a stranger, until the user writes to that occupant |
    /// | presence and messages for all in a local room, answers | from a contact |
    #[must_use]
    pub fn sender_of<'a>(&self, account: &Account, stanza: &'a Stanza) -> Sender<'a> {
        let Some(jid) = self.author(stanza) else {
            let (jid, trust) = (Cow::Owned(account.jid.clone()), Trust::Trusted);
            return Sender { jid, trust };
        };
        if *jid == account.jid
            && let Some((Carbon::Received, message)) = carbons::copied(stanza)
        {
            let Sender { jid, trust } = self.sender_of(account, &message);
            let jid = Cow::Owned(jid.into_owned());
            return Sender { jid, trust };
        }
        let trust = match self.trust(account, &jid) {
            trust if trust == Trust::Trusted || !self.is_relay(&jid) => trust,
            _ if is_asked_for(stanza, &jid) || account.correspondents.contains(jid.as_str()) => Trust::Contact,
            trust if jid.is_bare() => trust,
            _ => Trust::LocalStranger,
        };
        Sender { jid, trust }
    }

    /// The sender of a stanza. If a local room passes an invitation or its refusal on, it is the person that the room
    /// names (XEP-0045 §7.8.2).
    #[must_use]
    pub fn author<'a>(&self, stanza: &'a Stanza) -> Option<Cow<'a, Jid>> {
        let from = stanza.from.as_ref()?;
        let is_of_room = stanza.kind == Kind::Message(MessageType::Normal) && from.is_bare() && self.is_relay(from);
        let inviter = is_of_room.then(|| inviters(stanza).into_iter().next()).flatten();
        Some(inviter.map_or(Cow::Borrowed(from), Cow::Owned))
    }

    /// The party that answers for a sender: the bare JID of a local account, the host of a guest, the domain of a local
    /// service, or the [registrable domain](Jid::registrable_domain) of anybody else.
    #[must_use]
    pub fn origin<'a>(&self, sender: &'a Jid) -> &'a str {
        if self.is_local_account(sender) {
            sender.bare_str()
        } else if self.services.is_local(sender.domain()) {
            sender.domain()
        } else {
            sender.registrable_domain()
        }
    }

    /// Whether an address belongs to a local service that [sends what others have written](crate::Service::is_relay).
    #[must_use]
    pub fn is_relay(&self, address: &Jid) -> bool {
        self.services.is_relay(address.domain())
    }

    /// Replaces the settings. They hold from the next stanza on.
    pub fn set_trust(&self, settings: TrustSettings) {
        self.settings.store(Arc::new(settings));
    }

    /// Whether an address is that of a host, or belongs to a service or a component.
    fn is_server(&self, address: &Jid) -> bool {
        match self.hosts.contains(address.domain()) {
            true => address.local().is_none(),
            false => self.services.is_local(address.domain()),
        }
    }

    fn is_named(&self, sender: &Jid) -> bool {
        let settings = self.settings();
        let mut named = settings.senders.iter().map(Jid::as_str);
        named.any(|named| named == sender.bare_str() || named == sender.domain())
    }

    fn is_local_account(&self, address: &Jid) -> bool {
        self.hosts.contains(address.domain()) && !self.session_table.is_guest(address.bare_str())
    }

    fn kind_of_stranger(&self, sender: &Jid) -> Trust {
        match self.is_local_account(sender) {
            true => Trust::LocalStranger,
            false => Trust::RemoteStranger,
        }
    }

    /// The current settings.
    pub fn settings(&self) -> Guard<Arc<TrustSettings>> {
        self.settings.load()
    }
}

/// Whether a relay sends such a stanza only to those who have entered a room, or have sent a request.
fn is_asked_for(stanza: &Stanza, from: &Jid) -> bool {
    match stanza.kind {
        Kind::Message(MessageType::Groupchat | MessageType::Error) | Kind::Presence(_) => true,
        Kind::Message(_) => from.is_bare() && is_archive_result(stanza),
        Kind::Iq(kind) => !kind.is_request(),
    }
}

/// The people in whose name a room passes on an invitation or its refusal (XEP-0045 §7.8.2). An honest room names one.
pub fn inviters(message: &Stanza) -> Vec<Jid> {
    let mut inviters = Vec::new();
    for x in message.children.iter().filter(|child| child.is_in(ns::MUC_USER)) {
        let x = x.to_element();
        let invitations = x
            .elements()
            .filter(|it| matches!(it.name.as_str(), "invite" | "decline"));
        inviters.extend(invitations.filter_map(|it| it.get("from")?.parse::<Jid>().ok()));
    }
    inviters
}
