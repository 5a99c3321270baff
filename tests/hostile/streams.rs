//! Items 49 to 72: stream headers, restarts, closing, and elements sent in the wrong phase.

use std::collections::HashSet;

use protocol::ns;
use testkit::{
    server::{HOST, Server, Setup},
    wire::{Wire, WireEvent, header},
};

use crate::fixture::{Expect::*, Fixture, OTHER_HOST, Phase::*, Row, Transport, header_with, on_every_transport, row};

on_every_transport!(headers, restarts, out_of_turn, ends);

fn headers() -> Vec<Row> {
    let host = header(HOST);
    let to = |to: &str| header(to);
    let bad_address = StreamError(&["host-unknown", "improper-addressing"]);
    let version = |text: &str| host.replace(" version='1.0' xmlns", &format!("{text} xmlns"));
    vec![
        row(
            49,
            Connected,
            host.replace(" to='hearth.test'", ""),
            bad_address.clone(),
        ),
        row(50, Connected, to("unknown.test"), StreamError(&["host-unknown"])),
        row(51, Connected, to("hearth.test/resource"), bad_address.clone()),
        row(51, Connected, to("user@hearth.test"), bad_address.clone()),
        row(51, Connected, to("xn--a.test"), bad_address.clone()),
        row(51, Connected, to(&"a".repeat(1024)), bad_address.clone()),
        row(51, Connected, to(""), bad_address),
        row(51, Connected, to("HEARTH.TEST"), StaysOpen),
        row(52, Connected, version(""), StreamError(&["unsupported-version"])),
        row(
            52,
            Connected,
            version(" version='0.9'"),
            StreamError(&["unsupported-version"]),
        ),
        row(53, Connected, version(" version='99.1'"), StaysOpen),
        row(
            53,
            Connected,
            version(" version='abc'"),
            StreamError(&["unsupported-version", "bad-format"]),
        ),
        row(
            53,
            Connected,
            version(" version='1'"),
            StreamError(&["unsupported-version", "bad-format"]),
        ),
        row(
            54,
            Connected,
            "<message xmlns='jabber:client'/>",
            StreamError(&["bad-format", "invalid-namespace"]),
        ),
        row(
            54,
            Connected,
            host.replace("stream:stream", "stream:strom"),
            StreamError(&["bad-format", "invalid-namespace"]),
        ),
        row(54, Connected, host.replace("'>", "'/>"), StreamError(&["bad-format"])),
        row(
            56,
            Connected,
            header_with(HOST, &format!("xml:lang='{}'", "a".repeat(5_000))),
            StaysOpen,
        ),
        row(56, Connected, header_with(HOST, "xml:lang='&lt;script&gt;'"), StaysOpen),
    ]
}

fn restarts() -> Vec<Row> {
    let mallory = |from: &str| header_with(HOST, &format!("from='{from}'"));
    // SASL success must be followed by a stream header. Anything else is rejected, as in item 54.
    let no_stream = StreamError(&["not-authorized", "policy-violation", "bad-format", "invalid-namespace"]);
    let bind = "<iq type='set' id='b'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>";
    vec![
        row(58, SaslDone, bind, no_stream.clone()),
        row(
            58,
            SaslDone,
            "<message to='{victim}'><body>hi</body></message>",
            no_stream,
        ),
        row(59, SaslDone, header(OTHER_HOST), StreamError(&["host-unknown"])),
        row(59, SaslDone, mallory("{victim_bare}"), StreamError(&["invalid-from"])),
        row(59, SaslDone, mallory("{me_bare}"), StaysOpen),
    ]
}

fn out_of_turn() -> Vec<Row> {
    let duplicate_header = StreamError(&["bad-format", "policy-violation"]);
    let starttls = format!("<starttls xmlns='{}'/>", ns::TLS);
    let mut rows = Vec::new();
    for phase in [Open, Authenticated, Bound] {
        let header = header(HOST).replace("<?xml version='1.0'?>", "");
        rows.push(row(57, phase, header, duplicate_header.clone()));
        rows.push(row(57, phase, "<stream:stream>", duplicate_header.clone()));
    }
    for stanza in [
        "<message to='{victim}'><body>hi</body></message>",
        "<presence to='{victim}'/>",
        "<presence/>",
        "<iq type='get' id='1' to='{victim}'><ping xmlns='urn:xmpp:ping'/></iq>",
        "<iq type='get' id='1'><query xmlns='jabber:iq:roster'/></iq>",
        "<iq type='set' id='1'><query xmlns='jabber:iq:auth'><username>x</username><password>y</password></query></iq>",
        "<iq type='foo'/>",
        "<r xmlns='urn:xmpp:sm:3'/>",
        "<active xmlns='urn:xmpp:csi:0'/>",
        "<unknown xmlns='urn:x'/>",
    ] {
        rows.push(row(60, Open, stanza, StreamError(&["not-authorized"])));
    }
    for stanza in [
        "<message to='{victim}'><body>hi</body></message>",
        "<presence/>",
        "<iq type='get' id='1'><query xmlns='jabber:iq:roster'/></iq>",
        "<unknown xmlns='urn:x'/>",
    ] {
        rows.push(row(61, Authenticated, stanza, StreamError(&["not-authorized"])));
    }
    let violation = StreamError(&["policy-violation"]);
    rows.push(row(66, Open, &starttls, violation.clone()).only(Transport::ENCRYPTED));
    rows.push(row(66, Authenticated, &starttls, violation.clone()));
    rows.push(row(66, Bound, &starttls, violation));
    rows
}

fn ends() -> Vec<Row> {
    let mut rows = Vec::new();
    for phase in [Open, Authenticated, Bound] {
        rows.push(row(63, phase, "</stream:stream>", Closed));
        rows.push(row(
            62,
            phase,
            "</stream:stream><message to='{victim}'><body>hi</body></message>",
            Closed,
        ));
    }
    rows
}

/// Item 55: stream IDs are long and random.
#[tokio::test]
async fn stream_ids_are_long_and_unique() {
    let fixture = Fixture::start(Transport::Plain).await;
    let mut ids = HashSet::new();
    for _ in 0..300 {
        let mut wire = fixture.connect().await;
        wire.send(header(HOST)).await;
        let WireEvent::Open(Some(id)) = wire.next().await else {
            panic!("item 55: stream header has no ID");
        };
        assert!(id.len() >= 22, "item 55: {id} has fewer than 128 bits");
        assert!(ids.insert(id), "item 55: duplicate stream ID");
    }
    fixture.expect_clean().await;
}

/// Item 63: a stream that was closed cannot be resumed.
#[tokio::test]
async fn closed_stream_cannot_be_resumed() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let mut attacker = fixture.attacker_in(Bound).await;
        let id = enable_resumption(&mut attacker.wire).await;
        attacker.send(b"</stream:stream>", 0).await;
        attacker.expects(&Closed, "item 63").await;
        let resume = format!("<resume xmlns='{}' h='0' previd='{id}'/>", ns::STREAM_MANAGEMENT);
        fixture
            .run_row(&row(
                63,
                Authenticated,
                resume,
                Response("failed", ns::STREAM_MANAGEMENT),
            ))
            .await;
        fixture.expect_clean().await;
    }
}

/// Item 64: losing the connection ends the session immediately, unless the client enabled resumption.
#[tokio::test]
async fn connection_loss_ends_session_unless_resumable() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let mut attacker = fixture.attacker_in(Bound).await;
        let full = attacker.jid.clone();
        attacker.wire.finish().await;
        drop(attacker);
        fixture.expect_clean().await;
        assert!(fixture.server.router.directory().find(&full).is_none());

        let mut attacker = fixture.attacker_in(Bound).await;
        let full = attacker.jid.clone();
        let id = enable_resumption(&mut attacker.wire).await;
        attacker.wire.finish().await;
        drop(attacker);
        let mut reconnected = fixture.attacker_in(Authenticated).await;
        let resume = format!("<resume xmlns='{}' h='0' previd='{id}'/>", ns::STREAM_MANAGEMENT);
        reconnected.send(resume.as_bytes(), 0).await;
        assert!(
            reconnected.wire.element().await.is("resumed", ns::STREAM_MANAGEMENT),
            "item 64"
        );
        assert!(fixture.server.router.directory().find(&full).is_some(), "item 64");
        reconnected.send(b"</stream:stream>", 0).await;
        reconnected.expects(&Closed, "item 64").await;
        fixture.expect_clean().await;
    }
}

async fn enable_resumption(wire: &mut Wire) -> String {
    wire.send(format!("<enable xmlns='{}' resume='true'/>", ns::STREAM_MANAGEMENT))
        .await;
    let enabled = wire.element().await;
    enabled.get("id").expect("stream should be resumable").to_owned()
}

/// Item 65: unencrypted data after `<starttls/>` is never processed and ends the stream.
#[tokio::test]
async fn data_after_starttls_is_not_processed() {
    let mut fixture = Fixture::start(Transport::Plain).await;
    let starttls = format!("<starttls xmlns='{}'/>", ns::TLS);
    let victim = fixture.victim().clone();
    for smuggled in [
        format!("<message to='{victim}'><body>hi</body></message>"),
        format!("<auth xmlns='{}' mechanism='PLAIN'>AGEAYg==</auth>", ns::SASL),
        header(HOST),
        " \n\0".to_owned(),
    ] {
        let expected = StreamError(&["policy-violation"]);
        fixture
            .run_row(&row(65, Open, format!("{starttls}{smuggled}"), expected))
            .await;
    }
    fixture.expect_clean().await;
}

/// Item 67: when TLS is required, a password sent in plaintext is rejected without being checked.
#[tokio::test]
async fn login_without_required_tls_is_rejected() {
    let mut fixture = Fixture::start_with(Transport::Plain, |setup: &mut Setup| setup.c2s.is_tls_required = true).await;
    let plain = format!("<auth xmlns='{}' mechanism='PLAIN'>AGEAYg==</auth>", ns::SASL);
    let mut attacker = fixture.attacker_in(Open).await;
    attacker.send(plain.as_bytes(), 0).await;
    let failure = attacker.wire.element().await;
    assert!(failure.is("failure", ns::SASL), "item 67: {failure:?}");
    assert!(
        failure.find("encryption-required", ns::SASL).is_some(),
        "item 67: {failure:?}"
    );
    let sasl2 = format!("<authenticate xmlns='{}' mechanism='PLAIN'/>", ns::SASL2);
    fixture
        .run_row(&row(
            67,
            Open,
            sasl2,
            StreamError(&["policy-violation", "not-authorized"]),
        ))
        .await;
    drop(attacker);
    fixture.expect_clean().await;
}

/// Item 70: SNI selects the certificate, while the stream header's `to` selects the virtual host.
#[tokio::test]
async fn stream_header_selects_host() {
    let server = Server::start_with(Setup {
        extra_hosts: vec![OTHER_HOST.to_owned()],
        ..Setup::default()
    })
    .await;
    for name in [OTHER_HOST, "unknown.test"] {
        let mut wire = Wire::tls(server.direct_tls, name)
            .await
            .expect("item 70: any name gets a certificate");
        let features = wire.open(HOST).await;
        assert!(features.find("mechanisms", ns::SASL).is_some(), "item 70");
    }
}
