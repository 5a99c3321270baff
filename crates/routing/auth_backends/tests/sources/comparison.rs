//! Backend sync, and delivery to users who have not been synced yet.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use auth_backends::SourceConfig;
use base::jobs::Runner;
use protocol::Jid;
use storage::{GroupConfig, SourceLink};
use testkit::{
    client::{Client, Connect},
    server::Server,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::world::{HOST, REFUSED, World, assert_has, expect, left_out, problems};

async fn client(server: &Server, name: &str) -> Client {
    let jid = Jid::from_parts(Some(name), HOST, None).unwrap();
    let unbound = Connect::DirectTls(server.direct_tls).log_in_plain(&jid, "secret").await;
    unbound.unwrap().bind("desk").await.unwrap()
}

#[tokio::test]
async fn a_list_that_is_cut_short_ends_only_the_access_of_those_who_have_left() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    for name in ["ann", "ben", "cleo", "dan"] {
        staff.set(name, Some("secret"));
        staff.edit(name, |person| person.groups = Some(vec![format!("group of {name}")]));
    }
    world.compare("staff").await;
    staff.remove("ben");
    staff.set("cleo", None);
    staff.state.lock().list_max = Some(1);
    let report = world.sources.compare(HOST, "staff").await;
    assert_eq!(problems(&report), "the source's list is incomplete: size limit");
    assert_eq!(report.revoked, ["ben@hearth.test", "cleo@hearth.test"]);
    assert_eq!(world.sources.compare(HOST, "staff").await.revoked_count, 0);
    assert_eq!(world.people_of("staff").await, ["ann", "dan"]);
    assert_eq!(world.groups_of("dan").await, ["group of dan"]);
    assert!(world.groups_of("ben").await.is_empty());

    staff.state.lock().list_max = None;
    staff.set("ben", Some("secret"));
    assert_eq!(world.compare("staff").await.group_count, 2);
    assert_eq!(world.people_of("staff").await, ["ann", "ben", "dan"]);
    assert_eq!(world.storage.groups().list(world.host).await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_source_that_suddenly_has_nobody_logs_nobody_out() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    let names = ["a", "b", "c", "d", "e", "f"];
    names.iter().for_each(|name| staff.set(name, Some("secret")));
    world.compare("staff").await;
    names.iter().for_each(|name| staff.remove(name));
    assert_has(
        &problems(&world.sources.compare(HOST, "staff").await),
        "the source lists nobody who may log in",
    );
    assert_eq!(world.people_of("staff").await, names);
    world.check("a", "secret", Err(REFUSED)).await;
}

#[tokio::test]
async fn the_report_names_who_was_left_out_and_why() {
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
    let report = world.compare("staff").await;
    for (name, why) in [
        ("Twin", "several entries would have the address twin@hearth.test"),
        ("twin", "several entries"),
        ("space", "cannot be used in a chat address"),
        ("gone", "disabled"),
        ("admins", "is not from this source"),
    ] {
        assert_has(&left_out(&report, name), why);
    }
    assert_eq!(world.people_of("staff").await, ["ann"]);
    world.check("ann", "ann", Ok("ann")).await;
    assert_eq!(world.groups_of("ann").await, ["staff"]);
}

#[tokio::test]
async fn a_message_waits_for_somebody_who_is_new_in_the_source() {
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
    ann.all().await;
    assert_eq!(world.people_of("staff").await, ["ann", "dana"]);
    let mut dana = client(&server, "dana").await;
    dana.available().await;
    assert_has(&dana.message().await.to_xml(), "Welcome");

    staff.state.lock().is_away = true;
    ann.send(message("eve")).await;
    assert_has(&ann.message().await.to_xml(), "cannot ask its source of accounts");
}

#[tokio::test]
async fn the_vcard_gets_its_name_back_and_keeps_what_the_user_has_added() {
    let (world, server) = World::with_server().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("secret"));
    staff.edit("ann", |ann| "Ann Archer".clone_into(&mut ann.profile.full_name));
    let mut ann = client(&server, "ann").await;
    let card = "<vCard xmlns='vcard-temp'><FN>The Boss</FN><NICKNAME>Annie</NICKNAME></vCard>";
    assert_eq!(ann.ask("set", None, card).await.get("type"), Some("result"));
    world.compare("staff").await;
    let card = ann.ask("get", None, "<vCard xmlns='vcard-temp'/>").await.to_xml();
    assert_has(&card, "<FN>Ann Archer</FN>");
    assert_has(&card, "<NICKNAME>Annie</NICKNAME>");
}

#[tokio::test]
async fn a_photo_follows_the_source_and_a_failing_one_stops_nothing_else() {
    let (world, _server) = World::with_server().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("secret"));
    staff.edit("ann", |ann| {
        (ann.photo_version, ann.groups) = (Some("1".to_owned()), Some(vec!["sales".to_owned()]));
    });
    assert_eq!(problems(&world.sources.compare(HOST, "staff").await), "no photos today");
    assert_eq!(world.groups_of("ann").await, ["sales"]);

    staff.state.lock().photo = Some(b"\xff\xd8\xff a JPEG".to_vec());
    world.compare("staff").await;
    assert_has(&world.vcard("ann").await, "<TYPE>image/jpeg</TYPE>");
    staff.state.lock().photo = None;
    world.compare("staff").await;
}

#[tokio::test]
async fn a_test_of_a_large_source_shows_a_part() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("secret"));
    staff.state.lock().is_endless = true;
    let configs = [SourceConfig {
        name: "staff".to_owned(),
        ..SourceConfig::local(HOST)
    }];
    let skip_the_list = async {
        until(async || staff.state.lock().lists > 0).await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(10)).await;
        tokio::time::resume();
    };
    let (report, ()) = tokio::join!(world.sources.test(&configs, "staff", "", None), skip_the_list);
    assert_eq!(
        (report.is_sample, report.people_count, &*problems(&report)),
        (true, 1, "")
    );
}

#[tokio::test]
async fn the_senior_server_compares_when_it_is_time() {
    let (world, tasks, is_senior) = (World::new().await, TaskTracker::new(), Arc::new(AtomicBool::new(true)));
    let [staff] = world.fakes(["staff"]);
    let role = Arc::clone(&is_senior);
    let may_go_on = move || role.load(Ordering::Relaxed);
    staff.set("ann", Some("secret"));
    staff.set("ben", Some("secret"));
    let jobs = world.sources.jobs(tasks.clone(), may_go_on.clone());
    Runner::default().start(jobs.into(), may_go_on, &TaskTracker::new(), &CancellationToken::new());
    until(async || world.sources.last_report(HOST, "staff").await.unwrap().is_some()).await;

    staff.remove("ben");
    world.skip(Duration::from_mins(15));
    until(async || world.people_of("staff").await == ["ann"] && tasks.is_empty()).await;

    staff.state.lock().is_endless = true;
    world.skip(Duration::from_mins(15));
    until(async || !tasks.is_empty()).await;
    is_senior.store(false, Ordering::Relaxed);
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
    let earlier = SourceLink {
        data: String::new(),
        ..ann.link.clone()
    };
    assert!(
        world
            .storage
            .accounts()
            .relink(ann.id, &ann.link, &earlier, None)
            .await
            .unwrap()
    );
    expect(&world.fast("ann", &token).await, Ok("ann"), "same password");
    directory.set("ann", Some("another"));
    expect(&world.fast("ann", &token).await, Err(REFUSED), "new password");
}

async fn until(is_so: impl AsyncFn() -> bool) {
    while !is_so().await {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
