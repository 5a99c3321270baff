//! Offboarding: the links, tokens and webhooks that an administrator created must not outlive their access.

use anyhow::Result;
use serde_json::json;
use testkit::client::Connect;
use tests::support::receiver::Receiver;

use super::ApiClient;
use crate::{
    browser::Response,
    fixture::{Fixture, OTHER, PASSWORD, eventually},
};

const ALICE: &str = "alice@localhost";

/// Makes Alice a second owner, and returns a client with her token `of-alice-owner`.
fn promote_alice(fixture: &Fixture) -> Result<ApiClient> {
    fixture.hearth(&["admin", "grant", ALICE, "--role", "owner"])?;
    Ok(fixture.api_client("alice", &["owner"]))
}

/// Returns the path of the invitation or password link in a response.
fn link(response: &Response) -> String {
    let created = response.is(201).json();
    format!(
        "/invite/{}",
        created["page"].as_str().unwrap().rsplit('/').next().unwrap()
    )
}

#[test]
fn links_are_revoked_when_creator_loses_access() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut guest = fixture.guest()?;
    let mut survivors = Vec::new();
    for command in [
        "admin grant alice@localhost --role read-only",
        "token revoke of-alice-owner",
        "account lock alice@localhost",
        "account delete alice@localhost --yes",
    ] {
        fixture.hearth(&["account", "unlock", ALICE])?;
        let _ = fixture.hearth(&["token", "revoke", "of-alice-owner"]);
        let alice = promote_alice(&fixture)?;
        let links = [
            link(&alice.send("POST", "/accounts/bob@localhost/password-link", &[], "")),
            link(&alice.post("/invitations", &json!({ "host": "localhost" }))),
        ];
        assert!(links.iter().all(|link| guest.get(link).status == 200));

        fixture.hearth(&command.split(' ').collect::<Vec<_>>())?;
        if links.iter().any(|link| guest.get(link).status == 200) {
            survivors.push(command);
        }
    }
    assert!(survivors.is_empty(), "links survived {survivors:?}");
    Ok(())
}

#[test]
fn webhook_stops_when_its_creator_is_deleted() -> Result<()> {
    let fixture = Fixture::start()?;
    let receiver = Receiver::start(|_| Some((200, String::new())))?;
    let alice = promote_alice(&fixture)?;
    let settings = json!({ "url": receiver.url, "types": ["account.created"] });
    alice.put("/webhooks/leak", &settings).is(200);
    fixture.server.home().add_account("before", PASSWORD)?;
    eventually(|| receiver.events().len() == 1)?;

    fixture.hearth(&["account", "delete", ALICE, "--yes"])?;
    // Saving an integration reloads all of them before the command returns.
    fixture.hearth(&["feed", "set", "barrier", "--types", "room.created"])?;
    fixture.server.home().add_account("after", PASSWORD)?;
    let has_leaked = || {
        receiver
            .requests()
            .iter()
            .any(|request| request.body.contains("after@"))
    };
    eventually(|| {
        has_leaked()
            || fixture
                .hearth(&["webhook", "list", "--json"])
                .unwrap()
                .contains("disabled because")
    })?;
    assert!(!has_leaked());
    Ok(())
}

#[test]
fn removing_administrator_requires_transferring_or_revoking_grants() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut guest = fixture.guest()?;
    let mut owner = fixture.logged_in("owner");
    for (decision, survives) in [(("transfer-to", "owner@localhost"), true), (("end", "yes"), false)] {
        let alice = promote_alice(&fixture)?;
        let invitation = link(&alice.post("/invitations", &json!({ "host": "localhost" })));
        assert_eq!(guest.get(&invitation).status, 200);

        let rejection = fixture
            .hearth(&["admin", "revoke", ALICE])
            .expect_err("a decision is required");
        assert!(format!("{rejection:#}").contains("invitation"), "{rejection:#}");
        owner
            .post("/", "/administrators/revoke", &[("address", ALICE)])
            .says(200, "of-alice-owner");
        alice.get("/cluster").is(200);

        owner
            .post("/", "/administrators/revoke", &[("address", ALICE), decision])
            .confirms("/administrators", "The role was revoked.");
        alice.get("/cluster").is(401);
        assert_eq!(guest.get(&invitation).status == 200, survives);
    }
    Ok(())
}

#[test]
fn scoped_token_stops_when_its_owner_is_demoted() -> Result<()> {
    let fixture = Fixture::start()?;
    promote_alice(&fixture)?;
    let token = fixture.hearth(&["token", "add", "bot", "--owner", ALICE, "--scopes", "send:*"])?;
    let bot = ApiClient::new(fixture.console(), token.trim());
    let message = json!({ "from": "owner@localhost", "to": "bob@localhost", "text": "hello" });
    bot.post("/messages", &message).is(200);

    fixture.hearth(&["admin", "grant", ALICE, "--role", "host", "--host", "localhost"])?;
    bot.post("/messages", &message).is(401);
    Ok(())
}

#[test]
fn password_change_lists_remaining_api_tokens() -> Result<()> {
    let fixture = Fixture::start()?;
    let alice = promote_alice(&fixture)?;
    let command = ["account", "password", ALICE, "--password-stdin"];
    let output = fixture.server.home().hearth(&command, &format!("{PASSWORD} 2\n"))?;
    alice.get("/cluster").is(200);
    assert!(output.contains("of-alice-owner"), "{output}");
    Ok(())
}

#[test]
fn restored_deleted_account_is_locked() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut guest = fixture.guest()?;
    let mut can_log_in = || {
        guest
            .post_raw("/account/login", &[("address", ALICE), ("password", PASSWORD)])
            .status
            == 303
    };
    assert!(can_log_in());
    fixture.hearth(&["backup", "now"])?;
    fixture.hearth(&["account", "delete", ALICE, "--yes"])?;

    fixture.hearth(&["backup", "restore", ALICE, "--yes"])?;
    assert!(!can_log_in());
    fixture.hearth(&["account", "unlock", ALICE])?;
    assert!(can_log_in());
    Ok(())
}

#[test]
fn full_restore_keeps_offboarded_users_locked_out() -> Result<()> {
    let fixture = Fixture::start()?;
    promote_alice(&fixture)?;
    fixture.hearth(&["backup", "before.tar.gz"])?;
    fixture.hearth(&["account", "delete", ALICE, "--yes"])?;
    fixture.hearth(&["account", "lock", "bob@localhost"])?;

    let (home, _) = fixture.server.stop()?;
    home.hearth(&["restore", "before.tar.gz", "--replace", "--yes"], "")?;
    for (name, is_locked) in [("chief", false), ("alice", true), ("bob", true)] {
        let list = home.hearth(
            &["account", "list", "--host", "localhost", "--prefix", name, "--json"],
            "",
        )?;
        let list: serde_json::Value = serde_json::from_str(&list)?;
        assert_eq!(list[0]["lock"].is_object(), is_locked, "{list}");
    }
    let administrators = home.hearth(&["admin", "list"], "")?;
    assert!(
        administrators.contains("owner@localhost") && !administrators.contains(ALICE),
        "{administrators}"
    );
    assert!(!home.hearth(&["token", "list"], "")?.contains("of-alice-owner"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabling_host_revokes_console_logins_and_unbound_streams() -> Result<()> {
    let fixture = Fixture::start()?;
    let carol = format!("carol@{OTHER}");
    fixture.hearth(&["admin", "grant", &carol, "--role", "owner"])?;
    let mut console = fixture.anonymous();
    console.log_in(&carol, PASSWORD).redirects_to("/");
    let jid = carol.parse()?;
    let log_in = || Connect::DirectTls(fixture.server.addresses().c2s_tls).log_in(&jid, PASSWORD);
    let mut session = log_in().await.unwrap().bind("desk").await.unwrap();
    let unbound = log_in().await.unwrap();

    fixture.hearth(&["host", "disable", OTHER])?;
    session.wait_for_close().await;
    let survivors = [console.get("/").status == 200, unbound.bind("late").await.is_ok()];
    assert_eq!(survivors, [false, false], "console login, unbound stream");
    Ok(())
}
