//! Outgoing email, tested against a minimal SMTP server.

use std::{path::PathBuf, sync::Arc};

use ops::{OpsError, invitations::MailPasswordLink, server::TestMail};
use storage::RecoveryChange;
use testkit::smtp::{mail_server, text};
use transport::{
    PublicUrl,
    mail::{Encryption, Mailer, Settings},
};

use crate::{Fixture, fixture, local, reader};

pub(super) fn send_to(fixture: &Fixture, port: u16) {
    fixture.mailer.configure(&Settings {
        server: "127.0.0.1".to_owned(),
        port,
        encryption: Encryption::None,
        sender: "chat@example.org".to_owned(),
        warn: vec!["one@example.org".to_owned(), "nobody@example.org".to_owned()],
        ..Settings::default()
    });
}

#[tokio::test]
async fn a_link_for_a_new_password_goes_to_the_recovery_address() {
    let (fixture, (port, mut received)) = (fixture().await, mail_server().await);
    send_to(&fixture, port);
    let address = "a@one.example";
    fixture.add(address).await;
    let storage = &fixture.storage;
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    let account = storage.accounts().find(host, "a").await.unwrap().unwrap().id;
    let set_address = async |to: &str| {
        let accounts = storage.accounts();
        let version = accounts.get(account).await.unwrap().unwrap().credentials_version;
        let request = RecoveryChange::Request {
            address: to,
            token_hash: &[1; 32],
            expires_at: storage::later(storage.now(), storage::days(1)),
        };
        for change in [request, RecoveryChange::Confirm(&[1; 32])] {
            accounts
                .change_recovery_address(account, version, &change)
                .await
                .unwrap();
        }
    };
    let refused = fixture
        .call(
            &local(),
            MailPasswordLink {
                jid: address.to_owned(),
                days: Some(2),
            },
        )
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("no active recovery address"), "{refused}");

    set_address("nobody@home.example").await;
    let refused = fixture
        .call(
            &local(),
            MailPasswordLink {
                jid: address.to_owned(),
                days: Some(2),
            },
        )
        .await
        .map(|it| it.address);
    assert!(matches!(refused, Err(OpsError::Refused(_))), "{refused:?}");
    let links = storage.invitations().list(host, i64::MAX, 10).await.unwrap();
    assert!(links.is_empty(), "an undelivered link should be revoked");

    set_address("a@home.example").await;
    let mut local_links = fixture.services.clone();
    local_links.invitations.public_url = Arc::new(PublicUrl::new(Some(443)).with_loopback(true));
    let link = MailPasswordLink {
        jid: address.to_owned(),
        days: Some(2),
    };
    let refused = local_links.call(&local(), link).await.unwrap_err();
    assert!(refused.to_string().contains("http.public_url"), "{refused}");

    let sent = fixture
        .call(
            &local(),
            MailPasswordLink {
                jid: address.to_owned(),
                days: Some(2),
            },
        )
        .await
        .unwrap()
        .address;
    assert_eq!(sent, "a@home.example");
    let got = received.recv().await.unwrap();
    assert!(got.contains("RCPT TO:<a@home.example>"), "{got}");
    assert!(text(&got).contains("https://one.example/invite/"), "{got}");
}

#[tokio::test]
async fn warnings_reach_all_addresses_that_exist() {
    let (fixture, (port, mut received)) = (fixture().await, mail_server().await);
    send_to(&fixture, port);
    let recipients = fixture.mailer.settings().warn.clone();
    fixture
        .mailer
        .send(&recipients, "Warning", "Warning: the disk is full\n")
        .await
        .unwrap();
    let got = received.recv().await.unwrap();
    assert!(got.contains("RCPT TO:<one@example.org>"), "{got}");
    assert!(text(&got).starts_with("Warning: the disk is full\r\n"), "{got}");
}

#[tokio::test]
async fn a_wrong_encryption_is_refused_with_the_name_of_its_setting() {
    let (port, _received) = mail_server().await;
    let mailer = Mailer::new(Arc::new(Vec::<PathBuf>::new));
    for encryption in [Encryption::Tls, Encryption::StartTls] {
        mailer.configure(&Settings {
            server: "127.0.0.1".to_owned(),
            port,
            encryption,
            sender: "chat@example.org".to_owned(),
            ..Settings::default()
        });
        let refused = mailer.send(&["a@home.example".to_owned()], "Test", "x").await;
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("check the encryption and port"), "{refused}");
    }
}

#[tokio::test]
async fn only_owners_send_test_mails() {
    let (fixture, (port, mut received)) = (fixture().await, mail_server().await);
    send_to(&fixture, port);
    let refused = fixture
        .call(
            &reader(),
            TestMail {
                address: "a@home.example".to_owned(),
            },
        )
        .await;
    assert!(matches!(refused, Err(OpsError::Denied { .. })), "{refused:?}");
    fixture
        .call(
            &local(),
            TestMail {
                address: "a@home.example".to_owned(),
            },
        )
        .await
        .unwrap();
    assert!(received.recv().await.unwrap().contains("Subject: Test mail"));
}

#[tokio::test]
async fn a_failed_test_mail_names_the_node() {
    let fixture = fixture().await;
    let address = "a@home.example".to_owned();
    let error = fixture.call(&local(), TestMail { address }).await.unwrap_err();
    assert!(error.to_string().ends_with("(node node1)"), "{error}");
}
