//! Managing client-published PubSub data through the admin console, the API and the CLI.

use anyhow::{Result, anyhow};
use serde_json::{Value, json};
use testkit::client::{Client, Connect};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::fixture::{Fixture, PASSWORD};

/// Sends a PubSub request and asserts that it succeeds.
pub(crate) async fn pubsub_request(client: &mut Client, to: Option<&str>, request: &str) {
    let payload = format!("<pubsub xmlns='http://jabber.org/protocol/pubsub'>{request}</pubsub>");
    let response = client.send_iq("set", to, &payload).await;
    assert_eq!(response.get("type"), Some("result"), "{response:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admins_can_view_and_delete_pubsub_data() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let alice = format!("alice@{DOMAIN}");
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let stream = connect.log_in(&alice.parse()?, PASSWORD).await;
    let mut client = stream
        .map_err(|it| anyhow!("{it:?}"))?
        .bind("x")
        .await
        .map_err(|it| anyhow!("{it:?}"))?;
    for node in ["notes", "&lt;b&gt;plans"] {
        let item = "<item id='1'><note xmlns='urn:example:notes'>Buy milk</note></item>";
        let request = format!("<publish node='{node}'>{item}</publish>");
        pubsub_request(&mut client, None, &request).await;
    }
    let service = format!("pubsub.{DOMAIN}");
    pubsub_request(&mut client, Some(&service), "<create node='news'/>").await;

    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        let page = format!("/accounts/{alice}/published");
        let shown = owner.get(&page);
        shown.says(200, "&#60;b&#62;plans").says(200, "notes");
        let reader = fixture.logged_in("reader").get(&page);
        assert!(!reader.says(200, "notes").body.contains("Delete notes"));
        owner.get("/hosts").says(200, &format!("/hosts/{DOMAIN}/published"));
        let host_page = format!("/hosts/{DOMAIN}/published");
        owner.get(&host_page).says(200, "news");

        let api = fixture.api_client("owner", &["owner"]);
        let items = api.get(&format!("/pubsub/{alice}/notes")).is(200).json();
        let xml = items["xml"].as_str().unwrap_or_default();
        assert!(xml.contains("Buy milk"), "{xml}");
        // Only the owner role can read item payloads.
        let chief = fixture.api_client("chief", &["host", "--host", DOMAIN]);
        chief.get(&format!("/pubsub/{alice}/notes")).is(403);

        let notes = format!("{page}/node?node=notes");
        owner.get(&notes).says(200, &alice);
        let item = [("node", "notes"), ("item", "1")];
        let deleted = owner.post("/", &format!("{page}/node"), &item);
        deleted.confirms(&notes, "The item was deleted.");
        owner.get(&notes).says(200, "There are no items.");
        let form = [("node", "notes")];
        let deleted = owner.post("/", &format!("{page}/delete"), &form);
        deleted.confirms(&page, "The PubSub node was deleted.");
        owner
            .post("/", &format!("{page}/delete"), &form)
            .says(404, "PubSub node notes not found");
        let deleted = owner.post("/", &format!("{host_page}/delete"), &[("node", "news")]);
        deleted.confirms(&host_page, "The PubSub node was deleted.");
        owner.get(&host_page).says(200, "There are no PubSub nodes.");

        let listed: Value = serde_json::from_str(&fixture.hearth(&["pubsub", "list", &alice, "--json"])?)?;
        let names: Vec<&Value> = listed
            .as_array()
            .into_iter()
            .flatten()
            .map(|node| &node["name"])
            .collect();
        assert_eq!(names, [&json!("<b>plans")]);
        fixture.hearth(&["pubsub", "delete", &alice, "<b>plans"])?;
        assert_eq!(api.get(&format!("/pubsub/{alice}")).json()["nodes"], json!([]));
        owner.get("/audit?act=published.delete").says(200, "notes");
        Ok(())
    })
}
