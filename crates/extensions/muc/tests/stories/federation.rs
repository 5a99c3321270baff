//! Occupants from remote servers.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::sync::Arc;

use protocol::{Condition, Jid, Stanza, StanzaError};
use router::{Context, ResponsePermit, RoutingState, Service, async_trait};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_rooms::{RoomHarness, join},
};
use tokio::sync::Mutex;

use crate::support::{CRONE, FIRST, ROOM, SECOND, WICCA, configure, coven, gone, present, says};

const ROSALINE: &str = "rosaline@elsewhere.example/mask";
const NICK: &str = "coven@conference.localhost/rosaline";

#[tokio::test]
async fn remote_occupant_receives_messages_until_server_is_unreachable() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    let others = FakeRemoteServers::attach(&server.harness.router);
    let arrives = async |stanza: String| {
        let from = format!(" from='{ROSALINE}' ");
        server.harness.inject(&stanza.replacen(' ', &from, 1)).await;
        server.harness.settled().await;
    };
    arrives(join(NICK)).await;
    let item = "affiliation='none' role='participant'";
    crone.receives(&present(NICK, CRONE, &format!("{item} jid='{ROSALINE}'"), &[]));
    others.clear();
    says(&mut crone, "<body>hi</body>").await;
    others.receive(&format!(
        "<message type='groupchat' from='{FIRST}' to='{ROSALINE}'>*</message>"
    ));
    crone.skips();
    wicca.skips();

    let error = |condition: &str| {
        format!(
            "<message type='error' to='{ROOM}'><error type='cancel'>\
             <{condition} xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>"
        )
    };
    arrives(error("not-acceptable")).await;
    crone.receives_nothing();
    arrives(error("remote-server-timeout")).await;
    let left = format!("affiliation='none' role='none' jid='{ROSALINE}'");
    crone.receives(&gone(NICK, CRONE, &left, &[333]));
}

#[tokio::test]
async fn ghost_is_removed_only_when_probe_bounces() {
    let (server, mut crone, ..) = coven().await;
    let router = &server.harness.router;
    let others = FakeRemoteServers::attach(&server.harness.router);
    let join_presence = join(NICK).replacen(' ', &format!(" from='{ROSALINE}' "), 1);
    server.harness.inject(&join_presence).await;
    router.settled().await;
    others.clear();
    let bounces = async |stanza: &Stanza, error: StanzaError| {
        server.harness.inject(&stanza.bounce(&error).unwrap().to_xml()).await;
        router.settled().await;
        others.take()
    };
    let unavailable = || StanzaError::from(Condition::ServiceUnavailable);

    // Simulate Rosaline having blocked the sender's occupant JID.
    let mut probes = Vec::new();
    for stanza in [
        format!("<message type='chat' id='1' to='{NICK}'><body>hi</body></message>"),
        format!("<message type='groupchat' id='2' to='{ROOM}'><body>hi</body></message>"),
        format!("<presence to='{FIRST}'><show>away</show></presence>"),
    ] {
        crone.sends(&stanza).await;
        crone.skips();
        let sent = others.take().pop().unwrap();
        assert!(bounces(&sent, router::delivery_unknown_error()).await.is_empty());
        probes = bounces(&sent, unavailable()).await;
        assert_eq!(probes.len(), 1, "{stanza}");
        crone.receives_nothing();
    }
    let probe = probes.pop().unwrap();
    assert!(probe.children.is_empty() && probe.from.as_ref().map(Jid::as_str) == Some(ROOM));

    let ping = format!("<iq type='get' id='3' to='{NICK}'><ping xmlns='urn:xmpp:ping'/></iq>");
    crone.sends(&ping).await;
    assert!(bounces(&others.take()[0], unavailable()).await.is_empty());
    crone.receives(&format!("<iq type='error' id='3' from='{NICK}' to='{CRONE}'>*</iq>"));
    // Invitations also come from the room JID, so the ID has to match the probe's.
    assert!(bounces(&probe.clone().id("invitation"), unavailable()).await.is_empty());
    assert!(bounces(&probe, router::delivery_unknown_error()).await.is_empty());
    crone.receives_nothing();

    bounces(&probe, unavailable()).await;
    let left = format!("affiliation='none' role='none' jid='{ROSALINE}'");
    crone.receives(&gone(NICK, CRONE, &left, &[333]));
}

/// A remote server whose outgoing queue is full while the mutex is held.
struct Busy(Arc<Mutex<()>>);

#[async_trait]
impl Service for Busy {
    async fn receive(&self, _cx: &Context, _flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        Ok(())
    }

    async fn reserve_response(&self, _from: &Jid, _to: &Jid) -> Option<ResponsePermit> {
        Some(Box::new(Arc::clone(&self.0).lock_owned().await))
    }
}

#[tokio::test]
async fn remote_join_waits_for_s2s_queue_capacity() {
    let (server, mut crone, ..) = coven().await;
    let router = &server.harness.router;
    let queue = Arc::new(Mutex::new(()));
    router.services().set_remote(Arc::new(Busy(Arc::clone(&queue))));
    let full = queue.lock().await;
    let join_presence = join(NICK).replacen(' ', &format!(" from='{ROSALINE}' "), 1);
    tokio::join!(server.harness.inject(&join_presence), async {
        tokio::task::yield_now().await;
        router.settled().await;
        crone.receives_nothing();
        drop(full);
    });
    router.settled().await;
    assert!(crone.next_stanza().is_some());
}

#[tokio::test]
async fn remote_occupant_can_query_real_jids_in_non_anonymous_room() {
    // The owner sees real JIDs in any room, but that must not count as her own being disclosed.
    for (whois, is_delivered) in [("anyone", true), ("moderators", false)] {
        let server = RoomHarness::open().await;
        let _others = FakeRemoteServers::attach(&server.harness.router);
        let mut crone = server.occupant(CRONE, FIRST).await;
        crone.sends(&configure(&[("muc#roomconfig_whois", whois)])).await;
        let join_presence = join(NICK).replacen(' ', &format!(" from='{ROSALINE}' "), 1);
        server.harness.inject(&join_presence).await;
        server.harness.settled().await;
        let mut wicca = server.occupant(WICCA, SECOND).await;
        for client in [&mut crone, &mut wicca] {
            for (from, is_expected) in [(ROSALINE, is_delivered), ("tybalt@elsewhere.example/a", false)] {
                client.skips();
                let to = &client.session.jid;
                let ping = format!("<iq type='get' id='p' from='{from}' to='{to}'><ping xmlns='urn:xmpp:ping'/></iq>");
                server.harness.inject(&ping).await;
                assert_eq!(client.next_stanza().is_some(), is_expected, "{whois}: {ping}");
            }
        }
    }
}

testkit::across_nodes![
    remote_occupant_receives_messages_until_server_is_unreachable,
    remote_occupant_can_query_real_jids_in_non_anonymous_room,
];
