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
    async fn token(&self, request: &CreateInvitation) -> String {
        token(&self.call(&local(), request.clone()).await.unwrap().page)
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

fn default_invitation() -> CreateInvitation {
    CreateInvitation {
        host: "one.example".into(),
        uses: Some(1),
        days: Some(7),
        ..CreateInvitation::default()
    }
}

#[tokio::test]
async fn invitee_registers_once_and_gets_contact_and_groups() {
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
        ..default_invitation()
    };
    let token = world.token(&invitation).await;
    let open = world.invitations.look_up(&token, FROM).await.unwrap();
    assert_eq!(open.info.account.as_deref(), Some("a@one.example"));
    let uri = open.uri.unwrap();
    assert_eq!(uri, format!("xmpp:a@one.example?roster;preauth={token};ibr=y"));
    assert_eq!(world.register(&token, " Juliet ").await.unwrap(), "juliet@one.example");
    let friends = ("juliet@one.example".to_owned(), "a@one.example".to_owned());
    assert_eq!(*world.fixture.live.new_contacts.lock().unwrap(), [friends]);
    let family = groups.get(host, "Family").await.unwrap().unwrap();
    assert_eq!(family.member_count, 1);
    for (token, name) in [(token.as_str(), "romeo"), ("", "romeo"), ("x", "romeo")] {
        let rejected = world.register(token, name).await;
        assert!(matches!(rejected, Err(OpsError::InvitationNotFound)), "{rejected:?}");
    }
}

#[tokio::test]
async fn taken_name_does_not_consume_invitation_and_guessing_is_limited() {
    let world = world().await;
    let token = world.token(&default_invitation()).await;
    let bad = world.register(&token, "no name").await;
    assert!(matches!(bad, Err(OpsError::InvalidAccountJid(_))), "{bad:?}");
    let taken = world.register(&token, "a").await;
    assert!(matches!(taken, Err(OpsError::NameTaken)), "{taken:?}");
    world.register(&token, "juliet").await.unwrap();
    let token = world
        .token(&CreateInvitation {
            uses: Some(5),
            ..default_invitation()
        })
        .await;
    let taken = world.register(&token, "juliet").await;
    assert!(matches!(taken, Err(OpsError::NameTaken)), "{taken:?}");
    let blocked = world.register(&token, "nurse").await;
    assert!(matches!(blocked, Err(OpsError::TooManyAttempts)), "{blocked:?}");
}

#[tokio::test]
async fn named_invitation_reserves_name() {
    let world = world().await;
    let named = CreateInvitation {
        name: "juliet".into(),
        ..default_invitation()
    };
    let token = world.token(&named).await;
    let again = world.call(&local(), named).await;
    assert!(matches!(again, Err(OpsError::NameTaken)), "{again:?}");
    let created = world
        .call(
            &local(),
            AddAccount {
                jid: "juliet@one.example".to_owned(),
                password: password("x"),
                ..AddAccount::default()
            },
        )
        .await;
    assert!(matches!(created, Err(OpsError::NameReserved(_))), "{created:?}");
    // The invitation's name overrides the requested one.
    assert_eq!(world.register(&token, "nurse").await.unwrap(), "juliet@one.example");
}

#[tokio::test]
async fn new_account_cannot_take_name_from_auth_backend() {
    let world = world().await;
    world.fixture.add_backend_with_alice();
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
    assert!(matches!(added, Err(OpsError::InAuthBackend(_))), "{added:?}");
    let named = CreateInvitation {
        name: "alice".into(),
        ..default_invitation()
    };
    let invited = world.call(&local(), named).await;
    assert!(matches!(invited, Err(OpsError::InAuthBackend(_))), "{invited:?}");
    let token = world.token(&default_invitation()).await;
    let registered = world.register(&token, "alice").await;
    assert!(matches!(registered, Err(OpsError::NameTaken)), "{registered:?}");
    assert_eq!(world.register(&token, "juliet").await.unwrap(), "juliet@one.example");
}

#[tokio::test]
async fn password_link_is_rejected_for_auth_backend_account() {
    let world = world().await;
    world.fixture.add_backend_with_alice();
    world.fixture.provision_alice().await;
    let rejected = world
        .call(
            &local(),
            CreatePasswordLink {
                jid: "alice@one.example".to_owned(),
                days: Some(2),
            },
        )
        .await;
    let is_expected = matches!(rejected, Err(OpsError::Password(PasswordError::ManagedByBackend(_))));
    assert!(is_expected, "{rejected:?}");
}

#[tokio::test]
async fn only_administrators_can_assign_reserved_names() {
    let world = world().await;
    let unnamed = world.token(&default_invitation()).await;
    // "rn" looks like "m".
    for name in ["postmaster", "adrnin"] {
        let rejected = world.register(&unnamed, name).await;
        assert!(matches!(rejected, Err(OpsError::NameTaken)), "{name}: {rejected:?}");
    }
    let world = self::world().await;
    let named = CreateInvitation {
        name: "support".into(),
        ..default_invitation()
    };
    let token = world.token(&named).await;
    assert_eq!(world.register(&token, "").await.unwrap(), "support@one.example");
    world.fixture.add("admin@one.example").await;
}

#[tokio::test]
async fn creating_and_revoking_invitations_requires_host_access() {
    let world = world().await;
    let links = world.call(&local(), default_invitation()).await.unwrap();
    for actor in [
        administrator("x@two.example", Role::Host("two.example".into())),
        administrator("x@one.example", Role::ReadOnly),
        administrator("x@one.example", Role::User),
    ] {
        let rejected = [
            world.call(&actor, default_invitation()).await.err(),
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
        for rejected in rejected {
            assert!(
                matches!(rejected, Some(OpsError::PermissionDenied { .. })),
                "{actor}: {rejected:?}"
            );
        }
    }
    let host_admin = administrator("x@one.example", Role::Host("one.example".into()));
    let (listed, _) = world
        .call(
            &host_admin,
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
        .call(&host_admin, RevokeInvitation { id: links.id.clone() })
        .await
        .unwrap();
    let opened = world.invitations.look_up(&token(&links.page), FROM).await;
    assert!(matches!(opened, Err(OpsError::InvitationNotFound)), "{opened:?}");
}

#[tokio::test]
async fn invalid_parameters_are_rejected() {
    let world = world().await;
    for invalid in [
        CreateInvitation {
            uses: Some(0),
            ..default_invitation()
        },
        CreateInvitation {
            uses: Some(1001),
            ..default_invitation()
        },
        CreateInvitation {
            days: Some(0),
            ..default_invitation()
        },
        CreateInvitation {
            days: Some(366),
            ..default_invitation()
        },
        CreateInvitation {
            name: "juliet".into(),
            uses: Some(2),
            ..default_invitation()
        },
    ] {
        let rejected = world.call(&local(), invalid.clone()).await;
        assert!(
            matches!(rejected, Err(OpsError::InvalidInput(_))),
            "{invalid:?}: {rejected:?}"
        );
    }
    world.fixture.add("c@two.example").await;
    let contact = CreateInvitation {
        contact: "c@two.example".into(),
        ..default_invitation()
    };
    let rejected = world.call(&local(), contact).await;
    assert!(matches!(rejected, Err(OpsError::AccountNotFound(_))), "{rejected:?}");
    let group = CreateInvitation {
        groups: vec!["None".into()],
        ..default_invitation()
    };
    let rejected = world.call(&local(), group).await;
    assert!(matches!(rejected, Err(OpsError::GroupNotFound(_))), "{rejected:?}");
}

#[tokio::test]
async fn user_invitation_allows_registration_only_if_enabled() {
    let world = world().await;
    let user = administrator("a@one.example", Role::User);
    let links = world.call(&user, InviteContact).await.unwrap();
    let contact = token(&links.page);
    assert_eq!(
        links.uri.unwrap(),
        format!("xmpp:a@one.example?roster;preauth={contact}")
    );
    let rejected = world.register(&contact, "juliet").await;
    assert!(matches!(rejected, Err(OpsError::InvitationNotFound)), "{rejected:?}");
    world.invitations.settings.store(Arc::new(InvitationSettings {
        users_may_invite: true,
        ..InvitationSettings::default()
    }));
    let links = world.call(&user, InviteContact).await.unwrap();
    world.register(&token(&links.page), "juliet").await.unwrap();
    assert_eq!(world.fixture.live.new_contacts.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn concurrent_uses_of_password_link_set_one_password() {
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
    let (valid, rejected) = match first {
        Ok(_) => ("the first password", second),
        Err(_) => ("the second password", first),
    };
    assert!(matches!(rejected, Err(OpsError::InvitationNotFound)), "{rejected:?}");
    let login = world
        .authenticator
        .check_password("one.example", "a", valid, FROM)
        .await;
    assert!(login.is_ok(), "the password from the successful request should work");
}

#[tokio::test]
async fn password_link_works_once_and_closes_sessions() {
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
    assert!(
        matches!(registered, Err(OpsError::InvitationNotFound)),
        "{registered:?}"
    );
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
    assert!(matches!(again, Err(OpsError::InvitationNotFound)), "{again:?}");
    // An account invitation must not work as a password link.
    let invitation = CreateInvitation {
        contact: "a@one.example".into(),
        ..default_invitation()
    };
    let invitation = world.token(&invitation).await;
    let misused = world
        .invitations
        .set_password(&invitation, &password("mine"), FROM)
        .await;
    assert!(matches!(misused, Err(OpsError::InvitationNotFound)), "{misused:?}");
}
