//! Invitations for tests.

use auth::{InvitationToken, SystemRandom};
use storage::{InvitationAdded, InvitationPurpose, NewInvitation, Storage};

/// Stores an invitation that creates one account within an hour, and returns its token. `change` may change everything
/// but the token.
///
/// # Panics
/// If the database refuses it.
pub async fn invite(storage: &Storage, domain: &str, change: impl FnOnce(&mut NewInvitation)) -> String {
    let host = storage.hosts().find(domain).await.expect("the database answers");
    let token = InvitationToken::generate(&SystemRandom);
    let mut new = NewInvitation {
        token_hash: token.hash(),
        host: host.expect("the host exists"),
        made_by: "a test".to_owned(),
        parent: storage::Parent::SERVER,
        purpose: InvitationPurpose::Account,
        localpart: None,
        account: None,
        groups: Vec::new(),
        uses: 1,
        expires_at: storage.now() + jiff::SignedDuration::from_hours(1),
        card: None,
    };
    change(&mut new);
    let added = storage.invitations().add(&new).await.expect("the database answers");
    assert!(matches!(added, InvitationAdded::Done(_)), "{added:?}");
    token.reveal().to_owned()
}
