//! Creating, redeeming and revoking invitations and password reset links.

use std::ops::Deref;
use std::sync::Arc;

use auth::PasswordError;
use ops::{
    OpsError, Page, Role, Services,
    accounts::AddAccount,
    invitations::{
        CreateInvitation, CreatePasswordLink, InvitationFor, InvitationSettings, InviteContact, ListInvitations,
        RevokeInvitation,
    },
};
use storage::GroupConfig;

use crate::{Fixture, administrator, console::FROM, fixture, local, password};

struct World {
    fixture: Fixture,
}

impl Deref for World {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.fixture
    }
}

/// Creates two hosts and the account `a@one.example`.
async fn world() -> World {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    let settings = auth::Settings {
        iterations: 4096,
        failures_per_address: 2,
        ..auth::Settings::default()
    };
    fixture.authenticator.set_settings(settings);
    World { fixture }
}

impl World {
    /// Creates an invitation and returns its token.
    async fn token(&self, new: &CreateInvitation) -> String {
        token(&self.call(&local(), new.clone()).await.unwrap().page)
    }

    async fn register(&self, token: &str, name: &str) -> Result<String, OpsError> {
        let registered = self
            .invitations
            .register(token, name, "", &password("secret"), FROM)
            .await;
        registered.map(|(address, _)| address)
    }
}

fn token(page: &str) -> String {
    let token = page.strip_prefix("https://one.example/invite/");
    token.unwrap_or_else(|| panic!("{page}")).to_owned()
}

fn new() -> CreateInvitation {
    CreateInvitation {
        host: "one.example".into(),
        uses: Some(1),
        days: Some(7),
        ..CreateInvitation::default()
    }
}

#[tokio::test]
async fn an_invited_person_registers_once_and_gets_a_contact_and_groups() {
    let world = world().await;
    let host = world
        .fixture
        .storage
        .hosts()
        .find("one.example")
        .await
        .unwrap()
        .unwrap();
    let groups = world.fixture.storage.groups();
    groups.create(host, "Family", &GroupConfig::default()).await.unwrap();
    let invitation = CreateInvitation {
        contact: "a@one.example".into(),
        groups: vec!["Family".into()],
        ..new()
    };
    let token = world.token(&invitation).await;
    let open = world.invitations.open(&token, FROM).await.unwrap();
    assert_eq!(open.info.account.as_deref(), Some("a@one.example"));
    let uri = open.uri.unwrap();
    assert_eq!(uri, format!("xmpp:a@one.example?roster;preauth={token};ibr=y"));
    assert_eq!(world.register(&token, " Juliet ").await.unwrap(), "juliet@one.example");
    let friends = ("juliet@one.example".to_owned(), "a@one.example".to_owned());
    assert_eq!(*world.fixture.live.new_contacts.lock().unwrap(), [friends]);
    let family = groups.get(host, "Family").await.unwrap().unwrap();
    assert_eq!(family.members, 1);
    for (token, name) in [(token.as_str(), "romeo"), ("", "romeo"), ("x", "romeo")] {
        let refused = world.register(token, name).await;
        assert!(matches!(refused, Err(OpsError::NoInvitation)), "{refused:?}");
    }
}

#[tokio::test]
async fn a_taken_name_does_not_use_the_invitation_up_and_guessing_names_is_limited() {
    let world = world().await;
    let token = world.token(&new()).await;
    let bad = world.register(&token, "no name").await;
    assert!(matches!(bad, Err(OpsError::NoAccountAddress(_))), "{bad:?}");
    let taken = world.register(&token, "a").await;
    assert!(matches!(taken, Err(OpsError::NameTaken)), "{taken:?}");
    world.register(&token, "juliet").await.unwrap();
    let token = world.token(&CreateInvitation { uses: Some(5), ..new() }).await;
    let taken = world.register(&token, "juliet").await;
    assert!(matches!(taken, Err(OpsError::NameTaken)), "{taken:?}");
    let blocked = world.register(&token, "nurse").await;
    assert!(matches!(blocked, Err(OpsError::TooManyTries)), "{blocked:?}");
}

#[tokio::test]
async fn an_invitation_with_a_name_reserves_it() {
    let world = world().await;
    let named = CreateInvitation {
        name: "juliet".into(),
        ..new()
    };
    let token = world.token(&named).await;
    let again = world.call(&local(), named).await;
    assert!(matches!(again, Err(OpsError::NameTaken)), "{again:?}");
    let made = world
        .call(
            &local(),
            AddAccount {
                jid: "juliet@one.example".to_owned(),
                password: password("x"),
                ..AddAccount::default()
            },
        )
        .await;
    assert!(matches!(made, Err(OpsError::Reserved(_))), "{made:?}");
    // The invitation's name overrides the requested one.
    assert_eq!(world.register(&token, "nurse").await.unwrap(), "juliet@one.example");
}

#[tokio::test]
async fn a_new_account_cannot_have_the_name_of_somebody_in_the_directory() {
    let world = world().await;
    world.fixture.add_source_with_alice();
    let added = world
        .call(
            &local(),
            AddAccount {
                jid: "Alice@one.example".to_owned(),
                password: password("secret"),
                ..AddAccount::default()
            },
        )
        .await;
    assert!(matches!(added, Err(OpsError::InSource(_))), "{added:?}");
    let named = CreateInvitation {
        name: "alice".into(),
        ..new()
    };
    let invited = world.call(&local(), named).await;
    assert!(matches!(invited, Err(OpsError::InSource(_))), "{invited:?}");
    let token = world.token(&new()).await;
    let registered = world.register(&token, "alice").await;
    assert!(matches!(registered, Err(OpsError::NameTaken)), "{registered:?}");
    assert_eq!(world.register(&token, "juliet").await.unwrap(), "juliet@one.example");
}

#[tokio::test]
async fn a_password_in_the_directory_is_not_changed_with_a_link() {
    let world = world().await;
    world.fixture.add_source_with_alice();
    world.fixture.add_alice_by_source().await;
    let refused = world
        .call(
            &local(),
            CreatePasswordLink {
                jid: "alice@one.example".to_owned(),
                days: Some(2),
            },
        )
        .await;
    let is_right = matches!(refused, Err(OpsError::Password(PasswordError::InSource(_))));
    assert!(is_right, "{refused:?}");
}

#[tokio::test]
async fn an_invited_person_cannot_choose_a_reserved_name_but_an_administrator_can() {
    let world = world().await;
    let free = world.token(&new()).await;
    // "rn" looks like "m".
    for name in ["postmaster", "adrnin"] {
        let refused = world.register(&free, name).await;
        assert!(matches!(refused, Err(OpsError::NameTaken)), "{name}: {refused:?}");
    }
    let world = self::world().await;
    let named = CreateInvitation {
        name: "support".into(),
        ..new()
    };
    let token = world.token(&named).await;
    assert_eq!(world.register(&token, "").await.unwrap(), "support@one.example");
    world.fixture.add("admin@one.example").await;
}

#[tokio::test]
async fn only_administrators_of_the_host_make_and_revoke_invitations() {
    let world = world().await;
    let links = world.call(&local(), new()).await.unwrap();
    for actor in [
        administrator("x@two.example", Role::Host("two.example".into())),
        administrator("x@one.example", Role::ReadOnly),
        administrator("x@one.example", Role::User),
    ] {
        let refused = [
            world.call(&actor, new()).await.err(),
            world
                .call(&actor, RevokeInvitation { id: links.id.clone() })
                .await
                .err(),
            world
                .call(
                    &actor,
                    CreatePasswordLink {
                        jid: "a@one.example".to_owned(),
                        days: Some(2),
                    },
                )
                .await
                .err(),
        ];
        for refused in refused {
            assert!(matches!(refused, Some(OpsError::Denied { .. })), "{actor}: {refused:?}");
        }
    }
    let chief = administrator("x@one.example", Role::Host("one.example".into()));
    let (listed, _) = world
        .call(
            &chief,
            ListInvitations {
                host: Some("one.example".to_owned()),
                page: Page::first(10),
            },
        )
        .await
        .map(|it| (it.invitations, it.next))
        .unwrap();
    assert_eq!((&listed[0].id, listed[0].purpose), (&links.id, InvitationFor::Account));
    world
        .call(&chief, RevokeInvitation { id: links.id.clone() })
        .await
        .unwrap();
    let opened = world.invitations.open(&token(&links.page), FROM).await;
    assert!(matches!(opened, Err(OpsError::NoInvitation)), "{opened:?}");
}

#[tokio::test]
async fn wrong_values_are_refused() {
    let world = world().await;
    for wrong in [
        CreateInvitation { uses: Some(0), ..new() },
        CreateInvitation {
            uses: Some(1001),
            ..new()
        },
        CreateInvitation { days: Some(0), ..new() },
        CreateInvitation {
            days: Some(366),
            ..new()
        },
        CreateInvitation {
            name: "juliet".into(),
            uses: Some(2),
            ..new()
        },
    ] {
        let refused = world.call(&local(), wrong.clone()).await;
        assert!(matches!(refused, Err(OpsError::Field(_))), "{wrong:?}: {refused:?}");
    }
    world.fixture.add("c@two.example").await;
    let contact = CreateInvitation {
        contact: "c@two.example".into(),
        ..new()
    };
    let refused = world.call(&local(), contact).await;
    assert!(matches!(refused, Err(OpsError::NoAccount(_))), "{refused:?}");
    let group = CreateInvitation {
        groups: vec!["None".into()],
        ..new()
    };
    let refused = world.call(&local(), group).await;
    assert!(matches!(refused, Err(OpsError::NoGroup(_))), "{refused:?}");
}

#[tokio::test]
async fn a_user_invites_contacts_and_new_accounts_only_if_that_is_allowed() {
    let world = world().await;
    let user = administrator("a@one.example", Role::User);
    let links = world.call(&user, InviteContact).await.unwrap();
    let contact = token(&links.page);
    assert_eq!(
        links.uri.unwrap(),
        format!("xmpp:a@one.example?roster;preauth={contact}")
    );
    let refused = world.register(&contact, "juliet").await;
    assert!(matches!(refused, Err(OpsError::NoInvitation)), "{refused:?}");
    world.invitations.settings.store(Arc::new(InvitationSettings {
        users_may_invite: true,
        ..InvitationSettings::default()
    }));
    let links = world.call(&user, InviteContact).await.unwrap();
    world.register(&token(&links.page), "juliet").await.unwrap();
    assert_eq!(world.fixture.live.new_contacts.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_link_sets_one_password_when_it_is_used_twice_at_the_same_time() {
    let world = world().await;
    let links = world
        .call(
            &local(),
            CreatePasswordLink {
                jid: "a@one.example".to_owned(),
                days: Some(2),
            },
        )
        .await;
    let token = token(&links.unwrap().page);
    let passwords = [password("the first password"), password("the second password")];
    let (first, second) = tokio::join!(
        world.invitations.set_password(&token, &passwords[0], FROM),
        world.invitations.set_password(&token, &passwords[1], FROM),
    );
    let (valid, refused) = match first {
        Ok(_) => ("the first password", second),
        Err(_) => ("the second password", first),
    };
    assert!(matches!(refused, Err(OpsError::NoInvitation)), "{refused:?}");
    let login = world
        .authenticator
        .check_password("one.example", "a", valid, FROM)
        .await;
    assert!(login.is_ok(), "the password from the successful request should work");
}

#[tokio::test]
async fn a_link_sets_a_new_password_once_and_ends_the_sessions() {
    let world = world().await;
    let links = world
        .call(
            &local(),
            CreatePasswordLink {
                jid: "a@one.example".to_owned(),
                days: Some(2),
            },
        )
        .await;
    let links = links.unwrap();
    assert_eq!(links.uri, None);
    let token = token(&links.page);
    let registered = world.register(&token, "juliet").await;
    assert!(matches!(registered, Err(OpsError::NoInvitation)), "{registered:?}");
    let address = world
        .invitations
        .set_password(&token, &password("new"), FROM)
        .await
        .unwrap();
    assert_eq!(address, "a@one.example");
    let login = world
        .authenticator
        .check_password("one.example", "a", "new", FROM)
        .await;
    assert!(login.is_ok(), "the new password should work");
    assert_eq!(*world.fixture.live.revoked.lock().unwrap(), ["a@one.example"]);
    let again = world.invitations.set_password(&token, &password("other"), FROM).await;
    assert!(matches!(again, Err(OpsError::NoInvitation)), "{again:?}");
    // An account invitation must not work as a password link.
    let invitation = CreateInvitation {
        contact: "a@one.example".into(),
        ..new()
    };
    let invitation = world.token(&invitation).await;
    let misused = world
        .invitations
        .set_password(&invitation, &password("mine"), FROM)
        .await;
    assert!(matches!(misused, Err(OpsError::NoInvitation)), "{misused:?}");
}
