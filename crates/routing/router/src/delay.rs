//! Delayed Delivery (XEP-0203): stamps late messages and presence with their original send time.
//!
//! This applies to stored messages, to stanzas delivered after stream resumption (XEP-0198 §5), and to any stanza
//! queued for at least [`LATE_THRESHOLD`], for example because the client was not reading. Delays added by the sender, a remote
//! server or a room are preserved.

use jiff::{SignedDuration, Timestamp};
use protocol::{Child, Jid, Kind, Stanza, ns, xep::delay::Delay};
use storage::ServerClock;

use crate::Delivery;

/// Age at which a stanza counts as late. Below it, the arrival time is accurate enough.
const LATE_THRESHOLD: SignedDuration = SignedDuration::from_secs(5);

impl Delivery {
    /// Stamps the stanza with its send time.
    pub fn add_delay(&mut self, clock: &ServerClock) {
        // A stanza without a recipient comes from the client's own account.
        let account = self.stanza.to.as_ref().or(self.stanza.from.as_ref());
        if let Some(host) = account.map(Jid::to_domain) {
            let sent_at = self.sent_at(clock);
            add_delay(&mut self.stanza, host, sent_at, None);
        }
    }

    /// Stamps the stanza with its send time if it is being delivered late.
    pub fn add_delay_if_late(&mut self, now: Timestamp, clock: &ServerClock) {
        if now.duration_since(self.sent_at(clock)) >= LATE_THRESHOLD {
            self.add_delay(clock);
        }
    }
}

/// Adds a `<delay/>` from `host`, unless the stanza already has one from that host or is an IQ.
pub fn add_delay(stanza: &mut Stanza, host: Jid, sent_at: Timestamp, reason: Option<&str>) {
    let is_ours = |child: &Child| {
        child.is("delay", ns::DELAY)
            && Delay::parse(&child.to_element()).is_some_and(|delay| delay.from.as_ref() == Some(&host))
    };
    if matches!(stanza.kind, Kind::Iq(_)) || stanza.children.iter().any(is_ours) {
        return;
    }
    let delay = Delay::new(host, sent_at);
    let delay = match reason {
        Some(reason) => delay.with_reason(reason),
        None => delay,
    };
    stanza.children.push(Child::from_element(&delay.to_element()));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use storage::{LogId, SystemClock};

    use super::*;

    /// 2026-02-03T04:05:06Z.
    const SENT_AT: Timestamp = Timestamp::constant(1_770_091_506, 0);
    const SERVER_DELAY: &str = "<delay xmlns='urn:xmpp:delay' from='localhost' stamp='2026-02-03T04:05:06Z'/>";

    fn clock() -> ServerClock {
        ServerClock::new(std::sync::Arc::new(SystemClock))
    }

    fn delivery(name: &str, children: &str) -> Delivery {
        let xml = format!("<{name} to='juliet@localhost/x' from='romeo@localhost'>{children}</{name}>");
        Delivery::storable(Stanza::parse(xml.as_bytes()).unwrap(), LogId::first_at(SENT_AT))
    }

    fn children_xml(delivery: &Delivery) -> String {
        let children = delivery.stanza.children.iter();
        children
            .map(|child| String::from_utf8(child.bytes().to_vec()).unwrap())
            .collect()
    }

    #[test]
    fn delay_is_added_once_and_preserves_other_delays() {
        const ROOM_DELAY: &str =
            "<delay xmlns='urn:xmpp:delay' from='room@muc.localhost' stamp='2001-01-01T00:00:00Z'/>";
        for (name, before, after) in [
            ("message", String::new(), SERVER_DELAY.to_owned()),
            ("presence", String::new(), SERVER_DELAY.to_owned()),
            ("message", ROOM_DELAY.to_owned(), format!("{ROOM_DELAY}{SERVER_DELAY}")),
        ] {
            let mut delivery = delivery(name, &before);
            for _ in 0..2 {
                delivery.add_delay(&clock());
                assert_eq!(children_xml(&delivery), after);
            }
        }
    }

    #[test]
    fn only_late_stanzas_are_stamped() {
        let tick = SignedDuration::from_micros(1);
        for (age, is_late) in [
            (-tick, false),
            (SignedDuration::ZERO, false),
            (LATE_THRESHOLD - tick, false),
            (LATE_THRESHOLD, true),
        ] {
            let mut delivery = delivery("message", "");
            delivery.add_delay_if_late(SENT_AT + age, &clock());
            assert_eq!(children_xml(&delivery) == SERVER_DELAY, is_late, "{age}");
        }
        let mut iq = Delivery::new(Stanza::iq(protocol::IqType::Result).to("juliet@localhost".parse().unwrap()));
        iq.add_delay(&clock());
        assert_eq!(children_xml(&iq), "");
    }
}
