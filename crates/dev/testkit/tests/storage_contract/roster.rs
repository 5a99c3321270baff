//! Roster storage, versioning and quotas.

use storage::{
    AccountId, ListQuota, Roster, RosterChange, RosterDelta, RosterEdit, RosterItem, StorageError, Subscription,
};

use crate::Fixture;

on_every_database!(
    items_round_trip,
    every_change_increments_version,
    client_gets_changes_since_its_version,
    client_with_too_old_version_gets_full_roster,
    pending_request_is_stored_but_hidden_from_roster,
    concurrent_edits_see_each_other,
    failed_change_is_rolled_back,
    roster_size_is_limited,
    concurrent_additions_cannot_exceed_quota,
    change_is_rolled_back_if_journal_entry_fails,
    sql_metacharacters_are_stored_verbatim,
);

const MAX: usize = 1_000;

fn item(jid: &str) -> RosterItem {
    RosterItem {
        jid: jid.to_owned(),
        listed: true,
        ..RosterItem::default()
    }
}

async fn changes(fx: &Fixture, account: AccountId, version: i64) -> Vec<(i64, RosterChange)> {
    match fx.storage.roster().changes_since(account, version).await.unwrap() {
        RosterDelta::Changes(changes) => changes,
        RosterDelta::Full => panic!("the changes since {version} should be known"),
    }
}

async fn items_round_trip(fx: Fixture) {
    let roster = fx.storage.roster();
    let juliet = fx.account("juliet").await;
    assert!(roster.load(juliet).await.unwrap().0.is_empty());
    let full = RosterItem {
        jid: "romeo@montague.example".to_owned(),
        name: "Röm 🌹 'o'; DROP TABLE hosts;--".to_owned(),
        subscription: Subscription::From,
        ask: true,
        pending_in: Some(b"<presence type='subscribe'/>".to_vec()),
        approved: true,
        groups: vec!["Lovers, exes".to_owned(), "Verona\nmontague".to_owned(), " ".to_owned()],
        listed: true,
    };
    roster.upsert(juliet, full.clone(), MAX).await.unwrap();
    roster
        .upsert(juliet, item("benvolio@montague.example"), MAX)
        .await
        .unwrap();
    let (items, version) = roster.load(juliet).await.unwrap();
    assert_eq!(items, [item("benvolio@montague.example"), full.clone()]);
    assert_eq!(roster.get(juliet, "romeo@montague.example").await.unwrap(), Some(full));
    assert_eq!(roster.get(juliet, "Romeo@montague.example").await.unwrap(), None);
    for subscription in [Subscription::None, Subscription::To, Subscription::Both] {
        let changed = RosterItem {
            subscription,
            ..item("romeo@montague.example")
        };
        roster.upsert(juliet, changed.clone(), MAX).await.unwrap();
        assert_eq!(
            roster.get(juliet, "romeo@montague.example").await.unwrap(),
            Some(changed)
        );
    }
    assert_eq!(roster.load(juliet).await.unwrap().1, version + 3);
}

async fn every_change_increments_version(fx: Fixture) {
    let roster = fx.storage.roster();
    let juliet = fx.account("juliet").await;
    let start = roster.load(juliet).await.unwrap().1;
    assert_eq!(roster.upsert(juliet, item("a@x"), MAX).await.unwrap(), start + 1);
    // A no-op does not bump the version.
    assert_eq!(roster.upsert(juliet, item("a@x"), MAX).await.unwrap(), start + 1);
    assert_eq!(roster.remove(juliet, "b@x").await.unwrap(), None);
    assert_eq!(roster.remove(juliet, "a@x").await.unwrap(), Some(start + 2));
    assert_eq!(roster.remove(juliet, "a@x").await.unwrap(), None);
    assert_eq!(roster.load(juliet).await.unwrap(), (Vec::new(), start + 2));
}

async fn client_gets_changes_since_its_version(fx: Fixture) {
    let roster = fx.storage.roster();
    let juliet = fx.account("juliet").await;
    let start = roster.load(juliet).await.unwrap().1;
    assert_eq!(changes(&fx, juliet, start).await, []);
    for jid in ["a@x", "b@x", "c@x"] {
        roster.upsert(juliet, item(jid), MAX).await.unwrap();
    }
    roster.remove(juliet, "b@x").await.unwrap();
    let renamed = RosterItem {
        name: "A".to_owned(),
        ..item("a@x")
    };
    let last = roster.upsert(juliet, renamed.clone(), MAX).await.unwrap();
    let tail = [
        (last - 1, RosterChange::Removed("b@x".to_owned())),
        (last, RosterChange::Put(renamed)),
    ];
    assert_eq!(changes(&fx, juliet, start + 3).await, tail);
    assert_eq!(
        changes(&fx, juliet, start).await[0],
        (start + 3, RosterChange::Put(item("c@x")))
    );
    assert_eq!(changes(&fx, juliet, last).await, []);
    assert_eq!(roster.changes_since(juliet, last + 1).await.unwrap(), RosterDelta::Full);
    // Re-add the removed contact.
    roster.upsert(juliet, item("b@x"), MAX).await.unwrap();
    assert_eq!(
        changes(&fx, juliet, last).await,
        [(last + 1, RosterChange::Put(item("b@x")))]
    );
}

async fn client_with_too_old_version_gets_full_roster(fx: Fixture) {
    let roster = fx.storage.roster();
    let juliet = fx.account("juliet").await;
    let start = roster.load(juliet).await.unwrap().1;
    for index in 0..=Roster::MAX_TOMBSTONES {
        let jid = format!("{index}@x");
        roster.upsert(juliet, item(&jid), MAX).await.unwrap();
        roster.remove(juliet, &jid).await.unwrap();
    }
    assert_eq!(roster.changes_since(juliet, start).await.unwrap(), RosterDelta::Full);
    assert_eq!(
        roster.changes_since(juliet, start + 1).await.unwrap(),
        RosterDelta::Full
    );
    let removed = usize::try_from(Roster::MAX_TOMBSTONES).unwrap();
    assert_eq!(changes(&fx, juliet, start + 2).await.len(), removed);
}

async fn pending_request_is_stored_but_hidden_from_roster(fx: Fixture) {
    let roster = fx.storage.roster();
    let juliet = fx.account("juliet").await;
    let start = roster.load(juliet).await.unwrap().1;
    let request = RosterItem {
        pending_in: Some(b"<presence/>".to_vec()),
        listed: false,
        ..item("paris@verona.example")
    };
    roster.upsert(juliet, request.clone(), MAX).await.unwrap();
    assert_eq!(roster.load(juliet).await.unwrap().0, std::slice::from_ref(&request));
    let shown = changes(&fx, juliet, start).await;
    assert_eq!(shown, [(start + 1, RosterChange::Removed(request.jid))]);
}

async fn concurrent_edits_see_each_other(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let tasks: Vec<_> = (0..8)
        .map(|_| {
            let roster = fx.storage.roster().clone();
            tokio::spawn(async move {
                for _ in 0..5 {
                    let append = |current: Option<&RosterItem>| {
                        let mut item = current.cloned().unwrap_or_else(|| item("a@x"));
                        item.name.push('x');
                        RosterEdit::Put(item)
                    };
                    roster.edit(juliet, "a@x", MAX, append).await.unwrap();
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    let (items, version) = fx.storage.roster().load(juliet).await.unwrap();
    assert_eq!(items[0].name.len(), 40);
    assert_eq!(changes(&fx, juliet, version - 1).await.len(), 1);
}

async fn failed_change_is_rolled_back(fx: Fixture) {
    let roster = fx.storage.roster();
    let juliet = fx.account("juliet").await;
    roster.upsert(juliet, item("a@x"), 1).await.unwrap();
    let before = roster.load(juliet).await.unwrap();
    let rejected = roster.upsert(juliet, item("b@x"), 1).await;
    assert!(
        matches!(rejected, Err(StorageError::TooLarge { limit: 1, .. })),
        "{rejected:?}"
    );
    // A panic in the closure rolls the transaction back.
    let panicking = roster.clone();
    let panicked =
        tokio::spawn(async move { panicking.edit(juliet, "a@x", 1, |_| panic!("deliberate panic")).await }).await;
    assert!(panicked.is_err());
    assert_eq!(roster.load(juliet).await.unwrap(), before);
    // Existing items can still be updated when the roster is full.
    roster
        .upsert(
            juliet,
            RosterItem {
                name: "A".to_owned(),
                ..item("a@x")
            },
            1,
        )
        .await
        .unwrap();
    let long = format!("{}@x", "x".repeat(2_600));
    assert!(matches!(
        roster.upsert(juliet, item(&long), MAX).await,
        Err(StorageError::TooLarge { .. })
    ));
}

async fn roster_size_is_limited(fx: Fixture) {
    let roster = fx.storage.roster();
    let juliet = fx.account("juliet").await;
    let quota = ListQuota { items: 2, bytes: 84 };
    let named = |jid: &str, name: &str, groups: &[&str]| RosterItem {
        name: name.to_owned(),
        groups: groups.iter().copied().map(str::to_owned).collect(),
        ..item(jid)
    };
    let put = async |item: RosterItem| {
        let jid = item.jid.clone();
        roster.edit(juliet, &jid, quota, |_| RosterEdit::Put(item)).await
    };
    let is_rejected = |result| matches!(result, Err(StorageError::TooLarge { limit: 84, .. }));
    // This costs 3 bytes for the JID, 8 for the name, 7 for the group names and separator, and 64 for the second group.
    put(named("a@x", "🌹🌹", &["one", "two"])).await.unwrap();
    assert!(is_rejected(put(item("b@x")).await));
    assert!(is_rejected(put(named("a@x", "🌹🌹", &["one", "two", "33"])).await));
    assert!(
        is_rejected(put(named("a@x", "", &["1", "2", "3"])).await),
        "extra groups should count even when the text is shorter"
    );
    // Requests from strangers count toward the item limit but not the byte limit.
    let stranger = |jid| RosterItem {
        pending_in: Some(vec![b'x'; 100]),
        listed: false,
        ..item(jid)
    };
    put(stranger("stranger@x")).await.unwrap();
    assert!(matches!(
        put(stranger("other@x")).await,
        Err(StorageError::TooLarge { limit: 2, .. })
    ));
    put(named("a@x", "🌹", &["one", "two"])).await.unwrap();
}

/// The additions also race to create the roster's row.
async fn concurrent_additions_cannot_exceed_quota(fx: Fixture) {
    let nodes = [fx.storage.clone(), fx.open_again(|_| {}).await];
    for round in 0..5 {
        let account = fx.account(&format!("user{round}")).await;
        let start = fx.storage.roster().load(account).await.unwrap().1;
        let additions = (0..8).map(|index| {
            let roster = nodes[index % 2].roster().clone();
            async move { roster.upsert(account, item(&format!("{index}@x")), 3).await }
        });

        let mut versions = Vec::new();
        for result in futures_util::future::join_all(additions).await {
            match result {
                Ok(version) => versions.push(version),
                Err(error) => assert!(matches!(error, StorageError::TooLarge { limit: 3, .. }), "{error}"),
            }
        }
        versions.sort_unstable();
        assert_eq!(versions, [start + 1, start + 2, start + 3]);
        assert_eq!(fx.storage.roster().load(account).await.unwrap().0.len(), 3);
    }
}

/// On PostgreSQL, the failing statement is sent together with the change and its `COMMIT`.
async fn change_is_rolled_back_if_journal_entry_fails(fx: Fixture) {
    let roster = fx.storage.roster();
    let juliet = fx.account("juliet").await;
    let version = roster.upsert(juliet, item("a@x"), MAX).await.unwrap();

    let hide = "ALTER TABLE change_journal RENAME TO hidden_journal";
    fx.database.execute(hide).await.unwrap();
    assert!(roster.upsert(juliet, item("b@x"), MAX).await.is_err());
    assert!(roster.remove(juliet, "a@x").await.is_err());
    let restore = "ALTER TABLE hidden_journal RENAME TO change_journal";
    fx.database.execute(restore).await.unwrap();

    assert_eq!(roster.load(juliet).await.unwrap(), (vec![item("a@x")], version));
    assert_eq!(roster.upsert(juliet, item("b@x"), MAX).await.unwrap(), version + 1);
}

async fn sql_metacharacters_are_stored_verbatim(fx: Fixture) {
    let roster = fx.storage.roster();
    let juliet = fx.account("juliet").await;
    for text in [
        r"\",
        "'",
        r"\'; COMMIT; --",
        r"\\''",
        r"\x00\u0000",
        "? $1 $$",
        "/*\n\"縗'",
    ] {
        let contact = RosterItem {
            name: text.to_owned(),
            groups: vec![text.to_owned()],
            ..item(text)
        };
        roster.upsert(juliet, contact.clone(), MAX).await.unwrap();
        assert_eq!(roster.get(juliet, text).await.unwrap().as_ref(), Some(&contact));
        let removal = roster.edit(juliet, text, MAX, |_| RosterEdit::Remove).await.unwrap();
        assert_eq!(removal.before, Some(contact));
    }
    assert!(roster.load(juliet).await.unwrap().0.is_empty());

    let rejected = roster.upsert(juliet, item("a\0@x"), MAX).await;
    assert!(matches!(rejected, Err(StorageError::Nul)), "{rejected:?}");
}
