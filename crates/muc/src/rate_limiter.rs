//! Limits on how fast people may write to a room. They protect the other people in the room, so they also apply to
//! administrators.

use std::collections::HashMap;

use protocol::{Condition, Jid, StanzaError};

use crate::settings::Settings;

/// Length of a burst, in seconds: after a pause, a user may send the amount of this time at once.
const BURST_SECS: i64 = 10;
/// Number of users at which users without recent traffic are removed from the table.
const USERS_MAX: usize = 1000;

/// Traffic of a room.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    users: HashMap<Jid, Traffic>,
    room: Bucket,
}

#[derive(Debug, Default)]
struct Traffic {
    stanzas: Bucket,
    bytes: Bucket,
}

/// A leaky bucket: the time until which the allowed rate is used up, in microseconds since 1970.
#[derive(Debug, Default)]
struct Bucket(i64);

impl RateLimiter {
    /// Counts a stanza of a user.
    ///
    /// # Errors
    /// `resource-constraint` if the user, or everybody together, sends too much.
    pub(crate) fn count(&mut self, user: &Jid, bytes: usize, now: i64, limits: &Settings) -> Result<(), StanzaError> {
        if self.users.len() >= USERS_MAX {
            self.users
                .retain(|_, traffic| !traffic.stanzas.is_empty(now) || !traffic.bytes.is_empty(now));
        }
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX / 1_000_000);
        let traffic = self.users.entry(user.to_bare()).or_default();
        let is_allowed = traffic.stanzas.fill(1, limits.user_rate, now)
            && traffic.bytes.fill(bytes, limits.user_bytes, now)
            && self.room.fill(1, limits.room_rate, now);
        if is_allowed {
            return Ok(());
        }
        monitoring::MUC_STANZAS_REFUSED_FOR_RATE.increment();
        Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "too many messages or changes in this room; wait some seconds",
        ))
    }
}

impl Bucket {
    fn is_empty(&self, now: i64) -> bool {
        self.0 <= now
    }

    /// Adds an amount, unless the bucket is full.
    fn fill(&mut self, amount: i64, per_sec: u32, now: i64) -> bool {
        let is_full = self.0 > now + BURST_SECS * 1_000_000;
        if !is_full {
            self.0 = self.0.max(now) + amount * 1_000_000 / i64::from(per_sec.max(1));
        }
        !is_full
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_user_who_sends_too_much_waits_and_others_do_not() {
        let limits = Settings {
            user_rate: 2,
            ..Settings::default()
        };
        let (alice, bob): (Jid, Jid) = ("alice@localhost/a".parse().unwrap(), "bob@localhost".parse().unwrap());
        let mut limiter = RateLimiter::default();
        let accepted = (0..100)
            .take_while(|_| limiter.count(&alice, 1, 0, &limits).is_ok())
            .count();
        assert_eq!(accepted, 21, "ten seconds at twice a second, and one");
        let error = limiter.count(&alice.to_bare(), 1, 0, &limits).unwrap_err();
        assert_eq!(error.condition, Condition::ResourceConstraint);
        assert!(limiter.count(&bob, 1, 0, &limits).is_ok());
        assert!(limiter.count(&alice, 1, 1_000_000, &limits).is_ok(), "a second later");
    }

    #[test]
    fn large_stanzas_count_by_their_bytes() {
        let limits = Settings {
            user_bytes: 1000,
            ..Settings::default()
        };
        let alice: Jid = "alice@localhost".parse().unwrap();
        let mut limiter = RateLimiter::default();
        assert!(limiter.count(&alice, 20_000, 0, &limits).is_ok());
        assert!(limiter.count(&alice, 1, 0, &limits).is_err());
        assert!(limiter.count(&alice, 1, 10_000_000, &limits).is_ok());
    }
}
