//! XEP-0133 §4.11, §4.12: blocked and allowed domains.

use ops::{Actor, Role};
use testkit::test_router::Client;

use crate::fixture::{Fixture, asked, expect_completed, expect_error, run};

const CHIEF: &str = "chief@localhost/desk";
const HOST: Option<&str> = Some("localhost");

/// Starts a command and returns the domains in its form, along with the command session ID.
async fn listed(client: &mut Client, name: &str, var: &str) -> (Vec<String>, String) {
    let (session, form) = asked(&run(client, HOST, name, None, &[]).await);
    (form.values(var).to_vec(), session)
}

#[tokio::test]
async fn an_owner_replaces_the_lists_of_blocked_and_allowed_domains() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    for (name, var) in [("edit-blacklist", "blacklistjids"), ("edit-whitelist", "whitelistjids")] {
        let (mut present, mut session) = listed(&mut chief, name, var).await;
        assert!(present.is_empty(), "{present:?}");
        for wanted in [&["one.example", "two.example"][..], &["two.example"]] {
            let values = wanted.join("</value><value>");
            expect_completed(&run(&mut chief, HOST, name, Some(&session), &[(var, values.as_str())]).await);
            (present, session) = listed(&mut chief, name, var).await;
            assert_eq!(present, wanted);
        }
    }
}

#[tokio::test]
async fn other_administrators_cannot_change_the_lists() {
    let fixture = Fixture::open().await;
    let mut helper = fixture.harness.client("helper@localhost/desk").await;
    let local = Actor::Local { user: "root".into() };
    let role = Role::Host("localhost".into());
    fixture
        .services
        .call(&local, testkit_ops::grant("helper@localhost", &role))
        .await
        .unwrap();
    let refused = run(&mut helper, HOST, "edit-blacklist", None, &[]).await;
    expect_error(&refused, "forbidden");
}
