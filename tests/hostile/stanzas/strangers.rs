//! Account enumeration by strangers, and blocking.

use protocol::ns;

use super::{bound, hi};
use crate::fixture::{Attacker, Expect::*, Fixture, Phase::*, Transport};

/// Items 125, 126 and 131: replies do not reveal whether an account exists or is online.
#[tokio::test]
async fn replies_do_not_reveal_account_existence() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let offline = fixture.server.account("away").await;
        let mut attacker = fixture.attacker_in(Bound).await;
        for request in [
            "<message type='chat' to='{to}'><body>hi</body></message>",
            "<message type='normal' to='{to}/x'><body>hi</body></message>",
            "<message type='headline' to='{to}'><body>hi</body></message>",
            "<message type='groupchat' to='{to}'><body>hi</body></message>",
            "<message type='headline' to='{to}/x'><body>hi</body></message>",
            "<iq type='get' id='q' to='{to}'><ping xmlns='urn:xmpp:ping'/></iq>",
            "<iq type='get' id='q' to='{to}/x'><ping xmlns='urn:xmpp:ping'/></iq>",
            "<iq type='get' id='q' to='{to}'><vCard xmlns='vcard-temp'/></iq>",
            "<iq type='set' id='q' to='{to}'><vCard xmlns='vcard-temp'/></iq>",
            "<iq type='get' id='q' to='{to}'><query xmlns='jabber:iq:last'/></iq>",
            "<iq type='get' id='q' to='{to}'><query xmlns='http://jabber.org/protocol/disco#info'/></iq>",
            "<iq type='get' id='q' to='{to}'><query xmlns='http://jabber.org/protocol/disco#items'/></iq>",
            "<iq type='set' id='q' to='{to}'><query xmlns='jabber:iq:register'><remove/></query></iq>",
            "<presence type='probe' to='{to}'/>",
            "<presence type='unsubscribe' to='{to}'/>",
        ] {
            let unknown_replies = probe(&mut attacker, request, "nobody@hearth.test").await;
            let offline_replies = probe(&mut attacker, request, offline.as_str()).await;
            assert_eq!(unknown_replies, offline_replies, "items 125, 126: {request}");
        }
        drop(attacker);
        fixture.expect_chat_works("items 125, 126 and 131").await;
        fixture.expect_clean().await;
    }
}

/// Sends a stanza to `to` and returns the replies with that JID masked.
async fn probe(attacker: &mut Attacker, request: &str, to: &str) -> Vec<String> {
    attacker.send(request.replace("{to}", to).as_bytes(), 0).await;
    let responses = attacker.responses(request).await;
    responses
        .iter()
        .map(|response| response.to_xml().replace(to, "…"))
        .collect()
}

/// Item 136: no variant of the victim's JID bypasses a block. The sender gets the same replies as for an unavailable
/// account.
#[tokio::test]
async fn jid_variants_do_not_bypass_block() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let mallory = fixture.mallory.clone();
        let block = format!("<block xmlns='{}'><item jid='{mallory}'/></block>", ns::BLOCKING);
        let response = fixture.juliet.send_iq("set", None, &block).await;
        assert_eq!(response.get("type"), Some("result"), "{response:?}");
        fixture.juliet.receive_all().await;
        let rejected = || StanzaError(&["service-unavailable"]);
        for to in [
            "{victim}",
            "{victim_bare}",
            "JULIET2@Hearth.Test/sofa",
            "{victim_bare}/other",
        ] {
            fixture
                .run_row(&bound(136, hi(&format!("to='{to}'")), rejected()))
                .await;
            let ping = format!("<iq type='get' id='1' to='{to}'><ping xmlns='urn:xmpp:ping'/></iq>");
            fixture.run_row(&bound(136, ping, rejected())).await;
        }
        for kind in ["subscribe", "subscribed", "probe"] {
            let presence = format!("<presence type='{kind}' to='{{victim_bare}}'/>");
            fixture.run_row(&bound(136, presence, NoReply)).await;
        }
        fixture.run_row(&bound(136, "<presence to='{victim}'/>", NoReply)).await;
        fixture.expect_clean().await;
    }
}

/// Item 137: messaging a contact that the sender has blocked fails with a `<blocked/>` error.
#[tokio::test]
async fn message_to_blocked_contact_is_rejected() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let victim = fixture.victim().clone();
        let mut attacker = fixture.attacker_in(Bound).await;
        let block = format!(
            "<iq type='set' id='1'><block xmlns='{}'><item jid='{}'/></block></iq>",
            ns::BLOCKING,
            victim.bare_str()
        );
        attacker.send(block.as_bytes(), 0).await;
        assert_eq!(attacker.wire.element().await.get("type"), Some("result"), "item 137");
        attacker.send(hi(&format!("to='{victim}'")).as_bytes(), 0).await;
        let responses = attacker.responses("item 137").await;
        let error = responses
            .first()
            .and_then(|response| response.find("error", ns::CLIENT));
        let error = error.expect("item 137: expected an error");
        assert!(
            error.find("not-acceptable", ns::STANZA_ERRORS).is_some(),
            "item 137: {error:?}"
        );
        assert!(
            error.find("blocked", ns::BLOCKING_ERRORS).is_some(),
            "item 137: {error:?}"
        );
        drop(attacker);
        fixture.expect_chat_works("item 137").await;
        fixture.expect_clean().await;
    }
}
