//! The confirmation page for a recovery email address.

use anyhow::Result;
use logins::self_service::CONFIRMATION_PATH;
use testkit::smtp;

use crate::fixture::{Fixture, PASSWORD, home};

const EMAIL: &str = "alice@home.example";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confirmation_requires_password_and_works_once() -> Result<()> {
    let (port, mut received) = smtp::mail_server().await;
    let home = home()?
        .with("HEARTH_PROPERTIES__MAIL__SERVER", "127.0.0.1")
        .with("HEARTH_PROPERTIES__MAIL__PORT", &port.to_string())
        .with("HEARTH_PROPERTIES__MAIL__ENCRYPTION", "none")
        .with("HEARTH_PROPERTIES__MAIL__SENDER", "chat@example.org");
    let fixture = Fixture::from_home(home, None)?;
    let mut alice = fixture.guest()?;
    alice
        .post_raw(
            "/account/login",
            &[("address", "alice@localhost"), ("password", PASSWORD)],
        )
        .says(303, "");
    alice
        .post("/account", "/account/mail", &[("mail", EMAIL), ("present", PASSWORD)])
        .says(303, "");

    let mail = smtp::decode_body(&received.try_recv()?);
    let link = mail[mail.find(CONFIRMATION_PATH).unwrap()..]
        .split_whitespace()
        .next()
        .unwrap();
    let mut reader = fixture.guest()?;
    let token = reader.get(link).says(200, EMAIL).field("token");
    let mut confirm =
        |password: &str| reader.post_raw(CONFIRMATION_PATH, &[("token", token.as_str()), ("present", password)]);

    assert!(confirm("a guess").body.contains("password is wrong"));
    assert!(!alice.get("/account").body.contains(EMAIL));

    confirm(PASSWORD).says(200, "a reset link will be sent to");
    alice.get("/account").says(200, EMAIL);
    assert!(confirm(PASSWORD).body.contains("already used"));
    Ok(())
}
