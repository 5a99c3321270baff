//! XEP-0198 §5 in a cluster: resuming a stream on another node is transparent to the client and its contacts.

use std::time::Duration;

use protocol::{Element, ns};
use testkit::{
    server::Setup,
    sm_client::{Lost, SmClient, bodies, condition, make_contacts},
    test_servers::ServerCluster,
};

/// Connects Juliet to node 1 and her contacts Romeo and the nurse to the given nodes, all with stream management.
pub(crate) async fn three_users(servers: &ServerCluster, his: usize, hers: usize) -> [SmClient; 3] {
    let mut juliet = servers.server(1).user("juliet").await;
    let mut romeo = servers.server(his).user("romeo").await;
    let mut nurse = servers.server(hers).user("nurse").await;
    make_contacts(servers.server(his), &mut romeo, &mut juliet).await;
    make_contacts(servers.server(hers), &mut nurse, &mut juliet).await;
    let juliet = SmClient::enable(juliet).await;
    [juliet, SmClient::enable(romeo).await, SmClient::enable(nurse).await]
}

pub(crate) fn assert_no_presence(stanzas: &[Element]) {
    let presences: Vec<_> = stanzas.iter().filter(|it| it.name == "presence").collect();
    assert!(presences.is_empty(), "unexpected presence: {presences:?}");
}

#[tokio::test]
async fn a_client_that_resumes_at_another_server_gets_missed_messages_once() {
    let servers = ServerCluster::open(3).await;
    let [mut juliet, mut romeo, mut nurse] = three_users(&servers, 1, 3).await;

    romeo.say(&juliet.jid, 1..=3).await;
    assert_eq!(juliet.bodies(3).await, [1, 2, 3]);
    juliet.acknowledge_count(2).await;
    juliet.say(&romeo.jid, [100]).await;
    juliet.settle().await;
    let lost = juliet.cut();
    romeo.say(&lost.jid, 4..=6).await;
    romeo.settle().await;
    nurse.say(&lost.jid.to_bare(), 51..=52).await;
    nurse.settle().await;

    let mut juliet = lost.resume(servers.server(2)).await;
    assert_eq!(bodies(&juliet.all().await), [4, 5, 6, 51, 52]);
    romeo.say(&juliet.jid, [7]).await;
    romeo.settle().await;
    nurse.say(&juliet.jid.to_bare(), [53]).await;
    nurse.settle().await;
    let mut received = juliet.bodies(2).await;
    received.sort_unstable();
    assert_eq!(received, [7, 53]);
    juliet.say(&nurse.jid, [101]).await;
    juliet.settle().await;

    // Move several times in a row with the same resumption ID.
    for (server, number) in [(1, 8), (3, 9), (2, 10)] {
        juliet = juliet.cut().resume(servers.server(server)).await;
        romeo.say(&juliet.jid, [number]).await;
        assert_eq!(juliet.bodies(1).await, [number]);
    }
    assert_eq!(juliet.all().await, []);
    let seen = romeo.all().await;
    assert_eq!(bodies(&seen), [100]);
    assert_no_presence(&seen);
    let seen = nurse.all().await;
    assert_eq!(bodies(&seen), [101]);
    assert_no_presence(&seen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn messages_arrive_once_and_in_order_while_the_stream_moves() {
    send_to_moving_stream(&ServerCluster::open(3).await, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn messages_arrive_once_and_in_order_when_most_of_them_are_only_in_the_log() {
    let setup = || {
        let mut setup = Setup::default();
        setup.router.inbox_stanzas = 10;
        setup
    };
    send_to_moving_stream(&ServerCluster::with(3, setup).await, 50).await;
}

#[tokio::test]
async fn a_client_that_resumes_elsewhere_gets_the_other_stored_messages_before_new_ones() {
    let servers = ServerCluster::with(2, || {
        let mut setup = Setup::default();
        setup.router.inbox_stanzas = 20;
        setup.c2s.unacked_stanzas = 20;
        setup
    })
    .await;
    let mut romeo = SmClient::user(servers.server(2), "romeo").await;
    let account = servers.server(1).account("juliet").await;
    romeo.say(&account, 0..60).await;
    romeo.settle().await;
    let mut juliet = SmClient::enable(servers.server(1).client(&account, "balcony").await).await;
    juliet.send("<presence/>").await;
    let mut received = juliet.bodies(15).await;
    received.extend(bodies(&juliet.take_waiting()));
    let lost = juliet.cut();
    romeo.say(&account, 60..80).await;
    romeo.settle().await;

    let mut juliet = lost.resume(servers.server(2)).await;
    while received.len() < 80 {
        received.extend(juliet.bodies(1).await);
        juliet.acknowledge().await;
    }
    assert_eq!(received, (0..80).collect::<Vec<_>>());
    assert_eq!(bodies(&juliet.all().await), [] as [u32; 0], "no message is sent twice");
}

/// Has two contacts send bursts of messages to Juliet while her stream moves between nodes.
async fn send_to_moving_stream(servers: &ServerCluster, burst: u32) {
    const MANY: u32 = 300;
    let [mut juliet, mut romeo, mut nurse] = three_users(servers, 2, 3).await;
    let jid = juliet.jid.clone();
    let bare = jid.to_bare();
    let romeo_task = tokio::spawn(async move {
        for number in (0..MANY).step_by(burst as usize) {
            romeo.say(&jid, number..number + burst).await;
            tokio::time::sleep(Duration::from_millis(burst.into())).await;
        }
        romeo.settle().await;
        romeo
    });
    let nurse_task = tokio::spawn(async move {
        for number in (10_000..10_000 + MANY).step_by(burst as usize) {
            nurse.say(&bare, number..number + burst).await;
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
            0 => juliet.cut().resume(servers.server(hop % 3 + 1)).await,
            _ => {
                let lost = Lost {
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
    let left = usize::try_from(2 * MANY).expect("count should fit in usize") - received.len();
    received.extend(juliet.bodies(left).await);
    let mut romeo = romeo_task.await.expect("sender task should not panic");
    let mut nurse = nurse_task.await.expect("sender task should not panic");
    let twice = juliet.all().await;
    assert_eq!(
        bodies(&twice),
        [] as [u32; 0],
        "no message is sent twice, after {received:?}"
    );
    let (from_nurse, from_romeo): (Vec<u32>, Vec<u32>) = received.into_iter().partition(|number| *number >= 10_000);
    assert_eq!(from_romeo, (0..MANY).collect::<Vec<_>>());
    assert_eq!(from_nurse, (10_000..10_000 + MANY).collect::<Vec<_>>());
    assert_no_presence(&romeo.all().await);
    assert_no_presence(&nurse.all().await);
}

#[tokio::test]
async fn a_stream_can_be_resumed_while_another_server_still_has_its_connection() {
    let servers = ServerCluster::open(2).await;
    let [mut juliet, mut romeo, _nurse] = three_users(&servers, 1, 1).await;
    let lost = Lost {
        id: juliet.id().expect("stream should be resumable").to_owned(),
        received: juliet.received(),
        sent: 0,
        jid: juliet.jid.clone(),
    };
    let mut resumed = lost.resume(servers.server(2)).await;
    let error = juliet.end().await.expect("old connection should get a stream error");
    assert_eq!(condition(&error), "conflict");
    romeo.say(&resumed.jid, [1]).await;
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
async fn a_resumed_session_keeps_its_state() {
    let servers = ServerCluster::open(2).await;
    let mut client = servers.server(1).user("juliet").await;
    let list = client.ask("get", None, "<blocklist xmlns='urn:xmpp:blocking'/>").await;
    assert_eq!(list.get("type"), Some("result"));
    let roster = client.ask("get", None, "<query xmlns='jabber:iq:roster'/>").await;
    assert_eq!(roster.get("type"), Some("result"));
    let mut paris = servers.server(2).user("paris").await;
    let mut juliet = SmClient::enable(client).await;
    juliet
        .send(&format!("<presence to='{}'><status>hm</status></presence>", paris.jid))
        .await;
    assert_eq!(paris.presence().await.get("from"), Some(juliet.jid.as_str()));
    juliet.wire.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    juliet.settle().await;

    let mut juliet = juliet.cut().resume(servers.server(2)).await;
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
    other.available().await;
    // XEP-0352 §5: the client is active after the resumption, so presence is not delayed.
    while juliet.stanza().await.get("from") != Some(other.jid.as_str()) {}
    other
        .ask(
            "set",
            None,
            "<query xmlns='jabber:iq:roster'><item jid='nurse@hearth.test'/></query>",
        )
        .await;
    other
        .ask(
            "set",
            None,
            "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@hearth.test'/></block>",
        )
        .await;
    let mut pushes = Vec::new();
    while pushes.len() < 2 {
        let stanza = juliet.stanza().await;
        if stanza.name == "iq" && let Some(push) = stanza.elements().next() {
            pushes.push(push.ns.clone());
        }
    }
    assert_eq!(pushes, [ns::ROSTER, ns::BLOCKING]);
    let mut last = juliet.cut().resume(servers.server(1)).await;
    last.wire.send("</stream:stream>").await;
    last.end().await;
    let last_presence = paris.presence().await;
    assert_eq!(
        last_presence.get("type"),
        Some("unavailable"),
        "directed presence ends with the session"
    );
    assert_eq!(last_presence.get("from"), Some(last.jid.as_str()));
}

#[tokio::test]
async fn only_the_accounts_owner_can_resume_a_stream_at_another_server() {
    let servers = ServerCluster::open(2).await;
    let [juliet, mut romeo, _nurse] = three_users(&servers, 1, 1).await;
    let lost = juliet.cut();
    let mallory = servers.server(2).account("mallory").await;
    let (reply, _wire) = lost.ask(servers.server(2), &mallory).await;
    assert!(reply.is("failed", ns::STREAM_MANAGEMENT), "{}", reply.to_xml());
    assert_eq!((condition(&reply), reply.get("h")), ("item-not-found", None));
    romeo.say(&lost.jid, [1]).await;
    romeo.settle().await;
    let mut juliet = lost.resume(servers.server(2)).await;
    assert_eq!(bodies(&juliet.all().await), [1]);
}

#[tokio::test]
async fn acknowledging_more_than_was_sent_ends_the_stream_at_another_server() {
    let servers = ServerCluster::open(2).await;
    let [juliet, _romeo, _nurse] = three_users(&servers, 1, 1).await;
    let mut lost = juliet.cut();
    lost.received += 5;
    let (reply, _wire) = lost.ask(servers.server(2), &lost.jid).await;
    assert!(reply.is("error", ns::STREAM), "{}", reply.to_xml());
    assert!(reply.elements().any(|it| it.name == "handled-count-too-high"));
}

#[tokio::test]
async fn resuming_an_ended_stream_returns_the_number_of_handled_stanzas() {
    let servers = ServerCluster::open(2).await;
    let [mut juliet, mut romeo, _nurse] = three_users(&servers, 1, 1).await;
    juliet.say(&romeo.jid, 1..=3).await;
    juliet.settle().await;
    assert_eq!(romeo.bodies(3).await, [1, 2, 3]);
    juliet.wire.send("</stream:stream>").await;
    juliet.end().await;
    let lost = juliet.cut();
    for number in [1, 2] {
        let (reply, _wire) = lost.ask(servers.server(number), &lost.jid).await;
        assert_eq!(condition(&reply), "item-not-found");
        assert_eq!(reply.get("h"), Some("3"), "on node {number}");
    }
}
