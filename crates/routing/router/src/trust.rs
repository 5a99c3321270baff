//! Classifies senders by trust level. Any quota that other parties can fill, such as an account's offline storage, is
//! divided by trust level, so that strangers cannot crowd out contacts.
//!
//! Rooms and PubSub services are [relays](crate::Service::is_relay): they deliver content written by others, so being
//! local does not make them trusted. [`TrustPolicy::effective_sender`] identifies the original author where possible.

use std::{borrow::Cow, sync::Arc};

use arc_swap::{ArcSwap, Guard};
use protocol::{
    Jid, Kind, MessageType, Stanza, ns,
    xep::carbons::{self, Carbon},
};

use crate::{Account, Hosts, Services, SessionTable, TrustSettings, message_rules::is_archive_result};

/// A sender's trust level relative to an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Trust {
    /// The account itself, this server, its services and components, and senders allowlisted by an administrator.
    Trusted,
    /// A JID in the account's roster or shared groups, one that the user has written to, or a room that the user has
    /// joined. A pending subscription request does not make its sender a contact.
    Contact,
    /// Any other local account.
    LocalStranger,
    /// Any other sender, including guests. Such senders can invent any number of JIDs, so limits apply to their whole
    /// domain. See [`TrustPolicy::origin`].
    RemoteStranger,
}

/// The effective sender of a stanza that is addressed to an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sender<'a> {
    /// The author's JID. See [`TrustPolicy::author`].
    pub jid: Cow<'a, Jid>,
    /// The author's trust level for the account.
    pub trust: Trust,
}

impl Trust {
    /// Returns whether the sender is a local or remote stranger.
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

    /// Returns a JID's trust level for an account. The account's roster must be loaded, as it always is while filters
    /// run. To classify a stanza, use [`Self::effective_sender`].
    #[must_use]
    pub fn trust(&self, account: &Account, sender: &Jid) -> Trust {
        let is_relay = self.is_relay(sender);
        let is_own = sender.bare_str() == account.jid.as_str();
        if is_own || self.is_allowlisted(sender) || !is_relay && self.is_server(sender) {
            Trust::Trusted
        } else if account.has_contact(sender.bare_str()) {
            Trust::Contact
        } else if is_relay {
            Trust::LocalStranger
        } else {
            self.classify_stranger(sender)
        }
    }

    /// Returns a sender's trust level for the server and its services, which have no contacts.
    #[must_use]
    pub fn trust_for_server(&self, sender: &Jid) -> Trust {
        match self.is_server(sender) || self.is_allowlisted(sender) {
            true => Trust::Trusted,
            false => self.classify_stranger(sender),
        }
    }

    /// Returns a stanza's effective sender and that sender's trust level for `account`.
    ///
    /// | stanza | attributed to |
    /// |---|---|
    /// | carbon of a received message (XEP-0280) | the sender of the original |
    /// | invitation mediated by a local room | the inviter |
    /// | private message or request from an occupant of a local room | a stranger, until the user writes to them |
    /// | presence, groupchat message or response from a local room | a contact |
    #[must_use]
    pub fn effective_sender<'a>(&self, account: &Account, stanza: &'a Stanza) -> Sender<'a> {
        let Some(jid) = self.author(stanza) else {
            let jid = Cow::Owned(account.jid.clone());
            let trust = Trust::Trusted;
            return Sender { jid, trust };
        };
        if *jid == account.jid
            && let Some((Carbon::Received, message)) = carbons::unwrap_carbon(stanza)
        {
            let Sender { jid, trust } = self.effective_sender(account, &message);
            let jid = Cow::Owned(jid.into_owned());
            return Sender { jid, trust };
        }
        let trust = match self.trust(account, &jid) {
            trust if trust == Trust::Trusted || !self.is_relay(&jid) => trust,
            _ if is_solicited_kind(stanza, &jid) || account.correspondents.contains(jid.as_str()) => Trust::Contact,
            trust if jid.is_bare() => trust,
            _ => Trust::LocalStranger,
        };
        Sender { jid, trust }
    }

    /// Returns the stanza's author. For an invitation or decline mediated by a local room, this is the user that the
    /// room names (XEP-0045 §7.8.2).
    #[must_use]
    pub fn author<'a>(&self, stanza: &'a Stanza) -> Option<Cow<'a, Jid>> {
        let from = stanza.from.as_ref()?;
        let is_from_room = stanza.kind == Kind::Message(MessageType::Normal) && from.is_bare() && self.is_relay(from);
        let inviter = is_from_room.then(|| inviters(stanza).into_iter().next()).flatten();
        Some(inviter.map_or(Cow::Borrowed(from), Cow::Owned))
    }

    /// Returns the party that is accountable for a sender: a local account's bare JID, a guest's host, a local
    /// service's domain, or otherwise the [registrable domain](Jid::registrable_domain).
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

    /// Returns whether a JID belongs to a local [relay](crate::Service::is_relay).
    #[must_use]
    pub fn is_relay(&self, jid: &Jid) -> bool {
        self.services.is_relay(jid.domain())
    }

    /// Returns whether a JID belongs to a component, such as a gateway, or to another local service that is not a relay.
    #[must_use]
    pub fn is_component(&self, jid: &Jid) -> bool {
        !self.hosts.contains(jid.domain()) && self.services.is_local(jid.domain()) && !self.is_relay(jid)
    }

    /// Replaces the settings, effective from the next stanza.
    pub fn set_settings(&self, settings: TrustSettings) {
        self.settings.store(Arc::new(settings));
    }

    /// Returns whether a JID is a host itself, or belongs to a local service or component.
    fn is_server(&self, jid: &Jid) -> bool {
        match self.hosts.contains(jid.domain()) {
            true => jid.local().is_none(),
            false => self.services.is_local(jid.domain()),
        }
    }

    /// Returns whether `trust.senders` lists a JID or its domain.
    #[must_use]
    pub fn is_allowlisted(&self, sender: &Jid) -> bool {
        let settings = self.settings();
        let mut allowlist = settings.senders.iter().map(Jid::as_str);
        allowlist.any(|entry| entry == sender.bare_str() || entry == sender.domain())
    }

    fn is_local_account(&self, jid: &Jid) -> bool {
        self.hosts.contains(jid.domain()) && !self.session_table.is_guest(jid.bare_str())
    }

    fn classify_stranger(&self, sender: &Jid) -> Trust {
        match self.is_local_account(sender) {
            true => Trust::LocalStranger,
            false => Trust::RemoteStranger,
        }
    }

    /// Returns the current settings.
    pub fn settings(&self) -> Guard<Arc<TrustSettings>> {
        self.settings.load()
    }
}

/// Returns whether a relay only sends this kind of stanza to users who have joined a room or sent a request.
fn is_solicited_kind(stanza: &Stanza, from: &Jid) -> bool {
    match stanza.kind {
        Kind::Message(MessageType::Groupchat | MessageType::Error) | Kind::Presence(_) => true,
        Kind::Message(_) => from.is_bare() && is_archive_result(stanza),
        Kind::Iq(kind) => !kind.is_request(),
    }
}

/// Returns the users on whose behalf a room mediates an invitation or decline (XEP-0045 §7.8.2). A well-behaved room
/// names exactly one.
pub fn inviters(message: &Stanza) -> Vec<Jid> {
    let mut inviters = Vec::new();
    for x in message.children.iter().filter(|child| child.is_in(ns::MUC_USER)) {
        let x = x.to_element();
        let invitations = x
            .elements()
            .filter(|element| matches!(element.name.as_str(), "invite" | "decline"));
        inviters.extend(invitations.filter_map(|element| element.get("from")?.parse::<Jid>().ok()));
    }
    inviters
}
