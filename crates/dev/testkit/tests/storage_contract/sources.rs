//! Accounts and groups from authentication backends, device passwords, SSO and account portal sessions.

use std::time::Duration;

use storage::{
    AccountId, Credentials, Cutoff, DevicePassword, Devices, GroupConfig, ListQuota, Lock, NewAccount, NewAccountData,
    NewToken, OriginKind, PushDevice, RevocationEvent, RosterItem, ShownTo, SourceComparison, SourceLink, StorageError,
};

use crate::Fixture;
use crate::fixture::{SECOND, START, credentials};

on_every_database!(
    a_link_changes_only_from_its_present_value_and_ends_what_it_must,
    groups_know_their_source_and_the_names_of_their_members,
    only_an_unused_account_of_a_source_is_filled,
    device_passwords_are_limited_and_end,
    sign_ons_keep_their_tokens_and_codes_work_once,
    user_sessions_are_limited_and_end,
    comparisons_keep_their_requests_and_reports,
);

fn link(source: &str) -> SourceLink {
    SourceLink {
        source: Some(source.to_owned()),
        data: r#"{"name":"straße"}"#.to_owned(),
        ..SourceLink::default()
    }
}

fn after(secs: i64) -> jiff::Timestamp {
    storage::time(START + secs * SECOND)
}

fn device(number: usize) -> DevicePassword {
    DevicePassword {
        client: format!("{}{number}", DevicePassword::CLIENT_PREFIX),
        hash: vec![0xff; 32],
        credentials: credentials(1),
        source: "sso".to_owned(),
        expires_at: None,
    }
}

impl Fixture {
    async fn account_of_source(&self, localpart: &str) -> AccountId {
        let (keys, link) = (credentials(1), link("staff"));
        let new = NewAccount {
            link: Some(&link),
            source: OriginKind::Directory,
            ..NewAccount::open(self.host, localpart, &keys)
        };
        self.storage.accounts().add_many(&[new]).await.unwrap()[0].unwrap()
    }

    /// Gives a new account a token, a portal session, a device password and a push registration.
    async fn give_access(&self, id: AccountId) {
        let token = NewToken {
            mechanism: "HT-SHA-256-EXPR".to_owned(),
            secret: vec![1; 32],
            expires_at: after(1),
            credentials_version: 0,
            revocations_version: 0,
        };
        let (storage, hash) = (&self.storage, id.get().to_be_bytes());
        storage.tokens().issue(id, "phone", &token, None).await.unwrap();
        storage
            .accounts()
            .add_user_session(&hash, (id, 0), None, after(1))
            .await
            .unwrap();
        storage
            .devices()
            .add_password((id, 0), "Phone", &device(0))
            .await
            .unwrap();
        storage
            .push_services()
            .enable(id, "push.example", "node", &PushDevice::default(), None)
            .await
            .unwrap();
    }

    /// Returns the kinds of access that an account still has, separated by spaces.
    async fn access(&self, id: AccountId) -> String {
        let (storage, hash) = (&self.storage, id.get().to_be_bytes());
        let kinds = [
            (
                "login",
                storage.accounts().get(id).await.unwrap().unwrap().credentials_version == 0,
            ),
            ("token", !storage.tokens().find(id, "phone").await.unwrap().is_empty()),
            (
                "browser",
                storage.accounts().user_session(&hash).await.unwrap().is_some(),
            ),
            ("device", !storage.devices().passwords(id).await.unwrap().is_empty()),
            ("push", !storage.push_services().list(id).await.unwrap().is_empty()),
        ];
        kinds
            .iter()
            .filter(|(_, has)| *has)
            .map(|(kind, _)| *kind)
            .collect::<Vec<_>>()
            .join(" ")
    }
}

const ALL_ACCESS: &str = "login token browser device push";

async fn a_link_changes_only_from_its_present_value_and_ends_what_it_must(g: Fixture) {
    let (accounts, staff) = (g.storage.accounts(), link("staff"));
    let renamed = SourceLink {
        display_name: "Zoë".to_owned(),
        ..staff.clone()
    };
    let left = SourceLink {
        left_at: Some(after(0)),
        ..staff.clone()
    };
    for (name, to, noticed, expected) in [
        ("renamed", &renamed, None, ALL_ACCESS),
        (
            "entry",
            &renamed,
            Some(RevocationEvent::BackendEntryChanged),
            "login device push",
        ),
        ("password", &renamed, Some(RevocationEvent::BackendPasswordChanged), ""),
        ("left", &left, None, ""),
        ("taken", &link("shop"), None, ""),
        ("freed", &SourceLink::default(), None, ""),
    ] {
        let id = g.account_of_source(name).await;
        g.give_access(id).await;
        assert!(!accounts.relink(id, &link("outdated"), to, noticed).await.unwrap());
        assert_eq!(g.access(id).await, ALL_ACCESS, "{name}");

        assert!(accounts.relink(id, &staff, to, noticed).await.unwrap());
        assert_eq!(g.access(id).await, expected, "{name}");
        let login = accounts.for_login(g.host, name, true).await.unwrap().unwrap();
        assert_eq!((&login.link, &login.credentials), (to, &credentials(1)));
    }
    assert!(
        !accounts
            .relink(AccountId::new(1000), &staff, &left, None)
            .await
            .unwrap()
    );
}

async fn groups_know_their_source_and_the_names_of_their_members(g: Fixture) {
    let groups = g.storage.groups();
    let config = GroupConfig {
        shown_to: ShownTo::Members,
        ..GroupConfig::default()
    };
    groups.create(g.host, "friends", &config).await.unwrap();
    groups
        .create_from(Some("removed"), g.host, "team", &config)
        .await
        .unwrap();
    assert!(
        !groups
            .create_from(Some("staff"), g.host, "friends", &config)
            .await
            .unwrap()
    );
    let created = groups.get(g.host, "team").await.unwrap().unwrap();
    assert_eq!(created.source.as_deref(), Some("removed"));
    let team = created.number;
    groups.set_source(team, "staff").await.unwrap();
    let listed = groups.list(g.host).await.unwrap();
    assert!(
        listed
            .iter()
            .map(|group| group.source.as_deref())
            .eq([None, Some("staff")])
    );

    let ann = g.account_of_source("ann").await;
    groups.add_members(team, &[ann, g.account("ben").await]).await.unwrap();
    let before = groups.shared(&[].into()).await.unwrap();
    let named = SourceLink {
        display_name: "Ann Archer".to_owned(),
        ..link("staff")
    };
    g.storage
        .accounts()
        .relink(ann, &link("staff"), &named, None)
        .await
        .unwrap();
    let after = groups.shared(&[].into()).await.unwrap();
    assert!(before.names.is_empty() && after.version > before.version);
    assert_eq!(
        after.names,
        [("ann@capulet.example".to_owned(), named.display_name)].into()
    );

    for (earlier, members) in [(&before, 2), (&after, 0)] {
        let known = earlier.groups.iter().map(|it| (it.number, it.version)).collect();
        assert_eq!(groups.shared(&known).await.unwrap().groups[1].members.len(), members);
    }
}

async fn only_an_unused_account_of_a_source_is_filled(g: Fixture) {
    let (accounts, vcards) = (g.storage.accounts(), g.storage.vcards());
    let quota = ListQuota { items: 10, bytes: 1000 };
    let contacts = [RosterItem {
        jid: "romeo@montague.example".to_owned(),
        listed: true,
        ..RosterItem::default()
    }];
    let names = ["Ann", "Archer", "", ""].map(str::to_owned);
    let data = NewAccountData {
        contacts: &contacts,
        contacts_quota: quota,
        blocked: &[],
        blocked_quota: quota,
        card: Some(b"<vCard>imported</vCard>"),
        names: Some(&names),
    };
    let lock = Lock {
        reason: Some("import".to_owned()),
        until: None,
    };
    let (ann, locked, own) = (
        g.account_of_source("ann").await,
        g.account_of_source("ben").await,
        g.account("cleo").await,
    );
    accounts.set_lock(locked, Some(&lock)).await.unwrap();
    vcards.set(ann, b"<vCard/>", 100).await.unwrap();
    let profiles = async |after, limit| {
        let page = accounts.for_comparison(g.host, after, limit).await.unwrap();
        page.into_iter()
            .map(|it| (it.account.id, it.has_profile))
            .collect::<Vec<_>>()
    };
    assert_eq!(profiles("", 2).await, [(ann, true), (locked, false)]);
    assert_eq!(profiles("ben", 2).await, [(own, false)]);

    let request = |jid: &str| RosterItem {
        jid: jid.to_owned(),
        pending_in: Some(b"<presence/>".to_vec()),
        ..RosterItem::default()
    };
    for jid in ["romeo@montague.example", "tybalt@capulet.example"] {
        g.storage.roster().upsert(ann, request(jid), 10).await.unwrap();
    }
    for (id, expected) in [(own, false), (locked, false), (ann, true)] {
        assert_eq!(accounts.fill_unused(id, &data, &lock).await.unwrap(), expected);
        assert_eq!(g.storage.roster().load(id).await.unwrap().0.is_empty(), !expected);
    }
    let romeo = RosterItem {
        listed: true,
        ..request("romeo@montague.example")
    };
    assert_eq!(
        g.storage.roster().load(ann).await.unwrap().0,
        [romeo, request("tybalt@capulet.example")]
    );
    assert_eq!(accounts.get(own).await.unwrap().unwrap().lock, None);
    assert_eq!(accounts.get(ann).await.unwrap().unwrap().lock.as_ref(), Some(&lock));
    assert_eq!(vcards.get(ann).await.unwrap().as_deref(), data.card);
    accounts.set_lock(ann, None).await.unwrap();
    assert!(!accounts.fill_unused(ann, &data, &lock).await.unwrap());

    assert_eq!(profiles("", 1).await, [(ann, false)]);
    vcards.mark_unedited(ann).await.unwrap();
    assert_eq!(profiles("", 1).await, [(ann, true)]);
    vcards.set(ann, b"<vCard/>", 100).await.unwrap();
    assert_eq!(profiles("", 1).await, [(ann, false)]);
}

async fn device_passwords_are_limited_and_end(g: Fixture) {
    let (devices, id) = (g.storage.devices(), g.account("juliet").await);
    let browser = DevicePassword {
        credentials: Credentials::default(),
        expires_at: Some(after(10)),
        ..device(0)
    };
    assert!(!devices.add_password((id, 1), "Outdated", &browser).await.unwrap());
    let all: Vec<_> = [browser]
        .into_iter()
        .chain((1..Devices::PASSWORDS_MAX).map(device))
        .collect();
    for password in &all {
        assert!(devices.add_password((id, 0), "Phone", password).await.unwrap());
    }
    assert_eq!(devices.passwords(id).await.unwrap(), all);
    let surplus = devices.add_password((id, 0), "Phone", &device(100)).await;
    assert!(matches!(surplus, Err(StorageError::TooLarge { .. })), "{surplus:?}");

    assert_eq!(devices.delete_expired().await.unwrap(), 0);
    g.time.advance(10 * SECOND);
    assert_eq!(devices.passwords(id).await.unwrap(), all[1..]);
    assert_eq!(devices.delete_expired().await.unwrap(), 1);
    assert_eq!(devices.delete_unused(Cutoff::for_test(after(5))).await.unwrap(), 0);

    let listed = devices.list(id).await.unwrap();
    let first = listed.iter().find(|it| it.client == all[1].client).unwrap();
    assert!(first.has_own_password && first.has_access());
    assert_eq!(devices.revoke(g.account("romeo").await, first.id).await.unwrap(), None);
    devices.revoke(id, first.id).await.unwrap();
    assert_eq!(devices.passwords(id).await.unwrap(), all[2..]);
}

async fn sign_ons_keep_their_tokens_and_codes_work_once(g: Fixture) {
    let accounts = g.storage.accounts();
    let (ann, ben, start) = (g.account("ann").await, g.account("ben").await, AccountId::new(0));
    let page = async |after, limit| {
        let page = accounts.sign_ons(g.host, "sso", after, limit).await.unwrap();
        page.into_iter()
            .map(|it| (it.account, it.refresh_token, it.confirmed_at))
            .collect::<Vec<_>>()
    };
    accounts.confirm_sign_on(ben, "sso", None).await.unwrap();
    accounts.confirm_sign_on(ben, "other", Some(b"other")).await.unwrap();
    for token in [Some(&b"first"[..]), Some(b"\xff\0"), None] {
        g.time.advance(SECOND / 4);
        accounts.confirm_sign_on(ann, "sso", token).await.unwrap();
    }
    assert_eq!(page(start, 1).await, [(ann, Some(vec![0xff, 0]), g.storage.now())]);
    assert_eq!(page(ann, 10).await, [(ben, None, after(0))]);

    for id in [ann, ben] {
        g.give_access(id).await;
    }
    accounts.end_sign_on(ann, "sso").await.unwrap();
    assert_eq!([g.access(ann).await, g.access(ben).await], ["token push", ALL_ACCESS]);
    assert_eq!(page(start, 10).await, [(ben, None, after(0))]);

    let other_node = g.open_again(|_| {}).await;
    let (here, there) = tokio::join!(
        accounts.use_sign_on_code(&[1; 32]),
        other_node.accounts().use_sign_on_code(&[1; 32])
    );
    assert_ne!(here.unwrap(), there.unwrap());
    g.time.pass(Duration::from_mins(61));
    assert!(accounts.use_sign_on_code(&[2; 32]).await.unwrap());
    assert_eq!(accounts.delete_old_sign_on_codes().await.unwrap(), 1);
    assert!(!accounts.use_sign_on_code(&[2; 32]).await.unwrap());
}

async fn user_sessions_are_limited_and_end(g: Fixture) {
    let (accounts, id) = (g.storage.accounts(), g.account("juliet").await);
    let find = async |number: u8| accounts.user_session(&[number; 32]).await.unwrap();
    assert!(
        !accounts
            .add_user_session(&[0; 32], (id, 1), None, after(100))
            .await
            .unwrap()
    );
    for number in 1..=17 {
        let (hash, end) = ([number; 32], after(number.into()));
        assert!(
            accounts
                .add_user_session(&hash, (id, 0), Some("sso"), end)
                .await
                .unwrap()
        );
    }
    assert_eq!([find(0).await, find(1).await], [None, None]);
    let session = find(2).await.unwrap();
    assert_eq!((session.account.id, &*session.domain), (id, "capulet.example"));
    assert_eq!((session.source.as_deref(), session.expires_at), (Some("sso"), after(2)));

    g.time.advance(2 * SECOND);
    assert!(accounts.remove_user_session(&[3; 32]).await.unwrap());
    assert!(!accounts.remove_user_session(&[3; 32]).await.unwrap());
    assert_eq!([find(2).await, find(3).await], [None, None]);
    assert_eq!(accounts.delete_expired_user_sessions().await.unwrap(), 1);

    let lock = Lock {
        reason: None,
        until: None,
    };
    assert!(find(4).await.is_some());
    accounts.set_lock(id, Some(&lock)).await.unwrap();
    assert_eq!(find(4).await, None);
}

async fn comparisons_keep_their_requests_and_reports(g: Fixture) {
    let accounts = g.storage.accounts();
    // Larger than a MySQL `BLOB` can hold.
    let report = vec![0xff; 100_000];
    accounts.report_comparison(g.host, "shop", b"first").await.unwrap();
    for source in ["shop", "staff", "staff", "web"] {
        accounts.request_comparison(g.host, source).await.unwrap();
    }
    accounts.report_comparison(g.host, "staff", &report).await.unwrap();
    let mut all = accounts.comparisons().await.unwrap();
    all.sort_by(|one, other| one.source.cmp(&other.source));
    let expected = [
        ("shop", 1, Some(b"first".to_vec())),
        ("staff", 2, Some(report)),
        ("web", 1, None),
    ];
    let expected = expected.map(|(source, requests, report)| SourceComparison {
        domain: "capulet.example".to_owned(),
        source: source.to_owned(),
        requests,
        report,
    });
    assert!(all == expected);
}
