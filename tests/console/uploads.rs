//! HTTP file upload, from the slot request through download to deletion in the admin console.

use anyhow::{Context as _, Result, anyhow};
use serde_json::{Value, json};
use testkit::client::Connect;
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    browser::Browser,
    fixture::{Fixture, PASSWORD},
};

const REQUEST: &str = "<request xmlns='urn:xmpp:http:upload:0' filename='cat.jpg' size='5' content-type='image/jpeg'/>";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploaded_file_can_be_downloaded_until_admin_deletes_it() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let alice = format!("alice@{DOMAIN}").parse()?;
    let stream = connect.log_in(&alice, PASSWORD).await.map_err(|it| anyhow!("{it:?}"))?;
    let mut client = stream.bind("x").await.map_err(|it| anyhow!("{it:?}"))?;
    let slot = client.send_iq("get", Some(&format!("upload.{DOMAIN}")), REQUEST).await;
    let slot = slot.find("slot", "urn:xmpp:http:upload:0").context("no upload slot")?;
    // Some clients only accept HTTPS URLs.
    let port = fixture.server.addresses().http_tls.context("no HTTPS listener")?.port();
    let origin = format!("https://{DOMAIN}:{port}");
    let path = |name: &str| {
        let url = slot
            .find(name, "urn:xmpp:http:upload:0")
            .and_then(|found| found.get("url"));
        url.and_then(|url| url.strip_prefix(&origin)).map(str::to_owned)
    };
    let put = path("put").context("no PUT URL")?;
    let get = path("get").context("no GET URL")?;

    block_in_place(|| {
        let mut web = Browser::new(fixture.server.addresses().http.context("no HTTP listener")?);
        assert_eq!(
            web.send("PUT", &put, &[("Content-Type", "image/jpeg")], "MEOW!").status,
            201
        );
        web.get(&get).says(200, "MEOW!");

        let mut owner = fixture.logged_in("owner");
        owner.get("/files").says(200, "cat.jpg").says(200, "5 B");
        let api = fixture.api_client("owner", &["owner"]);
        let files: Value = api.get(&format!("/files?owner=alice@{DOMAIN}")).is(200).json();
        assert_eq!((&files["total"], &files["total_bytes"]), (&json!(1), &json!(5)));
        let id = files["files"][0]["id"].as_str().context("file has no ID")?;
        owner
            .post("/", "/files/delete", &[("id", id)])
            .confirms("/files", "The file was deleted.");
        assert_eq!(web.get(&get).status, 404);
        owner
            .post("/", "/files/delete", &[("id", id)])
            .says(404, "file not found");
        Ok(())
    })
}
