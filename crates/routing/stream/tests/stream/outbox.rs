//! Ack bookkeeping (XEP-0198).

use protocol::{Element, MessageType, Stanza, ns};
use stream::{HandledCountTooHigh, Outbox};

struct Sent(Stanza);

impl AsRef<Stanza> for Sent {
    fn as_ref(&self) -> &Stanza {
        &self.0
    }
}

fn outbox_with(count: u32) -> Outbox<Sent> {
    let mut outbox = Outbox::default();
    for id in 0..count {
        outbox.push(Sent(Stanza::message(MessageType::Chat).id(&id.to_string())));
    }
    outbox
}

#[test]
fn ack_removes_oldest_stanzas_first() {
    let mut outbox = outbox_with(3);
    let acknowledged = outbox.acknowledge(2).unwrap().map(|sent| sent.0.id.unwrap());
    assert_eq!(acknowledged.collect::<Vec<_>>(), ["0", "1"]);
    assert_eq!(outbox.unacked().count(), 1);
    assert_eq!(
        outbox.acknowledge(2).unwrap().count(),
        0,
        "a duplicate ack is not an error"
    );
}

#[test]
fn excessive_ack_is_rejected_and_removes_nothing() {
    let mut outbox = outbox_with(3);
    let error = outbox.acknowledge(4).err();
    assert_eq!(error, Some(HandledCountTooHigh { h: 4, sent: 3 }));
    assert_eq!(outbox.unacked().count(), 3);
    assert_eq!(outbox.acknowledge(1).unwrap().count(), 1);
    assert!(
        outbox.acknowledge(0).is_err(),
        "a lower count wraps around and is too high"
    );
}

#[test]
fn ack_releases_capacity() {
    let mut outbox = outbox_with(2);
    assert!(outbox.is_full(2, usize::MAX) && outbox.is_full(9, 1));
    assert_eq!(outbox.acknowledge(2).unwrap().count(), 2);
    assert!(outbox.is_empty() && !outbox.is_full(1, 1));
}

fn ids(stanzas: impl IntoIterator<Item = Sent>) -> Vec<String> {
    stanzas.into_iter().map(|sent| sent.0.id.unwrap().to_string()).collect()
}

/// Returns an outbox that has sent stanzas 0 to 4, and has discarded 1 and 3.
fn outbox_with_gaps() -> Outbox<Sent> {
    let mut outbox = outbox_with(5);
    let is_odd = |sent: &Sent| matches!(sent.0.id.as_deref(), Some("1" | "3"));
    assert_eq!(ids(std::iter::from_fn(|| outbox.presume_acked(is_odd))), ["1", "3"]);
    outbox
}

#[test]
fn stanza_before_a_discarded_one_waits_for_its_own_ack() {
    let mut outbox = outbox_with_gaps();
    assert!(outbox.is_full(3, usize::MAX) && !outbox.is_full(4, usize::MAX));
    for (h, expected) in [&[][..], &["0"], &[], &["2"], &[], &["4"]].into_iter().enumerate() {
        let ack = Element::new("a", ns::STREAM_MANAGEMENT).attr("h", h.to_string());
        assert_eq!(ids(outbox.receive_ack(&ack).unwrap()), expected, "{h}");
    }
    assert!(outbox.is_empty() && !outbox.is_full(1, 1));
}

#[test]
fn stanza_before_a_discarded_one_is_undelivered_unless_the_peer_resumes_past_it() {
    assert_eq!(ids(outbox_with_gaps().take()), ["0", "2", "4"]);

    let mut outbox = outbox_with_gaps();
    assert!(outbox.has_missed_presumed(3) && !outbox.has_missed_presumed(4));
    assert_eq!(ids(outbox.acknowledge(4).unwrap()), ["0", "2"]);
    assert_eq!(ids(outbox.take()), ["4"]);
}
