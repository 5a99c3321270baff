//! Commands for chat rooms.

use std::future::ready;

use ops::rooms::{Occupancy, RoomControl, RoomFuture, RoomResponse};
use parking_lot::Mutex;
use protocol::{Element, IqType, Jid, xep::data_forms::Form};
use storage::{LogId, RoomConfig};
use testkit::test_router::Client;

use crate::fixture::{Fixture, admin_node, expect_completed, expect_form, run_node};

const HOST: Option<&str> = Some("localhost");

/// Fake `RoomControl` that records requests and persists newly created rooms.
pub(crate) struct RecordedRooms(pub(crate) Mutex<Vec<String>>, pub(crate) storage::Storage);

impl RoomControl for RecordedRooms {
    fn domain(&self, host: &str) -> Option<String> {
        Some(format!("conference.{host}"))
    }

    fn request<'a>(&'a self, room: &'a Jid, _kind: IqType, payload: Element) -> RoomResponse<'a, Option<Element>> {
        self.0.lock().push(format!("{room} {}", payload.to_xml()));
        Box::pin(ready(Ok(None)))
    }

    fn create<'a>(&'a self, room: &'a Jid, owner: &'a Jid, form: Form) -> RoomResponse<'a, ()> {
        let settings: Vec<String> = form
            .fields
            .iter()
            .filter_map(|field| Some(format!("{}={}", field.var.as_deref()?, field.values.join(" "))))
            .filter(|setting| !setting.starts_with("FORM_TYPE"))
            .collect();
        self.0.lock().push(format!("{room} {owner} {}", settings.join(" ")));
        Box::pin(async {
            let host = self.1.hosts().find("localhost").await?.unwrap();
            let name = room.local().unwrap();
            let config = RoomConfig::default();
            self.1.rooms().create(host, name, owner.as_str(), &config).await?;
            Ok(())
        })
    }

    fn evict_messages<'a>(&'a self, _room: &'a Jid, _before: LogId) -> RoomResponse<'a, ()> {
        Box::pin(ready(Ok(())))
    }

    fn count_occupants(&self, _rooms: Vec<String>) -> RoomFuture<'_, Occupancy> {
        Box::pin(ready(Occupancy::default()))
    }

    fn busiest(&self, _max: usize) -> RoomFuture<'_, Occupancy> {
        Box::pin(ready(Occupancy::default()))
    }
}

/// Starts a single-step command and submits its form.
async fn submit(client: &mut Client, node: &str, fields: &[(&str, &str)]) -> Element {
    let (session, _) = expect_form(&run_node(client, HOST, node, None, &[]).await);
    run_node(client, HOST, node, Some(&session), fields).await
}

#[tokio::test]
async fn administrator_creates_and_deletes_room() {
    let fixture = Fixture::open().await;
    let mut chief = fixture.owner("chief@localhost/desk").await;
    let create = admin_node("create-muc-room");
    let fields = |confirmation| {
        [
            ("roomname", "garden"),
            ("public", "0"),
            ("password", "rose"),
            ("password-verify", confirmation),
        ]
    };
    let rejected = submit(&mut chief, &create, &fields("tulip")).await.to_xml();
    assert!(rejected.contains("the passwords do not match"), "{rejected}");
    expect_completed(&submit(&mut chief, &create, &fields("rose")).await);
    let expected = "garden@conference.localhost chief@localhost muc#roomconfig_passwordprotectedroom=1 \
                    muc#roomconfig_publicroom=0 muc#roomconfig_roomsecret=rose";
    assert_eq!(*fixture.rooms.0.lock(), [expected]);

    let delete = "urn:hearth:commands#delete-room";
    let fields = |room| [("room", room), ("reason", "It rains")];
    let unknown = submit(&mut chief, delete, &fields("yard@conference.localhost"))
        .await
        .to_xml();
    assert!(
        unknown.contains("chat room yard@conference.localhost not found"),
        "{unknown}"
    );
    expect_completed(&submit(&mut chief, delete, &fields("garden@conference.localhost")).await);
    let request = fixture.rooms.0.lock().pop().unwrap();
    assert!(
        request.contains("<destroy") && request.contains("It rains"),
        "{request}"
    );
}
