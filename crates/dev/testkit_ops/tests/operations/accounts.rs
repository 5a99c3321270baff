use crate::lock_request;
use jiff::Timestamp;
use ops::{
    Actor, OpsError, Page, Role,
    accounts::{
        AccountLock, AccountOrder, AddAccount, DeleteAccount, FindAccounts, ListAccounts, SetPassword, ShowAccount,
        UnlockAccount,
    },
};
use storage::{RosterItem, Subscription};

use crate::{administrator, fixture, local, password};

fn page(host: &str) -> ListAccounts {
    ListAccounts {
        host: Some(host.into()),
        page: Page::first(100),
        ..ListAccounts::default()
    }
}

fn actor(role: Role) -> Actor {
    administrator("admin@one.example", role)
}

#[tokio::test]
async fn account_is_created_once_under_normalized_name() {
    let fixture = fixture().await;
    fixture
        .call(
            &local(),
            AddAccount {
                jid: "Juliet@One.Example".to_owned(),
                password: password("secret"),
                ..AddAccount::default()
            },
        )
        .await
        .unwrap();
    let again = fixture
        .call(
            &local(),
            AddAccount {
                jid: "juliet@one.example".to_owned(),
                password: password("other"),
                ..AddAccount::default()
            },
        )
        .await
        .unwrap_err();
    assert_eq!(again.to_string(), "the account juliet@one.example already exists");
    let listed = fixture.call(&local(), page("one.example")).await.unwrap().accounts;
    assert_eq!(
        listed.iter().map(|account| account.jid.as_str()).collect::<Vec<_>>(),
        ["juliet@one.example"]
    );
    assert!(
        fixture
            .call(&local(), page("two.example"))
            .await
            .unwrap()
            .accounts
            .is_empty()
    );
}

#[tokio::test]
async fn invalid_requests_are_rejected_with_reason() {
    let fixture = fixture().await;
    for (address, secret, expected) in [
        (
            "juliet",
            "x",
            "\"juliet\" is not a valid JID: it must look like user@host",
        ),
        (
            "one.example",
            "x",
            "\"one.example\" is not a valid JID: it must look like user@host",
        ),
        (
            "a@one.example/phone",
            "x",
            "\"a@one.example/phone\" refers to a session: remove the part after the host",
        ),
        ("a b@one.example", "x", "\"a b@one.example\" must not contain spaces"),
        (
            "a&b@one.example",
            "x",
            "the name in \"a&b@one.example\" must not contain the character &",
        ),
        ("@one.example", "x", "\"@one.example\" has no name before the @"),
        (
            "a@three.example",
            "x",
            "this server has no host three.example; its hosts are one.example, two.example",
        ),
        ("a@one.example", "", "the password is empty"),
        (
            "a@one.example",
            "\u{1}",
            "the password contains an invalid character, such as a control character",
        ),
    ] {
        let rejected = fixture
            .call(
                &local(),
                AddAccount {
                    jid: address.to_owned(),
                    password: password(secret),
                    ..AddAccount::default()
                },
            )
            .await
            .unwrap_err();
        assert_eq!(rejected.to_string(), expected, "{address}");
    }
    let actor = local();
    for rejected in [
        fixture
            .call(
                &actor,
                SetPassword {
                    jid: "a@one.example".to_owned(),
                    password: password("x"),
                },
            )
            .await
            .unwrap_err(),
        fixture
            .call(&actor, lock_request("a@one.example", &crate::PERMANENT_LOCK))
            .await
            .unwrap_err(),
        fixture
            .call(
                &actor,
                UnlockAccount {
                    jid: "a@one.example".to_owned(),
                },
            )
            .await
            .unwrap_err(),
        fixture
            .call(
                &actor,
                DeleteAccount {
                    jid: "a@one.example".to_owned(),
                },
            )
            .await
            .unwrap_err(),
    ] {
        assert_eq!(rejected.to_string(), "account a@one.example not found");
    }
}

#[tokio::test]
async fn password_change_revokes_sessions_and_tokens() {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    let account = fixture.storage.accounts().find(host, "a").await.unwrap().unwrap();
    let before = fixture.storage.accounts().credentials(account.id).await.unwrap();
    let token = storage::NewToken {
        mechanism: "HT-SHA-256-NONE".into(),
        secret: vec![1; 32],
        expires_at: Timestamp::MAX,
        credentials_version: 0,
        revocations_version: 0,
    };
    fixture
        .storage
        .tokens()
        .issue(account.id, "phone", &token, None)
        .await
        .unwrap();

    let closed = fixture
        .call(
            &local(),
            SetPassword {
                jid: "a@one.example".to_owned(),
                password: password("other"),
            },
        )
        .await
        .unwrap()
        .closed_sessions;

    assert_eq!(closed, 1);
    assert_eq!(*fixture.live.revoked.lock().unwrap(), ["a@one.example"]);
    assert!(
        fixture
            .storage
            .tokens()
            .find(account.id, "phone")
            .await
            .unwrap()
            .is_empty()
    );
    assert_ne!(
        fixture.storage.accounts().credentials(account.id).await.unwrap(),
        before
    );
}

#[tokio::test]
async fn lock_closes_sessions_and_persists_until_unlocked() {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    let lock = AccountLock {
        reason: Some("spam".into()),
        until: Some(Timestamp::constant(4_000_000_000, 0)),
    };
    fixture
        .call(&local(), lock_request("a@one.example", &lock))
        .await
        .unwrap();
    assert_eq!(*fixture.live.revoked.lock().unwrap(), ["a@one.example"]);
    let listed = fixture.call(&local(), page("one.example")).await.unwrap().accounts;
    assert_eq!(listed[0].lock, Some(lock));
    fixture
        .call(
            &local(),
            UnlockAccount {
                jid: "a@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        fixture.call(&local(), page("one.example")).await.unwrap().accounts[0].lock,
        None
    );
}

#[tokio::test]
async fn deletion_closes_sessions_and_evicts_cached_data() {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    fixture.live.evicted.lock().unwrap().clear();
    fixture
        .call(
            &local(),
            DeleteAccount {
                jid: "a@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(*fixture.live.revoked.lock().unwrap(), ["a@one.example"]);
    assert_eq!(*fixture.live.evicted.lock().unwrap(), ["a@one.example"]);
    assert!(
        fixture
            .call(&local(), page("one.example"))
            .await
            .unwrap()
            .accounts
            .is_empty()
    );
}

#[tokio::test]
async fn deletion_cancels_subscriptions_without_running_server() {
    let fixture = fixture().await;
    for address in ["a@one.example", "b@one.example"] {
        fixture.add(address).await;
    }
    let storage = &fixture.storage;
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    let b = storage.accounts().find(host, "b").await.unwrap().unwrap().id;
    let contact = RosterItem {
        jid: "a@one.example".into(),
        subscription: Subscription::Both,
        listed: true,
        ..RosterItem::default()
    };
    storage.roster().upsert(b, contact, 10).await.unwrap();
    fixture
        .call(
            &local(),
            DeleteAccount {
                jid: "a@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    let contact = storage.roster().get(b, "a@one.example").await.unwrap().unwrap();
    assert_eq!(contact.subscription, Subscription::None);
}

#[tokio::test]
async fn account_list_is_paginated_by_name() {
    let fixture = fixture().await;
    for name in ["a", "b", "ba", "c"] {
        fixture.add(&format!("{name}@one.example")).await;
    }
    let list = async |prefix: &str, after: &str, limit| {
        let page = ListAccounts {
            prefix: prefix.into(),
            page: Page::after(after, limit),
            ..page("one.example")
        };
        let listed = fixture.call(&local(), page).await.unwrap().accounts;
        listed
            .into_iter()
            .map(|account| account.jid.replace("@one.example", ""))
            .collect::<Vec<_>>()
    };
    assert_eq!(list("", "", 3).await, ["a", "b", "ba"]);
    assert_eq!(list("", "ba", 3).await, ["c"]);
    assert_eq!(list("b", "", 3).await, ["b", "ba"]);
}

#[tokio::test]
async fn account_search_covers_hosts_visible_to_actor() {
    let fixture = fixture().await;
    for address in ["petra@one.example", "anna@one.example", "petra@two.example"] {
        fixture.add(address).await;
    }
    let find = async |actor: &Actor, text: &str, host: Option<&str>| {
        let search = FindAccounts {
            text: text.to_owned(),
            host: host.map(str::to_owned),
            page: Page::first(10),
            ..FindAccounts::default()
        };
        let found = fixture.call(actor, search).await?;
        assert_eq!((found.total, found.is_truncated), (found.accounts.len(), false));
        Ok::<_, OpsError>(
            found
                .accounts
                .into_iter()
                .map(|account| account.jid)
                .collect::<Vec<_>>(),
        )
    };
    let both = ["petra@one.example", "petra@two.example"];
    for text in ["petra", "PETRA", " etr "] {
        assert_eq!(find(&local(), text, None).await.unwrap(), both, "{text:?}");
    }
    assert_eq!(find(&local(), "petra", Some("two.example")).await.unwrap(), both[1..]);
    assert_eq!(
        find(&local(), "Petra@one.example/phone", None).await.unwrap(),
        both[..1]
    );
    for text in ["/", "/*", "petra/phone"] {
        assert_eq!(find(&local(), text, None).await.unwrap(), [""; 0], "{text:?}");
    }
    let host_admin = actor(Role::Host("two.example".into()));
    assert_eq!(find(&host_admin, "petra", None).await.unwrap(), both[1..]);
    let denied = find(&host_admin, "petra", Some("one.example")).await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
    let denied = find(&actor(Role::User), "petra", None).await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
}

#[tokio::test]
async fn search_results_are_sorted_and_paginated() {
    let fixture = fixture().await;
    // `FakeSessions` reports a@one.example as online.
    for name in ["b", "c", "a"] {
        fixture.add(&format!("{name}@one.example")).await;
    }
    fixture.add("b@two.example").await;
    for (order, mut expected) in [
        (AccountOrder::Name, ["a@one", "b@one", "c@one", "b@two"]),
        (AccountOrder::Created, ["b@one", "c@one", "a@one", "b@two"]),
    ] {
        for descending in [false, true] {
            let mut names = Vec::new();
            let mut next = Some(String::new());
            while let Some(after) = next {
                let search = FindAccounts {
                    order,
                    descending,
                    page: Page::after(&after, 1),
                    ..FindAccounts::default()
                };
                let found = fixture.call(&local(), search).await.unwrap();
                assert_eq!(found.total, 4);
                names.extend(found.accounts.iter().map(|account| account.jid.replace(".example", "")));
                next = found.next;
            }
            assert_eq!(names, expected);
            expected.reverse();
        }
    }
    let is_online = async |address: &str| {
        fixture
            .call(
                &local(),
                ShowAccount {
                    jid: address.to_owned(),
                },
            )
            .await
            .unwrap()
            .is_online
    };
    assert!(is_online("a@one.example").await);
    assert!(!is_online("c@one.example").await);
}
