//! XEP-0490: server assist for Message Displayed Synchronization.

use protocol::{Stanza, ns};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    pep_interests::announce_interests,
    test_rooms::RoomHarness,
    test_router::{Client, Harness},
};

const ROOM: &str = "garden@conference.localhost";
const MARKER: &str = "<displayed xmlns='urn:xmpp:chat-markers:0' id='m1'/><store xmlns='urn:xmpp:hints'/>";
const POSITION: &str = "<displayed xmlns='urn:xmpp:mds:displayed:0'>\
                        <stanza-id xmlns='urn:xmpp:sid:0' by='juliet@localhost' id='private-id'/></displayed>";

async fn device(harness: &Harness, full: &str) -> Client {
    let mut client = harness.client(full).await.waiting_for_tasks();
    announce_interests(harness, &mut client, &[ns::DISPLAYED]).await;
    client
        .sends("<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>")
        .await;
    client
}

fn received(client: &mut Client) -> Vec<String> {
    let stanzas = std::iter::from_fn(|| client.next_stanza());
    stanzas.map(|stanza| stanza.to_xml()).collect()
}

#[track_caller]
fn assert_only_marker(stanzas: &[String], place: &str) {
    let xml = stanzas.concat();
    assert!(xml.contains(ns::MARKERS), "no marker in {place}: {xml}");
    assert!(!xml.contains("private-id"), "read position leaked to {place}: {xml}");
}

#[tokio::test]
async fn read_position_reaches_own_devices_and_nobody_else() {
    let server = RoomHarness::open().await;
    let harness = &server.harness;
    let remote = FakeRemoteServers::attach(&harness.router);
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = server.owner("romeo@localhost/orchard", &format!("{ROOM}/R")).await;
    announce_interests(harness, &mut romeo, &[ns::DISPLAYED]).await;
    let mut desk = device(harness, "juliet@localhost/desk").await;
    let mut phone = server.occupant("juliet@localhost/phone", &format!("{ROOM}/J")).await;

    let occupant = format!("{ROOM}/R");
    let chats = [
        ("chat", "romeo@localhost"),
        ("groupchat", ROOM),
        ("chat", occupant.as_str()),
        ("chat", "paris@far.example"),
        ("groupchat", "hall@rooms.far.example"),
    ];
    for (kind, chat) in chats {
        romeo.skips();
        desk.skips();
        phone
            .sends(&format!(
                "<message type='{kind}' id='d' to='{chat}'>{MARKER}{POSITION}</message>"
            ))
            .await;

        let mut delivered = received(&mut romeo);
        delivered.extend(remote.take().iter().map(Stanza::to_xml));
        assert_only_marker(&delivered, chat);
        let (events, carbons): (Vec<_>, Vec<_>) = received(&mut desk)
            .into_iter()
            .partition(|xml| xml.contains(ns::PUBSUB_EVENT));
        assert_eq!(events.len(), 1, "{chat}: {events:?}");
        assert!(
            events[0].contains(&format!("<item id='{chat}'>{POSITION}</item>")),
            "{}",
            events[0]
        );
        if kind == "chat" {
            assert_only_marker(&carbons, "a carbon");
        }
    }

    for archive in ["juliet@localhost", ROOM] {
        phone.skips();
        phone
            .sends(&format!(
                "<iq type='set' id='a' to='{archive}'><query xmlns='urn:xmpp:mam:2'/></iq>"
            ))
            .await;
        assert_only_marker(&received(&mut phone), archive);
    }
    let items = "<iq type='get' id='i' to='juliet@localhost'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
                 <items node='urn:xmpp:mds:displayed:0'/></pubsub></iq>";
    desk.sends(items).await;
    assert_eq!(received(&mut desk).concat().matches("private-id").count(), chats.len());
    romeo.sends(items).await;
    assert!(romeo.next_stanza().expect("a response").kind.is_error());
}

#[tokio::test]
async fn read_position_is_stripped_even_if_it_is_not_published() {
    let harness = Harness::open().await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut desk = device(&harness, "juliet@localhost/desk").await;
    let mut phone = harness.online("juliet@localhost/phone").await;
    let mut guest = harness.guest("guest@localhost/web").await;
    romeo.skips();

    guest
        .sends(&format!(
            "<message type='chat' to='romeo@localhost'>{MARKER}{POSITION}</message>"
        ))
        .await;
    assert_only_marker(&received(&mut romeo), "a guest's recipient");
    guest.receives_nothing();

    let addresses = "<addresses xmlns='http://jabber.org/protocol/address'>\
                     <address type='to' jid='romeo@localhost'/></addresses>";
    phone
        .sends(&format!(
            "<message type='chat' to='localhost'>{addresses}{MARKER}{POSITION}</message>"
        ))
        .await;
    assert_only_marker(&received(&mut romeo), "a multicast recipient");
    assert_only_marker(&received(&mut desk), "her other device");
}

/// Components and API tokens that may send messages for an account have no access to its private nodes.
#[tokio::test]
async fn message_sent_on_behalf_of_account_publishes_no_read_position() {
    let harness = Harness::open().await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut desk = device(&harness, "juliet@localhost/desk").await;
    let juliet = harness.account("juliet@localhost").await;
    romeo.skips();

    let xml = format!("<message xmlns='jabber:client' type='chat' to='romeo@localhost'>{MARKER}{POSITION}</message>");
    let message = Stanza::parse(xml.as_bytes()).expect("a valid message");
    harness.router.send_as(&juliet, message).await.expect("an active node");
    harness.router.settled().await;

    assert_only_marker(&received(&mut romeo), "the recipient");
    assert_only_marker(&received(&mut desk), "her own device");
}

testkit::across_nodes![read_position_reaches_own_devices_and_nobody_else];
