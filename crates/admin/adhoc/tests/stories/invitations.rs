//! XEP-0401: users invite contacts, and administrators invite new users.

use ops::Role;
use protocol::{Element, ns, xep::data_forms::Form};
use testkit::test_router::Client;

use crate::fixture::{Fixture, command, expect_completed, expect_error, expect_form, send_iq};

const HOST: Option<&str> = Some("localhost");

async fn execute(client: &mut Client, node: &str, content: &str) -> Element {
    let payload = format!(
        "<command xmlns='{}' node='urn:xmpp:invite#{node}' {content}</command>",
        ns::COMMANDS
    );
    send_iq(client, HOST, "set", &payload).await
}

/// Runs the account invitation command to completion.
async fn invite_user(client: &mut Client, name: &str, is_contact: bool) -> Element {
    let (session, _) = expect_form(&execute(client, "create-account", ">").await);
    let form = format!(
        "sessionid='{session}'><x xmlns='jabber:x:data' type='submit'>\
         <field var='username'><value>{name}</value></field>\
         <field var='roster-subscription'><value>{is_contact}</value></field></x>"
    );
    execute(client, "create-account", &form).await
}

#[track_caller]
fn links(response: &Element) -> Form {
    expect_completed(response);
    let form = Form::find_in(command(response)).unwrap();
    assert_eq!(form.form_type(), Some("urn:xmpp:invite#invitation"));
    let landing = form.get("landing-url").unwrap();
    assert!(landing.starts_with("https://localhost/invite/"), "{landing}");
    assert!(form.get("expire").unwrap().ends_with('Z'));
    form
}

#[tokio::test]
async fn any_user_can_invite_contact() {
    let fixture = Fixture::open().await;
    let mut romeo = fixture.harness.client("romeo@localhost/orchard").await;
    let items = format!("<query xmlns='{}' node='{}'/>", ns::DISCO_ITEMS, ns::COMMANDS);
    let listed = send_iq(&mut romeo, HOST, "get", &items).await.to_xml();
    assert!(listed.contains("node='urn:xmpp:invite#invite'"), "{listed}");
    assert_eq!(listed.matches("<item ").count(), 3, "{listed}");
    let form = links(&execute(&mut romeo, "invite", ">").await);
    let uri = form.get("uri").unwrap();
    assert!(uri.starts_with("xmpp:romeo@localhost?roster;preauth="), "{uri}");
    assert!(
        !uri.contains("ibr"),
        "only administrators' invitations allow registration: {uri}"
    );
    expect_error(&execute(&mut romeo, "create-account", ">").await, "forbidden");
}

#[tokio::test]
async fn administrator_invites_new_user_by_name() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner("chief@localhost/desk").await;
    let form = links(&execute(&mut chief, "invite", ">").await);
    assert!(form.get("uri").unwrap().ends_with(";ibr=y"));
    let form = links(&invite_user(&mut chief, "juliet", true).await);
    let uri = form.get("uri").unwrap();
    assert!(uri.starts_with("xmpp:juliet@localhost?register;preauth="), "{uri}");
    let again = invite_user(&mut chief, "juliet", false).await.to_xml();
    assert!(again.contains("this name is taken"), "{again}");
    // A read-only administrator is treated as a regular user.
    let mut reader = fixture.harness.client("reader@localhost/desk").await;
    let local = ops::Actor::Local { user: "root".into() };
    fixture
        .services
        .call(&local, testkit_ops::grant("reader@localhost", &Role::ReadOnly))
        .await
        .unwrap();
    let form = links(&execute(&mut reader, "invite", ">").await);
    assert!(!form.get("uri").unwrap().contains("ibr"));
}
