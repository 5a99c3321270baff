//! XEP-0133 commands that create and query accounts.

use protocol::{Element, ns, xep::data_forms::Form};
use testkit::test_router::Client;

use crate::fixture::{Fixture, command, expect_completed, expect_form, run};

const CHIEF: &str = "chief@localhost/desk";
const HOST: Option<&str> = Some("localhost");

/// Starts a single-step command and submits its form.
async fn submit(client: &mut Client, name: &str, fields: &[(&str, &str)]) -> Element {
    let (session, _) = expect_form(&run(client, HOST, name, None, &[]).await);
    run(client, HOST, name, Some(&session), fields).await
}

#[track_caller]
fn result(response: &Element) -> Form {
    expect_completed(response);
    Form::find_in(command(response)).unwrap()
}

#[tokio::test]
async fn add_user_saves_name_and_email() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    let fields = [
        ("accountjid", "juliet@localhost"),
        ("password", "R0m30, R0m30!"),
        ("password-verify", "R0m30, R0m30!"),
        ("email", "juliet@capulet.example"),
        ("given_name", "Juliet"),
        ("surname", "Capulet"),
    ];
    expect_completed(&submit(&mut chief, "add-user", &fields).await);
    let juliet = fixture.harness.account("juliet@localhost").await;
    let vcards = fixture.harness.router.storage().vcards();
    let card = String::from_utf8(vcards.get(juliet.id).await.unwrap().unwrap()).unwrap();
    for text in ["Juliet Capulet", "juliet@capulet.example"] {
        assert!(card.contains(text), "{card}");
    }
}

#[tokio::test]
async fn roster_is_returned_as_text_and_xml() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    fixture
        .harness
        .make_contacts("romeo@localhost", "juliet@localhost")
        .await;
    let romeo = ("accountjids", "romeo@localhost");
    let form = result(&submit(&mut chief, "get-user-roster", &[romeo]).await);
    assert_eq!(form.values("contacts"), ["juliet@localhost: both"]);
    let item = form.extensions[0].find("item", ns::ROSTER).unwrap();
    assert_eq!(item.get("jid"), Some("juliet@localhost"));
    let two = [romeo, ("accountjid", "juliet@localhost")];
    let rejected = submit(&mut chief, "get-user-roster", &two).await.to_xml();
    assert!(rejected.contains("enter exactly one JID"), "{rejected}");
}

#[tokio::test]
async fn locked_users_are_counted_and_listed() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    for name in ["benvolio@localhost", "romeo@localhost", "tybalt@localhost"] {
        fixture.harness.account(name).await;
        if name != "benvolio@localhost" {
            expect_completed(&submit(&mut chief, "disable-user", &[("accountjids", name)]).await);
        }
    }
    let count = result(&run(&mut chief, HOST, "get-disabled-users-num", None, &[]).await);
    assert_eq!(count.get("disabledusersnum"), Some("2"));
    for (limit, listed) in [("none", 2), ("1", 1)] {
        let response = submit(&mut chief, "get-disabled-users-list", &[("max_items", limit)]).await;
        let all = ["romeo@localhost", "tybalt@localhost"];
        assert_eq!(result(&response).values("disableduserjids"), &all[..listed]);
        let is_truncated = response.to_xml().contains("only the first 1");
        assert_eq!(is_truncated, listed == 1, "{}", response.to_xml());
    }
}

#[tokio::test]
async fn last_login_of_multiple_users_is_table() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    for name in ["romeo@localhost", "juliet@localhost"] {
        fixture.harness.account(name).await;
    }
    let romeo = ("accountjids", "romeo@localhost");
    let one = submit(&mut chief, "get-user-lastlogin", &[romeo]).await;
    assert!(one.to_xml().contains("romeo@localhost has never logged in"));
    assert_eq!(result(&one).get("accountjids"), Some("romeo@localhost"));
    let both = [romeo, ("accountjid", "juliet@localhost")];
    let form = result(&submit(&mut chief, "get-user-lastlogin", &both).await);
    assert_eq!((form.reported.len(), form.items.len()), (2, 2));
    assert_eq!(form.items[1][0].values, ["juliet@localhost"]);
}
