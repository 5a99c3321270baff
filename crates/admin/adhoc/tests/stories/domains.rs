//! XEP-0133 §4.11, §4.12: blocked and allowed domains.

use ops::{Actor, Role};
use testkit::test_router::Client;

use crate::fixture::{Fixture, expect_completed, expect_error, expect_form, run};

const CHIEF: &str = "chief@localhost/desk";
const HOST: Option<&str> = Some("localhost");

/// Starts a command and returns the domains in its form, along with the command session ID.
async fn current_domains(client: &mut Client, name: &str, var: &str) -> (Vec<String>, String) {
    let (session, form) = expect_form(&run(client, HOST, name, None, &[]).await);
    (form.values(var).to_vec(), session)
}

#[tokio::test]
async fn owner_replaces_blocklist_and_allowlist() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    for (name, var) in [("edit-blacklist", "blacklistjids"), ("edit-whitelist", "whitelistjids")] {
        let (mut current, mut session) = current_domains(&mut chief, name, var).await;
        assert!(current.is_empty(), "{current:?}");
        for wanted in [&["one.example", "two.example"][..], &["two.example"]] {
            let values = wanted.join("</value><value>");
            expect_completed(&run(&mut chief, HOST, name, Some(&session), &[(var, values.as_str())]).await);
            (current, session) = current_domains(&mut chief, name, var).await;
            assert_eq!(current, wanted);
        }
    }
}

#[tokio::test]
async fn host_administrator_cannot_edit_blocklist() {
    let fixture = Fixture::open().await;
    let mut helper = fixture.harness.client("helper@localhost/desk").await;
    let local = Actor::Local { user: "root".into() };
    let role = Role::Host("localhost".into());
    fixture
        .services
        .call(&local, testkit_ops::grant("helper@localhost", &role))
        .await
        .unwrap();
    let rejected = run(&mut helper, HOST, "edit-blacklist", None, &[]).await;
    expect_error(&rejected, "forbidden");
}
