//! A password alone is not enough to administer the server from a chat client.

use ops::access::{ConsoleSettings, SecondFactorPolicy};
use protocol::{Element, sasl::scram::Hash};
use testkit::test_router::Client;

use crate::fixture::{Fixture, command, expect_completed, expect_error, expect_form, run};

const SECRET: [u8; 20] = *b"12345678901234567890";
const STEP_MICROS: i64 = 30_000_000;
const HOST: Option<&str> = Some("localhost");

impl Fixture {
    /// Sets up a second factor with [`SECRET`].
    async fn enroll(&self, client: &Client) {
        let factors = self.harness.router.storage().second_factors();
        let account = client.session.account.id;
        let context = format!("second factor {}", account.get());
        let sealed = self.services.sealing.seal(&context, &SECRET).await.unwrap();
        assert!(factors.begin_enrollment(account, &sealed).await.unwrap());
        assert!(factors.confirm(account, &sealed, 0, &[]).await.unwrap());
    }

    /// Computes the TOTP code `steps` time steps from now. Each code is single-use.
    fn code(&self, steps: i64) -> String {
        let step = self.harness.router.storage().now().as_microsecond() / STEP_MICROS + steps;
        let hash = Hash::Sha1.hmac(&SECRET, &[&step.to_be_bytes()]);
        let at = usize::from(hash[19] & 15);
        let word = u32::from_be_bytes([hash[at], hash[at + 1], hash[at + 2], hash[at + 3]]);
        format!("{:06}", (word & 0x7fff_ffff) % 1_000_000)
    }
}

fn prompts_for_code(response: &Element) -> bool {
    expect_form(response).1.find("code").is_some()
}

#[tokio::test]
async fn code_is_required_once_per_session() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner("chief@localhost/desk").await;
    fixture.harness.account("romeo@localhost").await;
    fixture.enroll(&chief).await;
    let romeo = ("accountjids", "romeo@localhost");

    let started = run(&mut chief, HOST, "disable-user", None, &[]).await;
    assert!(prompts_for_code(&started));
    let (session, _) = expect_form(&started);
    for wrong in [&[romeo][..], &[romeo, ("code", "000000x")]] {
        let rejected = run(&mut chief, HOST, "disable-user", Some(&session), wrong).await;
        assert!(prompts_for_code(&rejected), "the form is shown again");
        assert!(
            rejected.to_xml().contains("the code is incorrect"),
            "{}",
            rejected.to_xml()
        );
    }
    let account = fixture.harness.account("romeo@localhost").await;
    let accounts = fixture.harness.router.storage().accounts();
    assert!(accounts.get(account.id).await.unwrap().unwrap().lock.is_none());
    let code = fixture.code(0);
    let fields = [romeo, ("code", code.as_str())];
    expect_completed(&run(&mut chief, HOST, "disable-user", Some(&session), &fields).await);
    assert!(accounts.get(account.id).await.unwrap().unwrap().lock.is_some());

    // Verification applies to this session only, not to the account's other sessions.
    let started = run(&mut chief, HOST, "reenable-user", None, &[]).await;
    assert!(!prompts_for_code(&started));
    let (session, _) = expect_form(&started);
    expect_completed(&run(&mut chief, HOST, "reenable-user", Some(&session), &[romeo]).await);
    let mut thief = fixture.harness.client("chief@localhost/thief").await;
    let started = run(&mut thief, HOST, "disable-user", None, &[]).await;
    let (session, _) = expect_form(&started);
    let replayed = run(&mut thief, HOST, "disable-user", Some(&session), &fields).await;
    assert!(prompts_for_code(&replayed), "codes are single-use");
}

#[tokio::test]
async fn nothing_is_revealed_before_code_is_verified() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner("chief@localhost/desk").await;
    fixture.enroll(&chief).await;
    for name in [
        "get-registered-users-num",
        "get-user-roster",
        "user-stats",
        "edit-admin",
    ] {
        let started = run(&mut chief, HOST, name, None, &[]).await;
        assert!(
            prompts_for_code(&started) && !started.to_xml().contains("<value>chief@"),
            "{}",
            started.to_xml()
        );
    }
    let (session, _) = expect_form(&run(&mut chief, HOST, "edit-admin", None, &[]).await);
    let code = fixture.code(0);
    let shown = run(
        &mut chief,
        HOST,
        "edit-admin",
        Some(&session),
        &[("code", code.as_str())],
    )
    .await;
    assert!(
        !prompts_for_code(&shown) && shown.to_xml().contains("<value>chief@"),
        "{}",
        shown.to_xml()
    );
    expect_completed(&run(&mut chief, HOST, "get-registered-users-num", None, &[]).await);
}

#[tokio::test]
async fn valid_code_is_rejected_after_five_failures() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner("chief@localhost/desk").await;
    fixture.enroll(&chief).await;
    let (session, _) = expect_form(&run(&mut chief, HOST, "disable-user", None, &[]).await);
    for _ in 0..5 {
        let wrong = [("accountjids", "romeo@localhost"), ("code", "12345")];
        run(&mut chief, HOST, "disable-user", Some(&session), &wrong).await;
    }
    let code = fixture.code(0);
    let right = [("accountjids", "romeo@localhost"), ("code", code.as_str())];
    let rejected = run(&mut chief, HOST, "disable-user", Some(&session), &right).await;
    assert!(
        rejected.to_xml().contains("too many incorrect codes"),
        "{}",
        rejected.to_xml()
    );
}

#[tokio::test]
async fn mandatory_2fa_blocks_unenrolled_administrator() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner("chief@localhost/desk").await;
    fixture.console.store(std::sync::Arc::new(ConsoleSettings {
        second_factor: SecondFactorPolicy::Required,
        ..ConsoleSettings::default()
    }));
    expect_error(
        &run(&mut chief, HOST, "get-registered-users-num", None, &[]).await,
        "forbidden",
    );
    let text = expect_error(&run(&mut chief, HOST, "disable-user", None, &[]).await, "forbidden");
    assert!(text.contains("log in to the console and set it up first"), "{text}");
    fixture.enroll(&chief).await;
    assert!(prompts_for_code(
        &run(&mut chief, HOST, "disable-user", None, &[]).await
    ));
}

#[tokio::test]
async fn commands_are_accepted_from_allowed_networks_only() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner("chief@localhost/desk").await;
    fixture.console.store(std::sync::Arc::new(ConsoleSettings {
        allowed: vec!["192.0.2.0/24".parse().unwrap()],
        ..ConsoleSettings::default()
    }));
    for (address, is_allowed) in [("192.0.2.7:1", true), ("198.51.100.7:1", false), ("127.0.0.1:1", true)] {
        // Simulate resumption from this IP address.
        chief.session.set_address(address.parse().unwrap());
        for name in ["get-registered-users-num", "disable-user"] {
            let response = run(&mut chief, HOST, name, None, &[]).await;
            if is_allowed {
                command(&response);
            } else {
                let text = expect_error(&response, "forbidden");
                assert!(text.contains("console.allowed"), "{text}");
            }
        }
    }
}
