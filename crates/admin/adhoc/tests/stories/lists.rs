//! XEP-0133 commands that create and query accounts.

use protocol::{Element, ns, xep::data_forms::Form};
use testkit::test_router::Client;

use crate::fixture::{Fixture, asked, command, expect_completed, run};

const CHIEF: &str = "chief@localhost/desk";
const HOST: Option<&str> = Some("localhost");

/// Starts a single-step command and submits its form.
async fn done(client: &mut Client, name: &str, fields: &[(&str, &str)]) -> Element {
    let (session, _) = asked(&run(client, HOST, name, None, &[]).await);
    run(client, HOST, name, Some(&session), fields).await
}

#[track_caller]
fn result(answer: &Element) -> Form {
    expect_completed(answer);
    Form::find_in(command(answer)).unwrap()
}

#[tokio::test]
async fn a_new_account_has_the_name_and_e_mail_address_of_the_form() {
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
    expect_completed(&done(&mut chief, "add-user", &fields).await);
    let juliet = fixture.harness.account("juliet@localhost").await;
    let vcards = fixture.harness.router.storage().vcards();
    let card = String::from_utf8(vcards.get(juliet.id).await.unwrap().unwrap()).unwrap();
    for text in ["Juliet Capulet", "juliet@capulet.example"] {
        assert!(card.contains(text), "{card}");
    }
}

#[tokio::test]
async fn a_roster_is_shown_as_text_and_as_a_roster() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    fixture
        .harness
        .make_contacts("romeo@localhost", "juliet@localhost")
        .await;
    let romeo = ("accountjids", "romeo@localhost");
    let form = result(&done(&mut chief, "get-user-roster", &[romeo]).await);
    assert_eq!(form.values("contacts"), ["juliet@localhost: both"]);
    let item = form.others[0].find("item", ns::ROSTER).unwrap();
    assert_eq!(item.get("jid"), Some("juliet@localhost"));
    let two = [romeo, ("accountjid", "juliet@localhost")];
    let refused = done(&mut chief, "get-user-roster", &two).await.to_xml();
    assert!(refused.contains("enter one address only"), "{refused}");
}

#[tokio::test]
async fn locked_users_are_counted_and_listed() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    for name in ["benvolio@localhost", "romeo@localhost", "tybalt@localhost"] {
        fixture.harness.account(name).await;
        if name != "benvolio@localhost" {
            expect_completed(&done(&mut chief, "disable-user", &[("accountjids", name)]).await);
        }
    }
    let count = result(&run(&mut chief, HOST, "get-disabled-users-num", None, &[]).await);
    assert_eq!(count.get("disabledusersnum"), Some("2"));
    for (most, listed) in [("none", 2), ("1", 1)] {
        let answer = done(&mut chief, "get-disabled-users-list", &[("max_items", most)]).await;
        let all = ["romeo@localhost", "tybalt@localhost"];
        assert_eq!(result(&answer).values("disableduserjids"), &all[..listed]);
        let is_cut = answer.to_xml().contains("only the first 1");
        assert_eq!(is_cut, listed == 1, "{}", answer.to_xml());
    }
}

#[tokio::test]
async fn the_last_login_of_several_users_is_a_table() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    for name in ["romeo@localhost", "juliet@localhost"] {
        fixture.harness.account(name).await;
    }
    let romeo = ("accountjids", "romeo@localhost");
    let one = done(&mut chief, "get-user-lastlogin", &[romeo]).await;
    assert!(one.to_xml().contains("romeo@localhost has never logged in"));
    assert_eq!(result(&one).get("accountjids"), Some("romeo@localhost"));
    let both = [romeo, ("accountjid", "juliet@localhost")];
    let form = result(&done(&mut chief, "get-user-lastlogin", &both).await);
    assert_eq!((form.reported.len(), form.items.len()), (2, 2));
    assert_eq!(form.items[1][0].values, ["juliet@localhost"]);
}
