//! Stanza queue limits and wakeups.

use std::{
    pin::pin,
    task::{Context, Poll, Waker},
};

use protocol::{Element, MessageType, Stanza};
use stream::{QueueFull, QueueLimits, StanzaQueue};

fn message(id: &str, bytes: usize) -> Stanza {
    let body = Element::new("body", "jabber:client").text("x".repeat(bytes));
    Stanza::message(MessageType::Chat).id(id).child(&body)
}

fn next_id(queue: &StanzaQueue) -> Option<String> {
    match queue.poll_next(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(stanza) => stanza.id.map(|id| id.to_string()),
        Poll::Pending => None,
    }
}

#[test]
fn enforces_limits_but_always_accepts_one_stanza() {
    let queue = <StanzaQueue>::default();
    let limits = QueueLimits {
        stanzas: 3,
        bytes: 2_000,
    };
    assert_eq!(queue.push(message("1", 10_000), limits), Ok(()));
    assert_eq!(queue.push(message("2", 0), limits), Err(QueueFull));
    assert_eq!(next_id(&queue).as_deref(), Some("1"));
    for id in ["3", "4", "5"] {
        assert_eq!(queue.push(message(id, 0), limits), Ok(()));
    }
    assert_eq!(queue.push(message("6", 0), limits), Err(QueueFull));
    assert_eq!(next_id(&queue).as_deref(), Some("3"), "queue should be FIFO");
    assert_eq!(queue.push(message("7", 0), limits), Ok(()));
    assert_eq!(queue.take_all().len(), 3);
    assert!(queue.is_empty() && next_id(&queue).is_none());
    assert_eq!(
        queue.push(message("8", 1_000), limits),
        Ok(()),
        "take_all should reset the byte count"
    );
}

#[test]
fn until_half_empty_respects_count_and_size() {
    for limits in [
        QueueLimits {
            stanzas: 4,
            bytes: 1_000_000,
        },
        QueueLimits {
            stanzas: 100,
            bytes: 6_000,
        },
    ] {
        let queue = <StanzaQueue>::default();
        for _ in 0..4 {
            queue.push(message("1", 1_000), limits).unwrap();
        }
        let mut waiting = pin!(queue.until_half_empty(limits));
        let mut is_waiting = || {
            waiting
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        };
        for _ in 0..2 {
            assert!(is_waiting(), "{limits:?}");
            next_id(&queue);
        }
        assert!(!is_waiting(), "{limits:?}");
    }
}

#[tokio::test]
async fn push_wakes_consumer() {
    let queue = std::sync::Arc::new(<StanzaQueue>::default());
    let reader = tokio::spawn({
        let queue = queue.clone();
        async move { std::future::poll_fn(|cx| queue.poll_next(cx)).await.id }
    });
    tokio::task::yield_now().await;
    let limits = QueueLimits { stanzas: 1, bytes: 1 };
    queue.push(message("1", 0), limits).unwrap();
    assert_eq!(reader.await.unwrap().as_deref(), Some("1"));
}
