//! Items 113 to 142, and 178: stanzas with forged or invalid content, and requests for other users' data.

mod strangers;

use protocol::ns;
use testkit::wire::WireEvent;

use crate::fixture::{Expect::*, Fixture, Phase::*, Row, Transport, on_every_transport, row};

on_every_transport!(jids, requests, stanza_kinds, rosters, forged_metadata, payloads);

fn bound(item: u32, send: impl AsRef<[u8]>, expect: crate::fixture::Expect) -> Row {
    row(item, Bound, send, expect)
}

fn hi(attributes: &str) -> String {
    format!("<message type='chat' {attributes}><body>hi</body></message>")
}

fn jids() -> Vec<Row> {
    let delivered = || Delivers("<body>hi</body>".to_owned());
    let mut rows = Vec::new();
    for from in [
        "{victim}",
        "{victim_bare}",
        "{host}",
        "a@remote.test",
        "{me_bare}/other",
    ] {
        let forged = hi(&format!("to='{{victim}}' from='{from}'"));
        rows.push(bound(113, forged, StreamError(&["invalid-from"])));
    }
    rows.push(bound(113, hi("to='{victim}' from='{me_bare}'"), delivered()));
    rows.push(bound(113, hi("to='{victim}' from='{me}'"), delivered()));
    let long = format!("{}@hearth.test", "a".repeat(1024));
    for to in [
        "@x",
        "a@",
        "a@hearth.test/",
        "a@b@c",
        &long,
        "a\u{202e}b@hearth.test",
        "a b@hearth.test",
        "a@hearth..test",
    ] {
        rows.push(bound(114, hi(&format!("to='{to}'")), StanzaError(&["jid-malformed"])));
        let iq = format!("<iq type='get' id='1' to='{to}'><ping xmlns='urn:xmpp:ping'/></iq>");
        rows.push(bound(114, iq, StanzaError(&["jid-malformed"])));
    }
    for to in [
        "JULIET2@hearth.test/sofa",
        "juliet2@HEARTH.Test/sofa",
        "juliet2@hearth.test./sofa",
        "\u{ff4a}uliet2@hearth.test/sofa",
        "juliet2@hearth.test",
        "juliet2@hearth.test/nowhere",
    ] {
        rows.push(bound(115, hi(&format!("to='{to}'")), delivered()));
    }
    rows
}

fn requests() -> Vec<Row> {
    let bad = || StanzaError(&["bad-request"]);
    let ping = "<ping xmlns='urn:xmpp:ping'/>";
    let unknown = "<x xmlns='urn:x'/>";
    let mut rows = vec![
        bound(117, format!("<iq id='1'>{ping}</iq>"), bad()),
        bound(117, format!("<iq type='foo' id='1'>{ping}</iq>"), bad()),
        bound(118, "<iq type='get' id='1'/>", bad()),
        bound(118, "<iq type='set' id='1' to='{victim}'/>", bad()),
        bound(118, format!("<iq type='get' id='1'>{ping}{ping}</iq>"), bad()),
        bound(
            118,
            format!("<iq type='get' id='1' to='{{victim}}'>{ping}{ping}</iq>"),
            bad(),
        ),
    ];
    for to in [
        "",
        "to='{host}'",
        "to='{me_bare}'",
        "to='{victim_bare}'",
        "to='nobody@hearth.test'",
    ] {
        let iq = format!("<iq type='get' id='1' {to}>{unknown}</iq>");
        rows.push(bound(118, iq, StanzaError(&["service-unavailable"])));
        for kind in ["result", "error"] {
            rows.push(bound(
                119,
                format!("<iq type='{kind}' id='1' {to}>{unknown}</iq>"),
                NoReply,
            ));
        }
        rows.push(bound(120, format!("<iq type='result' id='ping' {to}/>"), NoReply));
    }
    for name in ["message", "presence", "iq"] {
        for to in [
            "nobody@hearth.test",
            "nobody@hearth.test/x",
            "{host}",
            "nobody@remote.test",
            "@",
        ] {
            let error = "<error type='cancel'><gone xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
            rows.push(bound(
                121,
                format!("<{name} type='error' id='1' to='{to}'>{error}</{name}>"),
                NoReply,
            ));
        }
    }
    for query in [
        "<query xmlns='http://jabber.org/protocol/disco#info'/>",
        "<query xmlns='jabber:iq:last'/>",
        "<query xmlns='jabber:iq:version'/>",
        "<vCard xmlns='vcard-temp'/>",
        "<query xmlns='jabber:iq:roster'/>",
        "<query xmlns='jabber:iq:private'><a xmlns='urn:a'/></query>",
    ] {
        for to in ["{victim_bare}", "nobody@hearth.test", "nobody@hearth.test/x"] {
            let iq = format!("<iq type='get' id='1' to='{to}'>{query}</iq>");
            rows.push(bound(126, iq, StanzaError(&["service-unavailable"])));
        }
    }
    let items = "<query xmlns='http://jabber.org/protocol/disco#items'/>";
    for to in ["{victim_bare}", "nobody@hearth.test"] {
        let iq = format!("<iq type='get' id='1' to='{to}'>{items}</iq>");
        rows.push(bound(126, iq, Response("iq", ns::CLIENT)));
    }
    rows
}

fn stanza_kinds() -> Vec<Row> {
    let oversized = "x".repeat(300 << 10);
    let presence = |children: &str| format!("<presence>{children}</presence>");
    let mut rows = vec![
        bound(
            122,
            hi(&format!("to='{{victim}}' id='{oversized}'")),
            StreamError(&["policy-violation"]),
        ),
        bound(
            122,
            format!("<message to='{{victim}}'><body>{oversized}</body></message>"),
            StanzaError(&["policy-violation"]),
        ),
        bound(123, "<foo/>", StreamError(&["unsupported-stanza-type"])),
        bound(
            123,
            "<Message to='{victim}'/>",
            StreamError(&["unsupported-stanza-type"]),
        ),
        bound(
            123,
            "<foo xmlns='urn:x'><message to='{victim}'/></foo>",
            StreamError(&["unsupported-stanza-type"]),
        ),
        bound(
            123,
            "<message xmlns='jabber:server' to='{victim}'/>",
            StreamError(&["unsupported-stanza-type", "invalid-namespace"]),
        ),
        bound(124, hi("to='{me}'"), Response("message", ns::CLIENT)),
        bound(124, hi("to='{host}'"), StanzaError(&["service-unavailable"])),
        bound(124, hi("to='{host}/x'"), StanzaError(&["service-unavailable"])),
        bound(
            124,
            hi("to='nobody@remote.test'"),
            StanzaError(&["remote-server-not-found"]),
        ),
        bound(
            127,
            presence("<priority>-128</priority>"),
            Response("presence", ns::CLIENT),
        ),
    ];
    for priority in ["128", "-129", "99999999999999999999", "1.5", "high", ""] {
        let wrong = presence(&format!("<priority>{priority}</priority>"));
        rows.push(bound(127, wrong, StanzaError(&["bad-request"])));
    }
    let twice = presence("<priority>1</priority><priority>2</priority>");
    rows.push(bound(127, twice, StanzaError(&["bad-request"])));
    for kind in ["subscribed", "unsubscribed", "unsubscribe"] {
        for to in ["{victim_bare}", "{victim}", "nobody@hearth.test"] {
            rows.push(bound(130, format!("<presence type='{kind}' to='{to}'/>"), NoReply));
        }
    }
    for to in [
        "{victim_bare}",
        "{victim}",
        "nobody@hearth.test",
        "nobody@hearth.test/x",
    ] {
        rows.push(bound(131, format!("<presence type='probe' to='{to}'/>"), NoReply));
    }
    rows.push(bound(
        130,
        "<presence type='foo' to='{victim}'/>",
        StanzaError(&["bad-request"]),
    ));
    rows
}

fn rosters() -> Vec<Row> {
    let roster_set = |to: &str, items: &str| {
        format!("<iq type='set' id='1' {to}><query xmlns='jabber:iq:roster'>{items}</query></iq>")
    };
    let item = |attributes: &str| format!("<item jid='c@hearth.test' {attributes}/>");
    let groups: String = (0..51).map(|at| format!("<group>{at}</group>")).collect();
    let many: String = (0..3_000).map(|at| format!("<group>{at}</group>")).collect();
    let grouped = |groups: &str| format!("<item jid='c@hearth.test'>{groups}</item>");
    let mut rows = Vec::new();
    for (items, allowed) in [
        (String::new(), &["bad-request"][..]),
        (item("").repeat(2), &["bad-request"]),
        ("<item/>".to_owned(), &["bad-request"]),
        ("<item jid='@'/>".to_owned(), &["jid-malformed", "bad-request"]),
        ("<item jid='{me_bare}'/>".to_owned(), &["not-acceptable", "not-allowed"]),
        (item(&format!("name='{}'", "n".repeat(1024))), &["not-acceptable"]),
        (item(&format!("name='{}'", "n".repeat(200 << 10))), &["not-acceptable"]),
        (grouped(&groups), &["not-acceptable"]),
        (grouped(&many), &["not-acceptable"]),
        (grouped("<group/>"), &["not-acceptable"]),
        (grouped("<group>a</group><group>a</group>"), &["bad-request"]),
        (
            "<item jid='unknown@hearth.test' subscription='remove'/>".to_owned(),
            &["item-not-found"],
        ),
    ] {
        rows.push(bound(132, roster_set("", &items), StanzaError(allowed)));
    }
    rows.push(bound(
        132,
        roster_set("to='{victim_bare}'", &item("")),
        StanzaError(&["forbidden"]),
    ));
    rows.push(bound(
        132,
        roster_set("to='nobody@hearth.test'", &item("")),
        StanzaError(&["forbidden"]),
    ));
    let unavailable = || StanzaError(&["service-unavailable"]);
    rows.push(bound(134, roster_set("to='{victim}'", &item("")), unavailable()));
    rows.push(bound(
        134,
        "<iq type='set' id='1' to='{victim}'><block xmlns='urn:xmpp:blocking'><item jid='a@b'/></block></iq>",
        unavailable(),
    ));
    rows
}

/// Elements that a client must not be able to forge, and that are stripped before delivery.
fn forged_metadata() -> Vec<Row> {
    let mut rows = Vec::new();
    for (item, forged) in [
        (
            138,
            "<received xmlns='urn:xmpp:carbons:2'><forwarded xmlns='urn:xmpp:forward:0'><message xmlns='jabber:client' from='{me}'/></forwarded></received>",
        ),
        (138, "<sent xmlns='urn:xmpp:carbons:2'/>"),
        (
            140,
            "<delay xmlns='urn:xmpp:delay' from='hearth.test' stamp='2002-09-10T23:08:25Z'/>",
        ),
        (
            140,
            "<delay xmlns='urn:xmpp:delay' from='{victim_bare}' stamp='9999-12-31T23:59:59Z'/>",
        ),
        (140, "<delay xmlns='urn:xmpp:delay' stamp='yesterday'/>"),
        (140, "<delay xmlns='urn:xmpp:delay'/>"),
        (
            140,
            "<x xmlns='jabber:x:delay' from='hearth.test' stamp='20020910T23:08:25'/>",
        ),
        (141, "<stanza-id xmlns='urn:xmpp:sid:0' by='{victim_bare}' id='1'/>"),
        (
            141,
            "<stanza-id xmlns='urn:xmpp:sid:0' by='{victim_bare}' id='1'/><stanza-id xmlns='urn:xmpp:sid:0' by='JULIET2@hearth.test' id='2'/>",
        ),
        (141, "<stanza-id xmlns='urn:xmpp:sid:0' by='elsewhere.test' id='1'/>"),
        (141, "<occupant-id xmlns='urn:xmpp:occupant-id:0' id='1'/>"),
        (
            141,
            "<x xmlns='http://jabber.org/protocol/muc#user'><invite from='a@b'/></x>",
        ),
        (
            141,
            "<addresses xmlns='http://jabber.org/protocol/address'><address type='ofrom' jid='a@b'/></addresses>",
        ),
        (141, "<result xmlns='urn:xmpp:mam:2' queryid='q' id='1'/>"),
    ] {
        let message = format!("<message to='{{victim}}' type='chat'><body>hi</body>{forged}</message>");
        rows.push(bound(item, message, Delivers("<body>hi</body>".to_owned())));
    }
    rows
}

/// Payloads that make no claims on the server's behalf and are delivered unchanged: nested forwarded messages
/// (item 142) and PubSub event notifications (item 178).
fn payloads() -> Vec<Row> {
    let forwarded = |depth: usize| {
        let start = "<forwarded xmlns='urn:xmpp:forward:0'><message xmlns='jabber:client' from='a@b'>".repeat(depth);
        format!("{start}<body>hi</body>{}", "</message></forwarded>".repeat(depth))
    };
    let event = "<event xmlns='http://jabber.org/protocol/pubsub#event'><items node='urn:xmpp:avatar:metadata'>\
                  <item id='1'/></items></event>";
    let message =
        |from: &str, payload: &str| format!("<message to='{{victim}}' type='chat' {from}>{payload}</message>");
    vec![
        bound(142, message("", &forwarded(20)), Delivers(forwarded(20))),
        bound(142, message("", &forwarded(50)), StanzaError(&["policy-violation"])),
        bound(178, message("", event), Delivers(event.to_owned())),
        bound(
            178,
            message("from='{victim_bare}'", event),
            StreamError(&["invalid-from"]),
        ),
        bound(
            178,
            message("from='pubsub.{host}'", event),
            StreamError(&["invalid-from"]),
        ),
    ]
}

/// Item 117: an IQ without an `id` is not routed, and gets an error that has no `id` either.
#[tokio::test]
async fn iqs_without_id_are_rejected() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let mut attacker = fixture.attacker_in(Bound).await;
        let victim = fixture.victim().clone();
        for kind in ["get", "set"] {
            for to in [
                String::new(),
                format!("to='{victim}'"),
                format!("to='{}'", victim.bare_str()),
            ] {
                let iq = format!("<iq type='{kind}' {to}><ping xmlns='urn:xmpp:ping'/></iq>");
                attacker.send(iq.as_bytes(), 0).await;
                assert_eq!(attacker.next().await, WireEvent::ErrorWithoutId, "item 117: {iq}");
            }
        }
        attacker.expects(&NoReply, "item 117").await;
        drop(attacker);
        fixture.expect_chat_works("item 117").await;
        fixture.expect_clean().await;
    }
}
