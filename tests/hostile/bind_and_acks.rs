//! Items 100 to 112: resource binding, acks, resumption and clients that stop reading.

use std::collections::BTreeSet;

use protocol::{Element, Jid, MessageType, Stanza, ns};
use testkit::wire::WireEvent;

use crate::fixture::{Attacker, Expect::*, Fixture, Phase::*, Row, Transport, on_every_transport, row, until};

on_every_transport!(binds, without_binding);

fn bind(resource: &str) -> String {
    format!(
        "<iq type='set' id='x'><bind xmlns='{}'><resource>{resource}</resource></bind></iq>",
        ns::BIND
    )
}

fn resume(id: &str) -> String {
    format!("<resume xmlns='{}' h='0' previd='{id}'/>", ns::STREAM_MANAGEMENT)
}

fn binds() -> Vec<Row> {
    let rejected = StanzaError(&["bad-request", "jid-malformed"]);
    let mut rows = vec![row(104, Bound, bind("again"), StanzaError(&["not-allowed"]))];
    for resource in [&"r".repeat(1024), "\u{7f}", "\u{85}", "a\u{202e}b"] {
        rows.push(row(100, Authenticated, bind(resource), rejected.clone()));
    }
    rows
}

fn without_binding() -> Vec<Row> {
    let failed = Response("failed", ns::STREAM_MANAGEMENT);
    let management = |name: &str| format!("<{name} xmlns='{}' h='0'/>", ns::STREAM_MANAGEMENT);
    vec![
        row(105, Open, management("enable"), failed.clone()),
        row(105, Authenticated, management("enable"), failed.clone()),
        row(105, Authenticated, management("r"), failed.clone()),
        row(105, Authenticated, management("a"), failed.clone()),
        row(105, Bound, resume("any"), failed.clone()),
        row(106, Authenticated, resume("unknown"), failed.clone()),
        row(106, Authenticated, resume(""), failed.clone()),
        row(
            106,
            Authenticated,
            resume("\u{1f600}").replace("h='0'", "h='-1'"),
            failed.clone(),
        ),
        row(
            106,
            Authenticated,
            format!("<resume xmlns='{}'/>", ns::STREAM_MANAGEMENT),
            failed,
        ),
    ]
}

/// Returns a bound client with stream management enabled, and its resumption ID.
async fn with_stream_management(fixture: &mut Fixture) -> (Attacker, String) {
    let mut attacker = fixture.attacker_in(Bound).await;
    let enable = format!("<enable xmlns='{}' resume='true'/>", ns::STREAM_MANAGEMENT);
    attacker.send(enable.as_bytes(), 0).await;
    let enabled = attacker.wire.element().await;
    let id = enabled.get("id").expect("stream should be resumable").to_owned();
    (attacker, id)
}

/// Items 100 and 101: the server generates a resource if the requested one is empty, and binding a resource that is in
/// use displaces the old session.
#[tokio::test]
async fn resource_has_one_session() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let mut nameless = fixture.attacker_in(Authenticated).await;
        nameless.send(bind("").as_bytes(), 0).await;
        let response = nameless.wire.element().await;
        let jid = response
            .find("bind", ns::BIND)
            .and_then(|bind| bind.find("jid", ns::BIND));
        let jid: Jid = jid.expect("item 100: missing JID").own_text().parse().unwrap();
        assert!(
            jid.resource().is_some_and(|resource| resource.len() >= 16),
            "item 100: {jid}"
        );
        drop(nameless);

        let mut old = fixture.attacker_in(Bound).await;
        let mut new = Attacker::new(fixture.connect().await, &old.jid.to_bare(), 0);
        new.jid = old.jid.clone();
        new.advance(Bound).await;
        old.expects(&StreamError(&["conflict"]), "item 101").await;
        new.expects(&NoReply, "item 101").await;
        drop((old, new));
        fixture.expect_clean().await;
    }
}

/// Item 103: the number of sessions per account is limited.
#[tokio::test]
async fn sessions_per_account_are_limited() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start_with(*transport, |setup| setup.router.sessions_per_account = 3).await;
        let mut sessions = Vec::new();
        for _ in 0..3 {
            sessions.push(fixture.attacker_in(Bound).await);
        }
        let mut extra = fixture.attacker_in(Authenticated).await;
        extra.send(bind("more").as_bytes(), 0).await;
        let rejection = extra.wire.element().await;
        let error = rejection
            .find("error", ns::CLIENT)
            .expect("item 103: expected an error");
        assert!(
            error.find("resource-constraint", ns::STANZA_ERRORS).is_some(),
            "item 103: {error:?}"
        );
        assert!(
            error.find("resource-limit-exceeded", "urn:xmpp:errors").is_some(),
            "item 103: {error:?}"
        );
        let mut leaving = sessions.pop().unwrap();
        leaving.send(b"</stream:stream>", 0).await;
        leaving.expects(&Closed, "item 103").await;
        until(|| fixture.server.router.directory().len() < 5).await;
        extra
            .expects(&NoReply, "item 103: closing a session frees a slot")
            .await;
        drop((sessions, extra));
        fixture.expect_clean().await;
    }
}

/// Items 105 and 107: invalid ack counts, and enabling stream management twice.
#[tokio::test]
async fn invalid_acks_are_rejected() {
    let high: &[&str] = &["handled-count-too-high"];
    let malformed: &[&str] = &["handled-count-too-high", "bad-format"];
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        for (h, allowed) in [
            ("1", high),
            ("4294967295", high),
            ("-1", malformed),
            ("4294967296", malformed),
            ("many", malformed),
            ("", malformed),
        ] {
            let (mut attacker, _) = with_stream_management(&mut fixture).await;
            let ack = format!("<a xmlns='{}' h='{h}'/>", ns::STREAM_MANAGEMENT);
            attacker.send(ack.as_bytes(), 0).await;
            attacker
                .expects(&StreamError(allowed), &format!("item 107: h is {h}"))
                .await;
        }
        let (mut attacker, _) = with_stream_management(&mut fixture).await;
        let enable = format!("<enable xmlns='{}'/>", ns::STREAM_MANAGEMENT);
        attacker.send(enable.as_bytes(), 0).await;
        attacker
            .expects(&Response("failed", ns::STREAM_MANAGEMENT), "item 105")
            .await;
        attacker.send(b"</stream:stream>", 0).await;
        attacker.expects(&Closed, "item 105").await;
        fixture.expect_chat_works("items 105 and 107").await;
        fixture.expect_clean().await;
    }
}

/// Item 106: a resumption ID fails if another account uses it or if it is tampered with. The owner's stream is
/// unaffected.
#[tokio::test]
async fn only_owner_can_resume_stream() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let (mut owner, id) = with_stream_management(&mut fixture).await;
        let tampered = format!("{}{}", &id[..id.len() - 1], if id.ends_with('A') { 'B' } else { 'A' });
        let eve = fixture.server.account("eve").await;
        for (account, id) in [(&eve, &id), (&fixture.mallory, &tampered)] {
            let mut thief = Attacker::new(fixture.connect().await, account, 0);
            thief.advance(Authenticated).await;
            thief.send(resume(id).as_bytes(), 0).await;
            let failed = thief.wire.element().await;
            assert!(
                failed.find("item-not-found", ns::STANZA_ERRORS).is_some(),
                "item 106: {failed:?}"
            );
        }
        owner.expects(&NoReply, "item 106").await;
        owner.send(b"</stream:stream>", 0).await;
        owner.expects(&Closed, "item 106").await;
        fixture.expect_clean().await;
    }
}

/// Items 108 and 109: when two clients race to resume a stream, exactly one ends up with it, whether or not the
/// original connection is still open.
#[tokio::test]
async fn stream_has_one_owner_after_concurrent_resumptions() {
    for transport in Transport::ALL {
        for is_lost in [true, false] {
            let mut fixture = Fixture::start(*transport).await;
            let (mut attacker, id) = with_stream_management(&mut fixture).await;
            if is_lost {
                attacker.wire.finish().await;
            }
            let mut racers = [
                fixture.attacker_in(Authenticated).await,
                fixture.attacker_in(Authenticated).await,
            ];
            for racer in &mut racers {
                racer.send(resume(&id).as_bytes(), 0).await;
            }
            let mut outcomes = Vec::new();
            for racer in &mut racers {
                outcomes.push(racer.wire.element().await.name.to_string());
            }
            // Both can succeed if the second resumes from the first, in which case the first must be disconnected.
            let resumed = outcomes.iter().filter(|name| *name == "resumed").count();
            assert!(resumed >= 1, "item 109: {outcomes:?}");
            if resumed == 2 {
                let mut closed = 0;
                for racer in &mut racers {
                    racer.send(b"<r xmlns='urn:xmpp:sm:3'/>", 0).await;
                    if matches!(racer.next().await, WireEvent::Element(error) if error.is("error", ns::STREAM)) {
                        closed += 1;
                    }
                }
                assert_eq!(closed, 1, "item 109: exactly one client must lose the stream");
            }
            for racer in &mut racers {
                racer.send(b"</stream:stream>", 0).await;
            }
            drop((attacker, racers));
            fixture.expect_clean().await;
        }
    }
}

/// Item 110: a client that never acks is disconnected without losing its messages.
#[tokio::test]
async fn unacknowledged_messages_are_not_lost() {
    const MESSAGES: usize = 700;
    for transport in Transport::ALL {
        let mut fixture = Fixture::start_with(*transport, |setup| {
            setup.c2s.max_unacked_stanzas = 10;
            setup.c2s.slow_client_timeout_secs = 1;
            setup.router.inbox_stanzas = 600;
            setup.features.offline.max_messages = 10_000;
        })
        .await;
        let (mut attacker, _) = with_stream_management(&mut fixture).await;
        attacker.send(b"<presence/>", 0).await;
        let to = attacker.jid.clone();
        attacker.next().await;
        for number in 0..MESSAGES {
            let message = format!("<message to='{to}' type='chat'><body>{number}</body></message>");
            fixture.romeo.send(message).await;
        }
        fixture.expect_chat_works("item 110").await;
        attacker
            .expects(&StreamError(&["resource-constraint", "policy-violation"]), "item 110")
            .await;
        drop(attacker);
        until(|| fixture.server.router.directory().find(&to).is_none()).await;

        let mut reconnected = fixture.server.client(&fixture.mallory, "back").await;
        reconnected.send("<presence/>").await;
        let mut missing: BTreeSet<String> = (0..MESSAGES).map(|number| number.to_string()).collect();
        while !missing.is_empty() {
            let body = reconnected.message().await.find("body", ns::CLIENT).unwrap().own_text();
            assert!(missing.remove(&body), "item 110: {body} was delivered twice");
        }
        drop(reconnected);
        fixture.expect_clean().await;
    }
}

/// Item 111: each of 10,000 ack requests gets a response, without delaying other users.
#[tokio::test]
async fn ack_request_flood_does_not_delay_others() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let (mut attacker, _) = with_stream_management(&mut fixture).await;
        attacker
            .send("<r xmlns='urn:xmpp:sm:3'/>".repeat(10_000).as_bytes(), 0)
            .await;
        fixture.expect_chat_works("item 111").await;
        for _ in 0..10_000 {
            assert!(attacker.wire.element().await.is("a", ns::STREAM_MANAGEMENT), "item 111");
        }
        attacker.send(b"</stream:stream>", 0).await;
        attacker.expects(&Closed, "item 111").await;
        fixture.expect_clean().await;
    }
}

/// Item 112: a client that stops reading is disconnected and does not block senders.
#[tokio::test]
async fn stalled_reader_is_disconnected() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start_with(*transport, |setup| {
            setup.c2s.write_timeout_secs = 1;
            setup.c2s.rate.burst = 64 << 20;
            setup.c2s.rate.amount = 64 << 20;
        })
        .await;
        let mut attacker = fixture.attacker_in(Bound).await;
        attacker.send(b"<presence/>", 0).await;
        attacker.next().await;
        let to = attacker.jid.clone();
        let body = Element::new("body", ns::CLIENT).text("x".repeat(64 << 10));
        let message = Stanza::message(MessageType::Headline)
            .to(to.clone())
            .child(&body)
            .to_xml();
        // Send one at a time so that the socket buffer fills up. A burst would overflow the inbox and be dropped.
        let mut tybalt = fixture.server.user("tybalt").await;
        for _ in 0..160 {
            tybalt.send(&message).await;
            tybalt.receive_all().await;
        }
        fixture.expect_chat_works("item 112").await;
        until(|| fixture.server.router.directory().find(&to).is_none()).await;
        drop((attacker, tybalt));
        fixture.expect_clean().await;
    }
}
