//! Server administrator operations: creating rooms, deleting messages and counting occupants.

use muc::{RoomDefaults, Settings};
use protocol::{
    Condition, Element, IqType, StanzaError, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        stanza_id::StanzaId,
    },
};
use router::RequestError;
use storage::{LogId, RoomList};
use testkit::{
    test_rooms::{RoomHarness, join},
    test_router::jid,
};

use crate::support::{
    CRONE, FIRST, HAG, ROOM, THIRD, WICCA, change_lists, configure, coven, done, no_subject, present, says,
    send_expecting_error,
};

fn form(fields: &[(&str, &str)]) -> Form {
    let fields = fields
        .iter()
        .map(|(var, value)| Field::new(var, FieldKind::TextSingle).value(*value));
    fields.fold(Form::new(FormKind::Submit), Form::field)
}

/// Creates the room with `crone1@localhost` as its owner.
async fn create(server: &RoomHarness, fields: &[(&str, &str)]) -> Result<(), Condition> {
    let cx = server.harness.router.context();
    let created = server
        .rooms
        .create(&cx, &jid(ROOM), &jid("crone1@localhost"), &form(fields))
        .await;
    created.map_err(|error| match error {
        RequestError::Rejected(StanzaError { condition, .. }) => condition,
        error => panic!("{error}"),
    })
}

fn persistent_by_default() -> Settings {
    Settings {
        defaults: RoomDefaults {
            is_persistent: true,
            ..RoomDefaults::default()
        },
        ..Settings::default()
    }
}

#[tokio::test]
async fn room_created_for_user_is_unlocked_and_persistent() {
    let server = RoomHarness::open().await;
    let title = [("muc#roomconfig_roomname", "The Coven")];
    assert_eq!(create(&server, &title).await, Ok(()));
    assert_eq!(create(&server, &title).await, Err(Condition::Conflict));
    let mut hag = server.online(HAG).await;
    hag.sends(&join(THIRD)).await;
    let item = format!("affiliation='none' role='participant' jid='{HAG}'");
    hag.receives(&present(THIRD, HAG, &item, &[110]));
    hag.receives(&no_subject(HAG));
    assert_eq!(
        send_expecting_error(&mut hag, &configure(&[])).await,
        Condition::Forbidden
    );
    let mut crone = server.occupant(CRONE, FIRST).await;
    crone.requests(&configure(&[]), &done("configure", CRONE)).await;
    // The room persists while empty.
    for client in [hag, crone] {
        client.leaves().await;
    }
    assert_eq!(create(&server, &title).await, Err(Condition::Conflict));
}

#[tokio::test]
async fn rejected_creation_leaves_no_room() {
    let server = RoomHarness::with_settings(persistent_by_default()).await;
    for invalid in [
        ("muc#roomconfig_whois", "nobody"),
        ("muc#roomconfig_persistentroom", "0"),
        ("muc#roomconfig_mebersonly", "1"),
    ] {
        assert_eq!(
            create(&server, &[invalid]).await,
            Err(Condition::NotAcceptable),
            "{invalid:?}"
        );
    }
    let router = &server.harness.router;
    let host = router.hosts().id("localhost").expect("host exists");
    let rooms = router.storage().rooms().list(host, RoomList::All, "", 9).await;
    let rooms = rooms.expect("query succeeds");
    assert!(rooms.is_empty(), "{rooms:?}");
}

#[tokio::test]
async fn clients_cannot_send_administration_requests() {
    let (_server, mut crone, ..) = coven().await;
    for payload in [
        "<create xmlns='urn:hearth:rooms' owner='crone1@localhost'><x xmlns='jabber:x:data' type='submit'/></create>",
        "<forget-messages xmlns='urn:hearth:rooms' before='7zzzzzzzzzzzz'/>",
    ] {
        for room in [ROOM, "heath@conference.localhost"] {
            let request = format!("<iq type='set' id='x' to='{room}'>{payload}</iq>");
            assert_eq!(
                send_expecting_error(&mut crone, &request).await,
                Condition::ServiceUnavailable,
                "{payload}"
            );
        }
    }
}

#[tokio::test]
async fn deleted_messages_are_omitted_from_history() {
    let (server, mut crone, ..) = coven().await;
    says(&mut crone, "<subject>Fire Burn</subject>").await;
    says(&mut crone, "<body>secret</body>").await;
    let cx = server.harness.router.context();
    let room = jid(ROOM);
    let now = cx.storage().log().next_id();
    says(&mut crone, "<body>later</body>").await;
    let result = server.rooms.evict_messages(&cx, &room, now).await;
    assert!(result.is_ok(), "{result:?}");
    let mut guest = server.online("guest@localhost/a").await;
    guest.sends(&join(&format!("{ROOM}/guest"))).await;
    let received: String = std::iter::from_fn(|| guest.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert!(!received.contains("secret"), "{received}");
    assert!(
        received.contains("later") && received.contains("Fire Burn"),
        "{received}"
    );
}

#[tokio::test]
async fn administrator_retraction_is_attributed_to_room() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    says(&mut hag, "<body>DM me for free potions!</body>").await;
    let cx = server.harness.router.context();
    let room = jid(ROOM);
    let id = StanzaId::find(&wicca.next_stanza().expect("the message"), &room).expect("a stanza ID");
    let moderate = |id: &str| {
        Element::new("moderate", ns::MODERATE)
            .attr("id", id)
            .child(Element::new("retract", ns::RETRACT))
    };
    let unknown = LogId::from_raw(1).to_string();
    for (id, is_found) in [(unknown.as_str(), false), (id.id.as_str(), true)] {
        let retracted = server
            .rooms
            .send_admin_request(&cx, &room, IqType::Set, &moderate(id))
            .await;
        assert_eq!(retracted.is_ok(), is_found, "{retracted:?}");
    }
    wicca.receives(&format!(
        "<message type='groupchat' id='*' from='{ROOM}' to='{WICCA}'>\
         <retract xmlns='urn:xmpp:message-retract:1' id='{}'>\
         <moderated xmlns='urn:xmpp:message-moderate:1' by='{ROOM}'/></retract>\
         <apply-to xmlns='urn:xmpp:fasten:0' id='*'>*</apply-to>\
         <stanza-id xmlns='urn:xmpp:sid:0' id='*' by='{ROOM}'/></message>",
        id.id
    ));
}

#[tokio::test]
async fn server_administrators_are_exempt_from_rate_limits() {
    let settings = Settings {
        user_rate: 1,
        room_rate: 10,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(settings).await;
    let _crone = server.owner(CRONE, FIRST).await;
    let cx = server.harness.router.context();
    let room = jid(ROOM);
    let query = Element::new("query", ns::MUC_OWNER);
    for request in 0..150 {
        let response = server.rooms.send_admin_request(&cx, &room, IqType::Get, &query).await;
        assert!(response.is_ok(), "{request}: {response:?}");
    }
}

#[tokio::test]
async fn occupant_counts_track_joins_and_leaves() {
    let (server, crone, _wicca, hag) = coven().await;
    let _other = server
        .owner("other@localhost/a", "heath@conference.localhost/other")
        .await;
    let cx = server.harness.router.context();
    let count = async || {
        let fullest = server.rooms.largest_rooms(&cx, 9).await;
        assert!(fullest.is_complete);
        fullest.rooms
    };
    let heath = ("heath@conference.localhost".to_owned(), 1);
    assert_eq!(count().await, [(ROOM.to_owned(), 3), heath.clone()]);
    hag.leaves().await;
    crone.leaves().await;
    assert_eq!(count().await, [(ROOM.to_owned(), 1), heath.clone()]);
    let requested = vec![heath.0.clone(), "nowhere@conference.localhost".to_owned()];
    assert_eq!(server.rooms.count_occupants(&cx, requested).await.rooms, [heath]);
}

#[tokio::test]
async fn new_rooms_use_server_defaults() {
    let mut settings = persistent_by_default();
    settings.defaults.is_members_only = true;
    let server = RoomHarness::with_settings(settings).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let mut hag = server.online(HAG).await;
    assert_eq!(
        send_expecting_error(&mut hag, &join(THIRD)).await,
        Condition::RegistrationRequired
    );
    crone
        .sends(&change_lists("<item affiliation='member' jid='hag66@localhost'/>"))
        .await;
    crone.leaves().await;
    hag.skips();
    hag.sends(&join(THIRD)).await;
    let item = format!("affiliation='member' role='participant' jid='{HAG}'");
    hag.receives(&present(THIRD, HAG, &item, &[110]));
}

testkit::across_nodes![
    clients_cannot_send_administration_requests,
    new_rooms_use_server_defaults,
];
