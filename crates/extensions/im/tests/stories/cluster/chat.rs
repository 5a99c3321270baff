//! Messages and IQs between nodes.

use testkit::test_cluster::ClusterHarness;

use crate::cluster::offline::pin_sequencer;

const HELLO: &str = "<message type='chat' id='1' to='juliet@localhost'><body>hi</body></message>";
const HELLO_RECEIVED: &str =
    "<message type='chat' id='1' from='romeo@localhost/orchard' to='juliet@localhost'><body>hi</body></message>";

#[tokio::test]
async fn users_on_different_nodes_can_chat() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    romeo.sends(HELLO).await;
    cluster.settle().await;
    juliet.receives(HELLO_RECEIVED);
    juliet
        .sends("<message type='chat' id='2' to='romeo@localhost/orchard'><body>ho</body></message>")
        .await;
    cluster.settle().await;
    romeo.receives(
        "<message type='chat' id='2' from='juliet@localhost/balcony' to='romeo@localhost/orchard'><body>ho</body></message>",
    );
    for client in [&mut romeo, &mut juliet] {
        client.receives_nothing();
    }
}

#[tokio::test]
async fn messages_arrive_in_order() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    for number in 0..100 {
        romeo
            .sends(&format!(
                "<message type='chat' id='{number}' to='juliet@localhost'><body>hi</body></message>"
            ))
            .await;
    }
    cluster.settle().await;
    for number in 0..100 {
        let message = juliet.next_stanza().expect("no message should be lost");
        assert_eq!(message.id.as_deref(), Some(number.to_string().as_str()));
    }
    juliet.receives_nothing();
}

#[tokio::test]
async fn highest_priority_client_gets_message_on_any_node() {
    for (here, there, is_there) in [(1, 5, true), (5, 1, false), (-1, 0, true)] {
        let cluster = ClusterHarness::open(2).await;
        let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        let mut near = cluster.harness(1).online("juliet@localhost/near").await;
        let mut far = cluster.harness(2).online("juliet@localhost/far").await;
        near.sends(&format!("<presence><priority>{here}</priority></presence>"))
            .await;
        far.sends(&format!("<presence><priority>{there}</priority></presence>"))
            .await;
        cluster.settle().await;
        for client in [&mut near, &mut far] {
            client.skips();
        }
        romeo.sends(HELLO).await;
        cluster.settle().await;
        let (recipient, other) = if is_there {
            (&mut far, &mut near)
        } else {
            (&mut near, &mut far)
        };
        recipient.receives(HELLO_RECEIVED);
        other.receives_nothing();
    }
}

#[tokio::test]
async fn iq_requests_reach_clients_on_other_nodes_and_responses_return() {
    let cluster = ClusterHarness::open(2).await;
    cluster
        .harness(1)
        .make_contacts("romeo@localhost", "juliet@localhost")
        .await;
    cluster.settle().await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    cluster.settle().await;
    romeo.skips();
    juliet.skips();
    romeo
        .sends("<iq type='get' id='v' to='juliet@localhost/balcony'><query xmlns='urn:x'/></iq>")
        .await;
    cluster.settle().await;
    juliet.receives(
        "<iq type='get' id='v' from='romeo@localhost/orchard' to='juliet@localhost/balcony'><query xmlns='urn:x'/></iq>",
    );
    juliet
        .sends("<iq type='result' id='v' to='romeo@localhost/orchard'/>")
        .await;
    cluster.settle().await;
    romeo.receives("<iq type='result' id='v' from='juliet@localhost/balcony' to='romeo@localhost/orchard'/>");
}

#[tokio::test]
async fn stranger_iq_reaches_client_only_after_it_has_messaged_them() {
    let cluster = ClusterHarness::open(2).await;
    let mut tybalt = cluster.harness(1).online("tybalt@example.net/street").await;
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    let request = "<iq type='get' id='q' to='juliet@localhost/balcony'><query xmlns='urn:x'/></iq>";
    for has_written in [false, true] {
        if has_written {
            juliet.sends("<message type='chat' to='tybalt@example.net'/>").await;
        }
        cluster.settle().await;
        tybalt.skips();
        tybalt.sends(request).await;
        cluster.settle().await;
        assert_eq!(juliet.next_stanza().is_some(), has_written);
        let response = tybalt.next_stanza().map_or_default(|stanza| stanza.to_xml());
        assert_eq!(response.contains("<service-unavailable "), !has_written, "{response}");
    }
}

#[tokio::test]
async fn in_flight_message_is_rerouted_when_client_logs_out() {
    // The frame in flight is either a delivery or a submission.
    for is_sequencer_remote in [true, false] {
        let cluster = ClusterHarness::open(3).await;
        if is_sequencer_remote {
            pin_sequencer(&cluster, 1).await;
        }
        let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        let juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
        let mut other = cluster.harness(3).online("juliet@localhost/chamber").await;
        cluster.settle().await;
        other.skips();
        romeo
            .sends("<message type='chat' id='1' to='juliet@localhost/balcony'><body>hi</body></message>")
            .await;
        juliet.leaves().await;
        cluster.settle().await;
        let ids: Vec<_> = std::iter::from_fn(|| other.next_stanza())
            .filter_map(|stanza| stanza.id)
            .collect();
        assert_eq!(ids, ["1"]);
        romeo.receives_nothing();
    }
}

#[tokio::test]
async fn guest_cannot_detect_guest_on_another_node() {
    let cluster = ClusterHarness::open(2).await;
    let mut mask = cluster.harness(1).guest("mask@localhost/ball").await;
    let _other = cluster.harness(2).guest("other@localhost/ball").await;
    cluster.settle().await;
    for to in ["other@localhost", "nobody@localhost"] {
        mask.requests(
            &format!("<iq type='get' id='q' to='{to}'><vCard xmlns='vcard-temp'/></iq>"),
            &format!(
                "<iq type='error' id='q' from='{to}' to='mask@localhost/ball'><error type='cancel'>\
                 <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
            ),
        )
        .await;
    }
}

#[tokio::test]
async fn anonymous_users_exchange_messages_with_any_node() {
    for (guest_node, has_acknowledgements) in [(1, false), (1, true), (2, false), (2, true)] {
        let cluster = ClusterHarness::open(2).await;
        let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        if has_acknowledgements {
            romeo = romeo.with_acknowledgements();
        }
        let mut guest = cluster.harness(guest_node).guest("mask@localhost/ball").await;
        guest.sends("<presence/>").await;
        cluster.settle().await;
        guest.skips();
        for to in ["mask@localhost/ball", "mask@localhost"] {
            let hi = |from: &str| format!("<message type='chat' id='1' {from}to='{to}'><body>hi</body></message>");
            romeo.sends(&hi("")).await;
            cluster.settle().await;
            guest.receives(&hi("from='romeo@localhost/orchard' "));
            guest.acknowledges();
            cluster.settle().await;
        }
        guest
            .sends("<message type='chat' id='2' to='romeo@localhost'><body>who are you?</body></message>")
            .await;
        cluster.settle().await;
        romeo.receives("<message type='chat' id='2' from='mask@localhost/ball' to='romeo@localhost'><body>who are you?</body></message>");
        assert_eq!(
            romeo.handled(),
            if has_acknowledgements { 2 } else { 0 },
            "guest on node {guest_node}"
        );
    }
}
