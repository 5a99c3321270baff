//! Administration from an XMPP client through ad-hoc commands (XEP-0050, XEP-0133).

mod operator;

use anyhow::Result;
use operator::{admin, command, expect_completed, expect_error, filled_form, payload};
use protocol::{Element, ns, xep::data_forms::Form};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

pub(crate) use operator::Operator;

use crate::fixture::{Fixture, OTHER, PASSWORD};

/// The command for inviting a contact, which is available to every user.
const INVITE: &str = "urn:xmpp:invite#invite";
const STRANGERS: &str = "urn:hearth:commands#strangers";
const HELD: &str = "urn:hearth:commands#held";

/// Lists the accounts as JSON, omitting login times because they are written asynchronously.
fn accounts(fixture: &Fixture) -> Result<String> {
    let list = block_in_place(|| fixture.hearth(&["account", "list", "--json"]))?;
    let lines = list.lines().filter(|line| !line.contains("\"last_log"));
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

/// Returns every command node, paired with a form that would modify the account `jid`.
fn all_commands(jid: &str) -> Vec<(String, String)> {
    let jids: [&str; 1] = [jid];
    let fields: [(&str, &[&str]); 6] = [
        ("accountjid", &jids),
        ("accountjids", &jids),
        ("adminjids", &jids),
        ("password", &["stolen"]),
        ("max_items", &["25"]),
        ("announcement", &["hello"]),
    ];
    let names = [
        "add-user",
        "delete-user",
        "disable-user",
        "reenable-user",
        "end-user-session",
        "change-user-password",
        "get-user-roster",
        "get-user-lastlogin",
        "user-stats",
        "edit-blacklist",
        "edit-whitelist",
        "get-registered-users-num",
        "get-disabled-users-num",
        "get-online-users-num",
        "get-active-users-num",
        "get-idle-users-num",
        "get-registered-users-list",
        "get-disabled-users-list",
        "get-online-users-list",
        "get-active-users",
        "get-idle-users",
        "announce",
        "set-motd",
        "edit-motd",
        "delete-motd",
        "set-welcome",
        "delete-welcome",
        "edit-admin",
        "restart",
        "shutdown",
        "get-user-password",
        "no-such-command",
    ];
    let mut all: Vec<_> = names.iter().map(|name| (admin(name), filled_form(&fields))).collect();
    for node in ["urn:hearth:commands#set-property", "urn:xmpp:invite#create-account"] {
        all.push((node.to_owned(), filled_form(&fields)));
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ordinary_users_cannot_list_or_run_admin_commands() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut alice = Operator::log_in(&fixture, &format!("alice@{DOMAIN}")).await;
    let mut owner = Operator::log_in(&fixture, &format!("owner@{DOMAIN}")).await;
    let (_, owners_session) = owner.begin(&admin("delete-user")).await;
    let before = accounts(&fixture)?;

    assert_eq!(alice.list_commands().await, [INVITE, STRANGERS, HELD]);
    for (node, form) in all_commands(&format!("bob@{DOMAIN}")) {
        for attributes in [
            "",
            "action='execute'",
            "action='complete'",
            "action='cancel'",
            "sessionid='x' action='complete'",
            &format!("sessionid='{owners_session}' action='complete'"),
        ] {
            expect_error(&alice.command(&node, attributes, &form).await, "forbidden");
        }
        let info = format!("<query xmlns='{}' node='{node}'/>", ns::DISCO_INFO);
        let response = alice.request("get", &info).await;
        assert_eq!(response.get("type"), Some("error"), "{}", response.to_xml());
    }
    assert_eq!(accounts(&fixture)?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_administrator_cannot_access_other_hosts() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut host_admin = Operator::log_in(&fixture, &format!("chief@{DOMAIN}")).await;
    let listed = host_admin.list_commands().await;
    assert!(
        listed.contains(&admin("add-user")) && !listed.contains(&admin("edit-admin")),
        "{listed:?}"
    );
    let carol = format!("carol@{OTHER}");
    for (node, form) in all_commands(&carol) {
        for host in [DOMAIN, OTHER] {
            let started = host_admin.request_to(host, "set", &command(&node, "", "")).await;
            let Some(first) = started.find("command", ns::COMMANDS) else {
                assert_eq!(started.get("type"), Some("error"));
                continue;
            };
            if first.get("status") == Some("completed") {
                assert_eq!(host, DOMAIN, "{}", started.to_xml());
                continue;
            }
            let session = first.get("sessionid").unwrap();
            let done = host_admin
                .request_to(host, "set", &command(&node, &format!("sessionid='{session}'"), &form))
                .await;
            // These commands apply to the host they are sent to.
            let is_for_host = ["-list", "-users", "#announce", "#create-account"]
                .iter()
                .any(|end| node.ends_with(end));
            if is_for_host && host == DOMAIN {
                assert!(!done.to_xml().contains(OTHER), "{}", done.to_xml());
            } else {
                expect_error(&done, "forbidden");
            }
        }
    }
    // If a form lists accounts on two hosts, the one on the other host is left unchanged.
    let bob = format!("bob@{DOMAIN}");
    let both = host_admin
        .run(&admin("disable-user"), &[("accountjids", &[&bob, &carol])])
        .await;
    assert!(
        both.to_xml()
            .contains("does not have permission to do this on other.test"),
        "{}",
        both.to_xml()
    );
    // Resetting another administrator's password must not offer a way to escalate privileges.
    let owner = format!("owner@{DOMAIN}");
    let fields: [(&str, &[&str]); 2] = [("accountjid", &[&owner]), ("password", &["stolen"])];
    expect_error(
        &host_admin.run(&admin("change-user-password"), &fields).await,
        "forbidden",
    );
    block_in_place(|| {
        let other_host = fixture.hearth(&["account", "list", "--host", OTHER, "--json"])?;
        assert!(
            other_host.contains("carol") && !other_host.contains("\"reason\""),
            "{other_host}"
        );
        let all_accounts = fixture.hearth(&["account", "list", "--json"])?;
        assert_eq!(all_accounts.matches("\"lock\": {").count(), 1, "{all_accounts}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owner_can_run_every_command_and_each_is_audited_once() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = Operator::log_in(&fixture, &format!("owner@{DOMAIN}")).await;
    let listed = owner.list_commands().await;
    assert_eq!(listed.len(), 39, "{listed:?}");
    expect_error(&owner.run_single_step(&admin("get-user-password")).await, "not-allowed");
    expect_error(
        &owner.run_single_step(&admin("no-such-command")).await,
        "item-not-found",
    );

    let eve = format!("eve@{DOMAIN}");
    let new: [(&str, &[&str]); 3] = [
        ("accountjid", &[&eve]),
        ("password", &[PASSWORD]),
        ("password-verify", &[PASSWORD]),
    ];
    expect_completed(&owner.run(&admin("add-user"), &new).await);
    // Lookalike names require confirmation. The first name contains one Cyrillic е and the second contains two.
    let lookalikes = ["\u{435}ve", "\u{435}v\u{435}"].map(|name| format!("{name}@{DOMAIN}"));
    for (confirmed, jid) in lookalikes.iter().enumerate() {
        let fields: [(&str, &[&str]); 4] = [
            ("accountjid", &[jid]),
            ("password", &[PASSWORD]),
            ("password-verify", &[PASSWORD]),
            ("lookalike", &[&confirmed.to_string()]),
        ];
        let response = owner.run(&admin("add-user"), &fields).await;
        match confirmed {
            // The form is returned with the reason.
            0 => assert!(
                response
                    .to_xml()
                    .contains(&format!("looks like the existing account {eve}")),
                "{}",
                response.to_xml()
            ),
            _ => drop(expect_completed(&response)),
        }
    }
    expect_completed(
        &owner
            .run(&admin("delete-user"), &[("accountjids", &[&lookalikes[1]])])
            .await,
    );

    let mut eve_online = Operator::log_in(&fixture, &eve).await;
    let online = expect_completed(
        &owner
            .run(&admin("get-online-users-list"), &[("max_items", &["25"])])
            .await,
    )
    .unwrap();
    assert_eq!(
        online.values("onlineuserjids"),
        [eve.clone(), format!("owner@{DOMAIN}")]
    );
    let stats = expect_completed(&owner.run(&admin("user-stats"), &[("accountjid", &[&eve])]).await).unwrap();
    assert_eq!(stats.values("onlineresources"), ["desk"]);
    assert_eq!(stats.values("ipaddresses"), ["127.0.0.1"]);
    assert_eq!(stats.get("rostersize"), Some("0"));
    let users = expect_completed(&owner.run_single_step(&admin("get-registered-users-num")).await).unwrap();
    assert_eq!(users.get("registeredusersnum"), Some("6"));
    for (kind, number) in [("online", "2"), ("active", "2"), ("idle", "0")] {
        let counted = owner.run_single_step(&admin(&format!("get-{kind}-users-num"))).await;
        let counted = expect_completed(&counted).unwrap();
        assert_eq!(counted.get(&format!("{kind}usersnum")), Some(number));
    }
    let last = expect_completed(
        &owner
            .run(&admin("get-user-lastlogin"), &[("accountjids", &[&eve])])
            .await,
    )
    .unwrap();
    assert_eq!(last.get("accountjids"), Some(eve.as_str()));

    expect_completed(&owner.run(&admin("end-user-session"), &[("accountjids", &[&eve])]).await);
    eve_online.expect_end().await;
    let password: [(&str, &[&str]); 2] = [("accountjid", &[&eve]), ("password", &["another one"])];
    expect_completed(&owner.run(&admin("change-user-password"), &password).await);
    expect_completed(&owner.run(&admin("disable-user"), &[("accountjids", &[&eve])]).await);
    let locked = expect_completed(&owner.run(&admin("get-disabled-users-list"), &[]).await).unwrap();
    assert_eq!(locked.get("disableduserjids"), Some(eve.as_str()));
    expect_completed(&owner.run(&admin("reenable-user"), &[("accountjids", &[&eve])]).await);
    let me = format!("owner@{DOMAIN}");
    expect_completed(&owner.run(&admin("edit-admin"), &[("adminjids", &[&me, &eve])]).await);
    expect_completed(&owner.run(&admin("edit-admin"), &[("adminjids", &[&me])]).await);
    expect_completed(&owner.run(&admin("delete-user"), &[("accountjids", &[&eve])]).await);
    let all = expect_completed(&owner.run(&admin("get-registered-users-list"), &[]).await).unwrap();
    assert_eq!(all.values("registereduserjids").len(), 5);

    block_in_place(|| {
        let api_client = fixture.api_client("owner", &["owner"]);
        let record = api_client.get(&format!("/audit?target={eve}")).json();
        let entries: Vec<_> = record["acts"].as_array().unwrap().iter().rev().collect();
        let names: Vec<_> = entries.iter().map(|entry| entry["act"].as_str().unwrap()).collect();
        let expected = [
            "account.add",
            "session.close",
            "account.password",
            "account.lock",
            "account.unlock",
            "admin.grant",
            "admin.revoke",
            "account.delete",
        ];
        assert_eq!(names, expected, "{record}");
        for entry in entries {
            assert_eq!(
                (&entry["actor"], &entry["outcome"], &entry["address"]),
                (&me.as_str().into(), &"done".into(), &"127.0.0.1".into())
            );
        }
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn announcement_reaches_online_users() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut chief = Operator::log_in(&fixture, &format!("chief@{DOMAIN}")).await;
    let mut alice = Operator::log_in(&fixture, &format!("alice@{DOMAIN}")).await;
    alice.become_available().await;
    let lines: [(&str, &[&str]); 1] = [("announcement", &["Tea time:", "back at ten"])];
    expect_completed(&chief.run(&admin("announce"), &lines).await);
    assert_eq!(alice.message().await, "Tea time:\nback at ten");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn motd_can_be_set_edited_and_deleted() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = Operator::log_in(&fixture, &format!("owner@{DOMAIN}")).await;
    let mut alice = Operator::log_in(&fixture, &format!("alice@{DOMAIN}")).await;
    alice.become_available().await;
    let lines: [(&str, &[&str]); 1] = [("motd", &["Tea time:", "back at ten"])];
    expect_completed(&owner.run(&admin("set-motd"), &lines).await);
    assert_eq!(alice.message().await, "Tea time:\nback at ten");
    let (form, _) = owner.begin(&admin("edit-motd")).await;
    let form = Form::find_in(payload(&form)).unwrap();
    assert_eq!(form.values("motd"), ["Tea time:", "back at ten"]);
    let empty = owner.run(&admin("edit-motd"), &[("motd", &[""])]).await.to_xml();
    assert!(empty.contains("the text must not be empty"), "{empty}");
    expect_completed(&owner.run_single_step(&admin("delete-motd")).await);
    let (form, _) = owner.begin(&admin("edit-motd")).await;
    assert!(Form::find_in(payload(&form)).unwrap().values("motd").is_empty());

    expect_completed(&owner.run(&admin("set-welcome"), &[("welcome", &["Hello!"])]).await);
    let (form, _) = owner.begin(&admin("set-welcome")).await;
    assert_eq!(Form::find_in(payload(&form)).unwrap().values("welcome"), ["Hello!"]);
    expect_completed(&owner.run_single_step(&admin("delete-welcome")).await);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn multi_step_command_supports_going_back_and_correcting_input() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = Operator::log_in(&fixture, &format!("owner@{DOMAIN}")).await;
    let node = "urn:hearth:commands#set-property";
    let (first, session) = owner.begin(node).await;
    assert!(
        first.to_xml().contains("<actions execute='next'><next/></actions>"),
        "{}",
        first.to_xml()
    );
    let with = |action: &str| format!("sessionid='{session}' action='{action}'");
    let expect_bad_request = |response: &Element, condition: &str| {
        expect_error(response, "bad-request");
        assert!(response.to_xml().contains(condition), "{}", response.to_xml());
    };
    let name_form = filled_form(&[("name", &["roster.max_items"])]);
    expect_bad_request(&owner.command(node, &with("prev"), "").await, "bad-action");
    expect_bad_request(&owner.command(node, &with("complete"), &name_form).await, "bad-action");
    expect_bad_request(&owner.command(node, &with("next"), "").await, "bad-payload");
    expect_bad_request(
        &owner.command(node, &with("jump"), &name_form).await,
        "malformed-action",
    );
    expect_bad_request(
        &owner.command(&admin("delete-user"), &with("next"), &name_form).await,
        "bad-sessionid",
    );
    let unknown = owner
        .command(node, &with("next"), &filled_form(&[("name", &["no.such"])]))
        .await;
    assert!(
        unknown.to_xml().contains("<note type='error'>unknown property no.such"),
        "{}",
        unknown.to_xml()
    );
    let second = owner.command(node, &with("next"), &name_form).await;
    assert!(
        second
            .to_xml()
            .contains("<actions execute='complete'><prev/><complete/></actions>"),
        "{}",
        second.to_xml()
    );
    let back = owner.command(node, &with("prev"), "").await;
    assert!(back.to_xml().contains("<option"), "{}", back.to_xml());
    owner.command(node, &with("next"), &name_form).await;
    let wrong = owner
        .command(node, &with("complete"), &filled_form(&[("value", &["many"])]))
        .await;
    assert!(wrong.to_xml().contains("an integer"), "{}", wrong.to_xml());
    assert_eq!(payload(&wrong).get("status"), Some("executing"));
    expect_completed(
        &owner
            .command(node, &with("complete"), &filled_form(&[("value", &["77"])]))
            .await,
    );
    expect_bad_request(
        &owner.command(node, &with("complete"), &name_form).await,
        "bad-sessionid",
    );
    let stored = block_in_place(|| fixture.hearth(&["property", "get", "roster.max_items", "--json"]))?;
    assert!(stored.contains("77"), "{stored}");

    // A command cannot be continued after cancellation, by another client, or by an administrator who has lost their
    // role.
    let (_, session) = owner.begin(&admin("delete-user")).await;
    let canceled = owner
        .command(
            &admin("delete-user"),
            &format!("sessionid='{session}' action='cancel'"),
            "",
        )
        .await;
    assert_eq!(payload(&canceled).get("status"), Some("canceled"));
    let bob = format!("bob@{DOMAIN}");
    let form = filled_form(&[("accountjids", &[&bob])]);
    let attributes = format!("sessionid='{session}' action='complete'");
    expect_bad_request(
        &owner.command(&admin("delete-user"), &attributes, &form).await,
        "bad-sessionid",
    );
    let mut host_admin = Operator::log_in(&fixture, &format!("chief@{DOMAIN}")).await;
    let (_, session) = owner.begin(&admin("delete-user")).await;
    let attributes = format!("sessionid='{session}' action='complete'");
    expect_bad_request(
        &host_admin.command(&admin("delete-user"), &attributes, &form).await,
        "bad-sessionid",
    );
    let (_, session) = host_admin.begin(&admin("delete-user")).await;
    block_in_place(|| fixture.hearth(&["admin", "revoke", &format!("chief@{DOMAIN}")]))?;
    let attributes = format!("sessionid='{session}' action='complete'");
    expect_error(
        &host_admin.command(&admin("delete-user"), &attributes, &form).await,
        "forbidden",
    );
    assert!(block_in_place(|| fixture.hearth(&["account", "list"]))?.contains(&bob));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_administrator_can_only_change_own_groups_members() -> Result<()> {
    let fixture = Fixture::start()?;
    block_in_place(|| -> Result<()> {
        for group in ["staff", "others"] {
            fixture.hearth(&["group", "add", group, "--host", DOMAIN])?;
        }
        fixture.hearth(&["group", "add", "staff", "--host", OTHER])?;
        fixture.hearth(&[
            "group", "member", "add", "staff", "alice", "chief", "--admin", "--host", DOMAIN,
        ])?;
        fixture.hearth(&["group", "member", "add", "staff", "bob", "--host", DOMAIN])?;
        fixture.hearth(&["group", "member", "add", "others", "alice", "bob", "--host", DOMAIN])?;
        // Alice may add only users who already share their presence with her, which this shared group arranges.
        fixture.hearth(&["group", "add", "friends", "--host", DOMAIN])?;
        fixture.hearth(&["group", "share", "friends", "--with", "members", "--host", DOMAIN])?;
        fixture.hearth(&[
            "group", "member", "add", "friends", "alice", "reader", "owner", "--host", DOMAIN,
        ])?;
        Ok(())
    })?;
    let alice = format!("alice@{DOMAIN}");
    let bob = format!("bob@{DOMAIN}");
    let members = || {
        let shown = block_in_place(|| fixture.hearth(&["group", "show", "staff", "--host", DOMAIN])).unwrap();
        shown
            .lines()
            .skip(1)
            .map(|line| line.split_once('@').unwrap().0.to_owned())
            .collect::<Vec<_>>()
    };
    let mut group_admin = Operator::log_in(&fixture, &alice).await;
    let add = admin("add-group-members");
    let remove = admin("delete-group-members");
    assert_eq!(
        group_admin.list_commands().await,
        [add.as_str(), &remove, INVITE, STRANGERS, HELD],
        "no other commands are listed"
    );
    let (form, session) = group_admin.begin(&add).await;
    let form = form.to_xml();
    assert!(form.contains("staff") && !form.contains("others"), "{form}");
    let attributes = format!("sessionid='{session}' action='complete'");
    let fields = filled_form(&[
        ("group", &["staff"]),
        ("users", &["reader", &format!("owner@{DOMAIN}")]),
    ]);
    expect_completed(&group_admin.command(&add, &attributes, &fields).await);
    assert_eq!(members(), ["alice", "bob", "chief", "owner", "reader"]);
    expect_completed(
        &group_admin
            .run(&remove, &[("group", &["staff"]), ("users", &[&bob])])
            .await,
    );
    assert_eq!(members(), ["alice", "chief", "owner", "reader"]);

    // Users who do not share their presence cannot be added. A nonexistent account yields the same error.
    for name in ["bob", "nobody"] {
        let response = group_admin
            .run(&add, &[("group", &["staff"]), ("users", &[name])])
            .await
            .to_xml();
        let rejection = format!("<note type='error'>{name}: {name}@{DOMAIN} does not share its presence with you");
        assert!(response.contains(&rejection), "{response}");
    }
    assert_eq!(members(), ["alice", "chief", "owner", "reader"]);

    // Changing other groups, groups on other hosts or this group's other administrators is forbidden.
    for group in ["others", "nowhere", "staff at other.test"] {
        let response = group_admin.run(&add, &[("group", &[group]), ("users", &["bob"])]).await;
        expect_error(&response, "forbidden");
    }
    let response = group_admin
        .request_to(OTHER, "set", &command(&add, "action='execute'", ""))
        .await;
    expect_error(&response, "forbidden");
    let response = group_admin
        .run(&remove, &[("group", &["staff"]), ("users", &["chief"])])
        .await;
    expect_error(&response, "forbidden");
    for node in [
        "add-user",
        "delete-user",
        "get-registered-users-list",
        "get-online-users-num",
        "edit-admin",
    ] {
        expect_error(&group_admin.run_single_step(&admin(node)).await, "forbidden");
    }
    assert_eq!(members(), ["alice", "chief", "owner", "reader"]);

    // Ordinary members have none of these commands, and an administrator removed from the group loses them immediately.
    let mut member = Operator::log_in(&fixture, &bob).await;
    block_in_place(|| fixture.hearth(&["group", "member", "add", "staff", "bob", "--host", DOMAIN]))?;
    assert_eq!(member.list_commands().await, [INVITE, STRANGERS, HELD]);
    expect_error(&member.run_single_step(&add).await, "forbidden");
    let (_, pending_session) = group_admin.begin(&add).await;
    block_in_place(|| fixture.hearth(&["group", "member", "remove", "staff", "alice", "--host", DOMAIN]))?;
    let attributes = format!("sessionid='{pending_session}' action='complete'");
    expect_error(&group_admin.command(&add, &attributes, &fields).await, "forbidden");
    expect_error(&group_admin.run_single_step(&add).await, "forbidden");

    // Each action is audited with the account as the actor.
    block_in_place(|| {
        let api_client = fixture.api_client("owner", &["owner"]);
        let record = api_client
            .get(&format!("/audit?act=group.members&actor={alice}"))
            .json();
        let entries = record["acts"].as_array().unwrap().iter().rev();
        let entries: Vec<_> = entries
            .map(|act| {
                let outcome = act["outcome"].as_str().unwrap();
                (act["act"].as_str().unwrap(), outcome.split(':').next().unwrap())
            })
            .collect();
        let add = "group.members.add";
        let remove = "group.members.remove";
        let done = "done";
        let rejected = "refused";
        assert_eq!(
            entries,
            [
                (add, done),
                (remove, done),
                (add, done),
                (add, done),
                (add, rejected),
                (add, rejected),
                (add, rejected),
                (remove, rejected)
            ],
            "{record}"
        );
    });
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_property_accepts_deprecated_names() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = Operator::log_in(&fixture, &format!("owner@{DOMAIN}")).await;
    let node = "urn:hearth:commands#set-property";
    let (_, session) = owner.begin(node).await;
    let with = |action: &str| format!("sessionid='{session}' action='{action}'");

    let old_name = base::aliases::NameKind::Property.original("trace.retention_days");
    owner
        .command(node, &with("next"), &filled_form(&[("name", &[old_name])]))
        .await;
    let response = owner
        .command(node, &with("complete"), &filled_form(&[("value", &["5"])]))
        .await;
    expect_completed(&response);
    let xml = response.to_xml();
    assert!(xml.contains("use `trace.retention_days` instead"), "{xml}");
    Ok(())
}
