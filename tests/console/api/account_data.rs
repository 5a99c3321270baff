//! CRUD tests for groups, account data and hosts through the API. Each change must be audited exactly once.

use anyhow::Result;
use protocol::Jid;
use serde_json::{Value, json};
use testkit::client::Connect;
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use super::resources::expect_audited_once;
use crate::fixture::{Fixture, OTHER, PASSWORD};

#[test]
fn group_can_be_created_populated_shared_and_deleted() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let name = "Küche & Keller";
    let new = json!({ "host": DOMAIN, "name": name, "description": "x" });
    let created = api_client.post("/groups", &new);
    let group = created
        .is(201)
        .header("location")
        .strip_prefix("/api/v1")
        .unwrap()
        .to_owned();
    api_client.post("/groups", &new).is(409);
    assert_eq!(api_client.get(&group).is(200).json(), created.json());
    assert_eq!(
        created.json()["sharing"],
        json!({ "shown_to": "nobody", "viewers": [] })
    );
    assert_eq!(created.json()["display_name"], name);

    let alice = format!("alice@{DOMAIN}");
    let members = json!({ "members": [alice, "bob", "nobody", format!("alice@{DOMAIN}"), "two\nlines"] });
    let added = api_client.post(&format!("{group}/members"), &members).is(200).json();
    assert_eq!((&added["added"], &added["already"]), (&json!(2), &json!(1)), "{added}");
    assert_eq!(added["refused"].as_array().map(Vec::len), Some(2), "{added}");
    let page = api_client.get(&format!("{group}/members?limit=1")).json();
    assert_eq!(
        (&page["members"][0]["jid"], &page["next"]),
        (&json!(alice), &json!("alice"))
    );
    let rest = api_client.get(&format!("{group}/members?limit=1&after=alice")).json();
    assert_eq!(
        (&rest["members"][0]["is_admin"], &rest["next"]),
        (&json!(false), &Value::Null)
    );
    api_client
        .send("PUT", &format!("{group}/admins/{alice}"), &[], "")
        .is(204);
    assert_eq!(
        api_client.get(&format!("{group}/members")).json()["members"][0]["is_admin"],
        true
    );
    api_client.delete(&format!("{group}/admins/{alice}")).is(204);

    api_client
        .post("/groups", &json!({ "host": DOMAIN, "name": "boss" }))
        .is(201);
    let sharing = json!({ "shown_to": "groups", "viewers": ["boss"] });
    let shared = api_client.put(&format!("{group}/sharing"), &sharing).is(200).json();
    assert_eq!((&shared["sharing"], &shared["description"]), (&sharing, &json!("x")));
    let change = json!({ "display_name": "Team", "description": "", "sharing": { "shown_to": "members" } });
    api_client.put(&group, &change).is(200);
    let list = api_client.get("/groups?text=team").json();
    assert_eq!(
        (&list["groups"][0]["name"], &list["groups"][0]["members"]),
        (&json!(name), &json!(2))
    );

    api_client.delete(&format!("{group}/members/{alice}")).is(204);
    api_client.delete(&format!("{group}/members/{alice}")).is(404);
    api_client.delete(&group).is(204);
    api_client.get(&group).is(404);
    let target = crate::browser::percent_encode(&format!("{name} at {DOMAIN}"));
    for action in [
        "group.members.add",
        "group.admin.grant",
        "group.admin.revoke",
        "group.delete",
    ] {
        expect_audited_once(&api_client, action, &target, "done");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn account_data_can_be_changed_and_clients_are_notified() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = block_in_place(|| fixture.api_client("owner", &["owner"]));
    let alice: Jid = format!("alice@{DOMAIN}").parse()?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let mut client = connect.log_in(&alice, PASSWORD).await.unwrap().bind("x").await.unwrap();
    client
        .send("<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>".to_owned())
        .await;
    client.receive_all().await;
    let account = format!("/accounts/{alice}");
    block_in_place(|| {
        let contact = json!({ "name": "The <nurse>", "groups": ["Home"] });
        api_client
            .put(&format!("{account}/roster/nurse@capulet.example"), &contact)
            .is(204);
        let roster = api_client.get(&format!("{account}/roster?text=NURSE")).json();
        let first = &roster["contacts"][0];
        assert_eq!(
            (&first["name"], &first["groups"]),
            (&contact["name"], &contact["groups"])
        );
        assert_eq!(
            (&first["subscription"], &first["is_listed"]),
            (&json!("none"), &json!(true))
        );
    });
    let pushed = client.receive_all().await;
    let pushed: String = pushed.iter().map(protocol::Element::to_xml).collect();
    assert!(pushed.contains("nurse@capulet.example"), "{pushed}");
    block_in_place(|| {
        api_client
            .delete(&format!("{account}/roster/nurse@capulet.example"))
            .is(204);
        assert_eq!(
            api_client.get(&format!("{account}/roster")).json()["contacts"],
            json!([])
        );

        api_client
            .send("PUT", &format!("{account}/blocked/spam.example"), &[], "")
            .is(204);
        assert_eq!(
            api_client.get(&format!("{account}/blocked")).json()["blocked"],
            json!(["spam.example"])
        );
        api_client.delete(&format!("{account}/blocked/spam.example")).is(204);
        assert_eq!(
            api_client.get(&format!("{account}/blocked")).json()["blocked"],
            json!([])
        );

        let card = format!("{account}/vcard");
        assert_eq!(api_client.get(&card).json()["exists"], false);
        let set = api_client
            .put(&card, &json!({ "full_name": "Alice <b>", "email": "a@x" }))
            .is(200)
            .json();
        assert_eq!(
            (&set["fields"]["full_name"], &set["exists"]),
            (&json!("Alice <b>"), &json!(true))
        );
        let set = api_client.put(&card, &json!({ "full_name": "Alice" })).is(200).json();
        assert_eq!(set["fields"]["email"], "", "omitted fields are cleared");
        let target = alice.to_string();
        for action in [
            "account.contact.set",
            "account.contact.remove",
            "account.block",
            "account.unblock",
        ] {
            expect_audited_once(&api_client, action, &target, "done");
        }
    });
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_messages_can_be_listed_read_by_owners_and_deleted() -> Result<()> {
    let fixture = Fixture::start()?;
    let bob: Jid = format!("bob@{DOMAIN}").parse()?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let mut client = connect.log_in(&bob, PASSWORD).await.unwrap().bind("x").await.unwrap();
    for number in 0..3 {
        client
            .send(format!(
                "<message to='alice@{DOMAIN}' type='chat'><body>wait {number}</body></message>"
            ))
            .await;
    }
    client.receive_all().await;
    block_in_place(|| {
        let api_client = fixture.api_client("owner", &["owner"]);
        let host_admin = fixture.api_client("chief", &["host", "--host", DOMAIN]);
        let path = format!("/accounts/alice@{DOMAIN}/offline");
        let page = host_admin.get(&format!("{path}?limit=2")).is(200).json();
        assert_eq!(
            (&page["total"], page["messages"].as_array().map(Vec::len)),
            (&json!(3), Some(2))
        );
        assert!(
            !page.to_string().contains("wait"),
            "the list must not include message bodies: {page}"
        );
        let next = page["next"].as_str().unwrap();
        let rest = host_admin.get(&format!("{path}?limit=2&after={next}")).json();
        assert_eq!(
            (rest["messages"].as_array().map(Vec::len), &rest["next"]),
            (Some(1), &Value::Null)
        );
        let id = page["messages"][0]["id"].as_str().unwrap();
        let read = format!("{path}/{id}/read");
        assert_eq!(api_client.send("POST", &read, &[], "").is(200).json()["body"], "wait 0");
        host_admin.send("POST", &read, &[], "").is(403);
        assert_eq!(
            host_admin.delete(&path).is(200).json(),
            json!({ "deleted_messages": 3 })
        );
        assert_eq!(api_client.get(&path).json()["total"], 0);
        expect_audited_once(&api_client, "account.offline.read", "alice", "done");
    });
    Ok(())
}

#[test]
fn hosts_properties_history_and_nodes_can_be_read_and_changed() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    api_client.post("/hosts", &json!({ "domain": "New.test" })).is(201);
    let hosts = api_client.get("/hosts").json();
    assert!(
        hosts["hosts"]
            .as_array()
            .unwrap()
            .contains(&json!({ "domain": "new.test", "accounts": 0, "disabled_at": null }))
    );

    let values = json!({ "values": { "roster.max_items": 41, "offline.quota_messages": 42 } });
    let known = api_client.get("/properties?text=offline.").json();
    let other = known["properties"].as_array().unwrap().iter();
    let other = other
        .map(|details| details["name"].as_str().unwrap().to_owned())
        .find(|name| name.contains("max"));
    let values = match other {
        Some(name) => json!({ "values": { "roster.max_items": 41, name: 42 } }),
        None => values,
    };
    api_client.put("/settings", &values).is(204);
    let wrong = json!({ "values": { "roster.max_items": 43, "no.such": 1 } });
    api_client.put("/settings", &wrong).is(422);
    assert_eq!(
        api_client.get("/properties/roster.max_items").json()["value"],
        41,
        "bulk property updates must be atomic"
    );
    let changes = api_client.get("/history?name=roster.max_items&limit=1").json();
    let change = &changes["changes"][0];
    assert_eq!((&change["before"], &change["after"]), (&Value::Null, &json!("41")));
    let undo = format!("/history/{}/undo", change["id"].as_str().unwrap());
    assert_eq!(
        api_client.send("POST", &undo, &[], "").is(200).json()["source"],
        "default"
    );
    api_client.send("POST", &undo, &[], "").is(409);

    let nodes = api_client.get("/cluster/nodes").json();
    let node = format!("/cluster/nodes/{}", nodes["nodes"][0]["id"]);
    let details = api_client.get(&node).is(200).json();
    assert!(
        details["metrics"]["memory_bytes"]
            .as_u64()
            .is_some_and(|bytes| bytes > 1_000_000),
        "{details}"
    );
    assert!(api_client.get(&format!("{node}/metrics")).is(200).json()["metrics"].is_array());
    let caches = api_client.get(&format!("{node}/caches")).json();
    let caches = caches["caches"].as_array().unwrap().clone();
    let clearable = caches.iter().find(|cache| cache["kept"].is_null()).unwrap();
    let clearable = clearable["name"].as_str().unwrap();
    let encoded = crate::browser::percent_encode(clearable);
    let entries = api_client
        .get(&format!("{node}/caches/{encoded}?limit=1"))
        .is(200)
        .json();
    assert!(entries["total"].is_u64(), "{entries}");
    assert!(api_client.delete(&format!("/cluster/caches/{encoded}")).is(200).json()["cleared_entries"].is_u64());
    api_client.delete(&node).is(409);
    for (action, target) in [
        ("host.add", "New.test"),
        ("property.undo", "roster"),
        ("cache.clear", encoded.as_str()),
    ] {
        let records = super::resources::audit_entries(&api_client, action, target);
        let done = records.iter().filter(|action| action["outcome"] == "done").count();
        assert_eq!(done, 1, "{action}: {records:?}");
    }
    Ok(())
}

#[test]
fn host_can_be_disabled_enabled_and_deleted() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let state = || {
        let hosts = api_client.get("/hosts").json();
        let hosts = hosts["hosts"].as_array().unwrap().clone();
        hosts.into_iter().find(|host| host["domain"] == OTHER)
    };
    api_client.put(&format!("/hosts/{OTHER}/disabled"), &json!({})).is(204);
    assert!(state().unwrap()["disabled_at"].is_string(), "{:?}", state());
    assert_eq!(state().unwrap()["accounts"], 2, "a disabled host keeps its accounts");
    api_client.put(&format!("/hosts/{DOMAIN}/disabled"), &json!({})).is(409);
    api_client.delete(&format!("/hosts/{OTHER}/disabled")).is(204);
    assert!(state().unwrap()["disabled_at"].is_null(), "{:?}", state());
    api_client.put("/hosts/nowhere.test/disabled", &json!({})).is(404);

    for path in [format!("/hosts/{OTHER}"), format!("/hosts/{OTHER}?confirm={DOMAIN}")] {
        let rejected = api_client.delete(&path);
        rejected.is(422);
        assert!(rejected.body.contains(&format!("confirm={OTHER}")), "{}", rejected.body);
    }
    assert!(state().is_some(), "the host must not have been deleted");
    api_client.delete(&format!("/hosts/{DOMAIN}?confirm={DOMAIN}")).is(409);
    api_client.delete("/hosts/nowhere.test?confirm=nowhere.test").is(404);
    let deleted = api_client.delete(&format!("/hosts/{OTHER}?confirm={OTHER}")).json();
    assert_eq!(deleted, json!({ "accounts": 2, "groups": 0 }));
    assert!(state().is_none());
    let audit_entries = fixture.logged_in("owner").get("/audit?act=host").body;
    for action in ["host.disable", "host.enable", "host.delete"] {
        assert!(audit_entries.contains(action), "{action}");
    }
    Ok(())
}
