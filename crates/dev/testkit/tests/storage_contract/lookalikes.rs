//! Detection of confusable (look-alike) account names, per UTS #39.

use storage::{AccountId, Creation, Credentials, HostId, Lock, Lookalikes, NewAccount, Storage};

use crate::Fixture;
use crate::cluster::execute_directly;

on_every_database!(
    a_look_alike_name_is_refused_if_requested,
    one_of_several_concurrent_look_alike_names_is_accepted,
    a_name_is_available_after_its_look_alike_is_deleted,
    the_look_alike_index_covers_existing_accounts,
    an_account_can_be_created_locked,
);

async fn create_without_lookalikes(storage: &Storage, host: HostId, localpart: &str) -> Creation {
    let no_keys = Credentials::default();
    let new = NewAccount {
        lookalikes: Lookalikes::Refused,
        ..NewAccount::open(host, localpart, &no_keys)
    };
    storage.accounts().add(&new).await.unwrap()
}

fn created_id(creation: &Creation) -> AccountId {
    match creation {
        Creation::Made(id) => *id,
        other => panic!("{other:?}"),
    }
}

async fn a_look_alike_name_is_refused_if_requested(g: Fixture) {
    let other = g.storage.hosts().add("montague.example").await.unwrap();
    created_id(&create_without_lookalikes(&g.storage, g.host, "juliet").await);
    let looks_like = |name: &str| Creation::LooksLike(name.to_owned());
    for (name, expected) in [
        // Cyrillic і, Cyrillic е and Greek ι.
        ("jul\u{456}et", looks_like("juliet")),
        ("juli\u{435}t", looks_like("juliet")),
        ("jul\u{3b9}et", looks_like("juliet")),
        ("juliet", Creation::Taken),
    ] {
        assert_eq!(
            create_without_lookalikes(&g.storage, g.host, name).await,
            expected,
            "{name}"
        );
    }
    let accounts = g.storage.accounts();
    let found = accounts.find_lookalike(g.host, "jul\u{456}et").await.unwrap();
    assert_eq!(found.as_deref(), Some("juliet"));
    assert_eq!(accounts.find_lookalike(other, "jul\u{456}et").await.unwrap(), None);
    // Names on different hosts never conflict.
    created_id(&create_without_lookalikes(&g.storage, other, "jul\u{456}et").await);
    // When look-alikes are allowed, both accounts can exist. An exact match is then still reported as `Taken`.
    g.account("jul\u{456}et").await;
    for name in ["juliet", "jul\u{456}et"] {
        assert_eq!(
            create_without_lookalikes(&g.storage, g.host, name).await,
            Creation::Taken,
            "{name}"
        );
    }
    assert_eq!(g.storage.accounts().count(g.host).await.unwrap(), 2);
}

async fn one_of_several_concurrent_look_alike_names_is_accepted(g: Fixture) {
    let other = g.open_again(|_| ()).await;
    // Combine Latin, Cyrillic, Greek and Armenian forms of "o" into twelve identical-looking names.
    let names =
        ["o", "\u{43e}", "\u{3bf}"].map(|a| ["o", "\u{43e}", "\u{3bf}", "\u{585}"].map(|b| format!("b{a}{b}k")));
    let attempts = names.into_iter().flatten().enumerate().map(|(number, name)| {
        let storage = if number % 2 == 0 { &g.storage } else { &other };
        let (storage, host) = (storage.clone(), g.host);
        tokio::spawn(async move { create_without_lookalikes(&storage, host, &name).await })
    });
    let mut count = 0;
    for attempt in attempts.collect::<Vec<_>>() {
        count += u32::from(matches!(attempt.await.unwrap(), Creation::Made(_)));
    }
    assert_eq!(count, 1);
    assert_eq!(g.storage.accounts().count(g.host).await.unwrap(), 1);
}

async fn a_name_is_available_after_its_look_alike_is_deleted(g: Fixture) {
    let modern = created_id(&create_without_lookalikes(&g.storage, g.host, "modern").await);
    assert_eq!(
        create_without_lookalikes(&g.storage, g.host, "modem").await,
        Creation::LooksLike("modern".to_owned())
    );
    g.storage.accounts().delete(modern).await.unwrap();
    created_id(&create_without_lookalikes(&g.storage, g.host, "modem").await);
}

async fn the_look_alike_index_covers_existing_accounts(g: Fixture) {
    // Create more accounts than a single transaction processes.
    for number in 0..450 {
        g.account(&format!("m{number}")).await;
    }
    let accounts = g.storage.accounts();
    assert_eq!(accounts.update_skeletons().await.unwrap(), 0);
    let before = "UPDATE accounts SET skeleton = NULL";
    let older = "UPDATE counters SET value = 170000 WHERE name = 'lookalikes'";
    let otherwise = "UPDATE accounts SET skeleton = 'x' WHERE localpart < 'm2'";
    // Missing skeletons are always filled in. Outdated ones are recomputed only after a Unicode data update.
    for (statement, also, expected) in [(before, None, 450), (otherwise, None, 0), (otherwise, Some(older), 112)] {
        execute_directly(&g, statement).await;
        if let Some(also) = also {
            execute_directly(&g, also).await;
        }
        assert_eq!(
            accounts.update_skeletons().await.unwrap(),
            expected,
            "{statement}, {also:?}"
        );
        assert_eq!(accounts.update_skeletons().await.unwrap(), 0);
    }
    assert_eq!(
        create_without_lookalikes(&g.storage, g.host, "rn449").await,
        Creation::LooksLike("m449".to_owned())
    );
    // Simulate an account created by an older node that does not store skeletons.
    execute_directly(&g, "UPDATE accounts SET skeleton = NULL WHERE localpart = 'm17'").await;
    assert_eq!(
        create_without_lookalikes(&g.storage, g.host, "rn17").await,
        Creation::LooksLike("m17".to_owned())
    );
}

async fn an_account_can_be_created_locked(g: Fixture) {
    let lock = Lock {
        reason: Some("spam".to_owned()),
        until: Some(storage::time(7)),
    };
    let no_keys = Credentials::default();
    let new = NewAccount {
        lock: Some(&lock),
        ..NewAccount::open(g.host, "juliet", &no_keys)
    };
    let id = created_id(&g.storage.accounts().add(&new).await.unwrap());
    let juliet = g.storage.accounts().get(id).await.unwrap().unwrap();
    assert_eq!(juliet.lock, Some(lock));
    let romeo = g.account("romeo").await;
    assert_eq!(g.storage.accounts().get(romeo).await.unwrap().unwrap().lock, None);
}
