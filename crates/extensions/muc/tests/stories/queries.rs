//! IQs between occupants (XEP-0045 §17.4) and self-pings (XEP-0410).

use protocol::{Condition, Jid};

use crate::support::{FIRST, HAG, SECOND, THIRD, WICCA, configure, coven, send_expecting_error};

fn version(to: &str) -> String {
    format!("<iq type='get' id='v1' to='{to}'><query xmlns='jabber:iq:version'/></iq>")
}

#[tokio::test]
async fn response_reaches_requesting_session_without_revealing_jids() {
    let (server, _crone, mut wicca, mut hag) = coven().await;
    let tablet = "hag66@localhost/tablet";
    let mut second = server.occupant(tablet, THIRD).await;
    wicca.skips();
    hag.skips();
    hag.sends(&version(SECOND)).await;
    let request = wicca.next_stanza().expect("the request");
    assert_eq!(request.from.as_ref().map(Jid::as_str), Some(THIRD));
    let id = request.id.as_deref().expect("a request has an id");
    assert!(!request.to_xml().contains("hag66"), "{}", request.to_xml());
    let response = |id: &str| {
        format!("<iq type='result' id='{id}' to='{THIRD}'><query xmlns='jabber:iq:version'><name>x</name></query></iq>")
    };
    // The first response is unsolicited and must be dropped.
    wicca.sends(&response("0123456789abcdefv1")).await;
    wicca.sends(&response(id)).await;
    hag.receives(&format!(
        "<iq type='result' id='v1' from='{SECOND}' to='{HAG}'>\
         <query xmlns='jabber:iq:version'><name>x</name></query></iq>"
    ));
    hag.receives_nothing();
    second.receives_nothing();
}

/// The real JID is kept only for requesters who can already see it.
#[tokio::test]
async fn real_jid_is_redacted_from_response() {
    let (_server, mut crone, mut wicca, mut hag) = coven().await;
    for (requester, from, is_shown) in [(&mut hag, THIRD, false), (&mut crone, FIRST, true)] {
        requester.sends(&version(SECOND)).await;
        let request = wicca.next_stanza().expect("the request");
        let id = request.id.as_deref().expect("a request has an id");
        wicca
            .sends(&format!(
                "<iq type='error' id='{id}' to='{from}'><error type='cancel' by='{WICCA}'>\
                 <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>\
                 <text xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'>xmpp:WiccaRocks@localhost</text></error></iq>"
            ))
            .await;
        let response = requester.next_stanza().expect("the response").to_xml();
        assert_eq!(response.to_lowercase().contains("wiccarocks"), is_shown, "{response}");
    }
}

#[tokio::test]
async fn iq_requires_two_occupants_and_room_permission() {
    let (server, mut crone, mut wicca, mut hag) = coven().await;
    let nobody = version(&format!("{}/nobody", crate::support::ROOM));
    assert_eq!(send_expecting_error(&mut hag, &nobody).await, Condition::ItemNotFound);
    let mut guest = server.online("guest@localhost/a").await;
    assert_eq!(
        send_expecting_error(&mut guest, &version(THIRD)).await,
        Condition::NotAcceptable
    );
    crone.sends(&configure(&[("allow_query_users", "0")])).await;
    hag.skips();
    wicca.skips();
    assert_eq!(
        send_expecting_error(&mut hag, &version(SECOND)).await,
        Condition::NotAllowed
    );
    wicca.receives_nothing();
}

#[tokio::test]
async fn room_responds_to_self_ping() {
    let (_server, _crone, _wicca, mut hag) = coven().await;
    let ping = |to: &str| format!("<iq type='get' id='p' to='{to}'><ping xmlns='urn:xmpp:ping'/></iq>");
    hag.requests(
        &ping(THIRD),
        &format!("<iq type='result' id='p' from='{THIRD}' to='{HAG}'/>"),
    )
    .await;
}

/// Clients fetch every occupant's vCard. The server stores vCards and controls access to them.
#[tokio::test]
async fn vcard_request_is_handled_by_server_not_client() {
    let (_server, mut crone, _wicca, mut hag) = coven().await;
    crone.skips();
    hag.sends(&format!(
        "<iq type='get' id='c' to='{FIRST}'><vCard xmlns='vcard-temp'/></iq>"
    ))
    .await;
    crone.receives_nothing();
    let response = hag.next_stanza().expect("a response");
    assert_eq!(
        (response.from.as_ref().map(Jid::as_str), response.id.as_deref()),
        (Some(FIRST), Some("c"))
    );
}

/// Like vCards, PEP nodes for avatars and keys are served by the account rather than by a client.
#[tokio::test]
async fn public_pep_node_is_readable_through_room() {
    const PUBLISH: &str = "<iq type='set' id='p'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
        <publish node='urn:example:keys'><item id='current'><keys xmlns='urn:example:keys'/></item></publish>\
        <publish-options><x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'>\
        <value>http://jabber.org/protocol/pubsub#publish-options</value></field>\
        <field var='pubsub#access_model'><value>open</value></field>\
        <field var='pubsub#itemreply'><value>publisher</value></field></x></publish-options></pubsub></iq>";
    let (_server, _crone, mut wicca, mut hag) = coven().await;
    wicca.sends(PUBLISH).await;
    wicca.skips();
    hag.skips();
    hag.sends(&format!(
        "<iq type='get' id='k' to='{SECOND}'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
         <items node='urn:example:keys'/></pubsub></iq>"
    ))
    .await;
    wicca.receives_nothing();
    let response = hag.next_stanza().expect("a response").to_xml();
    assert!(
        response.contains("<keys") && response.contains(&format!("publisher='{SECOND}'")),
        "{response}"
    );
    assert!(!response.contains("wiccarocks"), "{response}");
}

/// Clients echo a request's `node` (XEP-0030 §3.2), and some echo the entire request in an error.
#[tokio::test]
async fn redaction_does_not_confirm_guessed_jid() {
    let (_server, _crone, mut wicca, mut hag) = coven().await;
    let error = "<error type='cancel'><item-not-found xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    for (kind, template, more) in [
        (
            "result",
            "<query xmlns='http://jabber.org/protocol/disco#info' node='GUESS'/>",
            "",
        ),
        (
            "result",
            "<query xmlns='http://jabber.org/protocol/disco#items'><item jid='GUESS'/></query>",
            "",
        ),
        (
            "result",
            "<vCard xmlns='vcard-temp'><JABBERID>GUESS</JABBERID></vCard>",
            "",
        ),
        ("error", "<query xmlns='urn:example'>GUESS</query>", error),
    ] {
        let mut responses = Vec::new();
        for guess in ["wiccarocks@localhost", "hecate@localhost"] {
            hag.sends(&version(SECOND)).await;
            let id = wicca.next_stanza().and_then(|request| request.id).expect("a request");
            let repeated = template.replace("GUESS", guess);
            wicca
                .sends(&format!(
                    "<iq type='{kind}' id='{id}' to='{THIRD}'>{repeated}{more}</iq>"
                ))
                .await;
            responses.push(
                hag.next_stanza()
                    .expect("the response")
                    .to_xml()
                    .replace(guess, "GUESS"),
            );
        }
        assert_eq!(responses[0], responses[1]);
    }
}

#[tokio::test]
async fn real_jid_is_redacted_from_vcard() {
    let (_server, _crone, mut wicca, mut hag) = coven().await;
    let card = "<vCard xmlns='vcard-temp'><NICKNAME>Wicca</NICKNAME><URL>xmpp:wiccarocks@localhost</URL></vCard>";
    wicca.sends(&format!("<iq type='set' id='c'>{card}</iq>")).await;
    hag.skips();
    hag.sends(&format!(
        "<iq type='get' id='c' to='{SECOND}'><vCard xmlns='vcard-temp'/></iq>"
    ))
    .await;
    let response = hag.next_stanza().expect("a response").to_xml();
    assert!(
        response.contains("Wicca") && !response.contains("wiccarocks"),
        "{response}"
    );
}

#[tokio::test]
async fn request_is_rejected_if_tagged_id_would_be_too_long() {
    let (_server, _crone, mut wicca, mut hag) = coven().await;
    let request = |bytes: usize| version(SECOND).replace("v1", &"x".repeat(bytes));
    assert_eq!(
        send_expecting_error(&mut hag, &request(1008)).await,
        Condition::PolicyViolation
    );
    wicca.receives_nothing();
    hag.sends(&request(1007)).await;
    let forwarded = wicca.next_stanza().expect("the request").to_xml();
    assert!(protocol::Stanza::parse(forwarded.as_bytes()).is_ok());
}

testkit::across_nodes![
    response_reaches_requesting_session_without_revealing_jids,
    real_jid_is_redacted_from_response,
    iq_requires_two_occupants_and_room_permission,
    room_responds_to_self_ping,
    vcard_request_is_handled_by_server_not_client,
    public_pep_node_is_readable_through_room,
    redaction_does_not_confirm_guessed_jid,
    real_jid_is_redacted_from_vcard,
    request_is_rejected_if_tagged_id_would_be_too_long,
];
