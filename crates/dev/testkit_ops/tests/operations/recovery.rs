//! Password reset links go only to a confirmed recovery email address.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use logins::self_service::SelfService;
use ops::{
    OpsError,
    invitations::{CreatePasswordLink, MailPasswordLink},
    server::TestMail,
};
use storage::AccountId;
use testkit::smtp::{decode_body, mail_server};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{Fixture, fixture, local, mail::configure_smtp, password};

const HOST: &str = "one.example";
const JID: &str = "a@one.example";
const FROM: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const HOME: &str = "a@home.example";
const NEW_PASSWORD: &str = "a new and long one";
const THIEF: &str = "thief@evil.example";

/// An account portal with working email delivery and the account [`JID`].
struct Portal {
    fixture: Fixture,
    users: SelfService,
    account: AccountId,
    received: UnboundedReceiver<String>,
}

impl Portal {
    async fn start() -> Self {
        let fixture = fixture().await;
        let (port, mut received) = mail_server().await;
        configure_smtp(&fixture, port);
        let address = HOME.to_owned();
        fixture.call(&local(), TestMail { address }).await.unwrap();
        received.try_recv().expect("the test email should arrive");

        fixture.add(JID).await;
        let host = fixture.storage.hosts().find(HOST).await.unwrap().unwrap();
        let account = fixture.storage.accounts().find(host, "a").await.unwrap().unwrap().id;
        let users = SelfService::new(Arc::new(fixture.services.clone()), Arc::default());
        Self {
            fixture,
            users,
            account,
            received,
        }
    }

    /// Returns the recipient and body of the next email, if one was sent.
    fn next_mail(&mut self) -> Option<(String, String)> {
        let mail = self.received.try_recv().ok()?;
        let (_, rest) = mail.split_once("RCPT TO:<").unwrap();
        Some((rest.split_once('>').unwrap().0.to_owned(), decode_body(&mail)))
    }

    async fn put_in_vcard(&self, address: &str) {
        let card = format!("<vCard xmlns='vcard-temp'><EMAIL><USERID>{address}</USERID></EMAIL></vCard>");
        self.fixture
            .storage
            .vcards()
            .set(self.account, card.as_bytes(), 1000)
            .await
            .unwrap();
    }

    async fn submit(&self, address: &str, current: &str) -> Result<(), OpsError> {
        let current = password(current);
        let token = self.users.log_in(HOST, "a", &current, FROM).await.unwrap();
        let user = self.users.find(token, FROM).await.unwrap().unwrap();
        self.users.set_recovery_address(&user, &current, address, FROM).await?;
        Ok(())
    }

    async fn request_reset(&mut self) -> Option<(String, String)> {
        self.users.send_reset_link(HOST, "a", FROM).await;
        self.next_mail()
    }

    /// Submits a recovery email address and returns the confirmation token.
    async fn request(&mut self, address: &str, current: &str) -> String {
        self.submit(address, current).await.unwrap();
        let (to, body) = self.next_mail().unwrap();
        assert_eq!(to, address);
        token_after("?token=", &body)
    }

    async fn confirm(&self, token: &str, current: &str) -> Result<(), OpsError> {
        self.users
            .confirm_recovery_address(token, &password(current), FROM)
            .await
    }

    /// Sets and confirms the initial recovery address, then returns the token from a reset link sent to it.
    async fn enroll(&mut self, address: &str) -> String {
        let token = self.request(address, "secret").await;
        self.confirm(&token, "secret").await.unwrap();
        let (to, body) = self.request_reset().await.unwrap();
        assert_eq!(to, address);
        token_after("/invite/", &body)
    }

    async fn reset(&self, token: &str) -> Result<String, OpsError> {
        self.fixture
            .invitations
            .set_password(token, &password(NEW_PASSWORD), FROM)
            .await
    }
}

fn token_after(marker: &str, body: &str) -> String {
    let (_, rest) = body.split_once(marker).unwrap();
    rest.split_whitespace().next().unwrap().to_owned()
}

#[tokio::test]
async fn vcard_address_gets_no_reset_link() {
    let mut portal = Portal::start().await;
    portal.put_in_vcard(THIEF).await;
    assert_eq!(portal.request_reset().await, None);
}

#[tokio::test]
async fn vcard_address_gets_no_link_from_administrator() {
    let mut portal = Portal::start().await;
    portal.put_in_vcard(THIEF).await;
    let link = MailPasswordLink {
        jid: JID.to_owned(),
        days: None,
    };
    let sent = portal.fixture.call(&local(), link).await;
    assert_eq!(portal.next_mail(), None);
    assert!(sent.is_err());
}

#[tokio::test]
async fn recovery_address_is_not_published_and_needs_confirmation() {
    let mut portal = Portal::start().await;
    portal.submit(HOME, "secret").await.unwrap();
    let published = portal.fixture.live.changed.lock().unwrap().clone();
    assert!(published.is_empty(), "{published:?}");
    assert_eq!(portal.next_mail().unwrap().0, HOME);
    assert_eq!(portal.request_reset().await, None);
}

#[tokio::test]
async fn confirmation_requires_password_and_works_once() {
    let mut portal = Portal::start().await;
    let superseded = portal.request(THIEF, "secret").await;
    let token = portal.request(HOME, "secret").await;
    assert!(portal.confirm(&superseded, "secret").await.is_err());
    assert_eq!(
        portal
            .users
            .pending_recovery_address(&token, FROM)
            .await
            .unwrap()
            .address,
        HOME
    );
    assert!(portal.confirm(&token, "guess").await.is_err());
    portal.confirm(&token, "secret").await.unwrap();
    assert!(portal.confirm(&token, "secret").await.is_err());
    assert!(!portal.fixture.document(JID).await.contains(HOME));
}

#[tokio::test]
async fn reset_sends_notice_and_keeps_address() {
    let mut portal = Portal::start().await;
    let link = portal.enroll(HOME).await;
    assert_eq!(
        portal.request_reset().await,
        None,
        "only one link should be active at a time"
    );
    portal.reset(&link).await.unwrap();
    let (to, notice) = portal.next_mail().unwrap();
    assert!(to == HOME && notice.contains("was reset"), "{to}: {notice}");
    portal
        .users
        .log_in(HOST, "a", &password(NEW_PASSWORD), FROM)
        .await
        .unwrap();
    assert_eq!(portal.request_reset().await.unwrap().0, HOME);
}

#[tokio::test]
async fn replacing_or_removing_address_notifies_it_and_revokes_links() {
    let mut portal = Portal::start().await;
    let link = portal.enroll(HOME).await;
    let token = portal.request(THIEF, "secret").await;
    portal.confirm(&token, "secret").await.unwrap();
    assert_eq!(portal.next_mail().unwrap().0, HOME);
    assert!(portal.reset(&link).await.is_err());

    let link = token_after("/invite/", &portal.request_reset().await.unwrap().1);
    portal.submit("", "secret").await.unwrap();
    assert_eq!(portal.next_mail().unwrap().0, THIEF);
    assert!(portal.reset(&link).await.is_err());
    assert_eq!(portal.request_reset().await, None);
}

#[tokio::test]
async fn password_change_or_promotion_invalidates_attacker_address_and_links() {
    #[derive(Debug)]
    enum After {
        UserChange,
        AdministratorChange,
        AdministratorLink,
        Promotion,
    }

    for event in [
        After::UserChange,
        After::AdministratorChange,
        After::AdministratorLink,
        After::Promotion,
    ] {
        let mut portal = Portal::start().await;
        let link = portal.enroll(THIEF).await;
        let pending = portal.request("spare@evil.example", "secret").await;
        match event {
            After::UserChange => {
                let old = password("secret");
                let token = portal.users.log_in(HOST, "a", &old, FROM).await.unwrap();
                let user = portal.users.find(token, FROM).await.unwrap().unwrap();
                portal
                    .users
                    .change_password(&user, &old, &password(NEW_PASSWORD), FROM)
                    .await
                    .unwrap();
            }
            After::AdministratorChange => {
                let authenticator = &portal.fixture.authenticator;
                authenticator
                    .change_password(portal.account, NEW_PASSWORD)
                    .await
                    .unwrap();
            }
            After::AdministratorLink => {
                let create = CreatePasswordLink {
                    jid: JID.to_owned(),
                    days: None,
                };
                let page = portal.fixture.call(&local(), create).await.unwrap().page;
                portal.reset(&token_after("/invite/", &page)).await.unwrap();
                portal.next_mail().expect("a reset notice should be sent");
            }
            After::Promotion => {
                let administrators = portal.fixture.storage.administrators();
                administrators
                    .grant(portal.account, storage::Role::Owner, "test")
                    .await
                    .unwrap();
                assert!(portal.submit(THIEF, "secret").await.is_err());
            }
        }
        assert!(portal.reset(&link).await.is_err(), "{event:?}");
        assert!(
            portal.users.pending_recovery_address(&pending, FROM).await.is_err(),
            "{event:?}"
        );
        assert_eq!(portal.request_reset().await, None, "{event:?}");
    }
}

#[tokio::test]
async fn suspended_address_can_be_reactivated_and_still_gets_notices() {
    let mut portal = Portal::start().await;
    let authenticator = portal.fixture.authenticator.clone();
    portal.enroll(HOME).await;
    authenticator
        .change_password(portal.account, NEW_PASSWORD)
        .await
        .unwrap();
    portal.submit(HOME, NEW_PASSWORD).await.unwrap();
    assert!(portal.request_reset().await.unwrap().1.contains("/invite/"));

    authenticator.change_password(portal.account, "stolen").await.unwrap();
    let token = portal.request(THIEF, "stolen").await;
    portal.confirm(&token, "stolen").await.unwrap();
    assert_eq!(portal.next_mail().unwrap().0, HOME);
}

#[tokio::test]
async fn locked_account_gets_no_reset_link() {
    let mut portal = Portal::start().await;
    let token = portal.request(HOME, "secret").await;
    portal.confirm(&token, "secret").await.unwrap();
    portal
        .fixture
        .call(&local(), crate::lock_request(JID, &crate::PERMANENT_LOCK))
        .await
        .unwrap();
    assert_eq!(portal.request_reset().await, None);
}

#[tokio::test]
async fn confirmation_emails_are_rate_limited() {
    let mut portal = Portal::start().await;
    for number in 0..5 {
        portal.request(&format!("a{number}@home.example"), "secret").await;
    }
    assert!(matches!(
        portal.submit(HOME, "secret").await,
        Err(OpsError::TooManyAttempts)
    ));
    assert_eq!(portal.next_mail(), None);
}
