//! XEP-0227 import edge cases, including malicious documents, which must be rejected without importing anything.

use import::{accounts::ImportAccounts, xep0227::DOCUMENT_MAX_BYTES};
use ops::accounts::{ListAccounts, ShowAccount};

use crate::{fixture, local};

/// Builds a document with one account, placing `before` ahead of the root element and `inside` within `<user/>`.
fn document(before: &str, inside: &str) -> String {
    format!(
        "{before}<server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'>\
         <user name='eve' password='secret'>{inside}</user></host></server-data>"
    )
}

/// Builds an entity expansion bomb: nine levels of tenfold expansion yield 10⁹ copies of the text.
fn billion_laughs() -> String {
    let levels = (1..10).map(|level| {
        let before = format!("&l{};", level - 1).repeat(10);
        format!("<!ENTITY l{level} \"{before}\">")
    });
    let levels: String = levels.collect();
    document(
        &format!("<!DOCTYPE server-data [<!ENTITY l0 \"ha\">{levels}]>"),
        "<vCard xmlns='vcard-temp'><FN>&l9;</FN></vCard>",
    )
}

#[tokio::test]
async fn malicious_documents_are_rejected() {
    let card = |text: &str| format!("<vCard xmlns='vcard-temp'><FN>{text}</FN></vCard>");
    let depth = 100_000;
    let rows: Vec<(&str, String)> = vec![
        ("a DTD", document("<!DOCTYPE server-data>", "")),
        (
            "an external DTD",
            document("<!DOCTYPE x SYSTEM \"http://127.0.0.1:1/x.dtd\">", ""),
        ),
        (
            "an external entity",
            document("<!DOCTYPE x [<!ENTITY f SYSTEM \"file:///etc/passwd\">]>", &card("&f;")),
        ),
        (
            "a parameter entity",
            document("<!DOCTYPE x [<!ENTITY % p SYSTEM \"file:///etc/passwd\"> %p;]>", ""),
        ),
        ("a billion laughs", billion_laughs()),
        ("an undefined entity", document("", &card("&f;"))),
        ("CDATA that never ends", document("", "<![CDATA[")),
        ("no end tag", document("", "<vCard xmlns='vcard-temp'>")),
        ("two roots", document("", "") + &document("", "")),
        ("text after the root", document("", "") + "x"),
        ("too deep", document("", &("<a>".repeat(depth) + &"</a>".repeat(depth)))),
        (
            "a duplicate attribute",
            document("", "<vCard xmlns='vcard-temp' a='1' a='2'/>"),
        ),
        ("too long", document("", &card(&"x".repeat(DOCUMENT_MAX_BYTES)))),
        ("an empty document", String::new()),
    ];
    let fixture = fixture().await;
    for (case, xml) in rows {
        let outcome = fixture
            .call(
                &local(),
                ImportAccounts {
                    document: Some(xml.clone()),
                    ..ImportAccounts::default()
                },
            )
            .await;
        assert!(outcome.is_err(), "{case} was imported: {outcome:?}");
    }
    assert_eq!(
        fixture.call(&local(), ListAccounts::default()).await.unwrap().accounts,
        []
    );
    // Control: the same document is accepted without an attack, even with comments and processing instructions.
    let outcome = fixture
        .call(
            &local(),
            ImportAccounts {
                document: Some(document("<?xml-stylesheet href='x'?><!-- x -->", &card("x"))),
                ..ImportAccounts::default()
            },
        )
        .await;
    assert_eq!(outcome.unwrap().created, 1);
}

#[tokio::test]
async fn message_at_maximum_stream_depth_is_imported() {
    let deep = "<a>".repeat(63) + &"</a>".repeat(63);
    let message = format!("<message xmlns='jabber:client' from='a@b.example'><body>hi</body>{deep}</message>");
    let xml = document("", &format!("<offline-messages>{message}</offline-messages>"));
    let outcome = fixture()
        .await
        .call(
            &local(),
            ImportAccounts {
                document: Some(xml.clone()),
                ..ImportAccounts::default()
            },
        )
        .await;
    assert_eq!(outcome.unwrap().created, 1);
}

#[tokio::test]
async fn import_rejects_invalid_usernames_and_unknown_hosts() {
    let fixture = fixture().await;
    for name in [
        "../../etc/passwd",
        "eve@two.example",
        "/etc/passwd",
        "a/b",
        "",
        "a\u{202e}b c",
        "-",
    ] {
        let xml = document("", "").replace("'eve'", &format!("'{name}'"));
        let imported = fixture
            .call(
                &local(),
                ImportAccounts {
                    document: Some(xml.clone()),
                    ..ImportAccounts::default()
                },
            )
            .await
            .unwrap();
        let expected = u64::from(name == "-");
        assert_eq!(imported.created, expected, "{name:?}: {imported:?}");
    }
    let unknown_host = document("", "").replace("one.example", "nowhere.example");
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                document: Some(unknown_host.clone()),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!((imported.created, imported.rejected.len()), (0, 1));
}

#[tokio::test]
async fn auth_backend_users_are_imported_without_password() {
    let fixture = fixture().await;
    let contact = "<query xmlns='jabber:iq:roster'><item jid='bob@two.example' subscription='both'/></query>";
    let document = format!(
        "<server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'><user name='Alice'>{contact}</user>\
         <user name='carol' password='carol'/><user name='eve'/></host><host jid='two.example'><user name='bob'/></host></server-data>"
    );
    fixture.add_backend_with_alice();
    // The authentication backend has already created Alice's account before the import.
    fixture.provision_alice().await;
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                document: Some(document.clone()),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    let rejected: Vec<String> = imported.rejected.iter().map(|rejected| rejected.jid.clone()).collect();
    assert_eq!(
        (imported.created, rejected.join(" ")),
        (2, "carol@one.example eve@one.example".to_owned())
    );
    assert_eq!(imported.without_password, ["bob@two.example"]);
    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    let alice = fixture.storage.accounts().find(host, "alice").await.unwrap().unwrap();
    assert!(alice.lock.is_none());
    fixture.add("dave@two.example").await;
    for (address, expected) in [
        ("alice@one.example", (true, true)),
        ("bob@two.example", (false, false)),
        ("dave@two.example", (true, false)),
    ] {
        let account = fixture
            .call(
                &local(),
                ShowAccount {
                    jid: address.to_owned(),
                },
            )
            .await
            .unwrap();
        assert_eq!((account.has_password, account.backend.is_some()), expected, "{address}");
    }
    let (contacts, _) = fixture.storage.roster().load(alice.id).await.unwrap();
    assert_eq!(contacts.len(), 1);
    let again = fixture
        .call(
            &local(),
            ImportAccounts {
                document: Some(document.clone()),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!(
        (again.created, again.existing),
        (0, 2),
        "a second import should change nothing"
    );
}

#[tokio::test]
async fn accounts_with_and_without_other_data_are_imported_in_order() {
    let fixture = fixture().await;
    let contact = "<query xmlns='jabber:iq:roster'><item jid='bob@two.example' subscription='both'/></query>";
    let private = "<query xmlns='jabber:iq:private'><notes xmlns='urn:x'/></query>";
    let simple = |name: &str| format!("<user name='{name}' password='secret'>{contact}</user>");
    // The second Romeo and Juliet are duplicates, and the fourth user has no name.
    let users = [
        simple("nurse"),
        format!("<user name='romeo' password='secret'>{contact}{private}</user>"),
        simple("romeo"),
        simple(""),
        simple("juliet"),
        format!("<user name='juliet' password='secret'>{private}</user>"),
    ]
    .concat();
    let document = format!("<server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'>{users}</host></server-data>");
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                document: Some(document.clone()),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!((imported.created, imported.rejected.len()), (3, 1), "{imported:?}");
    assert_eq!(imported.existing_jids, ["romeo@one.example", "juliet@one.example"]);
    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    for (name, elements) in [("nurse", 0), ("romeo", 1), ("juliet", 0)] {
        let id = fixture.storage.accounts().find(host, name).await.unwrap().unwrap().id;
        let (contacts, _) = fixture.storage.roster().load(id).await.unwrap();
        let private = fixture.storage.private_xml().all(id).await.unwrap();
        assert_eq!((contacts.len(), private.len()), (1, elements), "{name}");
    }
}
