//! Strangers cannot distinguish an existing account from a nonexistent one. This prevents JID harvesting and presence
//! leaks.

use im::{Settings, VcardAudience, VcardSettings};
use testkit::test_router::Harness;

#[tokio::test]
async fn iq_responses_do_not_reveal_whether_account_exists() {
    let vcard = VcardSettings {
        audience: VcardAudience::Contacts,
        ..VcardSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        vcard,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    juliet
        .sends("<iq type='set' id='v'><vCard xmlns='vcard-temp'><FN>Juliet</FN></vCard></iq>")
        .await;
    juliet.skips();
    harness.account("paris@localhost").await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    for payload in [
        "<query xmlns='http://jabber.org/protocol/disco#info'/>",
        "<query xmlns='http://jabber.org/protocol/disco#info' node='x'/>",
        "<query xmlns='http://jabber.org/protocol/disco#items'/>",
        "<query xmlns='http://jabber.org/protocol/disco#items' node='x'/>",
        "<vCard xmlns='vcard-temp'/>",
        "<query xmlns='jabber:iq:last'/>",
        "<query xmlns='jabber:iq:version'/>",
        "<query xmlns='jabber:iq:roster'/>",
        "<query xmlns='jabber:iq:private'><a xmlns='urn:a'/></query>",
        "<query xmlns='jabber:iq:register'/>",
        "<blocklist xmlns='urn:xmpp:blocking'/>",
        "<ping xmlns='urn:xmpp:ping'/>",
        "<time xmlns='urn:xmpp:time'/>",
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'><items node='urn:xmpp:vcard4'/></pubsub>",
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='urn:xmpp:vcard4'><item/></publish></pubsub>",
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'>\
         <subscribe node='urn:xmpp:vcard4' jid='tybalt@localhost'/></pubsub>",
        "<pubsub xmlns='http://jabber.org/protocol/pubsub#owner'><delete node='urn:xmpp:vcard4'/></pubsub>",
        "<anything xmlns='urn:x'/>",
    ] {
        for kind in ["get", "set"] {
            let mut responses = Vec::new();
            for account in ["juliet", "paris", "nobody"] {
                tybalt
                    .sends(&format!(
                        "<iq type='{kind}' id='q' to='{account}@localhost'>{payload}</iq>"
                    ))
                    .await;
                responses.push(
                    tybalt
                        .next_stanza()
                        .map_or_default(|stanza| stanza.to_xml().replace(account, "X")),
                );
                tybalt.receives_nothing();
            }
            // XEP-0030 §8: only disco#items succeeds, and it returns an empty list.
            let succeeds = kind == "get" && payload.contains("disco#items");
            let expected = if succeeds {
                format!("type='result'>{payload}</iq>")
            } else {
                "type='error'".to_owned()
            };
            assert!(responses[0].contains(&expected), "{kind} {payload}: {responses:?}");
            assert!(
                responses.iter().all(|response| *response == responses[0]),
                "{kind} {payload}: {responses:#?}"
            );
        }
    }
    juliet.receives_nothing();
}

/// Guessing a resource reveals nothing (RFC 6121 §8.5.3.1), but a client can be queried by anyone it has contacted.
#[tokio::test]
async fn stranger_iq_reaches_client_only_after_it_has_contacted_them() {
    let request = "<iq type='get' id='q' to='juliet@localhost/balcony'><query xmlns='jabber:iq:version'/></iq>";
    for (written, is_delivered) in [
        (&[][..], false),
        (&["<message type='chat' to='tybalt@example.net'/>"], true),
        (&["<message to='tybalt@example.net/street'/>"], true),
        (&["<presence to='tybalt@example.net'/>"], true),
        (
            &[
                "<presence to='tybalt@example.net'/>",
                "<presence type='unavailable' to='tybalt@example.net'/>",
            ],
            false,
        ),
        // These do not reveal the resource to Tybalt.
        (
            &["<iq type='get' id='v' to='tybalt@example.net'><vCard xmlns='vcard-temp'/></iq>"],
            false,
        ),
        (
            &["<message type='chat' to='paris@localhost'><body>hi</body></message>"],
            false,
        ),
    ] {
        let harness = Harness::open().await;
        let mut tybalt = harness.online("tybalt@example.net/street").await;
        let mut chamber = harness.online("juliet@localhost/chamber").await;
        let mut juliet = harness.online("juliet@localhost/balcony").await;
        for stanza in written {
            juliet.sends(stanza).await;
        }
        for client in [&mut tybalt, &mut juliet, &mut chamber] {
            client.skips();
        }
        tybalt.sends(request).await;
        assert_eq!(juliet.next_stanza().is_some(), is_delivered, "{written:?}");
        let mut responses = Vec::new();
        if !is_delivered {
            responses.push(tybalt.next_stanza().expect("an error").to_xml());
        }
        // Juliet's other client has not contacted Tybalt, so it looks the same as a nonexistent resource.
        for resource in ["chamber", "nowhere"] {
            tybalt.sends(&request.replace("balcony", resource)).await;
            let response = tybalt.next_stanza().expect("an error").to_xml();
            responses.push(response.replace(resource, "balcony"));
        }
        assert!(responses[0].contains("<service-unavailable "), "{responses:?}");
        assert!(
            responses.iter().all(|response| *response == responses[0]),
            "{responses:#?}"
        );
        chamber.receives_nothing();
    }
}

#[tokio::test]
async fn occupants_of_remote_room_can_query_each_other() {
    let harness = Harness::open().await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let request = "<iq type='get' id='q' from='ball@elsewhere.example/tybalt' to='juliet@localhost/balcony'>\
                   <query xmlns='jabber:iq:version'/></iq>";
    harness.inject(request).await;
    juliet.receives_nothing();
    juliet.sends("<presence to='ball@elsewhere.example/juliet'/>").await;
    juliet.skips();
    harness.inject(request).await;
    juliet.receives(request);
}

#[tokio::test]
async fn presence_errors_do_not_reveal_whether_account_exists() {
    let harness = Harness::open().await;
    harness.account("paris@localhost").await;
    let _juliet = harness.online("juliet@localhost/balcony").await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    for kind in [
        "",
        "type='unavailable'",
        "type='probe'",
        "type='unsubscribe'",
        "type='subscribed'",
        "type='unsubscribed'",
    ] {
        let mut responses = Vec::new();
        for account in ["juliet", "paris", "nobody"] {
            for resource in ["", "/x"] {
                tybalt
                    .sends(&format!("<presence {kind} to='{account}@localhost{resource}'/>"))
                    .await;
            }
            let received: Vec<String> = std::iter::from_fn(|| tybalt.next_stanza())
                .map(|stanza| stanza.to_xml().replace(account, "X"))
                .filter(|xml| !xml.contains("jabber:iq:roster"))
                .collect();
            responses.push(received);
        }
        assert_eq!(responses[0], responses[1], "{kind}");
        assert_eq!(responses[0], responses[2], "{kind}");
    }
}

#[tokio::test]
async fn errors_are_never_bounced() {
    let harness = Harness::open().await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let error = "<error type='cancel'><gone xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    for to in [
        "juliet@localhost",
        "juliet@localhost/x",
        "nobody@localhost",
        "localhost",
        "elsewhere.example",
        "a@elsewhere.example/b",
    ] {
        for kind in ["message", "presence", "iq"] {
            tybalt
                .sends(&format!("<{kind} type='error' id='e' to='{to}'>{error}</{kind}>"))
                .await;
        }
        tybalt.sends(&format!("<iq type='result' id='e' to='{to}'/>")).await;
        // These are never bounced either.
        for xml in ["<message type='headline'", "<presence type='unavailable'"] {
            tybalt.sends(&format!("{xml} id='e' to='{to}'/>")).await;
        }
        tybalt.receives_nothing();
    }
    juliet.skips();
    juliet.receives_nothing();
}

testkit::across_nodes![
    iq_responses_do_not_reveal_whether_account_exists,
    stranger_iq_reaches_client_only_after_it_has_contacted_them,
    presence_errors_do_not_reveal_whether_account_exists,
    errors_are_never_bounced,
];
