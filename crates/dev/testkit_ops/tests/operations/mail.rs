//! Outgoing email, tested against a minimal SMTP server.

use std::{path::PathBuf, sync::Arc};

use ops::{OpsError, invitations::MailPasswordLink, server::TestMail};
use storage::RecoveryChange;
use testkit::smtp::{decode_body, mail_server};
use transport::{
    PublicUrl,
    mail::{Encryption, Mailer, Settings},
};

use crate::{Fixture, fixture, local, reader};

pub(super) fn configure_smtp(fixture: &Fixture, port: u16) {
    fixture.mailer.configure(&Settings {
        server: "127.0.0.1".to_owned(),
        port,
        encryption: Encryption::None,
        sender: "chat@example.org".to_owned(),
        warning_recipients: vec!["one@example.org".to_owned(), "nobody@example.org".to_owned()],
        ..Settings::default()
    });
}

#[tokio::test]
async fn password_link_is_sent_to_recovery_address() {
    let fixture = fixture().await;
    let (port, mut received) = mail_server().await;
    configure_smtp(&fixture, port);
    let jid = "a@one.example";
    fixture.add(jid).await;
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
    let rejected = fixture
        .call(
            &local(),
            MailPasswordLink {
                jid: jid.to_owned(),
                days: Some(2),
            },
        )
        .await
        .unwrap_err();
    assert!(
        rejected.to_string().contains("no active recovery email address"),
        "{rejected}"
    );

    set_address("nobody@home.example").await;
    let rejected = fixture
        .call(
            &local(),
            MailPasswordLink {
                jid: jid.to_owned(),
                days: Some(2),
            },
        )
        .await
        .map(|it| it.address);
    assert!(matches!(rejected, Err(OpsError::Rejected(_))), "{rejected:?}");
    let links = storage.invitations().list(host, i64::MAX, 10).await.unwrap();
    assert!(links.is_empty(), "an undelivered link should be revoked");

    set_address("a@home.example").await;
    let mut local_links = fixture.services.clone();
    local_links.invitations.public_url = Arc::new(PublicUrl::new(Some(443)).with_loopback(true));
    let link = MailPasswordLink {
        jid: jid.to_owned(),
        days: Some(2),
    };
    let rejected = local_links.call(&local(), link).await.unwrap_err();
    assert!(rejected.to_string().contains("http.public_url"), "{rejected}");

    let sent = fixture
        .call(
            &local(),
            MailPasswordLink {
                jid: jid.to_owned(),
                days: Some(2),
            },
        )
        .await
        .unwrap()
        .address;
    assert_eq!(sent, "a@home.example");
    let email = received.recv().await.unwrap();
    assert!(email.contains("RCPT TO:<a@home.example>"), "{email}");
    assert!(decode_body(&email).contains("https://one.example/invite/"), "{email}");
}

#[tokio::test]
async fn warning_is_delivered_despite_unknown_recipient() {
    let fixture = fixture().await;
    let (port, mut received) = mail_server().await;
    configure_smtp(&fixture, port);
    let recipients = fixture.mailer.settings().warning_recipients.clone();
    fixture
        .mailer
        .send(&recipients, "Warning", "Warning: the disk is full\n")
        .await
        .unwrap();
    let email = received.recv().await.unwrap();
    assert!(email.contains("RCPT TO:<one@example.org>"), "{email}");
    assert!(
        decode_body(&email).starts_with("Warning: the disk is full\r\n"),
        "{email}"
    );
}

#[tokio::test]
async fn encryption_mismatch_error_names_setting() {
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
        let rejected = mailer.send(&["a@home.example".to_owned()], "Test", "x").await;
        let rejected = rejected.unwrap_err().to_string();
        assert!(rejected.contains("check the encryption and port"), "{rejected}");
    }
}

#[tokio::test]
async fn only_owners_send_test_emails() {
    let fixture = fixture().await;
    let (port, mut received) = mail_server().await;
    configure_smtp(&fixture, port);
    let rejected = fixture
        .call(
            &reader(),
            TestMail {
                address: "a@home.example".to_owned(),
            },
        )
        .await;
    assert!(
        matches!(rejected, Err(OpsError::PermissionDenied { .. })),
        "{rejected:?}"
    );
    fixture
        .call(
            &local(),
            TestMail {
                address: "a@home.example".to_owned(),
            },
        )
        .await
        .unwrap();
    assert!(received.recv().await.unwrap().contains("Subject: Test email"));
}

#[tokio::test]
async fn failed_test_email_names_node() {
    let fixture = fixture().await;
    let address = "a@home.example".to_owned();
    let error = fixture.call(&local(), TestMail { address }).await.unwrap_err();
    assert!(error.to_string().ends_with("(node node1)"), "{error}");
}
