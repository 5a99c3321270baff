//! Accounts and groups from authentication backends, device passwords, SSO and account portal sessions.

use std::time::Duration;

use storage::{
    AccountId, BackendLink, BackendSyncState, Credentials, Cutoff, DevicePassword, Devices, GroupConfig, ListQuota,
    Lock, NewAccount, NewAccountData, NewToken, OriginKind, PushDevice, RevocationEvent, RosterItem, ShownTo,
    StorageError,
};

use crate::Fixture;
use crate::fixture::{SECOND, START, credentials};

on_every_database!(
    relink_requires_current_link_and_revokes_affected_access,
    groups_track_backend_and_member_display_names,
    import_fills_only_unused_backend_accounts,
    device_passwords_are_limited_expire_and_can_be_revoked,
    sso_keeps_refresh_tokens_and_codes_are_single_use,
    portal_sessions_are_limited_expire_and_can_be_revoked,
    sync_requests_and_reports_are_stored,
);

fn link(backend: &str) -> BackendLink {
    BackendLink {
        backend: Some(backend.to_owned()),
        data: r#"{"name":"straße"}"#.to_owned(),
        ..BackendLink::default()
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
        backend: "sso".to_owned(),
        expires_at: None,
    }
}

impl Fixture {
    async fn backend_account(&self, localpart: &str) -> AccountId {
        let keys = credentials(1);
        let link = link("staff");
        let new = NewAccount {
            link: Some(&link),
            source: OriginKind::Directory,
            ..NewAccount::new(self.host, localpart, &keys)
        };
        self.storage.accounts().add_many(&[new]).await.unwrap()[0].unwrap()
    }

    /// Gives a new account a token, a portal session, a device password and a push registration.
    async fn grant_all_access(&self, id: AccountId) {
        let token = NewToken {
            mechanism: "HT-SHA-256-EXPR".to_owned(),
            secret: vec![1; 32],
            expires_at: after(1),
            credentials_version: 0,
            revocations_version: 0,
        };
        let storage = &self.storage;
        let hash = id.get().to_be_bytes();
        storage.tokens().issue(id, "phone", &token, None).await.unwrap();
        storage
            .accounts()
            .add_portal_session(&hash, (id, 0), None, after(1))
            .await
            .unwrap();
        storage
            .devices()
            .add_password((id, 0), "Phone", &device(0))
            .await
            .unwrap();
        storage
            .push_registrations()
            .enable(id, "push.example", "node", &PushDevice::default(), None)
            .await
            .unwrap();
    }

    /// Returns the kinds of access that an account still has, separated by spaces.
    async fn remaining_access(&self, id: AccountId) -> String {
        let storage = &self.storage;
        let hash = id.get().to_be_bytes();
        let kinds = [
            (
                "login",
                storage.accounts().get(id).await.unwrap().unwrap().credentials_version == 0,
            ),
            ("token", !storage.tokens().find(id, "phone").await.unwrap().is_empty()),
            (
                "browser",
                storage.accounts().portal_session(&hash).await.unwrap().is_some(),
            ),
            ("device", !storage.devices().passwords(id).await.unwrap().is_empty()),
            ("push", !storage.push_registrations().list(id).await.unwrap().is_empty()),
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

async fn relink_requires_current_link_and_revokes_affected_access(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let staff = link("staff");
    let renamed = BackendLink {
        display_name: "Zoë".to_owned(),
        ..staff.clone()
    };
    let departed = BackendLink {
        deprovisioned_at: Some(after(0)),
        ..staff.clone()
    };
    for (name, to, event, expected) in [
        ("renamed", &renamed, None, ALL_ACCESS),
        (
            "entry",
            &renamed,
            Some(RevocationEvent::BackendEntryChanged),
            "login device push",
        ),
        ("password", &renamed, Some(RevocationEvent::BackendPasswordChanged), ""),
        ("left", &departed, None, ""),
        ("taken", &link("shop"), None, ""),
        ("freed", &BackendLink::default(), None, ""),
    ] {
        let id = fx.backend_account(name).await;
        fx.grant_all_access(id).await;
        assert!(
            !accounts
                .compare_and_swap_link(id, &link("outdated"), to, event)
                .await
                .unwrap()
        );
        assert_eq!(fx.remaining_access(id).await, ALL_ACCESS, "{name}");

        assert!(accounts.compare_and_swap_link(id, &staff, to, event).await.unwrap());
        assert_eq!(fx.remaining_access(id).await, expected, "{name}");
        let login = accounts.login_data(fx.host, name, true).await.unwrap().unwrap();
        assert_eq!((&login.link, &login.credentials), (to, &credentials(1)));
    }
    assert!(
        !accounts
            .compare_and_swap_link(AccountId::new(1000), &staff, &departed, None)
            .await
            .unwrap()
    );
}

async fn groups_track_backend_and_member_display_names(fx: Fixture) {
    let groups = fx.storage.groups();
    let config = GroupConfig {
        shown_to: ShownTo::Members,
        ..GroupConfig::default()
    };
    groups.create(fx.host, "friends", &config).await.unwrap();
    groups
        .create_with_backend(Some("removed"), fx.host, "team", &config)
        .await
        .unwrap();
    assert!(
        !groups
            .create_with_backend(Some("staff"), fx.host, "friends", &config)
            .await
            .unwrap()
    );
    let created = groups.get(fx.host, "team").await.unwrap().unwrap();
    assert_eq!(created.backend.as_deref(), Some("removed"));
    let team = created.id;
    groups.set_backend(team, "staff").await.unwrap();
    let listed = groups.list(fx.host).await.unwrap();
    assert!(
        listed
            .iter()
            .map(|group| group.backend.as_deref())
            .eq([None, Some("staff")])
    );

    let ann = fx.backend_account("ann").await;
    groups.add_members(team, &[ann, fx.account("ben").await]).await.unwrap();
    let before = groups.shared_snapshot(&[].into()).await.unwrap();
    let named = BackendLink {
        display_name: "Ann Archer".to_owned(),
        ..link("staff")
    };
    fx.storage
        .accounts()
        .compare_and_swap_link(ann, &link("staff"), &named, None)
        .await
        .unwrap();
    let after = groups.shared_snapshot(&[].into()).await.unwrap();
    assert!(before.names.is_empty() && after.version > before.version);
    assert_eq!(
        after.names,
        [("ann@capulet.example".to_owned(), named.display_name)].into()
    );

    for (earlier, members) in [(&before, 2), (&after, 0)] {
        let known = earlier.groups.iter().map(|it| (it.id, it.version)).collect();
        assert_eq!(
            groups.shared_snapshot(&known).await.unwrap().groups[1].members.len(),
            members
        );
    }
}

async fn import_fills_only_unused_backend_accounts(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let vcards = fx.storage.vcards();
    let quota = ListQuota { items: 10, bytes: 1000 };
    let contacts = [RosterItem {
        jid: "romeo@montague.example".to_owned(),
        listed: true,
        ..RosterItem::default()
    }];
    let names = ["Ann", "Archer", "", "", ""].map(str::to_owned);
    let data = NewAccountData {
        contacts: &contacts,
        contacts_quota: quota,
        blocked: &[],
        blocked_quota: quota,
        vcard: Some(b"<vCard>imported</vCard>"),
        names: Some(&names),
    };
    let lock = Lock {
        reason: Some("import".to_owned()),
        until: None,
    };
    let ann = fx.backend_account("ann").await;
    let locked = fx.backend_account("ben").await;
    let local = fx.account("cleo").await;
    accounts.set_lock(locked, Some(&lock)).await.unwrap();
    vcards.set(ann, b"<vCard/>", 100).await.unwrap();
    let profiles = async |after, limit| {
        let page = accounts.list_for_sync(fx.host, after, limit).await.unwrap();
        page.into_iter()
            .map(|it| (it.account.id, it.vcard_matches_backend))
            .collect::<Vec<_>>()
    };
    assert_eq!(profiles("", 2).await, [(ann, true), (locked, false)]);
    assert_eq!(profiles("ben", 2).await, [(local, false)]);

    let request = |jid: &str| RosterItem {
        jid: jid.to_owned(),
        pending_in: Some(b"<presence/>".to_vec()),
        ..RosterItem::default()
    };
    for jid in ["romeo@montague.example", "tybalt@capulet.example"] {
        fx.storage.roster().upsert(ann, request(jid), 10).await.unwrap();
    }
    for (id, expected) in [(local, false), (locked, false), (ann, true)] {
        assert_eq!(accounts.import_into_unused(id, &data, &lock).await.unwrap(), expected);
        assert_eq!(fx.storage.roster().load(id).await.unwrap().0.is_empty(), !expected);
    }
    let romeo = RosterItem {
        listed: true,
        ..request("romeo@montague.example")
    };
    assert_eq!(
        fx.storage.roster().load(ann).await.unwrap().0,
        [romeo, request("tybalt@capulet.example")]
    );
    assert_eq!(accounts.get(local).await.unwrap().unwrap().lock, None);
    assert_eq!(accounts.get(ann).await.unwrap().unwrap().lock.as_ref(), Some(&lock));
    assert_eq!(vcards.get(ann).await.unwrap().as_deref(), data.vcard);
    accounts.set_lock(ann, None).await.unwrap();
    assert!(!accounts.import_into_unused(ann, &data, &lock).await.unwrap());

    assert_eq!(profiles("", 1).await, [(ann, false)]);
    vcards.mark_unedited(ann).await.unwrap();
    assert_eq!(profiles("", 1).await, [(ann, true)]);
    vcards.set(ann, b"<vCard/>", 100).await.unwrap();
    assert_eq!(profiles("", 1).await, [(ann, false)]);
}

async fn device_passwords_are_limited_expire_and_can_be_revoked(fx: Fixture) {
    let devices = fx.storage.devices();
    let id = fx.account("juliet").await;
    let browser = DevicePassword {
        credentials: Credentials::default(),
        expires_at: Some(after(10)),
        ..device(0)
    };
    assert!(!devices.add_password((id, 1), "Outdated", &browser).await.unwrap());
    let all: Vec<_> = [browser]
        .into_iter()
        .chain((1..Devices::MAX_PASSWORDS).map(device))
        .collect();
    for password in &all {
        assert!(devices.add_password((id, 0), "Phone", password).await.unwrap());
    }
    assert_eq!(devices.passwords(id).await.unwrap(), all);
    let over_limit = devices.add_password((id, 0), "Phone", &device(100)).await;
    assert!(
        matches!(over_limit, Err(StorageError::TooLarge { .. })),
        "{over_limit:?}"
    );

    assert_eq!(devices.delete_expired().await.unwrap(), 0);
    fx.time.advance(10 * SECOND);
    assert_eq!(devices.passwords(id).await.unwrap(), all[1..]);
    assert_eq!(devices.delete_expired().await.unwrap(), 1);
    assert_eq!(devices.delete_unused(Cutoff::for_test(after(5))).await.unwrap(), 0);

    let listed = devices.list(id).await.unwrap();
    let first = listed.iter().find(|it| it.client == all[1].client).unwrap();
    assert!(first.has_device_password && first.has_access());
    assert_eq!(devices.revoke(fx.account("romeo").await, first.id).await.unwrap(), None);
    devices.revoke(id, first.id).await.unwrap();
    assert_eq!(devices.passwords(id).await.unwrap(), all[2..]);
}

async fn sso_keeps_refresh_tokens_and_codes_are_single_use(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let ann = fx.account("ann").await;
    let ben = fx.account("ben").await;
    let start = AccountId::new(0);
    let page = async |after, limit| {
        let page = accounts.sso_records(fx.host, "sso", after, limit).await.unwrap();
        page.into_iter()
            .map(|it| (it.account, it.refresh_token, it.confirmed_at))
            .collect::<Vec<_>>()
    };
    accounts.confirm_sso(ben, "sso", None).await.unwrap();
    accounts.confirm_sso(ben, "other", Some(b"other")).await.unwrap();
    for token in [Some(&b"first"[..]), Some(b"\xff\0"), None] {
        fx.time.advance(SECOND / 4);
        accounts.confirm_sso(ann, "sso", token).await.unwrap();
    }
    assert_eq!(page(start, 1).await, [(ann, Some(vec![0xff, 0]), fx.storage.now())]);
    assert_eq!(page(ann, 10).await, [(ben, None, after(0))]);

    for id in [ann, ben] {
        fx.grant_all_access(id).await;
    }
    accounts.end_sso(ann, "sso").await.unwrap();
    assert_eq!(
        [fx.remaining_access(ann).await, fx.remaining_access(ben).await],
        ["token push", ALL_ACCESS]
    );
    assert_eq!(page(start, 10).await, [(ben, None, after(0))]);

    let other_node = fx.open_again(|_| {}).await;
    let (local, remote) = tokio::join!(
        accounts.use_sso_code(&[1; 32]),
        other_node.accounts().use_sso_code(&[1; 32])
    );
    assert_ne!(local.unwrap(), remote.unwrap());
    fx.time.advance_by(Duration::from_mins(61));
    assert!(accounts.use_sso_code(&[2; 32]).await.unwrap());
    assert_eq!(accounts.delete_old_sso_codes().await.unwrap(), 1);
    assert!(!accounts.use_sso_code(&[2; 32]).await.unwrap());
}

async fn portal_sessions_are_limited_expire_and_can_be_revoked(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let id = fx.account("juliet").await;
    let find = async |number: u8| accounts.portal_session(&[number; 32]).await.unwrap();
    assert!(
        !accounts
            .add_portal_session(&[0; 32], (id, 1), None, after(100))
            .await
            .unwrap()
    );
    for number in 1..=17 {
        let hash = [number; 32];
        let expiry = after(number.into());
        assert!(
            accounts
                .add_portal_session(&hash, (id, 0), Some("sso"), expiry)
                .await
                .unwrap()
        );
    }
    assert_eq!([find(0).await, find(1).await], [None, None]);
    let session = find(2).await.unwrap();
    assert_eq!((session.account.id, &*session.domain), (id, "capulet.example"));
    assert_eq!(
        (session.provider.as_deref(), session.expires_at),
        (Some("sso"), after(2))
    );

    fx.time.advance(2 * SECOND);
    assert!(accounts.remove_portal_session(&[3; 32]).await.unwrap());
    assert!(!accounts.remove_portal_session(&[3; 32]).await.unwrap());
    assert_eq!([find(2).await, find(3).await], [None, None]);
    assert_eq!(accounts.delete_expired_portal_sessions().await.unwrap(), 1);

    let lock = Lock {
        reason: None,
        until: None,
    };
    assert!(find(4).await.is_some());
    accounts.set_lock(id, Some(&lock)).await.unwrap();
    assert_eq!(find(4).await, None);
}

async fn sync_requests_and_reports_are_stored(fx: Fixture) {
    let accounts = fx.storage.accounts();
    // Larger than a MySQL `BLOB` can hold.
    let report = vec![0xff; 100_000];
    accounts.store_sync_report(fx.host, "shop", b"first").await.unwrap();
    for source in ["shop", "staff", "staff", "web"] {
        accounts.request_sync(fx.host, source).await.unwrap();
    }
    accounts.store_sync_report(fx.host, "staff", &report).await.unwrap();
    let mut all = accounts.sync_states().await.unwrap();
    all.sort_by(|one, other| one.backend.cmp(&other.backend));
    let expected = [
        ("shop", 1, Some(b"first".to_vec())),
        ("staff", 2, Some(report)),
        ("web", 1, None),
    ];
    let expected = expected.map(|(source, requests, report)| BackendSyncState {
        domain: "capulet.example".to_owned(),
        backend: source.to_owned(),
        requests,
        report,
    });
    assert!(all == expected);
}
