//! Backend sync, and delivery to users who have not been synced yet.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use auth_backends::BackendConfig;
use base::jobs::Runner;
use protocol::Jid;
use storage::{BackendLink, GroupConfig};
use testkit::{
    client::{Client, Connect},
    server::Server,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::world::{HOST, NOT_AUTHORIZED, World, assert_contains, expect, problems, skip_reason};

async fn client(server: &Server, name: &str) -> Client {
    let jid = Jid::from_parts(Some(name), HOST, None).unwrap();
    let unbound = Connect::DirectTls(server.direct_tls).log_in_plain(&jid, "secret").await;
    unbound.unwrap().bind("desk").await.unwrap()
}

#[tokio::test]
async fn truncated_listing_deprovisions_only_departed_users() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    for name in ["ann", "ben", "cleo", "dan"] {
        staff.set(name, Some("secret"));
        staff.edit(name, |user| user.groups = Some(vec![format!("group of {name}")]));
    }
    world.sync("staff").await;
    staff.remove("ben");
    staff.set("cleo", None);
    staff.state.lock().list_max = Some(1);
    let report = world.backends.sync(HOST, "staff").await;
    assert_eq!(problems(&report), "the backend's user list is incomplete: size limit");
    assert_eq!(report.revoked, ["ben@hearth.test", "cleo@hearth.test"]);
    assert_eq!(world.backends.sync(HOST, "staff").await.revoked_count, 0);
    assert_eq!(world.active_users("staff").await, ["ann", "dan"]);
    assert_eq!(world.groups_of("dan").await, ["group of dan"]);
    assert!(world.groups_of("ben").await.is_empty());

    staff.state.lock().list_max = None;
    staff.set("ben", Some("secret"));
    assert_eq!(world.sync("staff").await.group_count, 2);
    assert_eq!(world.active_users("staff").await, ["ann", "ben", "dan"]);
    assert_eq!(world.storage.groups().list(world.host).await.unwrap().len(), 2);
}

#[tokio::test]
async fn suddenly_empty_backend_deprovisions_no_users() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    let names = ["a", "b", "c", "d", "e", "f"];
    names.iter().for_each(|name| staff.set(name, Some("secret")));
    world.sync("staff").await;
    names.iter().for_each(|name| staff.remove(name));
    assert_contains(
        &problems(&world.backends.sync(HOST, "staff").await),
        "the backend returned no active users",
    );
    assert_eq!(world.active_users("staff").await, names);
    world.check("a", "secret", Err(NOT_AUTHORIZED)).await;
}

#[tokio::test]
async fn report_lists_skipped_entries_with_reasons() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    world
        .storage
        .groups()
        .create(world.host, "admins", &GroupConfig::default())
        .await
        .unwrap();
    for name in ["ann", "Twin", "twin", " space"] {
        staff.set(name, Some(name));
    }
    staff.set("gone", None);
    staff.edit("ann", |ann| {
        ann.groups = Some(vec!["admins".to_owned(), "staff".to_owned()]);
    });
    let report = world.sync("staff").await;
    for (name, reason) in [
        ("Twin", "multiple entries map to the JID twin@hearth.test"),
        ("twin", "multiple entries"),
        ("space", "cannot be used in a chat address"),
        ("gone", "disabled"),
        ("admins", "is not managed by this backend"),
    ] {
        assert_contains(&skip_reason(&report, name), reason);
    }
    assert_eq!(world.active_users("staff").await, ["ann"]);
    world.check("ann", "ann", Ok("ann")).await;
    assert_eq!(world.groups_of("ann").await, ["staff"]);
}

#[tokio::test]
async fn message_to_unsynced_user_is_queued() {
    let (world, server) = World::with_server().await;
    let [staff] = world.fakes(["staff"]);
    for name in ["ann", "dana", "eve"] {
        staff.set(name, Some("secret"));
    }
    staff.set("gone", None);
    let mut ann = client(&server, "ann").await;
    let message = |name| format!("<message to='{name}@{HOST}' type='chat'><body>Welcome</body></message>");
    for name in ["dana", "gone", "nobody"] {
        ann.send(message(name)).await;
    }
    ann.receive_all().await;
    assert_eq!(world.active_users("staff").await, ["ann", "dana"]);
    let mut dana = client(&server, "dana").await;
    dana.send_initial_presence().await;
    assert_contains(&dana.message().await.to_xml(), "Welcome");

    staff.state.lock().is_unavailable = true;
    ann.send(message("eve")).await;
    assert_contains(&ann.message().await.to_xml(), "cannot look up this recipient");
}

#[tokio::test]
async fn sync_restores_vcard_name_and_keeps_user_fields() {
    let (world, server) = World::with_server().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("secret"));
    staff.edit("ann", |ann| "Ann Archer".clone_into(&mut ann.profile.full_name));
    let mut ann = client(&server, "ann").await;
    let card = "<vCard xmlns='vcard-temp'><FN>The Boss</FN><NICKNAME>Annie</NICKNAME></vCard>";
    assert_eq!(ann.send_iq("set", None, card).await.get("type"), Some("result"));
    world.sync("staff").await;
    let card = ann.send_iq("get", None, "<vCard xmlns='vcard-temp'/>").await.to_xml();
    assert_contains(&card, "<FN>Ann Archer</FN>");
    assert_contains(&card, "<NICKNAME>Annie</NICKNAME>");
}

#[tokio::test]
async fn photo_is_synced_and_fetch_failure_does_not_block_groups() {
    let (world, _server) = World::with_server().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("secret"));
    staff.edit("ann", |ann| {
        (ann.photo_version, ann.groups) = (Some("1".to_owned()), Some(vec!["sales".to_owned()]));
    });
    assert_eq!(problems(&world.backends.sync(HOST, "staff").await), "no photos today");
    assert_eq!(world.groups_of("ann").await, ["sales"]);

    staff.state.lock().photo = Some(b"\xff\xd8\xff a JPEG".to_vec());
    world.sync("staff").await;
    assert_contains(&world.vcard("ann").await, "<TYPE>image/jpeg</TYPE>");
    staff.state.lock().photo = None;
    world.sync("staff").await;
}

#[tokio::test]
async fn dry_run_of_large_backend_returns_sample() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("secret"));
    staff.state.lock().list_hangs = true;
    let configs = [BackendConfig {
        name: "staff".to_owned(),
        ..BackendConfig::local(HOST)
    }];
    let time_out_listing = async {
        until(async || staff.state.lock().lists > 0).await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(10)).await;
        tokio::time::resume();
    };
    let (report, ()) = tokio::join!(world.backends.test(&configs, "staff", "", None), time_out_listing);
    assert_eq!(
        (report.is_sample, report.user_count, &*problems(&report)),
        (true, 1, "")
    );
}

#[tokio::test]
async fn leader_syncs_on_schedule() {
    let world = World::new().await;
    let tasks = TaskTracker::new();
    let is_leader = Arc::new(AtomicBool::new(true));
    let [staff] = world.fakes(["staff"]);
    let role = Arc::clone(&is_leader);
    let should_continue = move || role.load(Ordering::Relaxed);
    staff.set("ann", Some("secret"));
    staff.set("ben", Some("secret"));
    let jobs = world.backends.jobs(tasks.clone(), should_continue.clone());
    Runner::default().start(
        jobs.into(),
        should_continue,
        &TaskTracker::new(),
        &CancellationToken::new(),
    );
    until(async || world.backends.last_report(HOST, "staff").await.unwrap().is_some()).await;

    staff.remove("ben");
    world.advance_clock(Duration::from_mins(15));
    until(async || world.active_users("staff").await == ["ann"] && tasks.is_empty()).await;

    staff.state.lock().list_hangs = true;
    world.advance_clock(Duration::from_mins(15));
    until(async || !tasks.is_empty()).await;
    is_leader.store(false, Ordering::Relaxed);
    until(async || tasks.is_empty()).await;
    assert_eq!(staff.state.lock().lists, 3);
}

#[tokio::test]
async fn login_tokens_from_before_schema_14_stay_valid() {
    let world = World::new().await;
    let [directory] = world.fakes(["ldap"]);
    directory.set("ann", Some("secret"));
    let token = world
        .fast_token(&world.plain("ann", "secret").await.unwrap())
        .await
        .unwrap();
    let ann = world.account("ann").await;
    let earlier = BackendLink {
        data: String::new(),
        ..ann.link.clone()
    };
    assert!(
        world
            .storage
            .accounts()
            .compare_and_swap_link(ann.id, &ann.link, &earlier, None)
            .await
            .unwrap()
    );
    expect(&world.fast("ann", &token).await, Ok("ann"), "same password");
    directory.set("ann", Some("another"));
    expect(&world.fast("ann", &token).await, Err(NOT_AUTHORIZED), "new password");
}

async fn until(condition: impl AsyncFn() -> bool) {
    while !condition().await {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
