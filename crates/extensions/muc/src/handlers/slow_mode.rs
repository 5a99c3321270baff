//! MUC Slow Mode (XEP-0500), which enforces a minimum interval between a user's messages.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use i18n::counted;
use jiff::Timestamp;
use protocol::{Condition, ErrorType, Jid, StanzaError, ns};

use crate::{permissions::Permission, room_request::RoomRequest};

/// Time of the last accepted request for each user who is still in a cooldown, keyed by bare JID.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cooldowns(BTreeMap<Jid, Timestamp>);

impl Cooldowns {
    /// Starts a cooldown for `user`. Returns `false` if the previous one has not expired yet.
    pub(crate) fn try_start(&mut self, user: &Jid, now: Timestamp, cooldown_secs: u32) -> bool {
        let cutoff = now - Duration::from_secs(u64::from(cooldown_secs));
        self.0.retain(|_, last| *last > cutoff);
        let is_allowed = !self.0.contains_key(user.bare_str());
        if is_allowed && cooldown_secs > 0 {
            self.0.insert(user.to_bare(), now);
        }
        is_allowed
    }
}

/// Checks that the sender may send another message now. Only messages with a body count.
pub(super) fn check(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    let cooldown_secs = request.room.config.slow_mode_secs;
    if cooldown_secs == 0 || request.may(Permission::BypassSlowMode) || !request.stanza.has("body", ns::CLIENT) {
        return Ok(());
    }
    let cooldowns = Arc::make_mut(&mut request.room.message_cooldowns);
    if cooldowns.try_start(request.sender, request.sequence.timestamp(), cooldown_secs) {
        return Ok(());
    }
    let interval = counted(cooldown_secs, "second", "seconds");
    let text = format!("this room allows one message every {interval}");
    Err(StanzaError::with_text(Condition::PolicyViolation, text).with_type(ErrorType::Wait))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn cooldown_is_per_user_and_expires() {
        let mut cooldowns = Cooldowns::default();
        let alice: Jid = "alice@localhost/a".parse().unwrap();
        let bob: Jid = "bob@localhost".parse().unwrap();
        for (user, at, expected) in [
            (&alice, Timestamp::constant(100, 0), true),
            (&alice, Timestamp::constant(109, 0), false),
            (&bob, Timestamp::constant(109, 0), true),
            (&alice.to_bare(), Timestamp::constant(110, 0), true),
            (&alice, Timestamp::constant(119, 0), false),
        ] {
            assert_eq!(cooldowns.try_start(user, at, 10), expected, "{user} at {at}");
        }
        assert!(
            cooldowns.try_start(&alice, Timestamp::constant(119, 0), 0),
            "a zero cooldown should never block"
        );
    }
}
