//! A room names itself in the errors that it generates (RFC 6120 §8.3.2, XEP-0410 §3.2).

use protocol::ns;
use testkit::test_rooms::join;

use crate::support::{ROOM, SECOND, configure, coven};

const MISSING: &str = "nowhere@conference.localhost";

#[tokio::test]
async fn every_room_error_names_the_room() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    crone
        .sends(&configure(&[("muc#roomconfig_roomsecret", "cauldron")]))
        .await;
    let mut outsider = server.online("guest@localhost/a").await;
    let iq = |to: &str, payload: &str| format!("<iq type='set' id='i' to='{to}'>{payload}</iq>");
    let ping = |to: &str| format!("<iq type='get' id='p' to='{to}'><ping xmlns='urn:xmpp:ping'/></iq>");
    let message = |text: &str| format!("<message type='groupchat' to='{ROOM}'><body>{text}</body></message>");
    let unknown_page = "<query xmlns='urn:xmpp:mam:2'><set xmlns='http://jabber.org/protocol/rsm'>\
                        <after>unknown</after></set></query>";

    for (is_occupant, stanza, room) in [
        (false, join(&format!("{ROOM}/guest")), ROOM),
        (false, ping(SECOND), ROOM),
        (false, message("hi"), ROOM),
        (false, ping(MISSING), MISSING),
        (false, ping(&format!("{MISSING}/guest")), MISSING),
        (true, iq(ROOM, "<query xmlns='urn:example'/>"), ROOM),
        (true, iq(ROOM, unknown_page), ROOM),
        (true, message(&"x".repeat(900_000)), ROOM),
    ] {
        let client = if is_occupant { &mut hag } else { &mut outsider };
        client.skips();
        client.sends(&stanza).await;
        let response = client.next_stanza().expect("an error");
        let by = response.find("error", ns::CLIENT).and_then(|error| error.attr("by"));
        assert_eq!(by.as_deref(), Some(room), "{}", response.to_xml());
    }
}

testkit::across_nodes![every_room_error_names_the_room];
