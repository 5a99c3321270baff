//! Classifies senders by trust level, which determines their rate limits and how much of a room's capacity they may
//! use.

use protocol::{
    Jid,
    xep::muc::{Affiliation, Role},
};
use router::{Context, Trust};

use crate::state::RoomState;

/// A sender's trust level in a particular room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum TrustLevel {
    /// An owner, admin or moderator. Exempt from shared rate limits, so that they can always defend the room.
    Moderator,
    /// A member approved by an admin, or a sender that the server trusts.
    Member,
    /// Any other local account.
    LocalUser,
    /// Any other remote user or guest. Limits for strangers apply to their whole domain.
    Stranger,
}

impl TrustLevel {
    /// Returns the trust level for the real JID `sender`.
    pub(crate) fn for_sender(cx: &Context, room: &RoomState, sender: &Jid) -> Self {
        let privileges = room.privileges(sender);
        let is_member = privileges.affiliation == Affiliation::Member && room.affiliations.is_granted(sender);
        if privileges.affiliation >= Affiliation::Admin || privileges.role == Role::Moderator {
            Self::Moderator
        } else if is_member || cx.trust_policy().trust_for_server(sender) == Trust::Trusted {
            Self::Member
        } else if is_limited_by_domain(cx, sender) {
            Self::Stranger
        } else {
            Self::LocalUser
        }
    }
}

/// Returns whether `sender` is a remote user or a guest. These can obtain any number of JIDs, so limits apply per
/// domain.
pub(crate) fn is_limited_by_domain(cx: &Context, sender: &Jid) -> bool {
    cx.trust_policy().trust_for_server(sender) == Trust::RemoteStranger
}

/// Returns whether a JID belongs to `domain` or one of its subdomains.
pub(crate) fn is_within_domain(jid: &Jid, domain: &str) -> bool {
    let rest = jid.domain().strip_suffix(domain);
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
