//! Data stored for accounts: XEP-0049 (Private XML Storage) and XEP-0054 (vcard-temp).

use im::{PrivateSettings, Settings, VcardAudience, VcardSettings};
use protocol::Condition;
use storage::ShownTo;
use testkit::{
    groups::TestGroup,
    stanza_errors::send_expecting_error,
    test_router::{Harness, jid},
};

const ROMEO: &str = "romeo@localhost/orchard";
const CARD: &str = "<vCard xmlns='vcard-temp'><FN>Romeo &amp; co</FN><N><FAMILY>Montague</FAMILY></N></vCard>";

fn result(payload: &str, from: &str) -> String {
    format!("<iq type='result' id='q' {from} to='{ROMEO}'>{payload}</iq>")
}

#[tokio::test]
async fn vcard_round_trips_unchanged() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let get = "<iq type='get' id='q'><vCard xmlns='vcard-temp'/></iq>";
    romeo.requests(get, &result("<vCard xmlns='vcard-temp'/>", "")).await;
    romeo
        .requests(&format!("<iq type='set' id='q'>{CARD}</iq>"), &result("", ""))
        .await;
    romeo.requests(get, &result(CARD, "")).await;
    romeo
        .requests(
            "<iq type='get' id='q' to='romeo@localhost'><vCard xmlns='vcard-temp'/></iq>",
            &result(CARD, "from='romeo@localhost'"),
        )
        .await;
}

#[tokio::test]
async fn oversized_vcard_is_rejected_and_old_one_kept() {
    let vcard = VcardSettings {
        max_bytes: 200,
        ..VcardSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        vcard,
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.client(ROMEO).await;
    romeo
        .requests(&format!("<iq type='set' id='q'>{CARD}</iq>"), &result("", ""))
        .await;
    let large = format!(
        "<iq type='set' id='q'><vCard xmlns='vcard-temp'><PHOTO>{}</PHOTO></vCard></iq>",
        "A".repeat(200)
    );
    assert_eq!(send_expecting_error(&mut romeo, &large).await, Condition::NotAcceptable);
    romeo
        .requests(
            "<iq type='get' id='q'><vCard xmlns='vcard-temp'/></iq>",
            &result(CARD, ""),
        )
        .await;
}

#[tokio::test]
async fn only_contacts_get_empty_vcard() {
    for audience in [VcardAudience::Everybody, VcardAudience::Contacts] {
        let mut settings = Settings::default();
        settings.vcard.audience = audience;
        let harness = Harness::with_settings(settings).await;
        harness.make_contacts("romeo@localhost", "juliet@localhost").await;
        harness.account("nurse@localhost").await;
        harness.account("paris@localhost").await;
        let group = TestGroup::create(&harness.router, "localhost", "Staff", ShownTo::Members, &[]).await;
        group.add(&[&jid("romeo@localhost"), &jid("nurse@localhost")]).await;
        let refreshed = harness.router.refresh_shared_groups().await;
        refreshed.expect("database call should succeed");
        let mut romeo = harness.client(ROMEO).await;
        // A subscription request does not make him a contact.
        romeo.sends("<presence type='subscribe' to='paris@localhost'/>").await;
        romeo.skips();

        let get = |to: &str| format!("<iq type='get' id='q' to='{to}'><vCard xmlns='vcard-temp'/></iq>");
        for contact in ["juliet@localhost", "nurse@localhost"] {
            let empty = result("<vCard xmlns='vcard-temp'/>", &format!("from='{contact}'"));
            romeo.requests(&get(contact), &empty).await;
        }
        for stranger in ["paris@localhost", "nobody@localhost"] {
            let condition = send_expecting_error(&mut romeo, &get(stranger)).await;
            assert_eq!(condition, Condition::ServiceUnavailable, "{stranger}");
        }
    }
}

fn card_with_photo(bytes: usize) -> String {
    let photo = "AAAA".repeat(bytes / 3);
    format!("<vCard xmlns='vcard-temp'><PHOTO><TYPE>image/png</TYPE><BINVAL>{photo}</BINVAL></PHOTO></vCard>")
}

#[tokio::test]
async fn photo_that_fits_into_stanza_is_stored() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let card = card_with_photo(160 * 1024);
    let set = format!("<iq type='set' id='q'>{card}</iq>");
    romeo.requests(&set, &result("", "")).await;
    let get = "<iq type='get' id='q'><vCard xmlns='vcard-temp'/></iq>";
    romeo.requests(get, &result(&card, "")).await;
}

#[tokio::test]
async fn large_imported_photo_becomes_avatar() {
    let harness = Harness::open().await;
    let account = harness.account("romeo@localhost").await;
    let card = card_with_photo(300 * 1024);
    let vcards = harness.router.storage().vcards();
    let imported = vcards.set(account.id, card.as_bytes(), usize::MAX).await;
    imported.expect("database call should succeed");

    let mut romeo = harness.client(ROMEO).await;
    romeo
        .sends(
            "<iq type='get' id='a'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
             <items node='urn:xmpp:avatar:metadata'/></pubsub></iq>",
        )
        .await;
    let response = romeo.next_stanza().expect("a response").to_xml();
    assert!(response.contains("bytes='307200'"), "{response}");
}

#[tokio::test]
async fn vcards_are_visible_only_to_contacts_if_configured() {
    let vcard = VcardSettings {
        audience: VcardAudience::Contacts,
        ..VcardSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        vcard,
        ..Settings::default()
    })
    .await;
    let mut juliet = harness.client("juliet@localhost/balcony").await;
    juliet.sends(&format!("<iq type='set' id='q'>{CARD}</iq>")).await;
    let mut romeo = harness.client(ROMEO).await;
    let get_vcard = |to: &str| format!("<iq type='get' id='q' to='{to}'><vCard xmlns='vcard-temp'/></iq>");
    let unavailable = |from: &str| {
        format!(
            "<iq type='error' id='q' from='{from}' to='{ROMEO}'><error type='cancel'>\
             <service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>"
        )
    };
    // The reply does not reveal whether the account exists.
    for to in ["juliet@localhost", "nobody@localhost"] {
        romeo.requests(&get_vcard(to), &unavailable(to)).await;
        assert_eq!(
            send_expecting_error(&mut romeo, &format!("<iq type='set' id='q' to='{to}'>{CARD}</iq>")).await,
            Condition::Forbidden
        );
    }
    juliet
        .sends("<iq type='set' id='s'><query xmlns='jabber:iq:roster'><item jid='romeo@localhost'/></query></iq>")
        .await;
    romeo
        .requests(&get_vcard("juliet@localhost"), &result(CARD, "from='juliet@localhost'"))
        .await;
    assert_eq!(
        send_expecting_error(
            &mut romeo,
            &format!("<iq type='set' id='q' to='juliet@localhost'>{CARD}</iq>")
        )
        .await,
        Condition::Forbidden
    );

    let mut tybalt = harness.client("tybalt@localhost/street").await;
    tybalt
        .sends("<iq type='set' id='s'><query xmlns='jabber:iq:roster'><item jid='romeo@localhost'/></query></iq>")
        .await;
    romeo
        .requests(&get_vcard("tybalt@localhost"), &unavailable("tybalt@localhost"))
        .await;
}

#[tokio::test]
async fn vcards_are_public_but_writable_only_by_owner() {
    let harness = Harness::open().await;
    let mut juliet = harness.client("juliet@localhost/balcony").await;
    juliet.sends(&format!("<iq type='set' id='q'>{CARD}</iq>")).await;
    harness.account("paris@localhost").await;
    let mut romeo = harness.client(ROMEO).await;
    // An account without a vCard looks as if it did not exist.
    for to in ["paris@localhost", "nobody@localhost"] {
        let get = format!("<iq type='get' id='q' to='{to}'><vCard xmlns='vcard-temp'/></iq>");
        assert_eq!(
            send_expecting_error(&mut romeo, &get).await,
            Condition::ServiceUnavailable,
            "{get}"
        );
    }
    for to in ["juliet@localhost", "paris@localhost", "nobody@localhost"] {
        let set = format!("<iq type='set' id='q' to='{to}'><vCard xmlns='vcard-temp'/></iq>");
        assert_eq!(
            send_expecting_error(&mut romeo, &set).await,
            Condition::Forbidden,
            "{set}"
        );
    }
    romeo
        .requests(
            "<iq type='get' id='q' to='juliet@localhost'><vCard xmlns='vcard-temp'/></iq>",
            &result(CARD, "from='juliet@localhost'"),
        )
        .await;
    juliet.skips();
    juliet.receives_nothing();
}

fn private(kind: &str, inside: &str) -> String {
    format!("<iq type='{kind}' id='q'><query xmlns='jabber:iq:private'>{inside}</query></iq>")
}

#[tokio::test]
async fn private_xml_is_stored_by_element_name_and_namespace() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let stored = "<storage xmlns='storage:bookmarks'><conference jid='a@b' name='&lt;&apos;&gt;'/></storage>";
    let other = "<storage xmlns='urn:other'>text</storage>";
    let nothing = "<storage xmlns='storage:bookmarks'/>";
    let response = |inside: &str| result(&format!("<query xmlns='jabber:iq:private'>{inside}</query>"), "");
    romeo.requests(&private("get", nothing), &response(nothing)).await;
    romeo
        .requests(&private("set", &format!("{stored}{other}")), &result("", ""))
        .await;
    romeo.requests(&private("get", nothing), &response(stored)).await;
    romeo
        .requests(&private("get", "<storage xmlns='urn:other'/>"), &response(other))
        .await;
    romeo.requests(&private("set", nothing), &result("", "")).await;
    romeo.requests(&private("get", nothing), &response(nothing)).await;
}

#[tokio::test]
async fn invalid_private_xml_is_rejected() {
    let harness = Harness::with_settings(Settings {
        private: PrivateSettings { max_bytes: 100 },
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.client(ROMEO).await;
    for (kind, inside, condition) in [
        ("get", "", "bad-request"),
        ("get", "<a xmlns='urn:a'/><b xmlns='urn:b'/>", "bad-request"),
        ("set", "", "not-acceptable"),
        ("set", "<a/>", "not-acceptable"),
        ("set", "<a xmlns='jabber:client'/>", "not-acceptable"),
        ("set", "<a xmlns=''/>", "not-acceptable"),
    ] {
        assert_eq!(
            send_expecting_error(&mut romeo, &private(kind, inside)).await.as_str(),
            condition,
            "{kind} {inside}"
        );
    }
    let filler = "x".repeat(40);
    romeo
        .requests(
            &private("set", &format!("<a xmlns='urn:a'>{filler}</a>")),
            &result("", ""),
        )
        .await;
    assert_eq!(
        send_expecting_error(&mut romeo, &private("set", &format!("<b xmlns='urn:b'>{filler}</b>"))).await,
        Condition::ResourceConstraint
    );
    romeo
        .requests(
            &private("set", &format!("<a xmlns='urn:a'>{filler}!</a>")),
            &result("", ""),
        )
        .await;
    // Storing several elements is atomic.
    assert_eq!(
        send_expecting_error(
            &mut romeo,
            &private(
                "set",
                &format!("<c xmlns='urn:c'>text</c><d xmlns='urn:d'>{filler}</d>")
            )
        )
        .await,
        Condition::ResourceConstraint
    );
    let nothing = "<c xmlns='urn:c'/>";
    romeo
        .requests(
            &private("get", nothing),
            &result(&format!("<query xmlns='jabber:iq:private'>{nothing}</query>"), ""),
        )
        .await;
}

#[tokio::test]
async fn private_xml_of_other_accounts_is_inaccessible() {
    let harness = Harness::open().await;
    harness.account("juliet@localhost").await;
    let mut romeo = harness.client(ROMEO).await;
    for to in ["juliet@localhost", "nobody@localhost"] {
        for (kind, condition) in [("get", "service-unavailable"), ("set", "forbidden")] {
            let request = format!(
                "<iq type='{kind}' id='q' to='{to}'><query xmlns='jabber:iq:private'><a xmlns='urn:a'/></query></iq>"
            );
            assert_eq!(
                send_expecting_error(&mut romeo, &request).await.as_str(),
                condition,
                "{request}"
            );
        }
    }
}

#[tokio::test]
async fn anonymous_users_cannot_store_data() {
    let harness = Harness::open().await;
    let mut guest = harness.guest("guest@localhost/x").await;
    for request in [
        private("set", "<a xmlns='urn:a'/>"),
        private("get", "<a xmlns='urn:a'/>"),
        format!("<iq type='set' id='q'>{CARD}</iq>"),
        "<iq type='set' id='q'><block xmlns='urn:xmpp:blocking'><item jid='a@b'/></block></iq>".to_owned(),
    ] {
        assert_eq!(
            send_expecting_error(&mut guest, &request).await,
            Condition::NotAllowed,
            "{request}"
        );
    }
}

testkit::across_nodes![
    vcards_are_visible_only_to_contacts_if_configured,
    vcards_are_public_but_writable_only_by_owner,
];
