//! Password reset links go only to a confirmed recovery address.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use ops::{OpsError, invitations::MailPasswordLink, self_service::SelfService, server::TestMail};
use storage::AccountId;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{
    Fixture, fixture, local,
    mail::{mail_server, send_to, text},
    password,
};

const HOST: &str = "one.example";
const JID: &str = "a@one.example";
const FROM: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const HOME: &str = "a@home.example";
const THIEF: &str = "thief@evil.example";

/// The account portal of a server with working email and the account [`JID`].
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
        send_to(&fixture, port);
        let address = HOME.to_owned();
        fixture.call(&local(), TestMail { address }).await.unwrap();
        received.try_recv().expect("email works");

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

    /// The recipient and text of the next email, if one was sent.
    fn next_mail(&mut self) -> Option<(String, String)> {
        let mail = self.received.try_recv().ok()?;
        let (_, rest) = mail.split_once("RCPT TO:<").unwrap();
        Some((rest.split_once('>').unwrap().0.to_owned(), text(&mail)))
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
        let user = self.users.find(token).await.unwrap().unwrap();
        self.users.set_reset_address(&user, &current, address, FROM).await?;
        Ok(())
    }

    async fn forget_password(&mut self) -> Option<(String, String)> {
        self.users.send_reset_link(HOST, "a", FROM).await;
        self.next_mail()
    }
}

#[tokio::test]
async fn vcard_address_gets_no_reset_link() {
    let mut portal = Portal::start().await;
    portal.put_in_vcard(THIEF).await;
    assert_eq!(portal.forget_password().await, None);
}

#[tokio::test]
async fn vcard_address_gets_no_link_from_an_administrator() {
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
    assert_eq!(portal.forget_password().await, None);
}
