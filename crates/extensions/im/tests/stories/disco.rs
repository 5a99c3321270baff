//! XEP-0030 (Service Discovery), XEP-0115 (Entity Capabilities), XEP-0157 (Contact Addresses), XEP-0232 (Software
//! Information), XEP-0455 (Service Outage Status).

use im::{ContactSettings, OutageStatusSettings, RegistrationSettings, Settings, VersionSettings};
use protocol::xep::disco::{Caps, Identity, Info};
use testkit::test_router::{Client, Harness};

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@localhost/balcony";

async fn info(client: &mut Client, to: &str, node: &str) -> Option<Info> {
    client
        .sends(&format!(
            "<iq type='get' id='d' to='{to}'><query xmlns='http://jabber.org/protocol/disco#info' {node}/></iq>"
        ))
        .await;
    let response = client.next_stanza().expect("every request has a response");
    Info::parse(&response.children.first()?.to_element())
}

#[tokio::test]
async fn server_lists_its_identity_and_features() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let info = info(&mut romeo, "localhost", "").await.expect("a response");
    assert_eq!(info.identities, [Identity::new("server", "im", "Hearth")]);
    for var in [
        "http://jabber.org/protocol/caps",
        "http://jabber.org/protocol/disco#info",
        "http://jabber.org/protocol/disco#items",
        "http://jabber.org/protocol/offline",
        "jabber:iq:last",
        "jabber:iq:privacy",
        "jabber:iq:private",
        "jabber:iq:register",
        "jabber:iq:version",
        "msgoffline",
        "urn:xmpp:blocking",
        "urn:xmpp:ping",
        "urn:xmpp:time",
        "vcard-temp",
    ] {
        assert!(
            info.features.iter().any(|feature| feature == var),
            "{var}: {:?}",
            info.features
        );
    }
}

#[tokio::test]
async fn software_info_includes_version_only_if_enabled() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    for is_shown in [true, false] {
        harness.settings.store(
            Settings {
                version: VersionSettings { is_shown },
                ..Settings::default()
            }
            .into(),
        );
        let info = info(&mut romeo, "localhost", "").await.expect("a response");
        let [form] = info.forms.as_slice() else {
            panic!("{:?}", info.forms)
        };
        assert_eq!(form.form_type(), Some("urn:xmpp:dataforms:softwareinfo"));
        assert_eq!(form.get("software"), Some("Hearth"));
        let version = is_shown.then_some(env!("CARGO_PKG_VERSION"));
        assert_eq!(form.get("software_version"), version);
    }
}

#[tokio::test]
async fn feature_names_and_xep_numbers_are_unique() {
    let harness = Harness::open().await;
    let features = harness.router.features();
    let mut names: Vec<_> = features.iter().map(|feature| feature.name()).collect();
    let mut xeps: Vec<_> = features
        .iter()
        .flat_map(|feature| feature.xeps().iter().map(|xep| xep.0))
        .collect();
    names.sort_unstable();
    xeps.sort_unstable();
    let names_before = names.len();
    let xeps_before = xeps.len();
    names.dedup();
    xeps.dedup();
    assert_eq!((names.len(), xeps.len()), (names_before, xeps_before));
    for number in [
        12, 13, 16, 30, 33, 48, 49, 54, 55, 59, 60, 77, 84, 92, 115, 128, 153, 157, 160, 163, 191, 199, 202, 203, 215,
        222, 223, 232, 237, 248, 280, 292, 297, 313, 357, 359, 377, 379, 390, 398, 402, 411, 424, 431, 441, 455, 490,
        494,
    ] {
        assert!(xeps.contains(&number), "XEP-{number:04}");
    }
}

#[tokio::test]
async fn contact_addresses_are_published_as_configured() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let contacts = ContactSettings {
        abuse: vec!["mailto:abuse@example.org".into(), "xmpp:abuse@example.org".into()],
        support: vec!["https://example.org/help".into()],
        ..ContactSettings::default()
    };
    harness.settings.store(
        Settings {
            contacts,
            ..Settings::default()
        }
        .into(),
    );
    let info = info(&mut romeo, "localhost", "").await.expect("a response");
    let form = &info.forms[0];
    assert_eq!(form.form_type(), Some("http://jabber.org/network/serverinfo"));
    assert_eq!(
        form.values("abuse-addresses"),
        ["mailto:abuse@example.org", "xmpp:abuse@example.org"]
    );
    assert_eq!(form.values("support-addresses"), ["https://example.org/help"]);
    assert_eq!(form.fields.len(), 3);
}

#[tokio::test]
async fn outage_status_urls_are_advertised() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let outage_status = OutageStatusSettings {
        files: vec!["https://status.example.org/hearth.json".into()],
    };
    harness.settings.store(
        Settings {
            outage_status,
            ..Settings::default()
        }
        .into(),
    );
    let info = info(&mut romeo, "localhost", "").await.expect("a response");
    let form = &info.forms[0];
    assert_eq!(form.form_type(), Some("urn:xmpp:sos:0"));
    assert_eq!(
        form.values("external-status-addresses"),
        ["https://status.example.org/hearth.json"]
    );
}

#[tokio::test]
async fn stream_caps_hash_matches_disco_info() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    for abuse in [vec![], vec!["mailto:abuse@example.org".to_owned()]] {
        let contacts = ContactSettings {
            abuse,
            ..ContactSettings::default()
        };
        harness.settings.store(
            Settings {
                contacts,
                ..Settings::default()
            }
            .into(),
        );
        let published = info(&mut romeo, "localhost", "").await.expect("a response");
        let offered = harness.router.features().stream_features("localhost");
        let caps = offered.iter().filter_map(Caps::parse).next().expect("capabilities");
        assert_eq!(published.verification_string(), Some(caps.ver.clone()));
        assert_eq!(caps.hash.as_deref(), Some("sha-1"));

        let node = format!("{}#{}", caps.node, caps.ver);
        let again = info(&mut romeo, "localhost", &format!("node='{node}'"))
            .await
            .expect("a response");
        assert_eq!(
            again,
            Info {
                node: Some(node),
                ..published
            }
        );
    }
    for node in ["x", "urn:hearth:server", "urn:hearth:server#old"] {
        assert_eq!(info(&mut romeo, "localhost", &format!("node='{node}'")).await, None);
    }
}

#[tokio::test]
async fn stream_offers_roster_versioning_and_pre_approval() {
    let harness = Harness::open().await;
    let offered = harness.router.features().stream_features("localhost");
    let names: Vec<String> = offered.iter().map(|feature| feature.ns.to_string()).collect();
    for ns in [
        "urn:xmpp:features:rosterver",
        "urn:xmpp:features:pre-approval",
        "http://jabber.org/protocol/caps",
    ] {
        assert!(names.iter().any(|name| name == ns), "{ns}: {names:?}");
    }
}

#[tokio::test]
async fn account_disco_info_is_visible_only_to_owner_and_contacts() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.client(ROMEO).await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    for to in ["romeo@localhost", "juliet@localhost"] {
        let info = info(&mut romeo, to, "").await.expect("a response");
        assert_eq!(
            (info.identities[0].category.as_str(), info.identities[0].kind.as_str()),
            ("account", "registered")
        );
        assert!(
            info.features
                .iter()
                .any(|feature| feature == "http://jabber.org/protocol/disco#info")
        );
    }
    for to in ["juliet@localhost", "nobody@localhost"] {
        assert_eq!(info(&mut tybalt, to, "").await, None, "{to}");
    }
    romeo
        .requests(
            "<iq type='get' id='i' to='juliet@localhost'><query xmlns='http://jabber.org/protocol/disco#items'/></iq>",
            "<iq type='result' id='i' from='juliet@localhost' to='romeo@localhost/orchard'><query xmlns='http://jabber.org/protocol/disco#items'/></iq>",
        )
        .await;
    assert_eq!(info(&mut romeo, "juliet@localhost", "node='x'").await, None);
    let mut juliet = harness.client(JULIET).await;
    juliet.receives_nothing();
}

#[tokio::test]
async fn only_usable_features_are_advertised() {
    let harness = Harness::open().await;
    harness.make_contacts("romeo@localhost", "juliet@localhost").await;
    let mut romeo = harness.client(ROMEO).await;
    let has = |info: &Info, var: &str| info.features.iter().any(|feature| feature == var);
    let own = info(&mut romeo, "romeo@localhost", "").await.expect("a response");
    let hers = info(&mut romeo, "juliet@localhost", "").await.expect("a response");
    for (var, is_for_others) in [
        ("vcard-temp", true),
        ("urn:xmpp:sid:0", true),
        ("jabber:iq:roster", false),
        ("urn:xmpp:blocking", false),
        ("urn:xmpp:cam:0", false),
        ("urn:xmpp:push:0", false),
    ] {
        assert!(has(&own, var), "{var}");
        assert_eq!(has(&hers, var), is_for_others, "{var}");
    }
    let registration = RegistrationSettings {
        password_change: false,
        account_removal: false,
    };
    harness.settings.store(
        Settings {
            registration,
            ..Settings::default()
        }
        .into(),
    );
    let server = info(&mut romeo, "localhost", "").await.expect("a response");
    assert!(!has(&server, "jabber:iq:register"));
}

#[tokio::test]
async fn guest_has_anonymous_account_identity() {
    let harness = Harness::open().await;
    let mut guest = harness.guest("guest@localhost/x").await;
    let info = info(&mut guest, "guest@localhost", "").await.expect("a response");
    assert_eq!(info.identities[0].kind, "anonymous");
}

testkit::across_nodes![account_disco_info_is_visible_only_to_owner_and_contacts,];
