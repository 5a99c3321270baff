//! Invitations and password reset links: usage limits, expiry and name reservation.

use storage::{
    AccountId, Creation, Credentials, GroupConfig, InvitationAdded, InvitationPurpose, Invitations, NewAccount,
    NewInvitation, RecoveryChange, RecoveryOutcome, Role, RoleChange,
};
use testkit::databases::Kind;

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    an_invitation_creates_as_many_accounts_as_it_has_uses,
    a_name_is_reserved_for_the_invited_person,
    new_accounts_get_the_groups_and_the_vcard_of_their_invitation,
    an_invitation_ends_with_its_time_and_its_account,
    a_contact_is_added_once,
    invitations_of_an_account_are_limited,
    a_link_for_a_new_password_ends_when_the_password_changes,
    a_link_for_a_new_password_is_used_once_and_for_its_account,
    a_link_for_a_new_password_ends_when_its_account_gets_a_role,
    recovery_links_need_a_confirmed_and_active_address,
    backfills_keep_only_authorised_password_links,
);

const HOUR: i64 = 3600 * SECOND;

fn new(g: &Fixture, token: u8) -> NewInvitation {
    NewInvitation {
        token_hash: [token; 32],
        host: g.host,
        made_by: "the test".to_owned(),
        parent: storage::Parent::SERVER,
        purpose: InvitationPurpose::Account,
        localpart: None,
        account: None,
        groups: Vec::new(),
        uses: 1,
        expires_at: storage::time(START + HOUR),
        card: None,
    }
}

async fn add(g: &Fixture, invitation: &NewInvitation) -> i64 {
    match g.storage.invitations().add(invitation).await.unwrap() {
        InvitationAdded::Done(id) => id,
        other => panic!("{other:?}"),
    }
}

async fn register(g: &Fixture, name: &str, token: Option<u8>) -> Creation {
    let (credentials, hash) = (Credentials::default(), token.map(|token| [token; 32]));
    let account = NewAccount {
        invitation: hash.as_ref().map(<[u8; 32]>::as_slice),
        ..NewAccount::open(g.host, name, &credentials)
    };
    g.storage.accounts().add(&account).await.unwrap()
}

#[track_caller]
fn made(creation: &Creation) -> AccountId {
    match creation {
        Creation::Made(id) => *id,
        other => panic!("{other:?}"),
    }
}

async fn an_invitation_creates_as_many_accounts_as_it_has_uses(g: Fixture) {
    let two = NewInvitation { uses: 2, ..new(&g, 1) };
    add(&g, &two).await;
    let invitations = g.storage.invitations();
    made(&register(&g, "juliet", Some(1)).await);
    assert_eq!(register(&g, "juliet", Some(1)).await, Creation::Taken);
    let left = invitations.find(&[1; 32]).await.unwrap().unwrap().uses;
    assert_eq!(left, 1, "a rejected registration should not consume a use");
    made(&register(&g, "romeo", Some(1)).await);
    assert_eq!(register(&g, "tybalt", Some(1)).await, Creation::NotInvited);
    assert_eq!(invitations.find(&[1; 32]).await.unwrap(), None);
    assert_eq!(register(&g, "tybalt", Some(2)).await, Creation::NotInvited);
}

async fn a_name_is_reserved_for_the_invited_person(g: Fixture) {
    let named = |token, name: &str| NewInvitation {
        localpart: Some(name.to_owned()),
        ..new(&g, token)
    };
    add(&g, &named(1, "juliet")).await;
    let invitations = g.storage.invitations();
    let again = invitations.add(&named(2, "juliet")).await.unwrap();
    assert_eq!(again, InvitationAdded::NameTaken);
    g.account("romeo").await;
    let taken = invitations.add(&named(2, "romeo")).await.unwrap();
    assert_eq!(taken, InvitationAdded::NameTaken);
    assert_eq!(register(&g, "juliet", None).await, Creation::Reserved);
    assert_eq!(
        register(&g, "tybalt", Some(1)).await,
        Creation::NotInvited,
        "the invitation is only valid for the name juliet"
    );
    made(&register(&g, "juliet", Some(1)).await);

    add(&g, &named(3, "nurse")).await;
    g.time.advance(HOUR);
    made(&register(&g, "nurse", None).await);
}

async fn new_accounts_get_the_groups_and_the_vcard_of_their_invitation(g: Fixture) {
    let groups = g.storage.groups();
    for name in ["family", "staff"] {
        assert!(groups.create(g.host, name, &GroupConfig::default()).await.unwrap());
    }
    let family = groups.get(g.host, "family").await.unwrap().unwrap().number;
    let invitation = NewInvitation {
        groups: vec![family],
        card: Some(storage::NewCard {
            xml: b"<vCard/>".to_vec(),
            full_name: "Juliet".to_owned(),
            email: "j@example.org".to_owned(),
        }),
        ..new(&g, 1)
    };
    add(&g, &invitation).await;
    let juliet = made(&register(&g, "juliet", Some(1)).await);
    let joined: Vec<String> = groups
        .of_account(juliet)
        .await
        .unwrap()
        .into_iter()
        .map(|membership| membership.group)
        .collect();
    assert_eq!(joined, ["family"]);
    let (vcards, account) = (
        g.storage.vcards(),
        g.storage.accounts().get(juliet).await.unwrap().unwrap(),
    );
    assert_eq!(vcards.get(juliet).await.unwrap().unwrap(), b"<vCard/>");
    assert_eq!(
        vcards.names_of(&[account]).await.unwrap()[&juliet],
        ["Juliet", "", "", "j@example.org"]
    );
}

async fn an_invitation_ends_with_its_time_and_its_account(g: Fixture) {
    let (invitations, juliet) = (g.storage.invitations(), g.account("juliet").await);
    let by_juliet = NewInvitation {
        account: Some(juliet),
        ..new(&g, 1)
    };
    let first = add(&g, &by_juliet).await;
    let second = add(&g, &new(&g, 2)).await;
    let found = invitations.find(&[1; 32]).await.unwrap().unwrap();
    assert_eq!(found.account, Some((juliet, "juliet@capulet.example".to_owned())));
    let ids = async || {
        let listed = invitations.list(g.host, i64::MAX, 10).await.unwrap();
        listed.into_iter().map(|invitation| invitation.id).collect::<Vec<_>>()
    };
    assert_eq!(ids().await, [second, first]);
    g.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(ids().await, [second]);
    g.time.advance(HOUR);
    assert_eq!(invitations.find(&[2; 32]).await.unwrap(), None);
    assert!(ids().await.is_empty());
    // XEP-0445 §5: a registration that is already in progress may complete after the token expires.
    assert_eq!(invitations.delete_expired().await.unwrap(), 0);
    made(&register(&g, "romeo", Some(2)).await);
    assert_eq!(invitations.delete_expired().await.unwrap(), 1);
    assert!(!invitations.remove(second).await.unwrap());
}

async fn a_contact_is_added_once(g: Fixture) {
    let (invitations, juliet, romeo) = (
        g.storage.invitations(),
        g.account("juliet").await,
        g.account("romeo").await,
    );
    let contact = NewInvitation {
        purpose: InvitationPurpose::Contact,
        account: Some(juliet),
        ..new(&g, 1)
    };
    add(&g, &contact).await;
    assert_eq!(
        register(&g, "tybalt", Some(1)).await,
        Creation::NotInvited,
        "a contact invitation should not allow registration"
    );
    assert!(
        !invitations.use_for_contact(&[1; 32], romeo).await.unwrap(),
        "the invitation belongs to juliet"
    );
    assert!(invitations.use_for_contact(&[1; 32], juliet).await.unwrap());
    assert!(!invitations.use_for_contact(&[1; 32], juliet).await.unwrap());
    let password = NewInvitation {
        purpose: InvitationPurpose::Password,
        account: Some(juliet),
        ..new(&g, 2)
    };
    add(&g, &password).await;
    assert!(!invitations.use_for_contact(&[2; 32], juliet).await.unwrap());
    assert_eq!(register(&g, "tybalt", Some(2)).await, Creation::NotInvited);
}

async fn invitations_of_an_account_are_limited(g: Fixture) {
    let juliet = g.account("juliet").await;
    let by_juliet = |token| NewInvitation {
        account: Some(juliet),
        ..new(&g, token)
    };
    let most = u8::try_from(Invitations::MAX_PER_ACCOUNT).unwrap();
    for token in 0..most {
        add(&g, &by_juliet(token)).await;
    }
    let more = g.storage.invitations().add(&by_juliet(most)).await.unwrap();
    assert_eq!(more, InvitationAdded::TooMany);
    add(&g, &new(&g, most)).await;
}

/// Adds password reset links for `first` (token 1) and `second` (token 2), and a contact invitation from `first` (token
/// 3).
async fn add_links(g: &Fixture, first: AccountId, second: AccountId) {
    let links = [
        (1, InvitationPurpose::Password, first),
        (2, InvitationPurpose::Password, second),
        (3, InvitationPurpose::Contact, first),
    ];
    for (token, purpose, account) in links {
        let link = NewInvitation {
            purpose,
            account: Some(account),
            ..new(g, token)
        };
        add(g, &link).await;
    }
}

/// Asserts that the first account's password reset link is the only one that has been invalidated.
async fn check_first_link_has_ended(g: &Fixture) {
    for (token, is_valid) in [(1, false), (2, true), (3, true)] {
        let found = g.storage.invitations().find(&[token; 32]).await.unwrap();
        assert_eq!(found.is_some(), is_valid, "{token}");
    }
}

async fn a_link_for_a_new_password_ends_when_the_password_changes(g: Fixture) {
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    add_links(&g, juliet, romeo).await;
    let accounts = g.storage.accounts();
    assert!(
        accounts
            .change_credentials(juliet, &Credentials::default())
            .await
            .unwrap()
    );
    check_first_link_has_ended(&g).await;
}

async fn a_link_for_a_new_password_is_used_once_and_for_its_account(g: Fixture) {
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    add_links(&g, juliet, romeo).await;
    let credentials = Credentials::default();
    // Token 1 is Juliet's reset link, token 2 is Romeo's, and token 3 is a contact invitation.
    for (token, expected) in [(2, false), (3, false), (1, true), (1, false)] {
        let (accounts, hash) = (g.storage.accounts(), [token; 32]);
        let changed = accounts.change_credentials_with_link(juliet, &hash, &credentials);
        assert_eq!(changed.await.unwrap(), expected, "{token}");
    }
    check_first_link_has_ended(&g).await;
}

async fn a_link_for_a_new_password_ends_when_its_account_gets_a_role(g: Fixture) {
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    add_links(&g, juliet, romeo).await;
    let granted = g.storage.administrators().grant(juliet, Role::Owner, "the test").await;
    assert_eq!(granted.unwrap(), RoleChange::Done);
    check_first_link_has_ended(&g).await;
}

async fn recovery_links_need_a_confirmed_and_active_address(g: Fixture) {
    const ADDRESS: &str = "juliet@home.example";
    let juliet = g.account("juliet").await;
    let accounts = g.storage.accounts();
    let version = accounts.get(juliet).await.unwrap().unwrap().credentials_version;
    let confirm = RecoveryChange::Confirm(&[9; 32]);
    for (expiry, is_valid) in [(START - HOUR, false), (START + HOUR, true)] {
        let request = RecoveryChange::Request {
            address: ADDRESS,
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
        ..new(&g, 1)
    };
    let id = add(&g, &link).await;
    assert!(
        !accounts
            .bind_recovery_link(juliet, "old@home.example", id)
            .await
            .unwrap()
    );
    assert!(accounts.bind_recovery_link(juliet, ADDRESS, id).await.unwrap());

    accounts
        .change_credentials(juliet, &Credentials::default())
        .await
        .unwrap();
    let resume = RecoveryChange::Resume(ADDRESS);
    let with_old_password = accounts
        .change_recovery_address(juliet, version, &resume)
        .await
        .unwrap();
    assert_eq!(with_old_password, RecoveryOutcome::Outdated);
    let id = add(&g, &link).await;
    assert!(!accounts.bind_recovery_link(juliet, ADDRESS, id).await.unwrap());
    assert!(accounts.recovery_address(juliet).await.unwrap().unwrap().is_suspended);

    accounts.delete(juliet).await.unwrap();
    assert_eq!(accounts.recovery_address(juliet).await.unwrap(), None);
}

async fn backfills_keep_only_authorised_password_links(g: Fixture) {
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
        ("chief", Role::Host(g.host)),
        ("demoted", Role::ReadOnly),
    ] {
        let account = g.account(name).await;
        g.storage.administrators().grant(account, role, "test").await.unwrap();
    }
    for (token, (creator, _)) in (1..).zip(CREATORS) {
        let link = NewInvitation {
            purpose: InvitationPurpose::Password,
            account: Some(g.account(&format!("user{token}")).await),
            made_by: creator.to_owned(),
            ..new(&g, token)
        };
        add(&g, &link).await;
    }

    let dialect = match g.kind {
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
        g.database.execute(backfill).await.unwrap();
    }

    for (token, (creator, survives)) in (1_u8..).zip(CREATORS) {
        let found = g.storage.invitations().find(&[token; 32]).await.unwrap();
        assert_eq!(found.is_some(), survives, "{creator}");
    }
}
