//! How a sender stands to a recipient. Every quota that others can fill is divided by it.

use protocol::Jid;

use crate::{Account, Context, Router};

/// How a sender stands to an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Trust {
    /// The account itself, this server, or one of its services and components.
    Trusted,
    /// Somebody in the account's roster, or in one of its shared groups.
    Contact,
    /// Any other account of this server.
    LocalStranger,
    /// Anybody else. Another server can invent addresses, so they count by [`Router::origin`].
    RemoteStranger,
}

impl Trust {
    /// Whether the sender is a local or a remote stranger.
    #[must_use]
    pub fn is_stranger(self) -> bool {
        matches!(self, Self::LocalStranger | Self::RemoteStranger)
    }
}

impl Router {
    /// How a sender stands to an account. Its profile must be loaded, as it is for filters.
    #[must_use]
    pub fn trust(&self, account: &Account, sender: &Jid) -> Trust {
        let bare = sender.bare_str();
        if bare == account.jid.as_str() {
            return Trust::Trusted;
        }
        let is_listed = |profile: &crate::Profile| profile.contacts().get(bare).is_some_and(|item| item.listed);
        match self.trust_of_server(sender) {
            Trust::Trusted => Trust::Trusted,
            _ if account.loaded().is_some_and(is_listed) || account.sees(bare) || account.may_be_seen_by(bare) => {
                Trust::Contact
            }
            stranger => stranger,
        }
    }

    /// How a sender stands to this server and its services. Nobody is their contact.
    #[must_use]
    pub fn trust_of_server(&self, sender: &Jid) -> Trust {
        if sender.local().is_some() && self.hosts().contains(sender.domain()) {
            Trust::LocalStranger
        } else if self.services().is_local(sender.domain()) {
            Trust::Trusted
        } else {
            Trust::RemoteStranger
        }
    }

    /// The party that answers for a sender: the bare JID of a local account, the domain of a local service, or the
    /// [registrable domain](Jid::registrable_domain) of anybody else.
    #[must_use]
    pub fn origin<'a>(&self, sender: &'a Jid) -> &'a str {
        if self.hosts().contains(sender.domain()) {
            sender.bare_str()
        } else if self.services().is_local(sender.domain()) {
            sender.domain()
        } else {
            sender.registrable_domain()
        }
    }
}

/// Trust.
impl Context {
    /// How a sender stands to an account: [`Router::trust`].
    #[must_use]
    pub fn trust(&self, account: &Account, sender: &Jid) -> Trust {
        self.router.trust(account, sender)
    }

    /// How a sender stands to this server and its services: [`Router::trust_of_server`].
    #[must_use]
    pub fn trust_of_server(&self, sender: &Jid) -> Trust {
        self.router.trust_of_server(sender)
    }

    /// The party that answers for a sender: [`Router::origin`].
    #[must_use]
    pub fn origin<'a>(&self, sender: &'a Jid) -> &'a str {
        self.router.origin(sender)
    }
}
