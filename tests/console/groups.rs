//! Editing groups and account data in the admin console. Connected clients must see the changes immediately.

use anyhow::Result;
use protocol::{Element, Jid};
use testkit::client::{Client, Connect};
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response},
    fixture::{Fixture, OTHER, PASSWORD},
};

async fn online(fixture: &Fixture, name: &str) -> Client {
    let jid: Jid = format!("{name}@{DOMAIN}").parse().unwrap();
    let unbound = Connect::DirectTls(fixture.server.addresses().c2s_tls)
        .log_in(&jid, PASSWORD)
        .await;
    let mut client = unbound.unwrap().bind("sofa").await.unwrap();
    client.send_iq("get", None, "<query xmlns='jabber:iq:roster'/>").await;
    client.send_initial_presence().await;
    client
}

/// Runs blocking browser calls inside an asynchronous test.
fn browse<T>(run: impl FnOnce() -> T) -> T {
    tokio::task::block_in_place(run)
}

async fn expect_push(client: &mut Client, contact: &str) -> String {
    let is_push = |element: &Element| {
        element.get("type") == Some("set") && element.to_xml().contains(&format!("jid='{contact}'"))
            || element.get("type") == Some("set") && element.to_xml().contains(&format!("jid=\"{contact}\""))
    };
    client.receive(is_push).await.to_xml().replace('"', "'")
}

fn create_group(owner: &mut Browser, host: &str, name: &str, shown_to: &str, viewers: &str) -> Response {
    let fields = [
        ("host", host),
        ("name", name),
        ("shown_to", shown_to),
        ("viewers", viewers),
        ("display_name", ""),
        ("description", "for tests"),
    ];
    owner.post("/", "/groups/new", &fields)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_group_appears_in_rosters_immediately() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut alice = online(&fixture, "alice").await;
    let mut bob = online(&fixture, "bob").await;
    let mut owner = browse(|| fixture.logged_in("owner"));
    let path = format!("/groups/{DOMAIN}/The%20team");
    browse(|| {
        owner.get("/groups").says(200, "There are no groups here yet");
        create_group(&mut owner, DOMAIN, "The team", "groups", "nowhere")
            .says(422, "id=\"viewers-error\">Group nowhere at localhost not found");
        // The viewers field is now hidden but still submitted, so its value must be ignored.
        create_group(&mut owner, DOMAIN, "The team", "members", "nowhere").confirms(&path, "The group was created.");
        create_group(&mut owner, DOMAIN, "The team", "members", "").says(422, "id=\"name-error\">The group The team");
        owner.get("/groups?text=TEAM").says(200, "its members");
        let lines = format!("alice\nbob@{DOMAIN}\nnobody\ncarol@{OTHER}");
        let page = owner.post("/", &format!("{path}/members"), &[("lines", &lines)]);
        page.says(422, "Added: 2. Already members: 0.");
        page.says(422, "<li><code>nobody</code>: account nobody@localhost not found");
        page.says(
            422,
            &format!("<li><code>carol@{OTHER}</code>: only accounts on {DOMAIN} can be members"),
        );
        page.says(422, &format!("nobody\ncarol@{OTHER}</textarea>"));
        owner.get(&format!("{path}?prefix=al")).says(200, "alice@");
        owner
            .get(&format!("/accounts/alice@{DOMAIN}"))
            .says(200, &format!("<a href=\"{path}\">The team</a>"));
    });
    let item = expect_push(&mut alice, &format!("bob@{DOMAIN}")).await;
    assert!(
        item.contains("subscription='both'") && item.contains("<group>The team</group>"),
        "{item}"
    );
    expect_push(&mut bob, &format!("alice@{DOMAIN}")).await;
    browse(|| {
        let member = format!("bob@{DOMAIN}");
        let admins = format!("{path}/admins");
        owner
            .post("/", &admins, &[("member", &member), ("admin", "yes")])
            .confirms(&path, "The group was updated.");
        owner.get(&path).says(200, "<td data-label=\"Role\">administrator</td>");
        let remove = format!("{path}/members/remove");
        owner
            .post("/", &remove, &[("member", &member)])
            .confirms(&path, "The member was removed.");
        owner
            .post("/", &remove, &[("member", &member)])
            .says(404, "is not a member of this group");
    });
    let item = expect_push(&mut alice, &format!("bob@{DOMAIN}")).await;
    assert!(item.contains("subscription='remove'"), "{item}");
    browse(|| {
        owner
            .post("/", &format!("{path}/delete"), &[("confirm", "the team")])
            .says(422, "type The team");
        owner
            .post("/", &format!("{path}/delete"), &[("confirm", "The team")])
            .confirms(&format!("/groups?host={DOMAIN}"), "The group was deleted.");
        owner.get(&path).says(404, "Group The team at localhost not found");
        for action in [
            "group.create",
            "group.members.add",
            "group.members.remove",
            "group.admin.grant",
            "group.delete",
        ] {
            owner
                .get(&format!("/audit?act={action}"))
                .says(200, &format!("The team at {DOMAIN}"));
        }
    });
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roster_blocklist_and_vcard_changes_reach_client() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut alice = online(&fixture, "alice").await;
    alice
        .send_iq("get", None, "<blocklist xmlns='urn:xmpp:blocking'/>")
        .await;
    let mut owner = browse(|| fixture.logged_in("owner"));
    let path = format!("/accounts/alice@{DOMAIN}");
    browse(|| {
        let contacts = format!("{path}/contacts");
        owner.get(&contacts).says(200, "This account has no contacts.");
        let fields = [
            ("contact", "nurse@example.net"),
            ("name", "Nurse"),
            ("groups", "Servants\nOld friends"),
        ];
        owner.post("/", &contacts, &fields).confirms(
            &contacts,
            "The contact was saved, and the user’s clients are being notified.",
        );
        owner.get(&contacts).says(200, "Servants, Old friends");
        owner
            .get(&format!("{contacts}?text=nobody"))
            .says(200, "No matching contacts.");
        owner
            .post("/", &contacts, &[("contact", "@@"), ("name", "kept")])
            .says(422, "value=\"kept\"");
        owner
            .post("/", &format!("{path}/blocked"), &[("jid", "spam.example")])
            .confirms(&format!("{path}/blocked"), "The JID was blocked.");
        owner.get(&format!("{path}/blocked")).says(200, "spam.example");
        let fields = [("full_name", "Alice Liddell"), ("email", "alice@example.org")];
        owner
            .post("/", &format!("{path}/vcard"), &fields)
            .confirms(&format!("{path}/vcard"), "The vCard was saved.");
        owner.get(&format!("{path}/vcard")).says(200, "value=\"Alice Liddell\"");
    });
    let item = expect_push(&mut alice, "nurse@example.net").await;
    assert!(
        item.contains("name='Nurse'") && item.contains("<group>Servants</group>"),
        "{item}"
    );
    expect_push(&mut alice, "spam.example").await;
    let card = alice.send_iq("get", None, "<vCard xmlns='vcard-temp'/>").await.to_xml();
    assert!(
        card.contains("<FN>Alice Liddell</FN>") && card.contains("<USERID>alice@example.org</USERID>"),
        "{card}"
    );
    browse(|| {
        let fields = [("contact", "nurse@example.net")];
        owner.post("/", &format!("{path}/contacts/remove"), &fields);
        owner
            .post("/", &format!("{path}/contacts/remove"), &fields)
            .says(422, "Action failed");
        owner.post("/", &format!("{path}/blocked/remove"), &[("jid", "spam.example")]);
        owner
            .get(&format!("{path}/blocked"))
            .says(200, "This account has not blocked anyone.");
    });
    let item = expect_push(&mut alice, "nurse@example.net").await;
    assert!(item.contains("subscription='remove'"), "{item}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_messages_can_be_read_exported_and_deleted() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut bob = online(&fixture, "bob").await;
    bob.send(format!(
        "<message to='alice@{DOMAIN}' type='chat' id='m'><body>wait &lt;b&gt;for&lt;/b&gt; me</body></message>"
    ))
    .await;
    bob.receive_all().await;
    browse(|| {
        let path = format!("/accounts/alice@{DOMAIN}");
        let mut owner = fixture.logged_in("owner");
        let mut host_admin = fixture.logged_in("chief");
        let page = owner.get(&format!("{path}/offline"));
        page.says(200, "1 offline message");
        assert!(!page.body.contains("wait "), "the list must not include message bodies");
        let message_id = page.field("message");
        let read = format!("{path}/offline/read");
        let message = owner.post("/", &read, &[("message", &message_id)]);
        message.says(200, "wait &#60;b&#62;for&#60;/b&#62; me");
        assert_eq!(host_admin.post("/", &read, &[("message", &message_id)]).status, 403);
        owner
            .get("/audit?act=offline.read")
            .says(200, &format!("alice@{DOMAIN}"));

        let file = owner.post("/", &format!("{path}/export"), &[]);
        file.says(200, "<scram-credentials ");
        file.says(200, "<offline-messages");
        assert!(
            file.header("content-disposition")
                .contains(&format!("\"alice@{DOMAIN}.xml\""))
        );
        assert_eq!(host_admin.post("/", &format!("{path}/export"), &[]).status, 403);

        let delete = format!("{path}/offline/delete");
        host_admin.post("/", &delete, &[]).says(422, "check the box");
        host_admin
            .post("/", &delete, &[("sure", "yes")])
            .confirms(&format!("{path}/offline"), "The offline messages were deleted.");
        owner.get(&format!("{path}/offline")).says(200, "0 offline messages");
    });
    Ok(())
}

#[test]
fn host_administrator_cannot_access_groups_on_other_hosts() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let mut host_admin = fixture.logged_in("chief");
    create_group(&mut owner, OTHER, "staff", "host", "")
        .confirms(&format!("/groups/{OTHER}/staff"), "The group was created.");
    let path = format!("/groups/{OTHER}/staff");
    for path_suffix in [path.clone(), format!("{path}/delete"), format!("/groups?host={OTHER}")] {
        assert_eq!(host_admin.get(&path_suffix).status, 403, "{path_suffix}");
    }
    for path_suffix in ["", "/members", "/members/remove", "/admins", "/delete"] {
        let fields = [
            ("lines", "carol"),
            ("member", "carol"),
            ("confirm", "staff"),
            ("shown_to", "nobody"),
        ];
        assert_eq!(
            host_admin.post("/", &format!("{path}{path_suffix}"), &fields).status,
            403,
            "{path_suffix}"
        );
    }
    assert_eq!(create_group(&mut host_admin, OTHER, "mine", "host", "").status, 403);
    owner.get(&path).says(200, "all users on the host");
    Ok(())
}
