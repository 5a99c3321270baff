//! Virtual hosts and accounts: creation, credentials, locks, listing and deletion.

use storage::{
    Account, AccountFilter, AccountOrder, BackendLink, Credentials, GroupConfig, HostId, KeyShape, KeyShapeCount, Lock,
    LogUsage, LoginFilter, NewToken, RosterItem, StorageError,
};

use crate::Fixture;
use crate::fixture::{SECOND, START, credentials};

on_every_database!(
    hosts_are_seeded_once,
    account_lookup_is_scoped_to_host,
    similar_names_are_different_accounts,
    only_one_concurrent_creation_gets_name,
    account_on_unknown_host_is_rejected,
    credentials_round_trip,
    accounts_are_counted_by_key_shape,
    credential_upgrade_never_undoes_password_change,
    password_change_with_stale_version_is_rejected,
    locking_or_deleting_account_invalidates_login,
    lock_applies_until_expiry,
    locked_accounts_are_listed_until_lock_expires,
    each_user_is_greeted_once,
    account_list_is_paginated,
    wildcards_in_prefix_match_literally,
    search_matches_any_part_of_jid,
    search_matches_vcard_name_and_email,
    search_matches_roster_name_in_any_case,
    filters_match_same_accounts_in_every_sort_order,
    recreated_account_inherits_nothing,
    logins_and_logouts_are_recorded,
    changes_to_missing_account_report_failure,
);

async fn hosts_are_seeded_once(fx: Fixture) {
    let hosts = fx.storage.hosts();
    assert_eq!(hosts.seed(&["other.example"]).await.unwrap().len(), 1);
    let added = hosts.add("montague.example").await.unwrap();
    assert_eq!(hosts.add("montague.example").await.unwrap(), added);
    let domains: Vec<_> = hosts
        .list()
        .await
        .unwrap()
        .into_iter()
        .map(|host| host.domain)
        .collect();
    assert_eq!(domains, ["capulet.example", "montague.example"]);
    assert_eq!(hosts.find("other.example").await.unwrap(), None);
}

async fn account_lookup_is_scoped_to_host(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let other = fx.storage.hosts().add("montague.example").await.unwrap();
    let id = fx.account("juliet").await;
    let found = accounts.find(fx.host, "juliet").await.unwrap().unwrap();
    assert_eq!(
        (found.id, found.host, found.localpart.as_str(), found.created_at),
        (id, fx.host, "juliet", storage::time(START))
    );
    assert_eq!(accounts.get(id).await.unwrap().unwrap(), found);
    assert_eq!(accounts.find(other, "juliet").await.unwrap(), None);
    assert_eq!(accounts.count(fx.host).await.unwrap(), 1);
}

async fn similar_names_are_different_accounts(fx: Fixture) {
    let mut ids = Vec::new();
    // Callers normalize names per RFC 7622, so the database only compares bytes.
    for name in ["anna", "Anna", "ánna", "anna ", "a\u{301}nna", "ａnna", "anna\u{1f339}"] {
        ids.push(fx.account(name).await);
    }
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 7);
    assert!(matches!(
        fx.storage.accounts().find(fx.host, "an\0na").await,
        Err(StorageError::Nul)
    ));
}

async fn only_one_concurrent_creation_gets_name(fx: Fixture) {
    let attempts = (0..8).map(|seed| {
        let accounts = fx.storage.accounts().clone();
        let host = fx.host;
        tokio::spawn(async move { accounts.create(host, "juliet", &credentials(seed)).await.unwrap() })
    });
    let mut created = Vec::new();
    for attempt in attempts.collect::<Vec<_>>() {
        created.extend(attempt.await.unwrap());
    }
    assert_eq!(created.len(), 1);
    assert_eq!(
        fx.storage.accounts().find(fx.host, "juliet").await.unwrap().unwrap().id,
        created[0]
    );
}

async fn account_on_unknown_host_is_rejected(fx: Fixture) {
    let created = fx
        .storage
        .accounts()
        .create(HostId::new(77), "juliet", &Credentials::default())
        .await;
    assert!(matches!(created, Err(StorageError::Conflict(_))), "{created:?}");
}

async fn credentials_round_trip(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let id = accounts
        .create(fx.host, "juliet", &credentials(1))
        .await
        .unwrap()
        .unwrap();
    let login = accounts.login_data(fx.host, "juliet", false).await.unwrap().unwrap();
    assert_eq!((login.account, &login.credentials), (id, &credentials(1)));
    for new in [
        credentials(2),
        Credentials {
            sha1: None,
            ..credentials(3)
        },
        Credentials::default(),
    ] {
        assert!(accounts.change_credentials(id, &new).await.unwrap());
        assert_eq!(accounts.credentials(id).await.unwrap(), Some(new));
    }
}

async fn accounts_are_counted_by_key_shape(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let other = fx.storage.hosts().add("montague.example").await.unwrap();
    let only_sha1 = Credentials {
        sha256: None,
        ..credentials(2)
    };
    for (host, name, keys) in [
        (fx.host, "juliet", credentials(1)),
        (fx.host, "nurse", credentials(1)),
        (fx.host, "tybalt", only_sha1),
        (other, "romeo", Credentials::default()),
    ] {
        accounts.create(host, name, &keys).await.unwrap().unwrap();
    }
    let mut counts = accounts.count_key_shapes().await.unwrap();
    counts.sort_by_key(|count| (count.domain.clone(), count.accounts));
    let shape = |iterations| {
        Some(KeyShape {
            iterations,
            salt_bytes: 3,
        })
    };
    let expected = [
        ("capulet.example", shape(10_002), None, 1),
        ("capulet.example", shape(10_001), shape(10_001), 2),
        ("montague.example", None, None, 1),
    ];
    let expected = expected.map(|(domain, sha1, sha256, accounts)| KeyShapeCount {
        domain: domain.to_owned(),
        sha1,
        sha256,
        accounts,
    });
    assert_eq!(counts, expected);
}

async fn credential_upgrade_never_undoes_password_change(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let id = accounts
        .create(fx.host, "juliet", &credentials(1))
        .await
        .unwrap()
        .unwrap();
    assert!(
        accounts
            .upgrade_credentials(id, &credentials(1), &credentials(2))
            .await
            .unwrap()
    );
    assert!(accounts.change_credentials(id, &credentials(3)).await.unwrap());
    assert!(
        !accounts
            .upgrade_credentials(id, &credentials(2), &credentials(4))
            .await
            .unwrap()
    );
    assert_eq!(accounts.credentials(id).await.unwrap(), Some(credentials(3)));

    // Exactly one of two concurrent upgrades succeeds.
    let one = credentials(5);
    let other = credentials(6);
    let before = credentials(3);
    let both = tokio::join!(
        accounts.upgrade_credentials(id, &before, &one),
        accounts.upgrade_credentials(id, &before, &other)
    );
    assert_ne!(both.0.unwrap(), both.1.unwrap());
}

async fn password_change_with_stale_version_is_rejected(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let id = fx.account("juliet").await;
    let is_valid = async |version| {
        accounts
            .revalidate_login(fx.host, "juliet", id, version)
            .await
            .unwrap()
            .is_some()
    };
    assert!(is_valid(0).await);
    let own = accounts
        .change_own_credentials(id, 0, &storage::PushDevice::default(), &credentials(1))
        .await
        .unwrap();
    assert_eq!(own, Some(1));
    assert!(!is_valid(0).await && is_valid(1).await);

    assert!(accounts.change_credentials(id, &credentials(2)).await.unwrap());
    for version in [0, 1] {
        let stale = accounts
            .change_own_credentials(id, version, &storage::PushDevice::default(), &credentials(3))
            .await
            .unwrap();
        assert_eq!(stale, None, "{version}");
    }
    assert_eq!(accounts.credentials(id).await.unwrap(), Some(credentials(2)));

    // Upgrading the keys for the same password does not invalidate existing logins.
    let upgraded = accounts.upgrade_credentials(id, &credentials(2), &credentials(4)).await;
    assert!(upgraded.unwrap() && is_valid(2).await);
}

async fn locking_or_deleting_account_invalidates_login(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let id = fx.account("juliet").await;
    let is_valid = async |account| {
        accounts
            .revalidate_login(fx.host, "juliet", account, 0)
            .await
            .unwrap()
            .is_some()
    };
    accounts.set_lock(id, Some(&Lock::default())).await.unwrap();
    assert!(!is_valid(id).await);
    accounts.set_lock(id, None).await.unwrap();
    assert!(is_valid(id).await);
    accounts.delete(id).await.unwrap();
    assert!(!is_valid(id).await);
    let recreated = fx.account("juliet").await;
    assert!(!is_valid(id).await && is_valid(recreated).await);
}

async fn lock_applies_until_expiry(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let id = fx.account("tybalt").await;
    let until = START + 10 * SECOND;
    let lock = Lock {
        reason: Some("duelling ⚔".to_owned()),
        until: Some(storage::time(until)),
    };
    assert!(accounts.set_lock(id, Some(&lock)).await.unwrap());
    let account = accounts.get(id).await.unwrap().unwrap();
    assert_eq!(account.lock, Some(lock));
    assert!(account.is_locked(storage::time(until - 1)) && !account.is_locked(storage::time(until)));
    assert!(accounts.set_lock(id, Some(&Lock::default())).await.unwrap());
    assert!(accounts.get(id).await.unwrap().unwrap().is_locked(jiff::Timestamp::MAX));
    assert!(accounts.set_lock(id, None).await.unwrap());
    assert_eq!(accounts.get(id).await.unwrap().unwrap().lock, None);
}

async fn locked_accounts_are_listed_until_lock_expires(fx: Fixture) {
    let accounts = fx.storage.accounts();
    fx.account("free").await;
    for (name, until) in [("tybalt", None), ("romeo", Some(START + 10 * SECOND))] {
        let id = fx.account(name).await;
        let lock = Lock {
            reason: None,
            until: until.map(storage::time),
        };
        assert!(accounts.set_lock(id, Some(&lock)).await.unwrap());
    }
    assert_eq!(accounts.list_locked(fx.host, 10).await.unwrap(), ["romeo", "tybalt"]);
    assert_eq!(accounts.list_locked(fx.host, 1).await.unwrap(), ["romeo"]);
    assert_eq!(accounts.count_locked(fx.host).await.unwrap(), 2);
    fx.time.advance(10 * SECOND);
    assert_eq!(accounts.list_locked(fx.host, 10).await.unwrap(), ["tybalt"]);
    assert_eq!(accounts.count_locked(fx.host).await.unwrap(), 1);
}

async fn each_user_is_greeted_once(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let id = fx.account("juliet").await;
    for (number, is_new) in [(5, true), (5, false), (-7, true), (5, true)] {
        assert_eq!(accounts.mark_motd_sent(id, number).await.unwrap(), is_new, "{number}");
    }
    assert!(accounts.mark_welcome_sent(id).await.unwrap());
    assert!(!accounts.mark_welcome_sent(id).await.unwrap());
    let old = fx.account("romeo").await;
    accounts.record_logout(old, "");
    fx.storage.log().flush().await.unwrap();
    assert!(!accounts.mark_welcome_sent(old).await.unwrap());
    assert!(accounts.mark_motd_sent(old, 5).await.unwrap());
    accounts.delete(old).await.unwrap();
    assert!(!accounts.mark_motd_sent(old, 6).await.unwrap() && !accounts.mark_welcome_sent(old).await.unwrap());
}

async fn account_list_is_paginated(fx: Fixture) {
    for name in ["romeo", "Rosaline", "rosaline", "benvolio", "ro", "örs", "zoë"] {
        fx.account(name).await;
    }
    // Names sort bytewise, with a prefix before any longer name.
    assert_eq!(
        list_all_pages(&fx, "", 3).await,
        ["Rosaline", "benvolio", "ro", "romeo", "rosaline", "zoë", "örs"]
    );
    assert_eq!(list_all_pages(&fx, "ro", 2).await, ["ro", "romeo", "rosaline"]);
    assert_eq!(list_all_pages(&fx, "x", 2).await, [""; 0]);
}

async fn wildcards_in_prefix_match_literally(fx: Fixture) {
    for name in ["a%c", "abc", "a_c", "a\\c", "a'c"] {
        fx.account(name).await;
    }
    for prefix in ["a%", "a_", "a\\", "a'"] {
        assert_eq!(list_all_pages(&fx, prefix, 9).await, [format!("{prefix}c")]);
    }
    assert_eq!(list_all_pages(&fx, "' OR '1'='1", 9).await, [""; 0]);
}

async fn search_matches_any_part_of_jid(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let other = fx.storage.hosts().add("montague.example").await.unwrap();
    for name in ["petra", "peter", "zoë", "a_b", "a%b"] {
        fx.account(name).await;
    }
    for name in ["romeo", "petra"] {
        accounts.create(other, name, &credentials(1)).await.unwrap().unwrap();
    }
    for (host, text, expected) in [
        (fx.host, "et", vec!["peter", "petra"]),
        (other, "et", vec!["petra"]),
        (fx.host, "oë", vec!["zoë"]),
        // The domain is searched only if the query contains `@`. Otherwise, any part of it would match every account.
        (other, "montague", vec![]),
        (other, "a@monta", vec!["petra"]),
        (other, "@montague", vec!["petra", "romeo"]),
        (fx.host, "@montague", vec![]),
        // SQL wildcards match literally.
        (fx.host, "_", vec!["a_b"]),
        (fx.host, "%", vec!["a%b"]),
    ] {
        assert_eq!(localparts(&search(&fx, host, text, false).await), expected, "{text}");
    }
}

async fn search_matches_vcard_name_and_email(fx: Fixture) {
    let vcards = fx.storage.vcards();
    let other = fx.storage.hosts().add("montague.example").await.unwrap();
    fx.account("capulet").await;
    let juliet = ["Juliet", "Capulet", "Jule", "J@home.example", "Miss J. Capulet"].map(str::to_owned);
    for (localpart, names) in [
        ("jc", juliet.clone()),
        ("zoë", ["Zoë", "", "", "", ""].map(str::to_owned)),
    ] {
        let id = fx.account(localpart).await;
        vcards.set(id, b"<vCard/>", 100).await.unwrap();
        vcards.set_names(id, &names).await.unwrap();
    }
    let zhang = fx.account("wz").await;
    vcards.set(zhang, b"<vCard/>", 100).await.unwrap();
    let names = ["伟明", "张", "", "", "张 伟明"].map(str::to_owned);
    vcards.set_names(zhang, &names).await.unwrap();
    for (text, is_at_start, expected) in [
        ("张伟明", true, vec!["wz"]),
        ("张 伟", true, vec!["wz"]),
        ("capulet", true, vec!["capulet", "jc"]),
        ("juliet cap", true, vec!["jc"]),
        ("miss j.", true, vec!["jc"]),
        ("iet cap", false, vec!["jc"]),
        ("j@home", true, vec!["jc"]),
        ("jc@capulet", true, vec!["jc"]),
        ("zoë", true, vec!["zoë"]),
        ("oë", false, vec!["zoë"]),
        ("%", false, vec![]),
        ("montague", false, vec![]),
    ] {
        assert_eq!(localparts(&search(&fx, fx.host, text, false).await), expected, "{text}");
        let expected = if is_at_start { expected } else { Vec::new() };
        assert_eq!(localparts(&search(&fx, fx.host, text, true).await), expected, "{text}");
        assert!(search(&fx, other, text, is_at_start).await.is_empty(), "{text}");
    }

    let [without_vcard, with_vcard] = search(&fx, fx.host, "capulet", false).await.try_into().unwrap();
    let id = with_vcard.id;
    // Use more accounts than fit in a single query.
    let mut many = vec![without_vcard; 60];
    many.push(with_vcard);
    let names = vcards.names_by_account(&many).await.unwrap();
    assert_eq!(names.into_iter().collect::<Vec<_>>(), [(id, juliet)]);
    assert!(vcards.names_by_account(&[]).await.unwrap().is_empty());
    assert!(vcards.with_avatars(&many).await.unwrap().is_empty());
    vcards.set(id, b"<BINVAL>AA==</BINVAL>", 100).await.unwrap();
    assert_eq!(vcards.with_avatars(&many).await.unwrap(), [(id, 21)].into());
}

async fn search_matches_roster_name_in_any_case(fx: Fixture) {
    let punctuation: String = ('!'..='~').filter(char::is_ascii_punctuation).collect();
    let names = [
        "Romeo MONTAGUE",
        "Émile Großmann",
        "Жанна",
        "ΟΔΥΣΣΕΥΣ",
        "İbrahim",
        "王伟",
        &punctuation,
    ];
    fx.account("0").await;
    for (number, name) in (1..).zip(names) {
        let id = fx.account(&number.to_string()).await;
        let unlinked = BackendLink::default();
        let link = BackendLink {
            display_name: name.to_owned(),
            ..BackendLink::default()
        };
        let accounts = fx.storage.accounts();
        let is_renamed = accounts.compare_and_swap_link(id, &unlinked, &link, None).await;
        assert!(is_renamed.unwrap());

        let found = search(&fx, fx.host, &name.to_lowercase(), false).await;
        assert_eq!(localparts(&found), [number.to_string()], "{name}");
    }

    assert_eq!(localparts(&search(&fx, fx.host, "meo mon", false).await), ["1"]);
    for text in ["r.meo", "r?meo", "r*o", "[r]omeo", "r%o", &"ж".repeat(20_000)] {
        assert!(search(&fx, fx.host, text, false).await.is_empty(), "{text}");
    }
}

async fn search(fx: &Fixture, host: HostId, text: &str, is_prefix_search: bool) -> Vec<Account> {
    let filter = AccountFilter {
        text: text.to_owned(),
        is_prefix_search,
        ..AccountFilter::default()
    };
    fx.storage.accounts().list(host, &filter, 9).await.unwrap()
}

fn localparts(accounts: &[Account]) -> Vec<&str> {
    accounts.iter().map(|account| account.localpart.as_str()).collect()
}

async fn filters_match_same_accounts_in_every_sort_order(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let groups = fx.storage.groups();
    let mut ids = Vec::new();
    for name in ["zoë", "a\\b", "carl", "dora"] {
        ids.push(fx.account(name).await);
        fx.time.advance(SECOND);
    }
    let [zoe, ab, carl, dora] = ids.try_into().unwrap();
    accounts.record_login(dora);
    fx.time.advance(SECOND);
    let since = fx.storage.now();
    accounts.record_login(carl);
    fx.storage.log().flush().await.unwrap();
    accounts.set_lock(zoe, Some(&Lock::default())).await.unwrap();
    let expired_lock = Lock {
        reason: None,
        until: Some(since),
    };
    accounts.set_lock(ab, Some(&expired_lock)).await.unwrap();
    groups.create(fx.host, "staff", &GroupConfig::default()).await.unwrap();
    let staff = groups.get(fx.host, "staff").await.unwrap().unwrap().id;
    groups.add_members(staff, &[zoe, carl]).await.unwrap();
    assert_eq!(groups.names(fx.host).await.unwrap(), ["staff"]);
    let link = BackendLink {
        backend: Some("ldap".to_owned()),
        ..BackendLink::default()
    };
    assert!(
        accounts
            .compare_and_swap_link(dora, &BackendLink::default(), &link, None)
            .await
            .unwrap()
    );

    let all = AccountFilter::default;
    let names = || vec!["zoë".to_owned(), "a\\b".to_owned(), "zoe".to_owned()];
    for (filter, matching) in [
        (all(), vec![zoe, ab, carl, dora]),
        (
            AccountFilter {
                is_locked: true,
                ..all()
            },
            vec![zoe],
        ),
        (
            AccountFilter {
                login: Some(LoginFilter::Never),
                ..all()
            },
            vec![zoe, ab],
        ),
        (
            AccountFilter {
                login: Some(LoginFilter::NotSince(since)),
                ..all()
            },
            vec![zoe, ab, dora],
        ),
        (
            AccountFilter {
                group: Some(staff),
                ..all()
            },
            vec![zoe, carl],
        ),
        (
            AccountFilter {
                backend: link.backend.clone(),
                ..all()
            },
            vec![dora],
        ),
        (
            AccountFilter {
                backend: Some(String::new()),
                ..all()
            },
            vec![zoe, ab, carl],
        ),
        (
            AccountFilter {
                only_localparts: Some(names()),
                ..all()
            },
            vec![zoe, ab],
        ),
        (
            AccountFilter {
                only_localparts: Some(Vec::new()),
                ..all()
            },
            vec![],
        ),
        (
            AccountFilter {
                excluded_localparts: names(),
                group: Some(staff),
                ..all()
            },
            vec![carl],
        ),
    ] {
        let counted = accounts.count_matching(fx.host, &filter).await.unwrap();
        assert_eq!(
            (counted.count, counted.is_truncated),
            (matching.len() as u64, false),
            "{filter:?}"
        );
        for (order, sorted) in [
            (AccountOrder::Name, [ab, carl, dora, zoe]),
            (AccountOrder::Created, [zoe, ab, carl, dora]),
            (AccountOrder::LastLogin, [zoe, ab, dora, carl]),
        ] {
            let mut expected: Vec<_> = sorted.into_iter().filter(|id| matching.contains(id)).collect();
            for is_descending in [false, true] {
                let mut filter = AccountFilter {
                    order,
                    is_descending,
                    ..filter.clone()
                };
                let mut found = Vec::new();
                while let Some(next) = accounts.list(fx.host, &filter, 1).await.unwrap().pop() {
                    filter.after = Some(filter.cursor(&next));
                    found.push(next.id);
                }
                assert_eq!(found, expected, "{filter:?}");
                expected.reverse();
            }
        }
    }
    assert_eq!(accounts.store_count(fx.host).await.unwrap(), 4);
    fx.account("eve").await;
    assert_eq!(
        accounts.recent_count(fx.host).await.unwrap(),
        5,
        "small counts should never be stale"
    );
}

async fn list_all_pages(fx: &Fixture, prefix: &str, size: u32) -> Vec<String> {
    let mut filter = AccountFilter {
        prefix: prefix.to_owned(),
        ..AccountFilter::default()
    };
    let mut names = Vec::new();
    loop {
        let page = fx.storage.accounts().list(fx.host, &filter, size).await.unwrap();
        let Some(last) = page.last() else { return names };
        filter.after = Some(filter.cursor(last));
        names.extend(page.into_iter().map(|account| account.localpart));
    }
}

async fn recreated_account_inherits_nothing(fx: Fixture) {
    let s = &fx.storage;
    let old = s
        .accounts()
        .create(fx.host, "juliet", &credentials(1))
        .await
        .unwrap()
        .unwrap();
    let token = NewToken {
        mechanism: "HT-SHA-256-EXPR".to_owned(),
        secret: vec![1],
        expires_at: jiff::Timestamp::MAX,
        credentials_version: 0,
        revocations_version: 0,
    };
    s.tokens().issue(old, "phone", &token, None).await.unwrap();
    let item = RosterItem {
        jid: "romeo@montague.example".to_owned(),
        listed: true,
        ..RosterItem::default()
    };
    let old_version = s.roster().upsert(old, item, 10).await.unwrap();
    s.vcards().set(old, b"<vCard/>", 100).await.unwrap();
    s.private_xml()
        .set(old, "storage", "storage:bookmarks", b"<storage/>", 100)
        .await
        .unwrap();
    s.blocking().add(old, &["paris@verona.example"], 10).await.unwrap();
    s.accounts().set_lock(old, Some(&Lock::default())).await.unwrap();
    s.log().append(fx.message(old, "written")).unwrap().await.unwrap();
    let pending = s
        .log()
        .append(fx.message(old, "still waiting while the account is deleted"))
        .unwrap();

    assert!(s.accounts().delete(old).await.unwrap());
    pending.await.unwrap();
    s.log().flush().await.unwrap();
    let new = fx.account("juliet").await;

    assert!(new > old);
    for account in [old, new] {
        assert!(s.tokens().find(account, "phone").await.unwrap().is_empty());
        assert!(s.roster().load(account).await.unwrap().0.is_empty());
        assert_eq!(s.vcards().get(account).await.unwrap(), None);
        assert_eq!(
            s.private_xml()
                .get(account, "storage", "storage:bookmarks")
                .await
                .unwrap(),
            None
        );
        assert!(s.blocking().list(account).await.unwrap().is_empty());
        assert_eq!(s.log().usage(account.into()).await.unwrap(), LogUsage::default());
        assert!(fx.undelivered(account).await.is_empty());
    }
    assert_eq!(
        s.accounts().credentials(new).await.unwrap(),
        Some(Credentials::default())
    );
    assert_eq!(s.accounts().get(new).await.unwrap().unwrap().lock, None);
    // A client that cached the old account's roster version must get the full roster.
    assert_eq!(
        s.roster().changes_since(new, old_version).await.unwrap(),
        storage::RosterDelta::Full
    );
}

async fn logins_and_logouts_are_recorded(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let id = fx.account("juliet").await;
    let deleted = fx.account("rosaline").await;
    accounts.record_login(id);
    accounts.record_login(deleted);
    accounts.delete(deleted).await.unwrap();
    fx.time.advance(SECOND);
    accounts.record_logout(id, "gone to the balcony");
    fx.time.advance(SECOND);
    accounts.record_login(id);
    fx.storage.log().flush().await.unwrap();
    let account = accounts.get(id).await.unwrap().unwrap();
    assert_eq!(
        (account.last_login, account.last_logout),
        (
            Some(storage::time(START + 2 * SECOND)),
            Some(storage::time(START + SECOND))
        )
    );
    assert_eq!(account.last_status.as_deref(), Some("gone to the balcony"));
}

async fn changes_to_missing_account_report_failure(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let id = fx.account("rosaline").await;
    assert!(accounts.delete(id).await.unwrap());
    assert!(!accounts.delete(id).await.unwrap());
    assert!(!accounts.set_lock(id, Some(&Lock::default())).await.unwrap());
    assert!(!accounts.set_lock(id, None).await.unwrap());
    assert!(!accounts.change_credentials(id, &credentials(1)).await.unwrap());
    assert!(
        !accounts
            .upgrade_credentials(id, &credentials(1), &credentials(2))
            .await
            .unwrap()
    );
    assert_eq!(accounts.credentials(id).await.unwrap(), None);
    for result in [
        fx.storage
            .roster()
            .upsert(
                id,
                RosterItem {
                    jid: "a@b".to_owned(),
                    ..RosterItem::default()
                },
                9,
            )
            .await
            .map(|_| ()),
        fx.storage.vcards().set(id, b"<vCard/>", 100).await,
        fx.storage.private_xml().set(id, "a", "b", b"<a/>", 100).await,
        fx.storage.blocking().add(id, &["a@b"], 9).await,
    ] {
        assert!(matches!(result, Err(StorageError::Conflict(_))), "{result:?}");
    }
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn deleted_name_is_not_reused_before_other_nodes_have_polled() {
    let fx = Fixture::new(testkit::databases::Kind::Postgres).await;
    let old = fx.account("juliet").await;
    fx.storage.accounts().delete(old).await.unwrap();

    let mut creation = std::pin::pin!(fx.account("juliet"));
    tokio::select! {
        biased;
        () = tokio::time::sleep(std::time::Duration::from_secs(1)) => {}
        _ = &mut creation => panic!("name was reused within one journal polling interval"),
    }
    assert_ne!(creation.await, old);
}
