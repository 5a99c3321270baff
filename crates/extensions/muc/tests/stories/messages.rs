//! Groupchat messages (XEP-0045 §7.4) and slow mode (XEP-0500).

use muc::Settings;
use protocol::{Condition, StanzaError};
use testkit::test_rooms::{RoomHarness, join};

use crate::support::{
    CRONE, FIRST, HAG, ROOM, SECOND, THIRD, WICCA, affiliated, change_lists, configure, coven, done, groupchat,
    next_error_condition, read_list, says, send_expecting_error,
};

#[tokio::test]
async fn message_reaches_all_occupants_including_sender() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    let message = "<message type='groupchat' id='m1' to='coven@conference.localhost'><body>hi</body></message>";
    hag.sends(message).await;
    for (client, to) in [(&mut crone, CRONE), (&mut wicca, WICCA), (&mut hag, HAG)] {
        let expected = groupchat(THIRD, to, "<body>hi</body>").replacen("<message", "<message id='m1'", 1);
        client.receives(&expected);
        client.receives_nothing();
    }
}

#[tokio::test]
async fn all_sessions_of_occupant_can_send_and_receive() {
    let (server, mut crone, _wicca, mut hag) = coven().await;
    let tablet = "hag66@localhost/tablet";
    let mut second = server.occupant(tablet, THIRD).await;
    crone.skips();
    hag.skips();
    says(&mut second, "<body>hi</body>").await;
    for (client, to) in [(&mut crone, CRONE), (&mut hag, HAG), (&mut second, tablet)] {
        client.receives(&groupchat(THIRD, to, "<body>hi</body>"));
    }
}

#[tokio::test]
async fn visitors_and_non_occupants_cannot_speak() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    crone
        .sends(&change_lists("<item nick='thirdwitch' role='visitor'/>"))
        .await;
    wicca.skips();
    hag.skips();
    says(&mut hag, "<body>hi</body>").await;
    assert_eq!(next_error_condition(&mut hag), Condition::Forbidden);
    let mut guest = server.online("guest@localhost/a").await;
    says(&mut guest, "<body>hi</body>").await;
    assert_eq!(next_error_condition(&mut guest), Condition::NotAcceptable);
    wicca.receives_nothing();
}

/// A message must not be able to reveal or spoof a real JID, or forge its timestamp.
#[tokio::test]
async fn real_jids_and_reserved_elements_are_stripped() {
    const FORGED: &str = "<body>hi</body>\
        <delay xmlns='urn:xmpp:delay' from='hag66@localhost/pda' stamp='2001-01-01T00:00:00Z'/>\
        <addresses xmlns='http://jabber.org/protocol/address'>\
        <address type='ofrom' jid='hag66@localhost/pda'/></addresses>\
        <x xmlns='http://jabber.org/protocol/muc#user'><item jid='eve@localhost'/></x>\
        <stanza-id xmlns='urn:xmpp:sid:0' id='x' by='coven@conference.localhost'/>\
        <occupant-id xmlns='urn:xmpp:occupant-id:0' id='x'/>";
    let (server, _crone, mut wicca, mut hag) = coven().await;
    says(&mut hag, FORGED).await;
    wicca.receives(&groupchat(THIRD, WICCA, "<body>hi</body>"));
    let guest = "guest@localhost/a";
    let mut client = server.online(guest).await;
    let archive = format!("<iq type='set' id='q' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>");
    for request in [join(&format!("{ROOM}/guest")), archive] {
        client.sends(&request).await;
        let mut received = String::new();
        while let Some(stanza) = client.next_stanza() {
            received += &stanza.to_xml();
        }
        let delays = received.matches("<delay").count();
        assert_eq!(delays, 1, "{received}");
        for address in ["hag66@localhost", "eve@localhost", "2001-01-01"] {
            assert!(!received.contains(address), "{address} in {received}");
        }
    }
}

#[tokio::test]
async fn chat_states_are_broadcast_but_not_stored() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    let composing = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    says(&mut hag, composing).await;
    wicca.receives(&format!(
        "<message type='groupchat' from='{THIRD}' to='{WICCA}'>{composing}\
         <occupant-id xmlns='urn:xmpp:occupant-id:0' id='*'/></message>"
    ));
    let mut guest = server.online("guest@localhost/a").await;
    guest.sends(&join(&format!("{ROOM}/guest"))).await;
    while let Some(stanza) = guest.next_stanza() {
        assert!(!stanza.has("composing", "http://jabber.org/protocol/chatstates"));
    }
}

#[tokio::test]
async fn slow_mode_limits_participants_but_not_admins() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    crone
        .sends(&configure(&[("muc#roomconfig_slow_mode_duration", "60")]))
        .await;
    crone.skips();
    wicca.skips();
    hag.skips();
    says(&mut hag, "<body>1</body>").await;
    hag.receives(&groupchat(THIRD, HAG, "<body>1</body>"));
    says(&mut hag, "<body>2</body>").await;
    assert_eq!(next_error_condition(&mut hag), Condition::PolicyViolation);
    says(&mut hag, "<active xmlns='http://jabber.org/protocol/chatstates'/>").await;
    wicca.receives(&groupchat(THIRD, WICCA, "<body>1</body>"));
    assert!(
        wicca
            .next_stanza()
            .is_some_and(|stanza| !stanza.has("body", "jabber:client"))
    );
    for number in 1..=2 {
        let body = format!("<body>{number}</body>");
        says(&mut crone, &body).await;
        wicca.receives(&groupchat(FIRST, WICCA, &body));
    }
}

#[tokio::test]
async fn rate_limit_affects_only_flooding_user() {
    let settings = Settings {
        user_rate: 1,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(settings).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let mut wicca = server.occupant(WICCA, SECOND).await;
    for _ in 0..100 {
        let message = format!("<message type='groupchat' to='{ROOM}'><body>flood</body></message>");
        crone.sends_without_waiting(&message).await;
    }
    let message = format!("<message type='groupchat' to='{ROOM}'><body>hi</body></message>");
    wicca.sends_without_waiting(&message).await;

    let mut floods_before = 0;
    loop {
        wicca.waits_for_stanza().await;
        if wicca
            .next_stanza()
            .expect("a stanza")
            .to_xml()
            .contains("<body>hi</body>")
        {
            break;
        }
        floods_before += 1;
    }
    assert!(floods_before < 50, "{floods_before}");
}

#[tokio::test]
async fn message_is_acked_once_stored() {
    let server = RoomHarness::open().await;
    let crone = server.owner(CRONE, FIRST).await;
    let mut crone = crone.with_acknowledgements();
    for number in 1..=3 {
        says(&mut crone, "<body>hi</body>").await;
        assert_eq!(crone.handled(), number);
    }
    // A bounced message also counts as handled.
    let private = format!("<message type='chat' to='{ROOM}/nobody'><body>hi</body></message>");
    crone.skips();
    assert_eq!(
        send_expecting_error(&mut crone, &private).await,
        Condition::ItemNotFound
    );
    // Wait for the write to the sender's archive.
    crone.session.pending_acks.all_settled().await;
    assert_eq!(crone.handled(), 4);
}

#[tokio::test]
async fn rejected_message_is_not_acknowledged_before_its_bounce() {
    let server = RoomHarness::open().await;
    let mut crone = server.owner(CRONE, FIRST).await.with_acknowledgements();
    says(&mut crone, "<body>hi</body>").await;
    crone.skips();
    let private = format!("<message type='chat' to='{ROOM}/nobody'><body>hi</body></message>");
    assert_eq!(
        send_expecting_error(&mut crone, &private).await,
        Condition::ItemNotFound
    );

    crone.session.pending_acks.all_settled().await;
    assert_eq!(crone.session.pending_acks.count_for_ack(2), 1);
    assert_eq!(crone.session.pending_acks.final_count(2), Some(1));
    crone.acknowledges();
    assert_eq!(crone.session.pending_acks.final_count(2), Some(2));
}

/// Every stanza must fit in a cluster message, or it would be resent forever.
#[tokio::test]
async fn oversized_stanzas_and_lists_are_rejected() {
    let settings = Settings {
        user_bytes: 100_000_000,
        ..Settings::default()
    };
    let server = RoomHarness::with_settings(settings).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    let text = |bytes| "x".repeat(bytes);
    let presence = format!("<presence to='{FIRST}'><status>{}</status></presence>", text(20_000));
    assert_eq!(
        send_expecting_error(&mut crone, &presence).await,
        Condition::PolicyViolation
    );
    let message = format!(
        "<message type='groupchat' id='m' to='{ROOM}'><body>{}</body></message>",
        text(700_000)
    );
    crone.sends(&message).await;
    let response = crone.next_stanza().expect("an error");
    let error = StanzaError::from_stanza(&response).expect("an error");
    assert_eq!(
        (response.id.as_deref(), error.condition),
        (Some("m"), Condition::PolicyViolation)
    );
    for part in 0..2 {
        let ban = |number| {
            let reason = "&amp;".repeat(400);
            format!("<item affiliation='outcast' jid='{number}.{part}@localhost'><reason>{reason}</reason></item>")
        };
        let bans: String = (0..250).map(ban).collect();
        crone.sends(&change_lists(&bans)).await;
        for number in 0..250 {
            crone.receives(&affiliated(CRONE, &format!("{number}.{part}@localhost"), "outcast"));
        }
        crone.receives(&done("change", CRONE));
    }
    let list = send_expecting_error(&mut crone, &read_list("affiliation='outcast'")).await;
    assert_eq!(list, Condition::ResourceConstraint);
}

#[tokio::test]
async fn broadcast_produces_single_delivery_trace() {
    let (server, _crone, _wicca, mut hag) = coven().await;
    let router = &server.harness.router;
    let mut stranger = server.online("hecate@localhost/broom").await;
    for client in [&mut hag, &mut stranger] {
        says(client, "<body>hi</body>").await;
    }
    let traces = async |user| testkit::traces::trace_summaries(router, user, ROOM).await;
    assert_eq!(traces(WICCA).await, ["distributed[3]"]);
    assert!(
        traces(HAG)
            .await
            .contains(&"from-client(pda) stored-in-room distributed[3]".to_owned())
    );
    assert!(
        traces("hecate@localhost")
            .await
            .contains(&"from-client(broom) refused[not-acceptable]".to_owned())
    );
}

testkit::across_nodes![
    message_reaches_all_occupants_including_sender,
    all_sessions_of_occupant_can_send_and_receive,
    visitors_and_non_occupants_cannot_speak,
    real_jids_and_reserved_elements_are_stripped,
    chat_states_are_broadcast_but_not_stored,
    slow_mode_limits_participants_but_not_admins,
    rate_limit_affects_only_flooding_user,
];
