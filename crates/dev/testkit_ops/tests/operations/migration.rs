//! Importing accounts exported by Prosody and ejabberd.

use import::accounts::ImportAccounts;
use ops::{
    Page,
    accounts::{ListBlocked, ListOfflineMessages, SearchArchive, ShowAccount, ShowVcard},
    pubsub::ListPubsubNodes,
};
use storage::{RosterItem, Subscription};

use crate::{Fixture, fixture, local};

/// An account as exported by `prosody-migrator`.
const PROSODY: &str = "<?xml version='1.0'?><server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'><user name='juliet' \
    xmlns:ns1='http://prosody.im/protocol/extended-xep0227' ns1:created='1700000000'>\
    <scram-credentials xmlns='urn:xmpp:pie:0#scram' mechanism='SCRAM-SHA-1'>\
    <server-key>AAAAAAAAAAAAAAAAAAAAAAAAAAA=</server-key><stored-key>AAAAAAAAAAAAAAAAAAAAAAAAAAA=</stored-key>\
    <iter-count>10000</iter-count><salt>MDEyMzQ1Njc4OWFiY2RlZg==</salt></scram-credentials>\
    <query xmlns='jabber:iq:roster' version='7'>\
    <item jid='romeo@montague.example' name='Romeo' subscription='both'><group>Lovers</group></item>\
    <item jid='nurse@one.example' subscription='none' ask='subscribe'/>\
    <item jid='juliet@one.example' subscription='both'/><item name='No address' subscription='to'/></query>\
    <presence from='paris@one.example' type='subscribe'/>\
    <pubsub xmlns='http://jabber.org/protocol/pubsub#owner'><configure node='urn:xmpp:vcard4'/></pubsub>\
    <pubsub xmlns='http://jabber.org/protocol/pubsub'><items node='urn:xmpp:vcard4'><item id='current'><item id='current'>\
    <vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Juliet</text></fn></vcard></item></item></items>\
    <items node='urn:xmpp:omemo:2:devices'><item id='current'><devices xmlns='urn:xmpp:omemo:2'/></item></items></pubsub>\
    <archive xmlns='urn:xmpp:pie:0#mam'>\
    <result xmlns='urn:xmpp:mam:2' id='a'><forwarded xmlns='urn:xmpp:forward:0'>\
    <delay xmlns='urn:xmpp:delay' stamp='2025-06-01T12:00:00Z'/><message xmlns='jabber:client' \
    from='romeo@montague.example/x' to='juliet@one.example'><body>O, speak again</body></message></forwarded></result>\
    <result xmlns='urn:xmpp:mam:2' id='b'><forwarded xmlns='urn:xmpp:forward:0'>\
    <delay xmlns='urn:xmpp:delay' stamp='2025-06-01T12:00:00Z'/><message xmlns='jabber:client' \
    from='juliet@one.example/y' to='romeo@montague.example'><body>O Romeo</body></message></forwarded></result>\
    <result xmlns='urn:xmpp:mam:2' id='c'><forwarded xmlns='urn:xmpp:forward:0'>\
    <delay xmlns='urn:xmpp:delay' stamp='2019-06-01T12:00:00Z'/><message xmlns='jabber:client' \
    from='romeo@montague.example/x'><body>old</body></message></forwarded></result>\
    <result xmlns='urn:xmpp:mam:2' id='d'/></archive></user></host></server-data>";

/// A locked account as exported by ejabberd, which base64-encodes SCRAM keys twice.
const EJABBERD: &str = "<server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'><user name='tybalt'>\
    <scram-credentials xmlns='urn:xmpp:pie:0#scram' mechanism='SCRAM-SHA-1'><iter-count>4096</iter-count>\
    <salt>TURFeU16UTFOamM0T1dGaVkyUmxaZz09</salt>\
    <server-key>QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBPQ==</server-key>\
    <stored-key>QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBPQ==</stored-key></scram-credentials>\
    <offline-messages><message xmlns='jabber:client' type='chat' from='romeo@montague.example/x' to='tybalt@one.example'>\
    <delay xmlns='urn:xmpp:delay' from='one.example' stamp='2024-01-02T03:04:05Z'>Offline storage</delay>\
    <body>Peace</body></message><message xmlns='jabber:client'><body>from nobody</body></message></offline-messages>\
    <vCard xmlns='vcard-temp'><FN>Tybalt</FN></vCard>\
    <query xmlns='jabber:iq:privacy'><default name='Blocked contacts'/><list name='Blocked contacts'>\
    <item order='0' action='deny' type='jid' value='spam.example'/>\
    <item order='0' action='deny' type='jid' value='spark.example'><message/><presence-out/></item>\
    <item order='0' action='deny' type='jid' value='muted.example'><message/></item>\
    <item order='0' action='deny' type='jid' value='foo@example.org:5222'/></list>\
    <list name='work'><item order='1' action='deny' type='group' value='Friends'/></list></query>\
    <query xmlns='jabber:iq:roster'><item jid='romeo@montague.example' subscription='from'/></query>\
    <presence xmlns='jabber:client' type='subscribe' from='benvolio@montague.example' to='tybalt@one.example'>\
    <status/></presence>\
    <query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'/>\
    <banned xmlns='jabber:ejabberd:banned'><reason>fighting</reason></banned></query></user></host></server-data>";

async fn import(fixture: &Fixture, document: &str) -> Vec<String> {
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                document: Some(document.to_owned()),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!((imported.created, imported.rejected.len()), (1, 0), "{imported:?}");
    imported
        .omitted
        .iter()
        .map(|omission| omission.what.to_string())
        .collect()
}

async fn roster(fixture: &Fixture, name: &str) -> Vec<RosterItem> {
    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    let account = fixture.storage.accounts().find(host, name).await.unwrap().unwrap();
    fixture.storage.roster().load(account.id).await.unwrap().0
}

#[tokio::test]
async fn imports_prosody_export() {
    let fixture = fixture().await;
    let skipped = import(&fixture, PROSODY).await;
    let expected = [
        "the contact juliet@one.example: an account cannot be its own contact",
        "the contact No address: missing JID",
        "the invalid archived message d",
    ];
    assert_eq!(skipped, expected);

    let roster = roster(&fixture, "juliet").await;
    let [nurse, paris, romeo] = roster.as_slice() else {
        panic!("{roster:?}")
    };
    assert!(nurse.ask && nurse.listed && nurse.subscription == Subscription::None);
    assert_eq!(
        (romeo.subscription, romeo.groups.as_slice()),
        (Subscription::Both, &["Lovers".to_owned()][..])
    );
    let request = String::from_utf8(paris.pending_in.clone().unwrap()).unwrap();
    assert!(
        request.starts_with("<presence xmlns='jabber:client'") && request.contains(" to='juliet@one.example'"),
        "{request}"
    );

    let search = ops::accounts::MessageSearch::default();
    let archive = fixture
        .call(
            &local(),
            SearchArchive {
                jid: "juliet@one.example".to_owned(),
                body: search,
            },
        )
        .await
        .unwrap()
        .messages;
    let archive: Vec<_> = archive
        .iter()
        .map(|message| (message.is_sent, message.other.as_str(), message.body.as_deref()))
        .collect();
    let expected = [
        (true, "romeo@montague.example", Some("O Romeo")),
        (false, "romeo@montague.example/x", Some("O, speak again")),
        (false, "romeo@montague.example/x", Some("old")),
    ];
    assert_eq!(archive, expected, "messages should be listed newest first");

    let card = fixture
        .call(
            &local(),
            ShowVcard {
                jid: "juliet@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(card.fields.full_name, "Juliet");

    let (nodes, _) = fixture
        .call(
            &local(),
            ListPubsubNodes {
                owner: "juliet@one.example".to_owned(),
                text: String::new(),
                page: Page::first(10),
            },
        )
        .await
        .map(|it| (it.nodes, it.next))
        .unwrap();
    let nodes: Vec<_> = nodes
        .iter()
        .map(|node| (node.name.as_str(), node.access.as_str(), node.items))
        .collect();
    // A PubSub node without a configuration gets the defaults that its protocol requires.
    assert_eq!(
        nodes,
        [
            ("urn:xmpp:omemo:2:devices", "open", 1),
            ("urn:xmpp:vcard4", "presence", 1)
        ]
    );
}

#[tokio::test]
async fn imports_ejabberd_export() {
    let fixture = fixture().await;
    let skipped = import(&fixture, EJABBERD).await;
    let expected = [
        "an invalid offline message",
        "the blocked JID foo@example.org:5222: the domain is not a valid hostname",
        "privacy lists (XEP-0016), except for JIDs that are blocked unconditionally",
    ];
    assert_eq!(skipped, expected);
    let jid = "tybalt@one.example";
    let account = fixture
        .call(&local(), ShowAccount { jid: jid.to_owned() })
        .await
        .unwrap();
    assert_eq!(account.lock.unwrap().reason.as_deref(), Some("fighting"));
    let (blocked, _) = fixture
        .call(
            &local(),
            ListBlocked {
                jid: jid.to_owned(),
                text: String::new(),
                page: Page::first(10),
            },
        )
        .await
        .map(|it| (it.blocked, it.next))
        .unwrap();
    assert_eq!(blocked, ["spam.example", "spark.example"]);
    let roster = roster(&fixture, "tybalt").await;
    assert_eq!(roster.len(), 2, "{roster:?}");
    let offline = fixture
        .call(
            &local(),
            ListOfflineMessages {
                jid: jid.to_owned(),
                page: Page::first(10),
            },
        )
        .await
        .unwrap();
    assert_eq!(offline.total, 1);
    // The extra base64 layer is removed, and the ban marker is not kept as private XML.
    let document = fixture.document(jid).await;
    assert!(document.contains("<salt>MDEyMzQ1Njc4OWFiY2RlZg==</salt>"), "{document}");
    assert!(
        document.contains("storage:bookmarks") && !document.contains("banned"),
        "{document}"
    );
}

#[tokio::test]
async fn unresolved_includes_are_rejected() {
    let fixture = fixture().await;
    let include = "<xi:include xmlns:xi='http://www.w3.org/2001/XInclude' href='x.xml'/>";
    let user = |inside: &str| format!("<user name='a' password='x'>{inside}</user>");
    for (in_root, in_host, in_user) in [(include, "", ""), ("", include, ""), ("", "", include)] {
        let host = format!("<host jid='one.example'>{}{in_host}</host>", user(in_user));
        let document = format!("<server-data xmlns='urn:xmpp:pie:0'>{host}{in_root}</server-data>");
        let rejected = fixture
            .call(
                &local(),
                ImportAccounts {
                    document: Some(document.clone()),
                    ..ImportAccounts::default()
                },
            )
            .await;
        let error = rejected.unwrap_err().to_string();
        assert!(error.starts_with("this document includes other files"), "{error}");
    }
    assert!(
        fixture
            .call(
                &local(),
                ShowAccount {
                    jid: "a@one.example".to_owned()
                }
            )
            .await
            .is_err()
    );
}
