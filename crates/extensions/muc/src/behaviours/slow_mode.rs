//! MUC Slow Mode (XEP-0500), which enforces a minimum interval between a user's messages.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use i18n::counted;
use jiff::Timestamp;
use protocol::{Condition, ErrorType, Jid, StanzaError, ns};

use crate::{rights::Right, room_request::RoomRequest};

/// Time of the last accepted request for each user who is still in a cooldown, keyed by bare JID.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pauses(BTreeMap<Jid, Timestamp>);

impl Pauses {
    /// Starts a cooldown for `user`. Returns `false` if the previous one has not expired yet.
    pub(crate) fn begin(&mut self, user: &Jid, now: Timestamp, pause_secs: u32) -> bool {
        let over = now - Duration::from_secs(u64::from(pause_secs));
        self.0.retain(|_, last| *last > over);
        let is_free = !self.0.contains_key(user.bare_str());
        if is_free && pause_secs > 0 {
            self.0.insert(user.to_bare(), now);
        }
        is_free
    }
}

/// Checks that the sender may send another message now. Only messages with a body count.
pub(super) fn check(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    let pause_secs = request.room.config.slow_mode_secs;
    if pause_secs == 0 || request.may(Right::SpeakWithoutPause) || !request.stanza.has("body", ns::CLIENT) {
        return Ok(());
    }
    let pauses = Arc::make_mut(&mut request.room.message_pauses);
    if pauses.begin(request.sender, request.now.timestamp(), pause_secs) {
        return Ok(());
    }
    let pause = counted(pause_secs, "second", "seconds");
    let text = format!("this room allows one message every {pause}");
    Err(StanzaError::with_text(Condition::PolicyViolation, text).of_type(ErrorType::Wait))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_pause_ends_after_its_time_and_concerns_one_user() {
        let mut pauses = Pauses::default();
        let (alice, bob): (Jid, Jid) = ("alice@localhost/a".parse().unwrap(), "bob@localhost".parse().unwrap());
        for (user, at, expected) in [
            (&alice, Timestamp::constant(100, 0), true),
            (&alice, Timestamp::constant(109, 0), false),
            (&bob, Timestamp::constant(109, 0), true),
            (&alice.to_bare(), Timestamp::constant(110, 0), true),
            (&alice, Timestamp::constant(119, 0), false),
        ] {
            assert_eq!(pauses.begin(user, at, 10), expected, "{user} at {at}");
        }
        assert!(
            pauses.begin(&alice, Timestamp::constant(119, 0), 0),
            "a zero cooldown should never block"
        );
    }
}
