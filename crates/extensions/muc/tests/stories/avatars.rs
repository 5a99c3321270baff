//! Room avatars (XEP-0486).

use protocol::Condition;
use testkit::test_rooms::join;

use crate::support::{CRONE, HAG, ROOM, SECOND, WICCA, coven, done, notice, send_expecting_error};

const PHOTO: &str = "<PHOTO><TYPE>image/png</TYPE><BINVAL>aGVsbG8=</BINVAL></PHOTO>";
/// SHA-1 of the decoded image.
const HASH: &str = "aaf4c61ddcc5e8a2dabede0f3b482cd9aea9434d";

fn avatar_presence(to: &str, hash: &str) -> String {
    format!("<presence from='{ROOM}' to='{to}'><x xmlns='vcard-temp:x:update'><photo>{hash}</photo></x></presence>")
}

fn set_vcard(inside: &str) -> String {
    format!("<iq type='set' id='s' to='{ROOM}'><vCard xmlns='vcard-temp'>{inside}</vCard></iq>")
}

#[tokio::test]
async fn avatar_set_by_owner_is_visible_to_all() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    let read = format!("<iq type='get' id='g' to='{ROOM}'><vCard xmlns='vcard-temp'/></iq>");
    assert_eq!(send_expecting_error(&mut hag, &read).await, Condition::ItemNotFound);
    assert_eq!(
        send_expecting_error(&mut hag, &set_vcard(PHOTO)).await,
        Condition::Forbidden
    );
    crone.sends(&set_vcard(PHOTO)).await;
    crone.receives(&notice(CRONE, &[104]));
    crone.receives(&avatar_presence(CRONE, HASH));
    crone.receives(&done("s", CRONE));
    wicca.receives(&notice(WICCA, &[104]));
    wicca.receives(&avatar_presence(WICCA, HASH));
    wicca.sends(&join(SECOND)).await;
    let welcome: Vec<_> = std::iter::from_fn(|| wicca.next_stanza()).collect();
    assert!(welcome.iter().any(|stanza| stanza.to_xml().contains(HASH)));
    hag.skips();
    let card = |inside: &str| {
        format!("<iq type='result' id='g' from='{ROOM}' to='{HAG}'><vCard xmlns='vcard-temp'>{inside}</vCard></iq>")
    };
    hag.requests(&read, &card(PHOTO)).await;
    let mut guest = server.online("guest@localhost/a").await;
    let info = format!("<iq type='get' id='i' to='{ROOM}'><query xmlns='http://jabber.org/protocol/disco#info'/></iq>");
    guest.sends(&info).await;
    let info = guest.next_stanza().expect("a disco#info result").to_xml();
    // The hash appears under both the current and the legacy field name.
    assert_eq!(info.matches(HASH).count(), 2, "{info}");
    crone.sends(&set_vcard("")).await;
    hag.receives(&notice(HAG, &[104]));
    hag.receives(&avatar_presence(HAG, ""));
    hag.requests(&read, &card("")).await;
}

testkit::across_nodes![avatar_set_by_owner_is_visible_to_all,];
