use ops::{
    OpsError,
    accounts::{ArchiveLimits, DeleteArchive, MessageSearch, SearchArchive, SetArchiveLimits, ShowArchive},
    hosts::{SetHostArchiveLimits, ShowHostArchiveLimits},
};
use storage::{AccountId, LogDirection, StoredMessage};

use crate::{Fixture, fixture, local, permissions::one_example_admin};

const JULIET: &str = "juliet@one.example";

/// Creates Juliet's account and archives `messages`, each given as `(other party, direction, body)`.
async fn archive(fixture: &Fixture, messages: &[(&str, LogDirection, &str)]) -> AccountId {
    fixture.add(JULIET).await;
    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    let account = fixture.storage.accounts().find(host, "juliet").await.unwrap().unwrap();
    let log = fixture.storage.log();
    for (other, direction, body) in messages {
        let stanza = format!("<message xmlns='jabber:client' type='chat'><body>{body}</body></message>");
        let row = StoredMessage {
            direction: *direction,
            is_archived: true,
            is_delivered: true,
            ..StoredMessage::received(account.id, log.next_id(), other, stanza)
        };
        log.append(row).unwrap().await.unwrap();
    }
    account.id
}

fn search(with: &str, text: &str) -> MessageSearch {
    MessageSearch {
        with: with.into(),
        text: text.into(),
        ..MessageSearch::default()
    }
}

#[tokio::test]
async fn archive_search_filters_by_jid_and_text() {
    let fixture = fixture().await;
    archive(
        &fixture,
        &[
            ("romeo@two.example/orchard", LogDirection::Received, "Good Pilgrim"),
            ("nurse@one.example", LogDirection::Sent, "What says my lord?"),
            ("romeo@two.example", LogDirection::Sent, "good night"),
        ],
    )
    .await;
    for (with, text, expected) in [
        ("", "", &["good night", "What says my lord?", "Good Pilgrim"][..]),
        ("romeo@two.example", "", &["good night", "Good Pilgrim"]),
        ("Romeo@two.example/orchard", "", &["Good Pilgrim"]),
        ("", "GOOD", &["good night", "Good Pilgrim"]),
        ("nurse@one.example", "good", &[]),
    ] {
        let search = search(with, text);
        let found = fixture
            .call(
                &local(),
                SearchArchive {
                    jid: JULIET.to_owned(),
                    body: search.clone(),
                },
            )
            .await
            .unwrap();
        let texts: Vec<_> = found
            .messages
            .iter()
            .filter_map(|message| message.body.as_deref())
            .collect();
        assert_eq!(texts, expected, "{search:?}");
        assert_eq!(found.next, None);
    }
    let invalid = fixture
        .call(
            &local(),
            SearchArchive {
                jid: JULIET.to_owned(),
                body: search("@", ""),
            },
        )
        .await;
    assert!(matches!(invalid, Err(OpsError::InvalidInput(_))), "{invalid:?}");

    let entries = fixture
        .storage
        .audit()
        .list(&storage::AuditFilter::default(), 10)
        .await
        .unwrap();
    let searches: Vec<_> = entries
        .iter()
        .filter(|entry| entry.details.operation == "account.archive.search")
        .collect();
    assert_eq!(searches.len(), 6, "every search should be audited");
    let records_text = searches.iter().any(|entry| {
        entry
            .details
            .after
            .as_deref()
            .is_some_and(|after| after.contains("GOOD"))
    });
    assert!(!records_text, "search terms may be private and must not be audited");
}

#[tokio::test]
async fn archive_search_filters_by_time_range() {
    let fixture = fixture().await;
    let message = |body| ("romeo@two.example", LogDirection::Received, body);
    archive(&fixture, &["one", "two", "three"].map(message)).await;
    let find = async |since, until| {
        let search = MessageSearch {
            since,
            until,
            ..MessageSearch::default()
        };
        let found = fixture
            .call(
                &local(),
                SearchArchive {
                    jid: JULIET.to_owned(),
                    body: search,
                },
            )
            .await;
        found.unwrap().messages
    };
    let all = find(None, None).await;
    assert_eq!(find(None, Some(all[0].at)).await, all[1..]);
    assert_eq!(find(Some(all[1].at), None).await, all[..2]);
}

#[tokio::test]
async fn archive_search_is_paginated() {
    let fixture = fixture().await;
    let texts: Vec<String> = (0..130).map(|number| number.to_string()).collect();
    let messages: Vec<_> = texts
        .iter()
        .map(|text| ("romeo@two.example", LogDirection::Received, text.as_str()))
        .collect();
    archive(&fixture, &messages).await;
    let mut found = Vec::new();
    let mut next = search("", "");
    loop {
        let page = fixture
            .call(
                &local(),
                SearchArchive {
                    jid: JULIET.to_owned(),
                    body: next.clone(),
                },
            )
            .await
            .unwrap();
        found.extend(page.messages.into_iter().filter_map(|message| message.body));
        match page.next {
            Some(before) => next.before = Some(before),
            None => break,
        }
    }
    assert!(found.iter().rev().eq(&texts), "{found:?}");
}

#[tokio::test]
async fn host_administrator_can_delete_but_not_read_archive() {
    let fixture = fixture().await;
    archive(&fixture, &[("romeo@two.example", LogDirection::Received, "hi")]).await;
    assert!(
        fixture
            .call(&one_example_admin(), ShowArchive { jid: JULIET.to_owned() })
            .await
            .unwrap()
            .first_at
            .is_some()
    );
    let rejected = fixture
        .call(
            &one_example_admin(),
            SearchArchive {
                jid: JULIET.to_owned(),
                body: search("", ""),
            },
        )
        .await;
    assert!(
        matches!(rejected, Err(OpsError::PermissionDenied { .. })),
        "{rejected:?}"
    );
    let limits = ArchiveLimits {
        keep_days: Some(7),
        max_messages: None,
    };
    fixture
        .call(
            &one_example_admin(),
            SetArchiveLimits {
                jid: JULIET.to_owned(),
                body: limits,
            },
        )
        .await
        .unwrap();
    assert_eq!(
        fixture
            .call(&one_example_admin(), DeleteArchive { jid: JULIET.to_owned() })
            .await
            .unwrap()
            .deleted_messages,
        1
    );
    let archive = fixture
        .call(&one_example_admin(), ShowArchive { jid: JULIET.to_owned() })
        .await
        .unwrap();
    assert_eq!(
        (archive.first_at, archive.last_at, archive.limits),
        (None, None, limits)
    );
}

#[tokio::test]
async fn only_owners_set_host_archive_limits() {
    let fixture = fixture().await;
    let limits = ArchiveLimits {
        keep_days: None,
        max_messages: Some(10),
    };
    let rejected = fixture
        .call(
            &one_example_admin(),
            SetHostArchiveLimits {
                host: "one.example".to_owned(),
                body: limits,
            },
        )
        .await;
    assert!(
        matches!(rejected, Err(OpsError::PermissionDenied { .. })),
        "{rejected:?}"
    );
    fixture
        .call(
            &local(),
            SetHostArchiveLimits {
                host: "one.example".to_owned(),
                body: limits,
            },
        )
        .await
        .unwrap();
    assert_eq!(
        fixture
            .call(
                &one_example_admin(),
                ShowHostArchiveLimits {
                    host: "one.example".to_owned()
                }
            )
            .await
            .unwrap(),
        limits
    );
    let hidden = fixture
        .call(
            &one_example_admin(),
            ShowHostArchiveLimits {
                host: "two.example".to_owned(),
            },
        )
        .await;
    assert!(matches!(hidden, Err(OpsError::PermissionDenied { .. })), "{hidden:?}");
    let unknown = fixture
        .call(
            &local(),
            ShowHostArchiveLimits {
                host: "three.example".to_owned(),
            },
        )
        .await;
    assert!(matches!(unknown, Err(OpsError::HostNotFound { .. })), "{unknown:?}");
}
