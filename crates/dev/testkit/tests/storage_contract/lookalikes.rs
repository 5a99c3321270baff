//! Detection of confusable (lookalike) account names, per UTS #39.

use storage::{AccountId, CreateAccountOutcome, Credentials, HostId, Lock, LookalikePolicy, NewAccount, Storage};

use crate::Fixture;
use crate::cluster::execute_directly;

on_every_database!(
    lookalike_name_is_rejected_on_request,
    only_one_concurrent_lookalike_is_accepted,
    name_becomes_available_after_lookalike_is_deleted,
    lookalike_index_covers_existing_accounts,
    account_can_be_created_locked,
);

async fn create_without_lookalikes(storage: &Storage, host: HostId, localpart: &str) -> CreateAccountOutcome {
    let no_keys = Credentials::default();
    let new = NewAccount {
        lookalikes: LookalikePolicy::Rejected,
        ..NewAccount::new(host, localpart, &no_keys)
    };
    storage.accounts().add(&new).await.unwrap()
}

fn created_id(creation: &CreateAccountOutcome) -> AccountId {
    match creation {
        CreateAccountOutcome::Created(id) => *id,
        other => panic!("{other:?}"),
    }
}

async fn lookalike_name_is_rejected_on_request(fx: Fixture) {
    let other = fx.storage.hosts().add("montague.example").await.unwrap();
    created_id(&create_without_lookalikes(&fx.storage, fx.host, "juliet").await);
    let looks_like = |name: &str| CreateAccountOutcome::ConfusableWith(name.to_owned());
    for (name, expected) in [
        // Cyrillic і, Cyrillic е and Greek ι.
        ("jul\u{456}et", looks_like("juliet")),
        ("juli\u{435}t", looks_like("juliet")),
        ("jul\u{3b9}et", looks_like("juliet")),
        ("juliet", CreateAccountOutcome::NameTaken),
    ] {
        assert_eq!(
            create_without_lookalikes(&fx.storage, fx.host, name).await,
            expected,
            "{name}"
        );
    }
    let accounts = fx.storage.accounts();
    let found = accounts.find_lookalike(fx.host, "jul\u{456}et").await.unwrap();
    assert_eq!(found.as_deref(), Some("juliet"));
    assert_eq!(accounts.find_lookalike(other, "jul\u{456}et").await.unwrap(), None);
    // Names on different hosts never conflict.
    created_id(&create_without_lookalikes(&fx.storage, other, "jul\u{456}et").await);
    // When lookalikes are allowed, both accounts can exist. An exact match is then still reported as `NameTaken`.
    fx.account("jul\u{456}et").await;
    for name in ["juliet", "jul\u{456}et"] {
        assert_eq!(
            create_without_lookalikes(&fx.storage, fx.host, name).await,
            CreateAccountOutcome::NameTaken,
            "{name}"
        );
    }
    assert_eq!(fx.storage.accounts().count(fx.host).await.unwrap(), 2);
}

async fn only_one_concurrent_lookalike_is_accepted(fx: Fixture) {
    let other = fx.open_again(|_| ()).await;
    // Combine Latin, Cyrillic, Greek and Armenian forms of "o" into twelve identical-looking names.
    let names =
        ["o", "\u{43e}", "\u{3bf}"].map(|a| ["o", "\u{43e}", "\u{3bf}", "\u{585}"].map(|b| format!("b{a}{b}k")));
    let attempts = names.into_iter().flatten().enumerate().map(|(number, name)| {
        let storage = if number % 2 == 0 { &fx.storage } else { &other };
        let storage = storage.clone();
        let host = fx.host;
        tokio::spawn(async move { create_without_lookalikes(&storage, host, &name).await })
    });
    let mut count = 0;
    for attempt in attempts.collect::<Vec<_>>() {
        count += u32::from(matches!(attempt.await.unwrap(), CreateAccountOutcome::Created(_)));
    }
    assert_eq!(count, 1);
    assert_eq!(fx.storage.accounts().count(fx.host).await.unwrap(), 1);
}

async fn name_becomes_available_after_lookalike_is_deleted(fx: Fixture) {
    let modern = created_id(&create_without_lookalikes(&fx.storage, fx.host, "modern").await);
    assert_eq!(
        create_without_lookalikes(&fx.storage, fx.host, "modem").await,
        CreateAccountOutcome::ConfusableWith("modern".to_owned())
    );
    fx.storage.accounts().delete(modern).await.unwrap();
    created_id(&create_without_lookalikes(&fx.storage, fx.host, "modem").await);
}

async fn lookalike_index_covers_existing_accounts(fx: Fixture) {
    // Create more accounts than a single transaction processes.
    for number in 0..450 {
        fx.account(&format!("m{number}")).await;
    }
    let accounts = fx.storage.accounts();
    assert_eq!(accounts.update_skeletons().await.unwrap(), 0);
    let clear_skeletons = "UPDATE accounts SET skeleton = NULL";
    let downgrade_unicode = "UPDATE counters SET value = 170000 WHERE name = 'lookalikes'";
    let alter_skeletons = "UPDATE accounts SET skeleton = 'x' WHERE localpart < 'm2'";
    // Missing skeletons are always filled in. Outdated ones are recomputed only after a Unicode data update.
    for (statement, extra, expected) in [
        (clear_skeletons, None, 450),
        (alter_skeletons, None, 0),
        (alter_skeletons, Some(downgrade_unicode), 112),
    ] {
        execute_directly(&fx, statement).await;
        if let Some(extra) = extra {
            execute_directly(&fx, extra).await;
        }
        assert_eq!(
            accounts.update_skeletons().await.unwrap(),
            expected,
            "{statement}, {extra:?}"
        );
        assert_eq!(accounts.update_skeletons().await.unwrap(), 0);
    }
    assert_eq!(
        create_without_lookalikes(&fx.storage, fx.host, "rn449").await,
        CreateAccountOutcome::ConfusableWith("m449".to_owned())
    );
    // Simulate an account created by an older node that does not store skeletons.
    execute_directly(&fx, "UPDATE accounts SET skeleton = NULL WHERE localpart = 'm17'").await;
    assert_eq!(
        create_without_lookalikes(&fx.storage, fx.host, "rn17").await,
        CreateAccountOutcome::ConfusableWith("m17".to_owned())
    );
}

async fn account_can_be_created_locked(fx: Fixture) {
    let lock = Lock {
        reason: Some("spam".to_owned()),
        until: Some(storage::time(7)),
    };
    let no_keys = Credentials::default();
    let new = NewAccount {
        lock: Some(&lock),
        ..NewAccount::new(fx.host, "juliet", &no_keys)
    };
    let id = created_id(&fx.storage.accounts().add(&new).await.unwrap());
    let juliet = fx.storage.accounts().get(id).await.unwrap().unwrap();
    assert_eq!(juliet.lock, Some(lock));
    let romeo = fx.account("romeo").await;
    assert_eq!(fx.storage.accounts().get(romeo).await.unwrap().unwrap().lock, None);
}
