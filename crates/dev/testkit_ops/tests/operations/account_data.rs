use base::settings::{Kind, Value};
use import::accounts::{ImportAccounts, OmittedData};
use ops::{
    OpsError, Page,
    accounts::{
        BlockForAccount, DeleteAccount, DeleteOfflineMessages, ListContacts, ListOfflineMessages, ReadOfflineMessage,
        RemoveContact, SetContact, SetVcard, ShowAccount, ShowVcard, UnblockForAccount, UnlockAccount, VcardFields,
    },
    audit::ListAuditLog,
    groups::{AddMembers, CreateGroup, RemoveMember},
};
use storage::{
    AccountId, LogDirection, NewPubsubItem, NodeOwner, NodeOwnerId, PubsubSubscription, RosterItem, StoredMessage,
    Subscription,
};
use testkit_ops::definition;

use crate::{Fixture, fixture, local, lock_request, permissions::one_example_admin};

async fn id(fixture: &Fixture, local: &str) -> AccountId {
    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    fixture.storage.accounts().find(host, local).await.unwrap().unwrap().id
}

/// Creates Juliet's account and populates it with every kind of data.
async fn juliet(fixture: &Fixture) -> AccountId {
    fixture.add("juliet@one.example").await;
    let id = id(fixture, "juliet").await;
    let storage = &fixture.storage;
    for item in [
        RosterItem {
            jid: "romeo@montague.example".into(),
            name: "My <sun> & \"moon\"".into(),
            subscription: Subscription::Both,
            groups: vec!["Lovers".into(), "Ünïcode 🌹".into()],
            listed: true,
            ..RosterItem::default()
        },
        RosterItem {
            jid: "paris@montague.example".into(),
            subscription: Subscription::From,
            ask: true,
            approved: true,
            listed: true,
            ..RosterItem::default()
        },
        RosterItem {
            jid: "tybalt@capulet.example".into(),
            pending_in: Some(
                b"<presence xmlns='jabber:client' from='tybalt@capulet.example' to='juliet@one.example' type='subscribe'/>"
                    .to_vec(),
            ),
            ..RosterItem::default()
        },
    ] {
        storage.roster().upsert(id, item, 10).await.unwrap();
    }
    let card = b"<vCard xmlns='vcard-temp'><FN>Juliet &lt;Capulet&gt;</FN><PHOTO><TYPE>image/png</TYPE><BINVAL>AAAA</BINVAL></PHOTO></vCard>";
    storage.vcards().set(id, card, 10_000).await.unwrap();
    let blocked = ["spam.example", "tybalt@capulet.example/x"];
    storage.blocking().add(id, &blocked, 10).await.unwrap();
    let notes = b"<notes xmlns='urn:x'><a/>text</notes>";
    storage
        .private_xml()
        .set(id, "notes", "urn:x", notes, 10_000)
        .await
        .unwrap();
    for number in 0..3 {
        queue_offline_message(fixture, id, &format!("hello {number}")).await;
    }
    archive(fixture, id).await;
    publish_news(fixture, id).await;
    id
}

/// Creates a PubSub node with a custom configuration, two items, a second publisher and a subscriber.
async fn publish_news(fixture: &Fixture, id: AccountId) {
    let owner = NodeOwner {
        jid: "juliet@one.example".to_owned(),
        id: NodeOwnerId::Account(id),
    };
    let mut change = fixture.storage.pubsub().begin(&owner).await.unwrap();
    let field = |name: &str, value: &str| format!("<field var='pubsub#{name}'><value>{value}</value></field>");
    let fields = field("access_model", "open") + &field("max_items", "5");
    let config = format!("<x xmlns='jabber:x:data' type='submit'>{fields}</x>");
    let created = change.create("news", &owner.jid, &config, None).await.unwrap();
    let node = created.unwrap();
    for (id, publisher) in [("b", "juliet@one.example"), ("a", "romeo@montague.example")] {
        let item = NewPubsubItem {
            id,
            publisher,
            payload: b"<entry xmlns='http://www.w3.org/2005/Atom'>&lt;</entry>",
            lifetime: None,
        };
        change.put_item(&node, &item).await.unwrap();
    }
    let romeo = "romeo@montague.example";
    change.set_affiliation(&node, romeo, Some("publisher")).await.unwrap();
    let nurse = PubsubSubscription {
        node: "news".to_owned(),
        jid: "nurse@capulet.example/home".to_owned(),
        state: "subscribed".to_owned(),
        options: "deliver nodes 1".to_owned(),
    };
    change.subscribe(&node, "nurse@capulet.example", &nurse).await.unwrap();
    change.commit().await.unwrap();
}

/// Archives enough messages to span more than one database page.
async fn archive(fixture: &Fixture, account: AccountId) {
    let log = fixture.storage.log();
    for number in 0..150 {
        let stanza = format!(
            "<message xmlns='jabber:client' from='juliet@one.example/x' to='romeo@montague.example'><body>{number}</body>\
             </message>"
        );
        let row = StoredMessage {
            direction: LogDirection::Sent,
            is_archived: true,
            is_delivered: true,
            ..StoredMessage::received(account, log.next_id(), "romeo@montague.example", stanza)
        };
        // No need to await the write, because reading the log flushes it first.
        drop(log.append(row).unwrap());
    }
}

async fn queue_offline_message(fixture: &Fixture, account: AccountId, body: &str) {
    let log = fixture.storage.log();
    let stanza = format!(
        "<message xmlns='jabber:client' from='romeo@montague.example/x' to='juliet@one.example' type='chat'><body>{body}</body></message>"
    );
    let row = StoredMessage::received(account, log.next_id(), "romeo@montague.example", stanza);
    log.append(row).unwrap().await.unwrap();
}

#[tokio::test]
async fn xep0227_round_trip_preserves_all_account_data() {
    let from = fixture().await;
    let to = fixture().await;
    juliet(&from).await;
    let document = from.document("juliet@one.example").await;
    assert!(
        document.starts_with("<?xml version='1.0' encoding='UTF-8'?>\n<server-data "),
        "{document}"
    );
    let imported = to
        .call(
            &local(),
            ImportAccounts {
                document: Some(document.clone()),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!((imported.created, imported.rejected.len()), (1, 0), "{imported:?}");

    let old = id(&from, "juliet").await;
    let new = id(&to, "juliet").await;
    let roster = async |fixture: &Fixture, id| fixture.storage.roster().load(id).await.unwrap().0;
    let normalize = |items: Vec<RosterItem>| -> Vec<RosterItem> {
        let plain = |item: RosterItem| RosterItem {
            pending_in: item.pending_in.map(|_| Vec::new()),
            ..item
        };
        items.into_iter().map(plain).collect()
    };
    assert_eq!(normalize(roster(&to, new).await), normalize(roster(&from, old).await));
    let credentials = async |fixture: &Fixture, id| fixture.storage.accounts().credentials(id).await.unwrap();
    assert_eq!(credentials(&to, new).await, credentials(&from, old).await);
    let blocked = async |fixture: &Fixture, id| fixture.storage.blocking().list(id).await.unwrap();
    assert_eq!(blocked(&to, new).await, blocked(&from, old).await);

    let host = to.storage.hosts().find("one.example").await.unwrap().unwrap();
    let query = storage::UserSearchQuery {
        names: ["juliet", "", "", ""].map(str::to_owned),
        ..storage::UserSearchQuery::default()
    };
    let found = to.storage.vcards().search(host, &query, None, 10).await.unwrap();
    assert_eq!(found.len(), 1, "user search should find the imported account");

    let offline = to
        .call(
            &local(),
            ListOfflineMessages {
                jid: "juliet@one.example".to_owned(),
                page: Page::first(10),
            },
        )
        .await
        .unwrap();
    assert_eq!(offline.total, 3);
    let subscriptions = to
        .storage
        .pubsub()
        .entity_subscriptions("juliet@one.example", "nurse@capulet.example", None);
    assert_eq!(subscriptions.await.unwrap().len(), 1);
    for part in [
        "<value>open</value>",
        "affiliation='publisher'",
        "subscription='subscribed'",
        "<item id='b' publisher='juliet@one.example'><entry xmlns='http://www.w3.org/2005/Atom'>&lt;</entry></item>\
         <item id='a' publisher='romeo@montague.example'>",
    ] {
        assert!(document.contains(part), "{part} is not in {document}");
    }
    assert_eq!(document.matches("<result ").count(), 150);

    // The second export is identical to the first.
    let again = to.document("juliet@one.example").await;
    assert_eq!(again, document);
    let twice = to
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
        (twice.created, twice.existing),
        (0, 1),
        "existing accounts should be left unchanged"
    );
}

#[tokio::test]
async fn repeated_import_completes_interrupted_one() {
    let from = fixture().await;
    let to = fixture().await;
    juliet(&from).await;
    let jid = "juliet@one.example";
    let document = from.document(jid).await;
    let import = async |archives_follow| {
        let imported = to
            .call(
                &local(),
                ImportAccounts {
                    archives_follow,
                    document: Some(document.clone()),
                    ..ImportAccounts::default()
                },
            )
            .await
            .unwrap();
        (imported.created, imported.existing)
    };
    // Simulate an interruption right after the account was created.
    assert_eq!(import(true).await, (1, 0));
    let account = id(&to, "juliet").await;
    let import_lock = to
        .call(&local(), ShowAccount { jid: jid.to_owned() })
        .await
        .unwrap()
        .lock
        .unwrap();
    for _ in 0..2 {
        assert_eq!(import(false).await, (1, 0));
        assert_eq!(
            to.call(&local(), ShowAccount { jid: jid.to_owned() })
                .await
                .unwrap()
                .lock,
            None
        );
        assert_eq!(to.document(jid).await, document, "the import should be complete");
        // Simulate an interruption just before the last step, which removes the lock.
        to.call(&local(), lock_request(jid, &import_lock)).await.unwrap();
    }
    assert_eq!(id(&to, "juliet").await, account, "the account should not be recreated");
    // Once an administrator unlocks the account, the import is no longer resumed.
    to.call(&local(), UnlockAccount { jid: jid.to_owned() }).await.unwrap();
    assert_eq!(import(false).await, (0, 1));
}

/// Returns the JID and description of each omission.
fn notes(omissions: &[OmittedData]) -> Vec<(&str, String)> {
    omissions
        .iter()
        .map(|omission| (omission.jid.as_str(), omission.what.to_string()))
        .collect()
}

#[tokio::test]
async fn xep0227_import_skips_unknown_and_invalid_data() {
    let fixture = fixture().await;
    let check = async |xml: &str| {
        fixture
            .call(
                &local(),
                ImportAccounts {
                    document: Some(xml.to_owned()),
                    ..ImportAccounts::default()
                },
            )
            .await
    };
    let host = |users: &str| {
        format!("<server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'>{users}</host></server-data>")
    };
    let users = host(
        "<user name='a' password='secret'><unknown xmlns='urn:y'/><query xmlns='jabber:iq:roster'>\
         <item jid='b@x' subscription='to'/></query></user>\
         <user name='nokeys'/>\
         <user name='bad' password='x'><query xmlns='jabber:iq:roster'><item jid='@@'/></query></user>\
         <user name='two words' password='x'/>",
    );
    let imported = check(&users).await.unwrap();
    assert_eq!(imported.created, 3);
    assert_eq!(imported.without_password, ["nokeys@one.example"]);
    let rejected: Vec<&str> = imported.rejected.iter().map(|rejected| rejected.jid.as_str()).collect();
    assert_eq!(rejected, ["two words@one.example"]);
    let expected = [
        ("a@one.example", "the element unknown in namespace urn:y".to_owned()),
        (
            "bad@one.example",
            "the contact @@: the part before the @ is empty".to_owned(),
        ),
    ];
    assert_eq!(notes(&imported.omitted), expected);
    let (items, _) = fixture.storage.roster().load(id(&fixture, "a").await).await.unwrap();
    assert_eq!((items.len(), items[0].subscription), (1, Subscription::To));
    for invalid in [
        "",
        "<server-data",
        "<other/>",
        "{\"jid\":\"a@one.example\"}",
        "<!DOCTYPE x [<!ENTITY a 'b'>]><server-data xmlns='urn:xmpp:pie:0'/>",
        "<server-data xmlns='urn:xmpp:pie:0'/>",
        "<server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'/></server-data>",
    ] {
        let rejected = check(invalid).await;
        assert!(
            matches!(rejected, Err(OpsError::InvalidRecord(_))),
            "{invalid}: {rejected:?}"
        );
    }
}

#[tokio::test]
async fn import_skips_data_that_cannot_be_stored() {
    let fixture = fixture().await;
    // The first private element's namespace is longer than the database allows.
    let long = "x".repeat(1_020);
    let xml = format!(
        "<server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'><user name='a' password='x'>\
         <query xmlns='jabber:iq:private'><n xmlns='urn:{long}'/><m xmlns='urn:x'/></query></user></host></server-data>"
    );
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
    assert_eq!((imported.created, imported.rejected.len()), (1, 0), "{imported:?}");
    let notes = notes(&imported.omitted);
    assert!(
        notes.len() == 1 && notes[0].1.contains("the element namespace"),
        "{notes:?}"
    );
    let private = fixture
        .storage
        .private_xml()
        .all(id(&fixture, "a").await)
        .await
        .unwrap();
    assert_eq!(private.len(), 1);
}

#[tokio::test]
async fn import_enforces_roster_and_blocklist_quotas() {
    let fixture = fixture().await;
    let definition = |name| definition(name, Kind::Int { min: 0, max: 1000 }, Value::Int(100));
    let fixture =
        fixture.with(|parts| parts.definitions = ["roster.max_bytes", "blocking.max_bytes"].map(definition).into());
    let long = "x".repeat(100);
    let users = format!(
        "<user name='a' password='x'><query xmlns='jabber:iq:roster'><item jid='b@x' name='{long}'/></query></user>\
         <user name='b' password='x'><blocklist xmlns='urn:xmpp:blocking'><item jid='b@x/{long}'/></blocklist></user>\
         <user name='c' password='x'><query xmlns='jabber:iq:roster'><item jid='b@x' name='short'/></query></user>"
    );
    let xml = format!("<server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'>{users}</host></server-data>");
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
    let reasons: Vec<String> = imported
        .rejected
        .iter()
        .map(|rejected| rejected.reason.to_string())
        .collect();
    assert_eq!(imported.created, 1, "{reasons:?}");
    assert_eq!(
        reasons,
        [
            "the size of the roster in bytes exceeds the limit of 100",
            "the size of the blocklist in bytes exceeds the limit of 100"
        ]
    );
}

#[tokio::test]
async fn only_owners_can_read_offline_message_bodies() {
    let fixture = fixture().await;
    juliet(&fixture).await;
    let jid = "juliet@one.example";
    let first = fixture
        .call(
            &local(),
            ListOfflineMessages {
                jid: jid.to_owned(),
                page: Page::first(2),
            },
        )
        .await
        .unwrap();
    assert_eq!((first.total, first.messages.len()), (3, 2));
    assert_eq!(first.messages[0].from, "romeo@montague.example");
    let rest = fixture
        .call(
            &local(),
            ListOfflineMessages {
                jid: jid.to_owned(),
                page: Page::after(&first.next.unwrap(), 2),
            },
        )
        .await
        .unwrap();
    assert_eq!((rest.messages.len(), rest.next), (1, None));

    let number: i64 = rest.messages[0].id.parse().unwrap();
    let read = fixture
        .call(
            &local(),
            ReadOfflineMessage {
                jid: jid.to_owned(),
                message: number.to_string(),
            },
        )
        .await
        .unwrap();
    assert_eq!(read.body.as_deref(), Some("hello 2"));
    for unknown_id in [number + 1, -1, i64::MIN, i64::MAX] {
        let result = fixture
            .call(
                &local(),
                ReadOfflineMessage {
                    jid: jid.to_owned(),
                    message: unknown_id.to_string(),
                },
            )
            .await;
        assert!(
            matches!(result, Err(OpsError::MessageNotFound)),
            "{unknown_id}: {result:?}"
        );
    }

    let host_admin = one_example_admin();
    fixture
        .call(
            &host_admin,
            ListOfflineMessages {
                jid: jid.to_owned(),
                page: Page::first(2),
            },
        )
        .await
        .unwrap();
    let rejected = fixture
        .call(
            &host_admin,
            ReadOfflineMessage {
                jid: jid.to_owned(),
                message: number.to_string(),
            },
        )
        .await;
    assert!(
        matches!(rejected, Err(OpsError::PermissionDenied { .. })),
        "{rejected:?}"
    );
    assert_eq!(
        fixture
            .call(&host_admin, DeleteOfflineMessages { jid: jid.to_owned() })
            .await
            .unwrap()
            .deleted_messages,
        3
    );
    assert_eq!(
        fixture
            .call(
                &local(),
                ListOfflineMessages {
                    jid: jid.to_owned(),
                    page: Page::first(2)
                }
            )
            .await
            .unwrap()
            .total,
        0
    );
}

#[tokio::test]
async fn roster_includes_shared_group_contacts() {
    let fixture = fixture().await;
    juliet(&fixture).await;
    let list = async |text: &str, after: &str, limit| {
        fixture
            .call(
                &local(),
                ListContacts {
                    jid: "juliet@one.example".to_owned(),
                    text: text.into(),
                    page: Page::after(after, limit),
                },
            )
            .await
            .map(|it| (it.contacts, it.next))
            .unwrap()
    };
    let (all, next) = list("", "", 10).await;
    let jids: Vec<&str> = all.iter().map(|contact| contact.jid.as_str()).collect();
    let expected = [
        "paris@montague.example",
        "romeo@montague.example",
        "shared@one.example",
        "tybalt@capulet.example",
    ];
    assert_eq!((jids, next), (expected.to_vec(), None));
    assert!(all[0].is_pending_out && all[3].is_pending_in && !all[3].is_listed);
    assert_eq!(
        (all[2].shared_by.as_slice(), all[2].subscription.as_str()),
        (&["Staff".to_owned()][..], "none")
    );
    assert_eq!(list("MY <SUN", "", 10).await.0[0].jid, "romeo@montague.example");
    let (page, next) = list("", "paris@montague.example", 2).await;
    assert_eq!((page.len(), next.as_deref()), (2, Some("shared@one.example")));
}

#[tokio::test]
async fn account_changes_use_same_stanzas_as_clients() {
    let fixture = fixture().await;
    juliet(&fixture).await;
    let actor = local();
    let address = "juliet@one.example";
    let groups = vec!["A & B".to_owned()];
    fixture
        .call(
            &actor,
            SetContact {
                jid: address.to_owned(),
                contact: "nurse@x".to_owned(),
                name: "<Nurse>".to_owned(),
                groups,
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &actor,
            RemoveContact {
                jid: address.to_owned(),
                contact: "nurse@x".to_owned(),
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &actor,
            BlockForAccount {
                jid: address.to_owned(),
                address: "Spam.Example".to_owned(),
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &actor,
            UnblockForAccount {
                jid: address.to_owned(),
                address: "spam.example".to_owned(),
            },
        )
        .await
        .unwrap();
    let card = VcardFields {
        nickname: "Jule".to_owned(),
        ..fixture
            .call(
                &actor,
                ShowVcard {
                    jid: address.to_owned(),
                },
            )
            .await
            .unwrap()
            .fields
    };
    fixture
        .call(
            &actor,
            SetVcard {
                jid: address.to_owned(),
                body: card,
            },
        )
        .await
        .unwrap();
    // Invalid JIDs must be rejected, because an empty `<unblock/>` would unblock everyone.
    for invalid in ["", " ", "@@"] {
        assert!(
            fixture
                .call(
                    &actor,
                    UnblockForAccount {
                        jid: address.to_owned(),
                        address: invalid.to_owned()
                    }
                )
                .await
                .is_err()
        );
    }
    let changed = fixture.live.changed.lock().unwrap();
    let changed: Vec<String> = changed.iter().map(|(_, xml)| xml.replace('"', "'")).collect();
    let expected = [
        "<query xmlns='jabber:iq:roster'><item jid='nurse@x' name='&lt;Nurse&gt;'><group>A &amp; B</group></item></query>",
        "<query xmlns='jabber:iq:roster'><item jid='nurse@x' subscription='remove'/></query>",
        "<block xmlns='urn:xmpp:blocking'><item jid='spam.example'/></block>",
        "<unblock xmlns='urn:xmpp:blocking'><item jid='spam.example'/></unblock>",
        "<vCard xmlns='vcard-temp'><FN>Juliet &lt;Capulet></FN><PHOTO><TYPE>image/png</TYPE><BINVAL>AAAA</BINVAL></PHOTO><NICKNAME>Jule</NICKNAME></vCard>",
    ];
    assert_eq!(changed, expected);
}

/// Such JIDs can be in the database because other servers accept them and validation rules change.
#[tokio::test]
async fn stored_jids_that_are_now_invalid_can_be_removed() {
    let fixture = fixture().await;
    let id = juliet(&fixture).await;
    let actor = local();
    let address = "juliet@one.example";
    let old = "spam@example.net:5222";
    assert!(
        fixture
            .call(
                &actor,
                UnblockForAccount {
                    jid: address.to_owned(),
                    address: old.to_owned()
                }
            )
            .await
            .is_err()
    );
    fixture.storage.blocking().add(id, &[old], 10).await.unwrap();
    fixture
        .call(
            &actor,
            UnblockForAccount {
                jid: address.to_owned(),
                address: old.to_owned(),
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &actor,
            RemoveContact {
                jid: address.to_owned(),
                contact: old.to_owned(),
            },
        )
        .await
        .unwrap();
    assert!(
        fixture
            .call(
                &actor,
                BlockForAccount {
                    jid: address.to_owned(),
                    address: old.to_owned()
                }
            )
            .await
            .is_err()
    );
    let changed = fixture.live.changed.lock().unwrap();
    let changed: Vec<&str> = changed.iter().map(|(_, xml)| xml.as_str()).collect();
    let expected = [
        "<unblock xmlns='urn:xmpp:blocking'><item jid='spam@example.net:5222'/></unblock>",
        "<query xmlns='jabber:iq:roster'><item jid='spam@example.net:5222' subscription='remove'/></query>",
    ];
    assert_eq!(changed, expected);
}

#[tokio::test]
async fn account_deletion_removes_all_data_except_audit_entry() {
    let fixture = fixture().await;
    let old = juliet(&fixture).await;
    let storage = fixture.storage.clone();
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    storage
        .groups()
        .create(host, "staff", &storage::GroupConfig::default())
        .await
        .unwrap();
    let group = storage.groups().get(host, "staff").await.unwrap().unwrap().id;
    storage.groups().add_members(group, &[old]).await.unwrap();
    fixture
        .call(
            &local(),
            DeleteAccount {
                jid: "juliet@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    assert!(storage.accounts().credentials(old).await.unwrap().is_none());
    assert!(storage.roster().load(old).await.unwrap().0.is_empty());
    assert!(storage.vcards().get(old).await.unwrap().is_none());
    assert!(storage.blocking().list(old).await.unwrap().is_empty());
    assert!(storage.private_xml().all(old).await.unwrap().is_empty());
    assert!(
        storage
            .log()
            .undelivered_messages(old.into(), None, 10)
            .await
            .unwrap()
            .is_empty()
    );
    assert!(storage.groups().members(group, "", "", 10).await.unwrap().is_empty());
    let filter = storage::AuditFilter::default();
    let record = storage.audit().list(&filter, 1).await.unwrap();
    assert_eq!(
        (record[0].details.operation.as_str(), record[0].details.target.as_str()),
        ("account.delete", "juliet@one.example")
    );
    assert_eq!((&record[0].details.before, &record[0].details.after), (&None, &None));
}

#[tokio::test]
async fn account_deletion_scrubs_jid_from_other_audit_entries() {
    let fixture = fixture().await;
    for name in ["juliet", "romeo"] {
        fixture.add(&format!("{name}@one.example")).await;
    }
    let host = "one.example";
    let actor = local();
    fixture
        .call(
            &actor,
            CreateGroup {
                host: host.to_owned(),
                name: "staff".to_owned(),
                ..CreateGroup::default()
            },
        )
        .await
        .unwrap();
    // The audit log stores normalized JIDs, regardless of how they were typed.
    fixture
        .call(&actor, AddMembers::from_lines(host, "staff", " Juliet "))
        .await
        .unwrap();
    fixture
        .call(&actor, crate::groups::make_admin(host, "staff", "JULIET@one.example"))
        .await
        .unwrap();
    fixture
        .call(
            &actor,
            RemoveMember {
                host: host.to_owned(),
                group: "staff".to_owned(),
                jid: "juliet".to_owned(),
            },
        )
        .await
        .unwrap();
    let romeo = "romeo@one.example";
    fixture
        .call(
            &actor,
            SetContact {
                jid: romeo.to_owned(),
                contact: "Juliet@One.Example".to_owned(),
                name: "J".to_owned(),
                groups: Vec::new(),
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &actor,
            RemoveContact {
                jid: romeo.to_owned(),
                contact: "juliet@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &actor,
            BlockForAccount {
                jid: romeo.to_owned(),
                address: "JULIET@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &actor,
            DeleteAccount {
                jid: "juliet@one.example".to_owned(),
            },
        )
        .await
        .unwrap();

    let page = ListAuditLog {
        page: Page::first(100),
        ..ListAuditLog::default()
    };
    let operations = fixture.call(&actor, page).await.unwrap().entries;
    let details = operations
        .iter()
        .flat_map(|operation| [&operation.before, &operation.after])
        .flatten();
    let found: Vec<&String> = details.filter(|text| text.to_lowercase().contains("juliet")).collect();
    assert_eq!(found, [&""; 0]);
    let placeholders = operations
        .iter()
        .flat_map(|operation| [&operation.before, &operation.after])
        .flatten();
    assert_eq!(
        placeholders.filter(|text| text.contains("(a deleted account)")).count(),
        6
    );
    let targeting_juliet: Vec<&str> = operations
        .iter()
        .filter(|operation| operation.target.contains("juliet"))
        .map(|operation| operation.operation.as_str())
        .collect();
    assert_eq!(
        targeting_juliet,
        ["account.delete", "account.add"],
        "entries that target the account itself should remain"
    );
}
