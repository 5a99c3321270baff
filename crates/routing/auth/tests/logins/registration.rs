//! Self-registration: quotas, approval and new account limits.

use auth::{Applicant, RegisteredAccount, RegistrationError, Settings};
use protocol::{Jid, sasl::FailureCondition};
use storage::{AccountId, InvitationPurpose, NewInvitation, OriginKind, RegistrationLimit, Role};

use crate::world::{HOST, HOUR, PASSWORD, World, address, fast_settings, tls};

const JULIET: &str = "juliet@example.org";

impl World {
    /// Registers an account, optionally using the invitation with the token hash `hash`.
    pub(crate) async fn register(
        &self,
        name: &str,
        from: &str,
        hash: Option<&[u8; 32]>,
    ) -> Result<RegisteredAccount, RegistrationError> {
        let invitation = match hash {
            Some(hash) => self.storage.invitations().find(hash).await.unwrap(),
            None => None,
        };
        let applicant = Applicant {
            host: self.host,
            jid: &Jid::from_parts(Some(name), HOST, None).unwrap(),
            password: PASSWORD,
            address: address(from),
            invitation: hash.zip(invitation.as_ref()),
        };
        let grant = self.authenticator.admit_applicant(applicant).await.unwrap();
        let prepared = self.authenticator.prepare_registration(grant).await?;
        prepared.complete().await
    }

    async fn invite(&self, made_by: &str, contact: AccountId) -> [u8; 32] {
        let new = NewInvitation {
            token_hash: [1; 32],
            host: self.host,
            created_by: made_by.to_owned(),
            parent: storage::GrantParent::SERVER,
            purpose: InvitationPurpose::Account,
            localpart: None,
            account: Some(contact),
            groups: Vec::new(),
            uses: 100,
            expires_at: storage::time(self.storage.now().as_microsecond() + HOUR),
            vcard: None,
        };
        self.storage.invitations().add(&new).await.unwrap();
        new.token_hash
    }
}

/// Each case gives the inviter, whether Juliet is an owner and the client's IP address, followed by the expected origin
/// and whether quotas and new account limits apply.
#[tokio::test]
async fn only_admin_invitation_or_trusted_network_bypasses_limits() {
    use OriginKind::{Invitation, OpenRegistration, UserInvitation};
    for (made_by, is_owner, from, origin_kind, is_limited) in [
        (None, false, "192.0.2.1", OpenRegistration, true),
        (None, false, "127.0.0.1", OpenRegistration, true),
        (None, false, "10.1.2.3", OpenRegistration, false),
        (Some(JULIET), false, "192.0.2.1", UserInvitation, true),
        (Some(JULIET), true, "192.0.2.1", Invitation, false),
        (Some("local:root"), false, "192.0.2.1", Invitation, false),
    ] {
        let mut settings = Settings {
            trusted_networks: vec!["10.0.0.0/8".parse().unwrap()],
            ..fast_settings()
        };
        settings.registration.needs_approval = true;
        let world = World::with(settings).await;
        let row = format!("{made_by:?} {is_owner} {from}");
        if is_owner {
            let administrators = world.storage.administrators();
            administrators.grant(world.juliet, Role::Owner, "a test").await.unwrap();
        }
        let hash = match made_by {
            Some(made_by) => Some(world.invite(made_by, world.juliet).await),
            None => None,
        };
        for name in ["ann", "ben", "cat"] {
            let new = world.register(name, from, hash.as_ref()).await.unwrap();
            assert_eq!(new.is_waiting, origin_kind != Invitation, "{row}");
            let origin = world.storage.accounts().origin(new.account).await.unwrap().unwrap();
            assert_eq!(
                (origin.source, origin.invited_by.as_deref()),
                (origin_kind, made_by),
                "{row}"
            );
            assert_eq!(origin.new_account_limits_until.is_some(), is_limited, "{row}");
        }
        let fourth = world.register("dan", from, hash.as_ref()).await;
        let is_rejected = matches!(fourth, Err(RegistrationError::TooMany(RegistrationLimit::Address)));
        assert_eq!((is_rejected, fourth.is_ok()), (is_limited, !is_limited), "{row}");
    }
}

#[tokio::test]
async fn over_quota_registration_is_rejected_before_hashing() {
    let world = World::new().await;
    for name in ["ann", "ben", "cat"] {
        world.register(name, "192.0.2.1", None).await.unwrap();
    }
    let applicant = Applicant {
        host: world.host,
        jid: &JULIET.parse().unwrap(),
        password: PASSWORD,
        address: address("192.0.2.1"),
        invitation: None,
    };
    let grant = world.authenticator.admit_applicant(applicant).await.unwrap();
    let rejected = world.authenticator.prepare_registration(grant).await.err();
    assert!(
        matches!(rejected, Some(RegistrationError::TooMany(_))),
        "the error must not reveal that the name is taken: {rejected:?}"
    );
}

#[tokio::test]
async fn pending_approval_is_disclosed_only_after_correct_password() {
    let mut settings = fast_settings();
    settings.registration.needs_approval = true;
    let world = World::with(settings).await;
    let new = world.register("ann", "192.0.2.1", None).await.unwrap();
    let rejected = world.plain(&tls(), "", "ann", PASSWORD).await.unwrap_err();
    assert_eq!(rejected.condition, FailureCondition::AccountDisabled);
    assert!(rejected.to_string().contains("is waiting for approval"), "{rejected}");
    let guess = world.plain(&tls(), "", "ann", "guess").await.unwrap_err();
    assert_eq!(
        guess.condition,
        FailureCondition::NotAuthorized,
        "a wrong password must not reveal the pending approval"
    );

    world
        .storage
        .accounts()
        .approve(new.account, storage::time(77))
        .await
        .unwrap();
    let login = world.plain(&tls(), "", "ann", PASSWORD).await.unwrap();
    assert_eq!(login.new_account_limits_until, Some(storage::time(77)));
}
