//! Ack bookkeeping (XEP-0198).

use protocol::{MessageType, Stanza};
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
