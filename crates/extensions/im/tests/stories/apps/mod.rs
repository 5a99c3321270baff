//! What Conversations, Monal, Gajim and Dino do after binding a resource, and what their users end up with.
//!
//! `profiles` holds each app's values, and `device` turns them into stanzas. Every scenario runs for every app. Any
//! error stanza fails the story, unless the request names its condition (see `connection`).

mod connection;
mod device;
mod profiles;

use im::UploadService;
use protocol::ns;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    stanza_errors::send_expecting_error,
    test_rooms::{RoomHarness, join},
    uploads::Uploads,
};

use connection::descendants;
use device::{Device, OMEMO, device_ids, items};
use profiles::{App, DEVICE_LIST};

const JULIET: &str = "juliet@localhost";
const ROMEO: &str = "romeo@localhost";

/// Generates a test for each app and scenario.
macro_rules! stories {
    ($($module:ident: $app:ident),+) => {
        // Fails to compile if an app is missing.
        const _: fn(App) = |app| match app {
            $(App::$app)|+ => {}
        };
        $(mod $module {
            stories!(@scenarios $app: first_login, further_devices, group_creation, invitation, catch_up);
            testkit::across_nodes![further_devices, invitation, catch_up];
        })+
    };
    (@scenarios $app:ident: $($scenario:ident),+) => {
        $(#[tokio::test]
        async fn $scenario() {
            Box::pin(super::$scenario(super::App::$app)).await;
        })+
    };
}

stories!(conversations: Conversations, monal: Monal, gajim: Gajim, dino: Dino);

/// The user sees her contacts, can send files, can be sent encrypted messages, and is woken on a phone.
async fn first_login(app: App) {
    let server = RoomHarness::open().await;
    let harness = &server.harness;
    let remote = FakeRemoteServers::attach(&harness.router);
    let uploads = Uploads::new(harness.router.storage());
    let services = harness.router.services();
    let upload_service = services.register("upload.localhost", UploadService::new(uploads.files.clone()));
    let _upload_service = upload_service.expect("the domain is free");
    harness.make_contacts(ROMEO, JULIET).await;
    let mut romeo = Device::install(harness, App::Gajim, ROMEO).await;

    let mut juliet = Device::install(harness, app, JULIET).await;
    assert_eq!(juliet.contacts, [ROMEO]);
    let presences = juliet.connection.all("presence", ns::CLIENT);
    assert!(
        presences
            .iter()
            .any(|presence| presence.get("from") == Some("romeo@localhost/Gajim"))
    );
    let messages = juliet.connection.all("message", ns::CLIENT).into_iter();
    let from_romeo = messages.filter(|message| message.get("from") == Some(ROMEO));
    assert_eq!(from_romeo.flat_map(device_ids).collect::<Vec<_>>(), [romeo.omemo_id()]);
    let announced = romeo.connection.notified(DEVICE_LIST, "current").map(device_ids);
    assert_eq!(announced, Some(vec![juliet.omemo_id()]));

    // Group members need her keys even if they are not her contacts.
    let mut stranger = Device::install(harness, App::Dino, "paris@localhost").await;
    let list = stranger.connection.get(JULIET, &items(DEVICE_LIST)).await;
    assert_eq!(device_ids(&list), [juliet.omemo_id()]);
    let bundle = items(&format!("{OMEMO}.bundles:{}", juliet.omemo_id()));
    let bundle = stranger.connection.get(JULIET, &bundle).await;
    assert_eq!(descendants(&bundle, "identityKey", OMEMO).len(), 1);

    let request = format!(
        "<request xmlns='{}' filename='a.jpg' size='9000' content-type='image/jpeg'/>",
        ns::HTTP_UPLOAD
    );
    let slot = juliet.connection.get(&juliet.service(ns::HTTP_UPLOAD), &request).await;
    let url = slot.find("put", ns::HTTP_UPLOAD).and_then(|put| put.get("url"));
    assert!(url.is_some_and(|url| url.starts_with("https://")), "{}", slot.to_xml());

    juliet.connection.client.leaves().await;
    romeo.say("chat", JULIET, "wake").await;
    let Some((_, option)) = app.push_option() else { return };
    let mut pushes = Vec::new();
    testkit::wait::until(|| {
        pushes.extend(remote.take());
        !pushes.is_empty()
    })
    .await;
    assert!(pushes[0].to_xml().contains(option), "{}", pushes[0].to_xml());
}

/// Whichever app creates the account's PEP nodes, the other apps can publish to them without reconfiguring them.
async fn further_devices(app: App) {
    let server = RoomHarness::open().await;
    let _push_service = FakeRemoteServers::attach(&server.harness.router);
    let mut first = Device::install(&server.harness, app, JULIET).await;
    let mut rooms = vec![first.create_group("first").await];
    let mut ids = vec![first.omemo_id()];

    for other in App::ALL.into_iter().filter(|other| *other != app) {
        let mut device = Device::install(&server.harness, other, JULIET).await;
        device.bookmarks.sort();
        assert_eq!(device.bookmarks, rooms, "{other:?}");
        let room = device.create_group(&format!("second{}", ids.len())).await;
        assert!(first.connection.notified(ns::BOOKMARKS, &room).is_some(), "{other:?}");
        rooms.push(room);

        ids.push(device.omemo_id());
        let list = first.connection.notified(DEVICE_LIST, "current").map(device_ids);
        assert_eq!(list.as_ref(), Some(&ids));
        device.connection.client.leaves().await;
    }
}

/// The group keeps its history and, if the app configures it, is private and suitable for encryption.
async fn group_creation(app: App) {
    let server = RoomHarness::open().await;
    let _push_service = FakeRemoteServers::attach(&server.harness.router);
    let mut juliet = Device::install(&server.harness, app, JULIET).await;
    let room = juliet.create_group("family").await;
    juliet.say("groupchat", &room, "welcome").await;

    let features = juliet.room_features(&room).await;
    let has = |feature: &str| features.iter().any(|offered| offered == feature);
    assert!(
        has(ns::MAM) && has(ns::STANZA_IDS) && has(ns::OCCUPANT_ID),
        "{features:?}"
    );
    assert_eq!(juliet.members(&room).await, [JULIET]);
    assert_eq!(bodies(&mut juliet), ["welcome"]);
    if app.group_config().is_none() {
        return;
    }

    for feature in ["muc_membersonly", "muc_nonanonymous", "muc_persistent", "muc_hidden"] {
        assert!(has(feature), "{feature}: {features:?}");
    }
    let mut stranger = server.online("paris@localhost/street").await;
    let condition = send_expecting_error(&mut stranger, &join(&format!("{room}/paris"))).await;
    assert_eq!(condition, protocol::Condition::RegistrationRequired);
}

/// Users of every app get the invitation, even if they were offline, and can then take part.
async fn invitation(app: App) {
    let server = RoomHarness::open().await;
    let harness = &server.harness;
    let _push_service = FakeRemoteServers::attach(&harness.router);
    let mut juliet = Device::install(harness, app, JULIET).await;
    let room = juliet.create_group("family").await;
    let mut members = vec![JULIET.to_owned()];

    for (guest_app, is_online) in App::ALL.into_iter().flat_map(|app| [(app, true), (app, false)]) {
        let account = format!("user{}@localhost", members.len());
        harness.make_contacts(JULIET, &account).await;
        let mut guest = Device::install(harness, guest_app, &account).await;
        juliet.say("chat", &account, "hello").await;
        if is_online {
            juliet.invite(&room, &account).await;
        } else {
            guest = guest.reconnect_after(harness, juliet.invite(&room, &account)).await;
        }
        let case = format!("{guest_app:?}, online: {is_online}");
        assert!(guest.invitations().contains(&room), "{case}");

        guest.join(&room).await;
        guest.say("groupchat", &room, &account).await;
        assert!(bodies(&mut juliet).contains(&account), "{case}");
        members.push(account);
        if app.group_config().is_some() {
            assert_eq!(guest.members(&room).await, members, "{case}");
        }
        guest.connection.client.leaves().await;
    }
}

/// After an absence, the user has every message in order, and reading them clears them on her other device.
async fn catch_up(app: App) {
    let server = RoomHarness::open().await;
    let harness = &server.harness;
    let _push_service = FakeRemoteServers::attach(&harness.router);
    harness.make_contacts(ROMEO, JULIET).await;
    let mut romeo = Device::install(harness, App::Gajim, ROMEO).await;
    let mut juliet = Device::install(harness, app, JULIET).await;
    let room = romeo.create_group("family").await;
    romeo.invite(&room, JULIET).await;
    juliet.join(&room).await;
    let chats = [("chat", JULIET, ROMEO), ("groupchat", room.as_str(), room.as_str())];
    for (kind, archive, _) in chats {
        romeo.say(kind, archive, "seen").await;
    }

    // More than one page for every app.
    let missed = |kind: &'static str| (0..75).map(move |number| format!("{kind}-{number}"));
    let absence = async {
        for (kind, archive, _) in chats {
            for text in missed(kind) {
                romeo.say(kind, archive, &text).await;
            }
        }
    };
    let mut juliet = juliet.reconnect_after(harness, absence).await;
    assert_eq!(juliet.bookmarks, [room.as_str()]);
    juliet.join(&room).await;

    let other_app = if app == App::Gajim {
        App::Conversations
    } else {
        App::Gajim
    };
    let mut other_device = Device::install(harness, other_app, JULIET).await;
    for (kind, archive, chat) in chats {
        let mut history = archived(&juliet);
        history.retain(|(_, text)| text.starts_with(kind));
        let texts: Vec<&str> = history.iter().map(|(_, text)| text.as_str()).collect();
        assert_eq!(texts, missed(kind).collect::<Vec<_>>());

        let (last_id, _) = history.last().expect("the history is not empty");
        juliet.mark_read(kind, chat, archive, last_id).await;
        let position = other_device.connection.notified(ns::DISPLAYED, chat);
        let position = position.and_then(|item| descendants(item, "stanza-id", ns::STANZA_IDS)[0].get("id"));
        assert_eq!(position, app.syncs_read_position().then_some(last_id.as_str()));
    }
    assert_eq!(romeo.connection.all("displayed", ns::MARKERS).len(), chats.len());
    assert!(romeo.connection.all("displayed", ns::DISPLAYED).is_empty());
}

fn bodies(device: &mut Device) -> Vec<String> {
    let bodies = device.connection.all("body", ns::CLIENT);
    bodies.iter().map(|body| body.own_text()).collect()
}

/// Returns the stanza ID and text of each message fetched from an archive, in the order that the app shows them.
fn archived(device: &Device) -> Vec<(String, String)> {
    let messages = device.history.iter().filter_map(|result| {
        let body = descendants(result, "body", ns::CLIENT).first()?.own_text();
        Some((result.get("id")?.to_owned(), body))
    });
    messages.collect()
}
