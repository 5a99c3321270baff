//! Mail, with a small mail server.

use std::{io, mem, path::PathBuf, sync::Arc};

use ::mail::{Encryption, Mailer, Settings};
use base64::{Engine, engine::general_purpose::STANDARD};
use ops::{OpsError, invitations::MailPasswordLink, server::TestMail};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
};
use transport::PublicUrl;

use crate::{Fixture, fixture, local, reader};

/// Starts a mail server. Returns its port, and the mails that it takes, each with the commands before it.
pub(super) async fn mail_server() -> (u16, UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (mails, received) = unbounded_channel();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            // A client may close the connection at any time.
            let _ = serve(socket, &mails).await;
        }
    });
    (port, received)
}

/// Speaks SMTP with one client. Refuses mails to `nobody`.
async fn serve(mut socket: TcpStream, mails: &UnboundedSender<String>) -> io::Result<()> {
    let (reader, mut writer) = socket.split();
    let (mut lines, mut mail, mut is_text) = (BufReader::new(reader).lines(), String::new(), false);
    writer.write_all(b"220 ready\r\n").await?;
    while let Some(line) = lines.next_line().await? {
        let answer = match line.as_str() {
            "." if is_text => {
                is_text = false;
                let _ = mails.send(mem::take(&mut mail));
                "250 taken"
            }
            "DATA" => {
                is_text = true;
                "354 go on"
            }
            line if !is_text && line.contains("nobody@") => "550 unknown",
            line => {
                mail += &format!("{line}\n");
                if is_text {
                    continue;
                }
                "250 yes"
            }
        };
        writer.write_all(format!("{answer}\r\n").as_bytes()).await?;
    }
    Ok(())
}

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

/// The text of a mail.
pub(super) fn text(mail: &str) -> String {
    let (_, encoded) = mail.split_once("\n\n").unwrap();
    String::from_utf8(STANDARD.decode(encoded.replace('\n', "")).unwrap()).unwrap()
}

#[tokio::test]
async fn a_link_for_a_new_password_goes_to_the_address_in_the_vcard() {
    let (fixture, (port, mut received)) = (fixture().await, mail_server().await);
    send_to(&fixture, port);
    let address = "a@one.example";
    fixture.add(address).await;
    let storage = &fixture.storage;
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    let account = storage.accounts().find(host, "a").await.unwrap().unwrap().id;
    let set_address = async |to: &str| {
        let card = format!("<vCard xmlns='vcard-temp'><EMAIL><USERID>{to}</USERID></EMAIL></vCard>");
        storage.vcards().set(account, card.as_bytes(), 1000).await.unwrap();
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
    assert_eq!(refused.to_string(), "the vCard of a@one.example has no email address");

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
    assert!(links.is_empty(), "a link that nobody has got is revoked");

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
async fn a_forgotten_password_is_reset_by_mail_but_not_that_of_an_administrator() {
    let (fixture, (port, mut received)) = (fixture().await, mail_server().await);
    send_to(&fixture, port);
    let (storage, from) = (&fixture.storage, [192, 0, 2, 1].into());
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    for name in ["a", "owner", "locked"] {
        fixture.add(&format!("{name}@one.example")).await;
        let account = storage.accounts().find(host, name).await.unwrap().unwrap().id;
        let card = format!("<vCard xmlns='vcard-temp'><EMAIL><USERID>{name}@home.example</USERID></EMAIL></vCard>");
        storage.vcards().set(account, card.as_bytes(), 1000).await.unwrap();
        if name == "owner" {
            storage
                .administrators()
                .grant(account, storage::Role::Owner, "test")
                .await
                .unwrap();
        }
    }
    fixture
        .call(&local(), crate::lock_of("locked@one.example", &crate::FOR_GOOD))
        .await
        .unwrap();
    let users = ops::self_service::SelfService::new(Arc::new(fixture.services.clone()), Arc::default());
    for name in ["owner", "locked", "unknown", "A", "a"] {
        users.send_reset_link("one.example", name, from).await;
    }
    let mail = received.try_recv().unwrap();
    assert!(mail.contains("RCPT TO:<a@home.example>"), "{mail}");
    assert!(received.try_recv().is_err(), "one mail for each account at a time");

    let text = text(&mail);
    let token = text
        .split_once("/invite/")
        .unwrap()
        .1
        .split_whitespace()
        .next()
        .unwrap();
    let new = crate::password("a new and long one");
    fixture
        .invitations
        .set_password(token, &new, [192, 0, 2, 7].into())
        .await
        .unwrap();
    users.log_in("one.example", "a", &new, from).await.unwrap();

    // A login with a token is for chat only, but can change the address in the vCard.
    let issuer = serde_json::json!([{"host": "one.example", "name": "app", "kind": "jwt", "settings": {
        "issuer": "app", "audience": "chat", "secret": "x".repeat(32), "accounts_of": "local",
    }}]);
    let values = setting::Values([("sources.list", setting::Value::Text(issuer.to_string()))].into());
    fixture.sources.configure(&values.read());
    users.send_reset_link("one.example", "a", from).await;
    assert!(received.try_recv().is_err());
    fixture.sources.configure(&sources::Settings::default());
    users.send_reset_link("one.example", "a", from).await;
    assert!(received.try_recv().is_ok());
}
