//! Invitations for tests.

use auth::{InvitationToken, SystemRandom};
use storage::{AddInvitationOutcome, InvitationPurpose, NewInvitation, Storage};

/// Stores a single-use account invitation that expires in an hour, and returns its token. `customize` may override any
/// field except the token.
///
/// # Panics
/// If the invitation cannot be stored.
pub async fn invite(storage: &Storage, domain: &str, customize: impl FnOnce(&mut NewInvitation)) -> String {
    let host = storage.hosts().find(domain).await.expect("database query failed");
    let token = InvitationToken::generate(&SystemRandom);
    let mut invitation = NewInvitation {
        token_hash: token.hash(),
        host: host.expect("unknown host"),
        created_by: "a test".to_owned(),
        parent: storage::GrantParent::SERVER,
        purpose: InvitationPurpose::Account,
        localpart: None,
        account: None,
        groups: Vec::new(),
        uses: 1,
        expires_at: storage.now() + jiff::SignedDuration::from_hours(1),
        vcard: None,
    };
    customize(&mut invitation);
    let added = storage
        .invitations()
        .add(&invitation)
        .await
        .expect("database query failed");
    assert!(matches!(added, AddInvitationOutcome::Added(_)), "{added:?}");
    token.reveal().to_owned()
}
