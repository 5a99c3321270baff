//! XEP-0198 §5 in a cluster: resuming a stream on another node is transparent to the client and its contacts.

use std::time::Duration;

use protocol::{Element, ns};
use testkit::{
    client::Connect,
    server::{PASSWORD, Setup},
    sm_client::{ResumeState, SmClient, bodies, condition, make_contacts},
    test_servers::ServerCluster,
};

/// Connects Juliet to node 1 and her contacts Romeo and the nurse to the given nodes, all with stream management.
pub(crate) async fn three_users(servers: &ServerCluster, romeo_node: usize, nurse_node: usize) -> [SmClient; 3] {
    let mut juliet = servers.server(1).user("juliet").await;
    let mut romeo = servers.server(romeo_node).user("romeo").await;
    let mut nurse = servers.server(nurse_node).user("nurse").await;
    make_contacts(servers.server(romeo_node), &mut romeo, &mut juliet).await;
    make_contacts(servers.server(nurse_node), &mut nurse, &mut juliet).await;
    let juliet = SmClient::enable(juliet).await;
    [juliet, SmClient::enable(romeo).await, SmClient::enable(nurse).await]
}

pub(crate) fn assert_no_presence(stanzas: &[Element]) {
    let presences: Vec<_> = stanzas.iter().filter(|it| it.name == "presence").collect();
    assert!(presences.is_empty(), "unexpected presence: {presences:?}");
}

#[tokio::test]
async fn resuming_on_another_node_delivers_missed_messages_once() {
    let servers = ServerCluster::open(3).await;
    let [mut juliet, mut romeo, mut nurse] = three_users(&servers, 1, 3).await;

    romeo.send_numbered(&juliet.jid, 1..=3).await;
    assert_eq!(juliet.bodies(3).await, [1, 2, 3]);
    juliet.acknowledge_count(2).await;
    juliet.send_numbered(&romeo.jid, [100]).await;
    juliet.settle().await;
    let lost = juliet.drop_connection();
    romeo.send_numbered(&lost.jid, 4..=6).await;
    romeo.settle().await;
    nurse.send_numbered(&lost.jid.to_bare(), 51..=52).await;
    nurse.settle().await;

    let mut juliet = lost.resume(servers.server(2)).await;
    assert_eq!(bodies(&juliet.receive_all().await), [4, 5, 6, 51, 52]);
    romeo.send_numbered(&juliet.jid, [7]).await;
    romeo.settle().await;
    nurse.send_numbered(&juliet.jid.to_bare(), [53]).await;
    nurse.settle().await;
    let mut received = juliet.bodies(2).await;
    received.sort_unstable();
    assert_eq!(received, [7, 53]);
    juliet.send_numbered(&nurse.jid, [101]).await;
    juliet.settle().await;

    // Move several times in a row with the same resumption ID.
    for (server, number) in [(1, 8), (3, 9), (2, 10)] {
        juliet = juliet.drop_connection().resume(servers.server(server)).await;
        romeo.send_numbered(&juliet.jid, [number]).await;
        assert_eq!(juliet.bodies(1).await, [number]);
    }
    assert_eq!(juliet.receive_all().await, []);
    let seen = romeo.receive_all().await;
    assert_eq!(bodies(&seen), [100]);
    assert_no_presence(&seen);
    let seen = nurse.receive_all().await;
    assert_eq!(bodies(&seen), [101]);
    assert_no_presence(&seen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn messages_arrive_once_in_order_while_stream_moves() {
    send_to_moving_stream(&ServerCluster::open(3).await, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn messages_arrive_once_in_order_when_inbox_spills_to_log() {
    let setup = || {
        let mut setup = Setup::default();
        setup.router.inbox_stanzas = 10;
        setup
    };
    send_to_moving_stream(&ServerCluster::with_setup(3, setup).await, 50).await;
}

#[tokio::test]
async fn remaining_offline_messages_precede_new_ones_after_move() {
    let servers = ServerCluster::with_setup(2, || {
        let mut setup = Setup::default();
        setup.router.inbox_stanzas = 20;
        setup.c2s.max_unacked_stanzas = 20;
        setup
    })
    .await;
    let mut romeo = SmClient::user(servers.server(2), "romeo").await;
    let account = servers.server(1).account("juliet").await;
    romeo.send_numbered(&account, 0..60).await;
    romeo.settle().await;
    let mut juliet = SmClient::enable(servers.server(1).client(&account, "balcony").await).await;
    juliet.send("<presence/>").await;
    let mut received = juliet.bodies(15).await;
    received.extend(bodies(&juliet.take_unread()));
    let lost = juliet.drop_connection();
    romeo.send_numbered(&account, 60..80).await;
    romeo.settle().await;

    let mut juliet = lost.resume(servers.server(2)).await;
    while received.len() < 80 {
        received.extend(juliet.bodies(1).await);
        juliet.acknowledge().await;
    }
    assert_eq!(received, (0..80).collect::<Vec<_>>());
    assert_eq!(
        bodies(&juliet.receive_all().await),
        [] as [u32; 0],
        "no message is sent twice"
    );
}

/// Has two contacts send bursts of messages to Juliet while her stream moves between nodes.
async fn send_to_moving_stream(servers: &ServerCluster, burst: u32) {
    const COUNT: u32 = 300;
    let [mut juliet, mut romeo, mut nurse] = three_users(servers, 2, 3).await;
    let jid = juliet.jid.clone();
    let bare = jid.to_bare();
    let romeo_task = tokio::spawn(async move {
        for number in (0..COUNT).step_by(burst as usize) {
            romeo.send_numbered(&jid, number..number + burst).await;
            tokio::time::sleep(Duration::from_millis(burst.into())).await;
        }
        romeo.settle().await;
        romeo
    });
    let nurse_task = tokio::spawn(async move {
        for number in (10_000..10_000 + COUNT).step_by(burst as usize) {
            nurse.send_numbered(&bare, number..number + burst).await;
            tokio::time::sleep(Duration::from_millis(burst.into())).await;
        }
        nurse.settle().await;
        nurse
    });
    let mut received = Vec::new();
    for hop in 0..9 {
        received.extend(juliet.bodies(40).await);
        juliet = match hop % 2 {
            // The old connection may be closed or still open when the stream is resumed.
            0 => juliet.drop_connection().resume(servers.server(hop % 3 + 1)).await,
            _ => {
                let lost = ResumeState {
                    id: juliet.id().expect("stream should be resumable").to_owned(),
                    received: juliet.received(),
                    sent: 0,
                    jid: juliet.jid.clone(),
                };
                let resumed = lost.resume(servers.server(hop % 3 + 1)).await;
                drop(juliet);
                resumed
            }
        };
    }
    let remaining = usize::try_from(2 * COUNT).expect("count should fit in usize") - received.len();
    received.extend(juliet.bodies(remaining).await);
    let mut romeo = romeo_task.await.expect("sender task should not panic");
    let mut nurse = nurse_task.await.expect("sender task should not panic");
    let duplicates = juliet.receive_all().await;
    assert_eq!(
        bodies(&duplicates),
        [] as [u32; 0],
        "no message is sent twice, after {received:?}"
    );
    let (from_nurse, from_romeo): (Vec<u32>, Vec<u32>) = received.into_iter().partition(|number| *number >= 10_000);
    assert_eq!(from_romeo, (0..COUNT).collect::<Vec<_>>());
    assert_eq!(from_nurse, (10_000..10_000 + COUNT).collect::<Vec<_>>());
    assert_no_presence(&romeo.receive_all().await);
    assert_no_presence(&nurse.receive_all().await);
}

#[tokio::test]
async fn stream_can_be_resumed_while_connected_to_another_node() {
    let servers = ServerCluster::open(2).await;
    let [mut juliet, mut romeo, _nurse] = three_users(&servers, 1, 1).await;
    let lost = ResumeState {
        id: juliet.id().expect("stream should be resumable").to_owned(),
        received: juliet.received(),
        sent: 0,
        jid: juliet.jid.clone(),
    };
    let mut resumed = lost.resume(servers.server(2)).await;
    let error = juliet
        .wait_for_close()
        .await
        .expect("old connection should get a stream error");
    assert_eq!(condition(&error), "conflict");
    romeo.send_numbered(&resumed.jid, [1]).await;
    assert_eq!(resumed.bodies(1).await, [1]);
    assert_eq!(
        servers
            .server(1)
            .router
            .directory()
            .sessions(resumed.jid.bare_str())
            .len(),
        0
    );
}

#[tokio::test]
async fn resumed_session_keeps_its_state() {
    let servers = ServerCluster::open(2).await;
    let mut client = servers.server(1).user("juliet").await;
    let list = client
        .send_iq("get", None, "<blocklist xmlns='urn:xmpp:blocking'/>")
        .await;
    assert_eq!(list.get("type"), Some("result"));
    let roster = client.send_iq("get", None, "<query xmlns='jabber:iq:roster'/>").await;
    assert_eq!(roster.get("type"), Some("result"));
    let mut paris = servers.server(2).user("paris").await;
    let mut juliet = SmClient::enable(client).await;
    juliet
        .send(&format!("<presence to='{}'><status>hm</status></presence>", paris.jid))
        .await;
    assert_eq!(paris.presence().await.get("from"), Some(juliet.jid.as_str()));
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.settle().await;

    let mut juliet = juliet.drop_connection().resume(servers.server(2)).await;
    // Juliet's directed presence to Paris still allows him to send her IQs.
    paris
        .send(format!(
            "<iq type='get' id='q' to='{}'><ping xmlns='urn:xmpp:ping'/></iq>",
            juliet.jid
        ))
        .await;
    while juliet.stanza().await.get("from") != Some(paris.jid.as_str()) {}
    let account = juliet.jid.to_bare();
    let mut other = servers.server(1).client(&account, "chair").await;
    other.send_initial_presence().await;
    // XEP-0352 §5: the client is active after the resumption, so presence is not delayed.
    while juliet.stanza().await.get("from") != Some(other.jid.as_str()) {}
    other
        .send_iq(
            "set",
            None,
            "<query xmlns='jabber:iq:roster'><item jid='nurse@hearth.test'/></query>",
        )
        .await;
    other
        .send_iq(
            "set",
            None,
            "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@hearth.test'/></block>",
        )
        .await;
    let mut pushes = Vec::new();
    while pushes.len() < 2 {
        let stanza = juliet.stanza().await;
        if stanza.name == "iq"
            && let Some(push) = stanza.elements().next()
        {
            pushes.push(push.ns.clone());
        }
    }
    assert_eq!(pushes, [ns::ROSTER, ns::BLOCKING]);
    let mut last = juliet.drop_connection().resume(servers.server(1)).await;
    last.wire.send("</stream:stream>").await;
    last.wait_for_close().await;
    let last_presence = paris.presence().await;
    assert_eq!(
        last_presence.get("type"),
        Some("unavailable"),
        "directed presence ends with the session"
    );
    assert_eq!(last_presence.get("from"), Some(last.jid.as_str()));
}

#[tokio::test]
async fn only_owner_can_resume_on_another_node() {
    let servers = ServerCluster::open(2).await;
    let [juliet, mut romeo, _nurse] = three_users(&servers, 1, 1).await;
    let lost = juliet.drop_connection();
    let mallory = servers.server(2).account("mallory").await;
    let (reply, _wire) = lost.request_resume(servers.server(2), &mallory).await;
    assert!(reply.is("failed", ns::STREAM_MANAGEMENT), "{}", reply.to_xml());
    assert_eq!((condition(&reply), reply.get("h")), ("item-not-found", None));
    romeo.send_numbered(&lost.jid, [1]).await;
    romeo.settle().await;
    let mut juliet = lost.resume(servers.server(2)).await;
    assert_eq!(bodies(&juliet.receive_all().await), [1]);
}

#[tokio::test]
async fn resuming_on_another_node_with_excessive_count_is_stream_error() {
    let servers = ServerCluster::open(2).await;
    let [juliet, _romeo, _nurse] = three_users(&servers, 1, 1).await;
    let mut lost = juliet.drop_connection();
    lost.received += 5;
    let (reply, _wire) = lost.request_resume(servers.server(2), &lost.jid).await;
    assert!(reply.is("error", ns::STREAM), "{}", reply.to_xml());
    assert!(reply.elements().any(|it| it.name == "handled-count-too-high"));
}

#[tokio::test]
async fn abandoned_attempt_cannot_take_stream_from_newer_connection() {
    for (abandoned_node, resumed_node) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let servers = ServerCluster::open(2).await;
        let [juliet, mut romeo, _nurse] = three_users(&servers, 1, 1).await;
        let lost = juliet.drop_connection();
        let account = lost.jid.to_bare();
        let address = servers.server(abandoned_node).direct_tls;
        let login = Connect::DirectTls(address).log_in(&account, PASSWORD);
        let mut abandoned = login.await.expect("login failed").wire;
        // The attempts must be further apart than a request's transit time between nodes.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut juliet = lost.clone().resume(servers.server(resumed_node)).await;

        let reply = lost.request_resume_on(&mut abandoned).await;
        assert_eq!(condition(&reply), "conflict", "{}", reply.to_xml());
        romeo.send_numbered(&juliet.jid, [1]).await;
        assert_eq!(juliet.bodies(1).await, [1]);
    }
}

#[tokio::test]
async fn resuming_closed_stream_reports_handled_count() {
    let servers = ServerCluster::open(2).await;
    let [mut juliet, mut romeo, _nurse] = three_users(&servers, 1, 1).await;
    juliet.send_numbered(&romeo.jid, 1..=3).await;
    juliet.settle().await;
    assert_eq!(romeo.bodies(3).await, [1, 2, 3]);
    juliet.wire.send("</stream:stream>").await;
    juliet.wait_for_close().await;
    let lost = juliet.drop_connection();
    for number in [1, 2] {
        let (reply, _wire) = lost.request_resume(servers.server(number), &lost.jid).await;
        assert_eq!(condition(&reply), "item-not-found");
        assert_eq!(reply.get("h"), Some("3"), "on node {number}");
    }
}
