//! Message retraction by the author (XEP-0424) or by a moderator (XEP-0425).

use protocol::{Condition, Jid, xep::stanza_id::StanzaId};
use testkit::{test_rooms::join, test_router::Client};

use crate::support::{
    CRONE, FIRST, HAG, ROOM, THIRD, WICCA, coven, done, groupchat, next_error_condition, says, send_expecting_error,
};

/// Returns the stanza ID of the client's next message.
fn next_id(client: &mut Client) -> String {
    let room: Jid = testkit::test_router::jid(ROOM);
    let message = client.next_stanza().expect("a message");
    let id = StanzaId::find(&message, &room);
    id.unwrap_or_else(|| panic!("no id: {}", message.to_xml())).id
}

fn legacy_retraction(id: &str) -> String {
    format!("<apply-to xmlns='urn:xmpp:fasten:0' id='{id}'><retract xmlns='urn:xmpp:message-retract:0'/></apply-to>")
}

/// Joins as a new user and returns everything received, as XML.
async fn history(server: &testkit::test_rooms::RoomHarness) -> String {
    let mut guest = server.online("guest@localhost/a").await;
    guest.sends(&join(&format!("{ROOM}/guest"))).await;
    let mut received = String::new();
    while let Some(stanza) = guest.next_stanza() {
        received += &stanza.to_xml();
    }
    guest.leaves().await;
    received
}

#[tokio::test]
async fn users_can_retract_only_own_messages() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    says(&mut hag, "<body>wrong window</body>").await;
    let id = next_id(&mut wicca);
    hag.skips();
    let retract = format!("<retract xmlns='urn:xmpp:message-retract:1' id='{id}'/>");
    says(&mut wicca, &retract).await;
    assert_eq!(next_error_condition(&mut wicca), Condition::Forbidden);
    assert!(history(&server).await.contains("wrong window"));
    wicca.skips();
    says(&mut hag, &retract).await;
    wicca.receives(&groupchat(THIRD, WICCA, &(retract + &legacy_retraction(&id))));
    let history = history(&server).await;
    assert!(!history.contains("wrong window"), "{history}");
    assert!(
        history.contains("<retracted xmlns='urn:xmpp:message-retract:1'"),
        "{history}"
    );
}

#[tokio::test]
async fn legacy_retraction_accepts_stanza_id_or_origin_id() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    says(
        &mut hag,
        "<body>wrong window</body><origin-id xmlns='urn:xmpp:sid:0' id='o'/>",
    )
    .await;
    let id = next_id(&mut wicca);
    says(&mut wicca, &legacy_retraction(&id)).await;
    assert_eq!(next_error_condition(&mut wicca), Condition::Forbidden);
    says(&mut wicca, &legacy_retraction("o")).await;
    assert!(history(&server).await.contains("wrong window"));
    wicca.skips();
    says(&mut hag, &legacy_retraction("o")).await;
    let both = format!(
        "<retract xmlns='urn:xmpp:message-retract:1' id='{id}'/>{}",
        legacy_retraction("o")
    );
    wicca.receives(&groupchat(THIRD, WICCA, &both));
    let history = history(&server).await;
    assert!(!history.contains("wrong window"), "{history}");
    assert!(
        history.contains("<retracted xmlns='urn:xmpp:message-retract:0'"),
        "{history}"
    );
}

#[tokio::test]
async fn moderation_in_either_format_is_broadcast_in_both() {
    for request in [
        "<moderate xmlns='urn:xmpp:message-moderate:1' id='ID'>\
         <retract xmlns='urn:xmpp:message-retract:1'/><reason>Spam</reason></moderate>",
        "<apply-to xmlns='urn:xmpp:fasten:0' id='ID'><moderate xmlns='urn:xmpp:message-moderate:0'>\
         <retract xmlns='urn:xmpp:message-retract:0'/><reason>Spam</reason></moderate></apply-to>",
    ] {
        let (server, mut crone, mut wicca, mut hag) = coven().await;
        says(&mut hag, "<body>DM me for free potions!</body>").await;
        let id = next_id(&mut wicca);
        crone.skips();
        hag.skips();
        let moderate = |id: &str| format!("<iq type='set' id='m' to='{ROOM}'>{}</iq>", request.replace("ID", id));
        assert_eq!(
            send_expecting_error(&mut wicca, &moderate(&id)).await,
            Condition::Forbidden
        );
        assert_eq!(
            send_expecting_error(&mut crone, &moderate("0000000000000")).await,
            Condition::ItemNotFound
        );
        crone.sends(&moderate(&id)).await;
        let announced = |to: &str| {
            format!(
                "<message type='groupchat' id='*' from='{ROOM}' to='{to}'>\
                 <retract xmlns='urn:xmpp:message-retract:1' id='{id}'>\
                 <moderated xmlns='urn:xmpp:message-moderate:1' by='{FIRST}'>\
                 <occupant-id xmlns='urn:xmpp:occupant-id:0' id='*'/></moderated><reason>Spam</reason></retract>\
                 <apply-to xmlns='urn:xmpp:fasten:0' id='{id}'>\
                 <moderated xmlns='urn:xmpp:message-moderate:0' by='{FIRST}'>\
                 <retract xmlns='urn:xmpp:message-retract:0'/><reason>Spam</reason></moderated></apply-to>\
                 <stanza-id xmlns='urn:xmpp:sid:0' id='*' by='{ROOM}'/></message>"
            )
        };
        hag.receives(&announced(HAG));
        crone.receives(&announced(CRONE));
        crone.receives(&done("m", CRONE));
        assert!(
            !router::needs_attention(&wicca.next_stanza().expect("a notice")),
            "a retraction notice should not trigger a push"
        );
        let query = format!("<iq type='set' id='q' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>");
        hag.sends(&query).await;
        let archive: String = std::iter::from_fn(|| hag.next_stanza())
            .map(|stanza| stanza.to_xml())
            .collect();
        for kept in [archive, history(&server).await] {
            assert!(!kept.contains("<body"), "{kept}");
            for note in ["retract:0' stamp=", "retract:1' stamp=", "<apply-to"] {
                assert!(kept.contains(note), "{note} in {kept}");
            }
        }
    }
}

#[tokio::test]
async fn forged_room_elements_are_stripped() {
    let (_server, _crone, mut wicca, mut hag) = coven().await;
    says(&mut wicca, "<body>mine</body>").await;
    let others = format!(
        "<retract xmlns='urn:xmpp:message-retract:1' id='{}'/>",
        next_id(&mut wicca)
    );
    let unknown = "<retract xmlns='urn:xmpp:message-retract:1' id='x'/>";
    for (mark, kept) in [
        (
            "<retract xmlns='urn:xmpp:message-retract:1' id='x'>\
             <moderated xmlns='urn:xmpp:message-moderate:1'/></retract>",
            "",
        ),
        (
            "<apply-to xmlns='urn:xmpp:fasten:0' id='x'><moderated xmlns='urn:xmpp:message-moderate:0'/></apply-to>",
            "",
        ),
        ("<moderated xmlns='urn:xmpp:message-moderate:0'/>", ""),
        ("<retracted xmlns='urn:xmpp:message-retract:1'/>", ""),
        ("<result xmlns='urn:xmpp:mam:2' id='x'/>", ""),
        ("<sent xmlns='urn:xmpp:carbons:2'/>", ""),
        ("<x xmlns='jabber:x:delay' stamp='20020910T23:08:25'/>", ""),
        ("<origin xmlns='urn:hearth:room' process='1' number='1'/>", ""),
        (others.as_str(), unknown),
        (legacy_retraction("y").as_str(), unknown),
    ] {
        says(&mut hag, &format!("<body>hi</body>{kept}{mark}")).await;
        wicca.receives(&groupchat(THIRD, WICCA, &format!("<body>hi</body>{kept}")));
    }
}

testkit::across_nodes![
    users_can_retract_only_own_messages,
    legacy_retraction_accepts_stanza_id_or_origin_id,
    moderation_in_either_format_is_broadcast_in_both,
    forged_room_elements_are_stripped,
];
