use super::*;

fn node(is_self: bool, number: u64) -> (NodeId, bool) {
    (NodeId(number), is_self)
}

fn joined((node, is_self): (NodeId, bool)) -> Event {
    Event::JoinedCluster { node, is_self }
}

fn left((node, is_self): (NodeId, bool)) -> Event {
    Event::LeftCluster { node, is_self }
}

fn leader((node, is_self): (NodeId, bool)) -> Event {
    Event::BecameLeader { node, is_self }
}

fn listen(events: &Events, name: &'static str) -> mpsc::UnboundedReceiver<Event> {
    let (sender, received) = mpsc::unbounded_channel();
    events.subscribe(name, move |event| {
        let sender = sender.clone();
        async move { sender.send(event).map_err(|_| "receiver dropped".to_owned()) }
    });
    received
}

async fn expect_events(received: &mut mpsc::UnboundedReceiver<Event>, expected: &[Event]) {
    for event in expected {
        assert_eq!(received.recv().await, Some(*event));
    }
}

#[tokio::test]
async fn every_event_is_reported_once_and_in_order() {
    let events = Events::start();
    let mut early = listen(&events, "first");
    let members = |numbers: &[u64]| numbers.iter().map(|number| NodeId(*number)).collect::<Vec<_>>();
    // Updates are ignored until this node has joined.
    events.set_members(members(&[7]));
    events.set_leader(Some(NodeId(7)));
    events.on_joined(NodeId(2), members(&[1, 2]));
    events.set_leader(Some(NodeId(1)));
    events.set_leader(Some(NodeId(1)));
    events.set_members(members(&[1, 2, 3]));
    let mut late = listen(&events, "late");
    events.set_members(members(&[2, 3]));
    events.set_leader(None);
    events.set_leader(Some(NodeId(2)));
    events.on_left();
    events.on_left();
    let before = [
        joined(node(true, 2)),
        joined(node(false, 1)),
        leader(node(false, 1)),
        joined(node(false, 3)),
    ];
    let missed = [
        joined(node(true, 2)),
        joined(node(false, 1)),
        joined(node(false, 3)),
        leader(node(false, 1)),
    ];
    let after = [left(node(false, 1)), leader(node(true, 2)), left(node(true, 2))];
    expect_events(&mut early, &[&before[..], &after].concat()).await;
    expect_events(&mut late, &[&missed[..], &after].concat()).await;
    events.on_joined(NodeId(9), members(&[9]));
    expect_events(&mut early, &[joined(node(true, 9))]).await;
    expect_events(&mut late, &[joined(node(true, 9))]).await;
}

#[tokio::test]
async fn failing_listener_does_not_block_others() {
    tokio::time::pause();
    let events = Events::start();
    events.subscribe("fails", |_| std::future::ready(Err("on purpose".to_owned())));
    events.subscribe("panics", |_| async { panic!("on purpose") });
    events.subscribe("panics at once", |event| {
        assert!(matches!(event, Event::BecameLeader { .. }), "on purpose");
        std::future::ready(Ok(()))
    });
    events.subscribe("hangs", |_| std::future::pending());
    let mut received = listen(&events, "listens");
    events.on_joined(NodeId(1), [NodeId(1)]);
    events.on_left();
    expect_events(&mut received, &[joined(node(true, 1)), left(node(true, 1))]).await;
}
