//! The admin console's global search box.

use anyhow::Result;
use testkit::client::Connect;
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    browser::percent_encode,
    fixture::{Fixture, OTHER, PASSWORD},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_results_respect_role() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let stream = connect.log_in(&format!("alice@{DOMAIN}").parse()?, PASSWORD).await;
    let mut client = stream.unwrap().bind("Balcony").await.unwrap();
    // Joining a room creates it.
    let room = format!("garden@conference.{DOMAIN}");
    client
        .send(format!(
            "<presence to='{room}/alice'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
        ))
        .await;
    client.presence().await;

    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        owner.get("/").says(200, "action=\"/search\"");
        for (text, expected) in [
            ("LIC", format!("<a href=\"/accounts/alice@{DOMAIN}\">")),
            ("balcony", format!("alice@{DOMAIN}/Balcony</a>")),
            ("gard", room.clone()),
            ("contact list", "<a href=\"/properties/roster.max_bytes\">".to_owned()),
            (
                "administrator's password",
                "<a href=\"/properties/passwords.admin_min_length\">".to_owned(),
            ),
            ("E-mail", "<a href=\"/properties/mail.server\">".to_owned()),
            (
                "how long messages are kept",
                "<a href=\"/properties/archive.retention_days\">".to_owned(),
            ),
            ("file size", "<a href=\"/properties/files.max_bytes\">".to_owned()),
            (
                "upload limit",
                "<a href=\"/properties/files.bytes_per_day\">".to_owned(),
            ),
            ("audit", "<h2>Pages</h2>".to_owned()),
            ("carol@other", format!("carol@{OTHER}</a>")),
            ("nosuchthing", "No results.".to_owned()),
        ] {
            owner
                .get(&format!("/search?text={}", percent_encode(text)))
                .says(200, &expected);
        }
        // The account list shows who is online.
        for (name, online) in [("alice", "</span>online</span>"), ("bob", "<small>offline</small>")] {
            owner.get(&format!("/accounts?text={name}")).says(200, online);
        }
        let mut host_admin = fixture.logged_in("chief");
        host_admin.get("/search?text=alice").says(200, "/accounts/alice@");
        for text in ["carol", "roster.max_bytes", "audit"] {
            host_admin.get(&format!("/search?text={text}")).says(200, "No results.");
        }
    });
    Ok(())
}
