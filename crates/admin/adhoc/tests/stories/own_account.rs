//! Commands addressed to the administrator's own account, where many clients look for them.

use protocol::{Element, ns};

use crate::fixture::{Fixture, admin_node, expect_completed, expect_error, expect_form, run, send_iq};

const CHIEF: &str = "chief@localhost/desk";

fn nodes(response: &Element) -> Vec<(String, String)> {
    let query = response.find("query", ns::DISCO_ITEMS).unwrap();
    let attribute = |item: &Element, name| item.get(name).unwrap().to_owned();
    let items = query.elements();
    items
        .map(|item| (attribute(item, "jid"), attribute(item, "node")))
        .collect()
}

#[tokio::test]
async fn commands_are_available_at_host_and_own_account() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner(CHIEF).await;
    let items = format!("<query xmlns='{}' node='{}'/>", ns::DISCO_ITEMS, ns::COMMANDS);
    for (to, jid) in [
        (Some("localhost"), "localhost"),
        (Some("chief@localhost"), "chief@localhost"),
        (None, "chief@localhost"),
    ] {
        let listed = nodes(&send_iq(&mut chief, to, "get", &items).await);
        assert!(listed.contains(&(jid.to_owned(), admin_node("add-user"))), "{listed:?}");
        let info = format!("<query xmlns='{}' node='{}'/>", ns::DISCO_INFO, admin_node("add-user"));
        let info = send_iq(&mut chief, to, "get", &info).await.to_xml();
        assert!(info.contains("category='automation'"), "{info}");
        // The count covers the account's host.
        let counted = run(&mut chief, to, "get-registered-users-num", None, &[]).await;
        expect_completed(&counted);
        assert!(counted.to_xml().contains("<value>1</value>"), "{}", counted.to_xml());
        // A command with a form can be continued at the JID where it was started.
        let (session, _) = expect_form(&run(&mut chief, to, "disable-user", None, &[]).await);
        let fields = [("accountjids", "nobody@localhost")];
        let again = run(&mut chief, to, "disable-user", Some(&session), &fields).await;
        assert!(again.to_xml().contains("account nobody@localhost not found"));
    }
}

#[tokio::test]
async fn regular_user_cannot_list_or_run_admin_commands() {
    let fixture = Fixture::open().await;
    fixture.owner(CHIEF).await;
    let mut romeo = fixture.harness.client("romeo@localhost/orchard").await;
    let items = format!("<query xmlns='{}' node='{}'/>", ns::DISCO_ITEMS, ns::COMMANDS);
    assert!(nodes(&send_iq(&mut romeo, None, "get", &items).await).is_empty());
    for to in [None, Some("localhost"), Some("chief@localhost")] {
        let rejected = run(&mut romeo, to, "get-registered-users-num", None, &[]).await;
        expect_error(&rejected, "forbidden");
    }
}
