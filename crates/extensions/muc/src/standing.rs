//! How a sender stands to a room. Its rates, places and queues are divided by that.

use protocol::{
    Jid,
    xep::muc::{Affiliation, Role},
};
use router::{Context, Trust};

use crate::state::RoomState;

/// Position of a sender in the limits of a room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Standing {
    /// An owner, an administrator or a moderator. They share no rate, so that they can always defend the room.
    Moderator,
    /// A member by the will of an administrator, or a sender whom the server trusts.
    Member,
    /// Any other account of this server.
    LocalUser,
    /// Anybody else. They count by their domain.
    Stranger,
}

impl Standing {
    /// Standing of the sender with this real address.
    pub(crate) fn of(cx: &Context, room: &RoomState, sender: &Jid) -> Self {
        let privileges = room.privileges(sender);
        let is_member = privileges.affiliation == Affiliation::Member && room.affiliations.is_granted(sender);
        if privileges.affiliation >= Affiliation::Admin || privileges.role == Role::Moderator {
            Self::Moderator
        } else if is_member || cx.trust_policy().trust_of_server(sender) == Trust::Trusted {
            Self::Member
        } else if counts_by_domain(cx, sender) {
            Self::Stranger
        } else {
            Self::LocalUser
        }
    }
}

/// Whether a sender can have any number of addresses: a user of another server, or a guest.
pub(crate) fn counts_by_domain(cx: &Context, sender: &Jid) -> bool {
    cx.trust_policy().trust_of_server(sender) == Trust::RemoteStranger
}

/// Whether an address is at this domain, or at one of its subdomains.
pub(crate) fn is_within(address: &Jid, domain: &str) -> bool {
    let rest = address.domain().strip_suffix(domain);
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
