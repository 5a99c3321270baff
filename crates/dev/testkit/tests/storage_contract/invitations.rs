//! Invitations and password reset links: usage limits, expiry and name reservation.

use storage::{
    AccountId, AddInvitationOutcome, CreateAccountOutcome, Credentials, GroupConfig, InvitationPurpose, Invitations,
    NewAccount, NewInvitation, RecoveryChange, RecoveryOutcome, Role, RoleChange,
};
use testkit::databases::Kind;

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    invitation_creates_one_account_per_use,
    name_is_reserved_for_invitee,
    new_account_inherits_invitation_groups_and_vcard,
    invitation_is_invalidated_by_expiry_or_account_deletion,
    contact_invitation_is_single_use,
    invitations_per_account_are_limited,
    password_change_invalidates_reset_link,
    reset_link_is_single_use_and_bound_to_account,
    granting_role_invalidates_reset_link,
    recovery_link_requires_confirmed_active_email,
    backfills_keep_only_authorized_reset_links,
);

const HOUR: i64 = 3600 * SECOND;

fn new_invitation(fx: &Fixture, token: u8) -> NewInvitation {
    NewInvitation {
        token_hash: [token; 32],
        host: fx.host,
        created_by: "the test".to_owned(),
        parent: storage::GrantParent::SERVER,
        purpose: InvitationPurpose::Account,
        localpart: None,
        account: None,
        groups: Vec::new(),
        uses: 1,
        expires_at: storage::time(START + HOUR),
        vcard: None,
    }
}

async fn add(fx: &Fixture, invitation: &NewInvitation) -> i64 {
    match fx.storage.invitations().add(invitation).await.unwrap() {
        AddInvitationOutcome::Added(id) => id,
        other => panic!("{other:?}"),
    }
}

async fn register(fx: &Fixture, name: &str, token: Option<u8>) -> CreateAccountOutcome {
    let credentials = Credentials::default();
    let hash = token.map(|token| [token; 32]);
    let account = NewAccount {
        invitation: hash.as_ref().map(<[u8; 32]>::as_slice),
        ..NewAccount::new(fx.host, name, &credentials)
    };
    fx.storage.accounts().add(&account).await.unwrap()
}

#[track_caller]
fn expect_created(creation: &CreateAccountOutcome) -> AccountId {
    match creation {
        CreateAccountOutcome::Created(id) => *id,
        other => panic!("{other:?}"),
    }
}

async fn invitation_creates_one_account_per_use(fx: Fixture) {
    let two = NewInvitation {
        uses: 2,
        ..new_invitation(&fx, 1)
    };
    add(&fx, &two).await;
    let invitations = fx.storage.invitations();
    expect_created(&register(&fx, "juliet", Some(1)).await);
    assert_eq!(register(&fx, "juliet", Some(1)).await, CreateAccountOutcome::NameTaken);
    let remaining = invitations.find(&[1; 32]).await.unwrap().unwrap().uses;
    assert_eq!(remaining, 1, "a rejected registration should not consume a use");
    expect_created(&register(&fx, "romeo", Some(1)).await);
    assert_eq!(register(&fx, "tybalt", Some(1)).await, CreateAccountOutcome::NotInvited);
    assert_eq!(invitations.find(&[1; 32]).await.unwrap(), None);
    assert_eq!(register(&fx, "tybalt", Some(2)).await, CreateAccountOutcome::NotInvited);
}

async fn name_is_reserved_for_invitee(fx: Fixture) {
    let named = |token, name: &str| NewInvitation {
        localpart: Some(name.to_owned()),
        ..new_invitation(&fx, token)
    };
    add(&fx, &named(1, "juliet")).await;
    let invitations = fx.storage.invitations();
    let again = invitations.add(&named(2, "juliet")).await.unwrap();
    assert_eq!(again, AddInvitationOutcome::NameTaken);
    fx.account("romeo").await;
    let taken = invitations.add(&named(2, "romeo")).await.unwrap();
    assert_eq!(taken, AddInvitationOutcome::NameTaken);
    assert_eq!(register(&fx, "juliet", None).await, CreateAccountOutcome::NameReserved);
    assert_eq!(
        register(&fx, "tybalt", Some(1)).await,
        CreateAccountOutcome::NotInvited,
        "the invitation is only valid for the name juliet"
    );
    expect_created(&register(&fx, "juliet", Some(1)).await);

    add(&fx, &named(3, "nurse")).await;
    fx.time.advance(HOUR);
    expect_created(&register(&fx, "nurse", None).await);
}

async fn new_account_inherits_invitation_groups_and_vcard(fx: Fixture) {
    let groups = fx.storage.groups();
    for name in ["family", "staff"] {
        assert!(groups.create(fx.host, name, &GroupConfig::default()).await.unwrap());
    }
    let family = groups.get(fx.host, "family").await.unwrap().unwrap().id;
    let invitation = NewInvitation {
        groups: vec![family],
        vcard: Some(storage::InitialVcard {
            xml: b"<vCard/>".to_vec(),
            full_name: "Juliet".to_owned(),
            email: "j@example.org".to_owned(),
        }),
        ..new_invitation(&fx, 1)
    };
    add(&fx, &invitation).await;
    let juliet = expect_created(&register(&fx, "juliet", Some(1)).await);
    let joined: Vec<String> = groups
        .memberships(juliet)
        .await
        .unwrap()
        .into_iter()
        .map(|membership| membership.group)
        .collect();
    assert_eq!(joined, ["family"]);
    let vcards = fx.storage.vcards();
    let account = fx.storage.accounts().get(juliet).await.unwrap().unwrap();
    assert_eq!(vcards.get(juliet).await.unwrap().unwrap(), b"<vCard/>");
    assert_eq!(
        vcards.names_by_account(&[account]).await.unwrap()[&juliet],
        ["Juliet", "", "", "j@example.org", "Juliet"]
    );
}

async fn invitation_is_invalidated_by_expiry_or_account_deletion(fx: Fixture) {
    let invitations = fx.storage.invitations();
    let juliet = fx.account("juliet").await;
    let by_juliet = NewInvitation {
        account: Some(juliet),
        ..new_invitation(&fx, 1)
    };
    let first = add(&fx, &by_juliet).await;
    let second = add(&fx, &new_invitation(&fx, 2)).await;
    let found = invitations.find(&[1; 32]).await.unwrap().unwrap();
    assert_eq!(found.account, Some((juliet, "juliet@capulet.example".to_owned())));
    let ids = async || {
        let listed = invitations.list(fx.host, i64::MAX, 10).await.unwrap();
        listed.into_iter().map(|invitation| invitation.id).collect::<Vec<_>>()
    };
    assert_eq!(ids().await, [second, first]);
    fx.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(ids().await, [second]);
    fx.time.advance(HOUR);
    assert_eq!(invitations.find(&[2; 32]).await.unwrap(), None);
    assert!(ids().await.is_empty());
    // XEP-0445 §5: a registration that is already in progress may complete after the token expires.
    assert_eq!(invitations.delete_expired().await.unwrap(), 0);
    expect_created(&register(&fx, "romeo", Some(2)).await);
    assert_eq!(invitations.delete_expired().await.unwrap(), 1);
    assert!(!invitations.remove(second).await.unwrap());
}

async fn contact_invitation_is_single_use(fx: Fixture) {
    let invitations = fx.storage.invitations();
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    let contact = NewInvitation {
        purpose: InvitationPurpose::Contact,
        account: Some(juliet),
        ..new_invitation(&fx, 1)
    };
    add(&fx, &contact).await;
    assert_eq!(
        register(&fx, "tybalt", Some(1)).await,
        CreateAccountOutcome::NotInvited,
        "a contact invitation should not allow registration"
    );
    assert!(
        !invitations.redeem_for_contact(&[1; 32], romeo).await.unwrap(),
        "the invitation belongs to juliet"
    );
    assert!(invitations.redeem_for_contact(&[1; 32], juliet).await.unwrap());
    assert!(!invitations.redeem_for_contact(&[1; 32], juliet).await.unwrap());
    let password = NewInvitation {
        purpose: InvitationPurpose::Password,
        account: Some(juliet),
        ..new_invitation(&fx, 2)
    };
    add(&fx, &password).await;
    assert!(!invitations.redeem_for_contact(&[2; 32], juliet).await.unwrap());
    assert_eq!(register(&fx, "tybalt", Some(2)).await, CreateAccountOutcome::NotInvited);
}

async fn invitations_per_account_are_limited(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let by_juliet = |token| NewInvitation {
        account: Some(juliet),
        ..new_invitation(&fx, token)
    };
    let limit = u8::try_from(Invitations::MAX_PER_ACCOUNT).unwrap();
    for token in 0..limit {
        add(&fx, &by_juliet(token)).await;
    }
    let over_limit = fx.storage.invitations().add(&by_juliet(limit)).await.unwrap();
    assert_eq!(over_limit, AddInvitationOutcome::TooMany);
    add(&fx, &new_invitation(&fx, limit)).await;
}

/// Adds password reset links for `first` (token 1) and `second` (token 2), and a contact invitation from `first` (token
/// 3).
async fn add_links(fx: &Fixture, first: AccountId, second: AccountId) {
    let links = [
        (1, InvitationPurpose::Password, first),
        (2, InvitationPurpose::Password, second),
        (3, InvitationPurpose::Contact, first),
    ];
    for (token, purpose, account) in links {
        let link = NewInvitation {
            purpose,
            account: Some(account),
            ..new_invitation(fx, token)
        };
        add(fx, &link).await;
    }
}

/// Asserts that the first account's password reset link is the only one that has been invalidated.
async fn assert_only_first_link_invalidated(fx: &Fixture) {
    for (token, is_valid) in [(1, false), (2, true), (3, true)] {
        let found = fx.storage.invitations().find(&[token; 32]).await.unwrap();
        assert_eq!(found.is_some(), is_valid, "{token}");
    }
}

async fn password_change_invalidates_reset_link(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    add_links(&fx, juliet, romeo).await;
    let accounts = fx.storage.accounts();
    assert!(
        accounts
            .change_credentials(juliet, &Credentials::default())
            .await
            .unwrap()
    );
    assert_only_first_link_invalidated(&fx).await;
}

async fn reset_link_is_single_use_and_bound_to_account(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    add_links(&fx, juliet, romeo).await;
    let credentials = Credentials::default();
    // Token 1 is Juliet's reset link, token 2 is Romeo's, and token 3 is a contact invitation.
    for (token, expected) in [(2, false), (3, false), (1, true), (1, false)] {
        let accounts = fx.storage.accounts();
        let hash = [token; 32];
        let changed = accounts.change_credentials_with_link(juliet, &hash, &credentials);
        assert_eq!(changed.await.unwrap(), expected, "{token}");
    }
    assert_only_first_link_invalidated(&fx).await;
}

async fn granting_role_invalidates_reset_link(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    add_links(&fx, juliet, romeo).await;
    let granted = fx.storage.administrators().grant(juliet, Role::Owner, "the test").await;
    assert_eq!(granted.unwrap(), RoleChange::Done);
    assert_only_first_link_invalidated(&fx).await;
}

async fn recovery_link_requires_confirmed_active_email(fx: Fixture) {
    const EMAIL: &str = "juliet@home.example";
    let juliet = fx.account("juliet").await;
    let accounts = fx.storage.accounts();
    let version = accounts.get(juliet).await.unwrap().unwrap().credentials_version;
    let confirm = RecoveryChange::Confirm(&[9; 32]);
    for (expiry, is_valid) in [(START - HOUR, false), (START + HOUR, true)] {
        let request = RecoveryChange::Request {
            address: EMAIL,
            token_hash: &[9; 32],
            expires_at: storage::time(expiry),
        };
        accounts
            .change_recovery_address(juliet, version, &request)
            .await
            .unwrap();
        assert_eq!(
            accounts.recovery_confirmation(&[9; 32]).await.unwrap().is_some(),
            is_valid
        );
        let outcome = accounts
            .change_recovery_address(juliet, version, &confirm)
            .await
            .unwrap();
        assert_eq!(outcome != RecoveryOutcome::Outdated, is_valid);
    }

    let link = NewInvitation {
        purpose: InvitationPurpose::Password,
        account: Some(juliet),
        ..new_invitation(&fx, 1)
    };
    let id = add(&fx, &link).await;
    assert!(
        !accounts
            .bind_recovery_link(juliet, "old@home.example", id)
            .await
            .unwrap()
    );
    assert!(accounts.bind_recovery_link(juliet, EMAIL, id).await.unwrap());

    accounts
        .change_credentials(juliet, &Credentials::default())
        .await
        .unwrap();
    let resume = RecoveryChange::Resume(EMAIL);
    let with_old_password = accounts
        .change_recovery_address(juliet, version, &resume)
        .await
        .unwrap();
    assert_eq!(with_old_password, RecoveryOutcome::Outdated);
    let id = add(&fx, &link).await;
    assert!(!accounts.bind_recovery_link(juliet, EMAIL, id).await.unwrap());
    assert!(accounts.recovery_address(juliet).await.unwrap().unwrap().is_suspended);

    accounts.delete(juliet).await.unwrap();
    assert_eq!(accounts.recovery_address(juliet).await.unwrap(), None);
}

async fn backfills_keep_only_authorized_reset_links(fx: Fixture) {
    const CREATORS: [(&str, bool); 6] = [
        ("owner@capulet.example", true),
        ("chief@capulet.example", true),
        ("demoted@capulet.example", false),
        ("removed@capulet.example", false),
        ("local:root", true),
        ("local:the server itself", false),
    ];
    for (name, role) in [
        ("owner", Role::Owner),
        ("chief", Role::Host(fx.host)),
        ("demoted", Role::ReadOnly),
    ] {
        let account = fx.account(name).await;
        fx.storage.administrators().grant(account, role, "test").await.unwrap();
    }
    for (token, (creator, _)) in (1..).zip(CREATORS) {
        let link = NewInvitation {
            purpose: InvitationPurpose::Password,
            account: Some(fx.account(&format!("user{token}")).await),
            created_by: creator.to_owned(),
            ..new_invitation(&fx, token)
        };
        add(&fx, &link).await;
    }

    let dialect = match fx.kind {
        Kind::Sqlite => "sqlite",
        Kind::Postgres => "postgres",
        Kind::Mysql => "mysql",
    };
    for name in ["0026_grant_parents", "0027_recovery"] {
        let path = format!(
            "{}/../../../migrations/{dialect}/{name}.sql",
            env!("CARGO_MANIFEST_DIR")
        );
        let migration = std::fs::read_to_string(path).unwrap();
        let (_, backfill) = migration.split_once("\n-- Backfill\n").unwrap();
        fx.database.execute(backfill).await.unwrap();
    }

    for (token, (creator, survives)) in (1_u8..).zip(CREATORS) {
        let found = fx.storage.invitations().find(&[token; 32]).await.unwrap();
        assert_eq!(found.is_some(), survives, "{creator}");
    }
}
