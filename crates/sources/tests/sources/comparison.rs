//! The comparison, and stanzas for people whom it has not seen yet.

use protocol::Jid;
use storage::GroupConfig;
use testkit::{
    client::{Client, Connect},
    server::Server,
};

use crate::world::{HOST, REFUSED, World, assert_has, left_out, problems};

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
    assert_eq!(problems(&report), "its list is not complete: size limit");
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
        "it has nobody who may log in",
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
        ann.groups = Some(vec!["admins".to_owned(), "staff".to_owned()])
    });
    let report = world.compare("staff").await;
    for (name, why) in [
        ("Twin", "several entries would have the address twin@hearth.test"),
        ("twin", "several entries"),
        ("space", "cannot be a part of a chat address"),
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
