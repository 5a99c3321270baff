//! A hibernating session must survive its node being drained, restarted and killed.
//!
//! Juliet's phone hibernates in one local room and two Prosody rooms while her desktop stays online. Prosody also acts
//! as her push service and forwards each notification to Romeo, where the test can observe it.
//!
//! The resumption timeout is one second, so each step is equivalent to hours offline. `HEARTH_SLEEP_STATES` sets the
//! number of chat states per step (default 500).

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use anyhow::Result;
use protocol::{Element, Jid, ns};
use testkit::{
    client::{Client, Connect},
    databases::{self, Kind},
    sm_client::{ResumeState, SmClient},
    test_rooms::join,
};
use tests::support::{
    ports,
    process::{DOMAIN, Home, Server},
};
use tokio::task::block_in_place;

use crate::{
    occupants::{Proxy, create_room, s2s_port, wait_for_members, with_federation},
    prosody::{Prosody, VERONA},
    users::{PASSWORD, online},
};

/// Number of chat states Romeo sends before reading their reflections.
const STATES_PER_BATCH: usize = 100;

/// The connected clients and the messages they have sent.
struct Story {
    /// Connected to Prosody.
    romeo: Client,
    /// Connected to Hearth, as is `desktop`.
    nurse: Client,
    desktop: Client,
    local_room: String,
    archived_room: String,
    unarchived_room: String,
    sent: Vec<String>,
    /// Message bodies for which one duplicate push notification is allowed.
    may_repeat: HashSet<String>,
    max_push_latency: Duration,
    _prosody: Prosody,
}

fn configured(home: Home, prosody_port: u16) -> Home {
    with_federation(home, prosody_port)
        .with("HEARTH_PROPERTIES__SM__RESUME_SECS", "1")
        // Include the body so that each notification can be matched to its message.
        .with("HEARTH_PROPERTIES__PUSH__MESSAGE_TEXT", "full")
}

fn connect(server: &Server) -> Connect {
    Connect::DirectTls(server.addresses().c2s_tls)
}

fn juliet() -> Jid {
    format!("juliet@{DOMAIN}").parse().unwrap()
}

fn text_of(message: &Element) -> Option<String> {
    message.find("body", ns::CLIENT).map(Element::own_text)
}

fn is_from(element: &Element, sender: &str) -> bool {
    element.get("from").is_some_and(|from| from.starts_with(sender))
}

/// Joins a room and returns its history.
async fn join_room(client: &mut Client, room: &str) -> Vec<Element> {
    client
        .send(join(&format!("{room}/{}", client.jid.local().unwrap())))
        .await;
    let mut history = Vec::new();
    loop {
        let message = client.receive(|it| it.name == "message" && is_from(it, room)).await;
        match message.find("subject", ns::CLIENT) {
            Some(_) => return history,
            None => history.push(message),
        }
    }
}

impl Story {
    /// Hibernates the phone on `server` and connects the other local clients to `active_node`.
    async fn start(server: &Server, active_node: &Server, prosody: Prosody) -> Result<(Self, ResumeState)> {
        for name in ["juliet", "nurse"] {
            block_in_place(|| server.home().add_account(name, PASSWORD))?;
        }
        let mut story = Self {
            romeo: online(Connect::Plain(prosody.c2s_addr), &format!("romeo@{VERONA}")).await,
            nurse: online(connect(active_node), &format!("nurse@{DOMAIN}")).await,
            desktop: online(connect(active_node), juliet().as_str()).await,
            local_room: create_room(server, "garden")?,
            archived_room: format!("hall@archived.{VERONA}"),
            unarchived_room: format!("street@rooms.{VERONA}"),
            sent: Vec::new(),
            may_repeat: HashSet::new(),
            max_push_latency: Duration::ZERO,
            _prosody: prosody,
        };
        join_room(&mut story.nurse, &story.local_room).await;
        join_room(&mut story.desktop, &story.local_room).await;
        join_room(&mut story.romeo, &story.archived_room).await;
        join_room(&mut story.romeo, &story.unarchived_room).await;

        let mut phone = connect(server)
            .log_in(&juliet(), PASSWORD)
            .await
            .unwrap()
            .bind("phone")
            .await
            .unwrap();
        let enable = format!("<enable xmlns='{}' jid='push.{VERONA}' node='phone'/>", ns::PUSH);
        assert_eq!(phone.send_iq("set", None, &enable).await.get("type"), Some("result"));
        phone.send_initial_presence().await;
        for room in [&story.local_room, &story.archived_room, &story.unarchived_room] {
            join_room(&mut phone, room).await;
        }
        let mut phone = SmClient::enable(phone).await;
        phone.receive_all().await;
        phone.acknowledge().await;
        Ok((story, phone.drop_connection()))
    }

    /// Reconnects the nurse and the desktop, and checks that the phone still appears online.
    async fn reconnect_to(&mut self, server: &Server) {
        self.nurse = online(connect(server), &format!("nurse@{DOMAIN}")).await;
        self.desktop = online(connect(server), juliet().as_str()).await;
        self.desktop
            .receive(|it| is_from(it, &format!("{}/phone", juliet())))
            .await;
        join_room(&mut self.nurse, &self.local_room).await;
        join_room(&mut self.desktop, &self.local_room).await;
    }

    /// Sends a message to a room or to Juliet and returns its body. For a room, waits for the reflection.
    async fn send_message(&mut self, to: &str, when: &str) -> String {
        let text = format!("{when}, to {to}");
        let (kind, author) = match to {
            _ if to == juliet().as_str() => ("chat", &mut self.nurse),
            _ if to == self.local_room => ("groupchat", &mut self.nurse),
            _ => ("groupchat", &mut self.romeo),
        };
        let id = self.sent.len();
        (author.send(format!(
            "<message to='{to}' id='m{id}' type='{kind}'><body>{text}</body></message>"
        )))
        .await;
        if kind == "groupchat" {
            author
                .receive(|it| is_from(it, to) && text_of(it).as_ref() == Some(&text))
                .await;
        }
        self.sent.push(text.clone());
        text
    }

    /// Asserts that the next push notification is for `text`, skipping allowed duplicates.
    async fn expect_push(&mut self, text: &str) {
        loop {
            let notification = self.romeo.receive(|it| is_from(it, &format!("push.{VERONA}"))).await;
            let announced = text_of(&notification).unwrap();
            if !self.may_repeat.remove(&announced) {
                return assert_eq!(announced, text);
            }
        }
    }

    /// Allows duplicates of the last step's notifications, since a killed node may not have recorded sending them.
    fn note_crash(&mut self) {
        self.may_repeat = self.sent.iter().rev().take(4).cloned().collect();
    }

    /// Sends chat states, then a message to each room and to Juliet. Each message must trigger a push, and nothing else
    /// may.
    async fn step(&mut self, when: &str) {
        let typing = |room| {
            format!(
                "<message to='{room}' type='groupchat'><composing xmlns='{}'/></message>",
                ns::CHAT_STATES
            )
        };
        let states = std::env::var("HEARTH_SLEEP_STATES").map_or(500, |count| count.parse::<usize>().unwrap());
        for _ in 0..states / STATES_PER_BATCH {
            self.romeo
                .send(typing(&self.archived_room).repeat(STATES_PER_BATCH))
                .await;
            for _ in 0..STATES_PER_BATCH {
                self.romeo
                    .receive(|it| it.find("composing", ns::CHAT_STATES).is_some())
                    .await;
            }
        }
        self.nurse.send(typing(&self.local_room).repeat(10)).await;
        for to in [
            &self.archived_room,
            &self.unarchived_room,
            &self.local_room,
            juliet().as_str(),
        ]
        .map(str::to_owned)
        {
            let start = Instant::now();
            let text = self.send_message(&to, when).await;
            self.expect_push(&text).await;
            self.max_push_latency = self.max_push_latency.max(start.elapsed());
        }
        // The nurse gets no acks, so query the archive to make sure that her message is durable before any crash.
        let query = format!("<query xmlns='{}'/>", ns::MAM);
        self.desktop.send_iq("set", None, &query).await;
    }

    /// Asserts that the local room never reported Juliet as having left.
    async fn expect_still_in_room(&mut self) {
        let occupant = format!("{}/juliet", self.local_room);
        let received = self.nurse.receive_all().await;
        let left = received
            .iter()
            .find(|it| it.get("type") == Some("unavailable") && is_from(it, &occupant));
        assert!(left.is_none(), "{left:?}");
    }

    /// Wakes the phone, which fails to resume, binds a new session and must then find every message exactly once.
    async fn wake(self, server: &Server, lost: ResumeState) {
        let mut unbound = connect(server).log_in(&juliet(), PASSWORD).await.unwrap();
        let failed = lost.request_resume_on(&mut unbound.wire).await;
        assert_eq!(
            (failed.name.as_str(), failed.get("h")),
            ("failed", Some(&*lost.sent.to_string()))
        );
        let mut phone = unbound.bind("phone").await.unwrap();
        phone.send_initial_presence().await;
        // Like a real client, rely on join history only for the room that has no archive.
        let mut found = join_room(&mut phone, &self.unarchived_room).await;
        for archive in [None, Some(&self.local_room), Some(&self.archived_room)] {
            if let Some(room) = archive {
                join_room(&mut phone, room).await;
            }
            let query = format!("<query xmlns='{}'/>", ns::MAM);
            let response = phone.send_iq("set", archive.map(String::as_str), &query).await;
            assert_eq!(response.get("type"), Some("result"), "{}", response.to_xml());
        }
        found.extend(phone.receive_all().await);
        let unwrap = |message: &Element| {
            let forwarded = message
                .find("result", ns::MAM)
                .and_then(|result| result.elements().next());
            text_of(
                forwarded
                    .and_then(|it| it.find("message", ns::CLIENT))
                    .unwrap_or(message),
            )
        };
        let mut found: Vec<String> = found.iter().filter_map(unwrap).collect();
        let mut written = self.sent;
        found.sort();
        written.sort();
        assert_eq!(found, written);
        println!("the slowest notification took {:.1?}", self.max_push_latency);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hibernation_survives_standalone_restart_and_crash() -> Result<()> {
    let port = ports::reserve()?;
    let prosody_port = ports::reserve()?;
    let home = Home::new()?.with("HEARTH_S2S__LISTEN", &format!("127.0.0.1:{port}"));
    let server = configured(home, prosody_port).start()?;
    let prosody = Prosody::start(port, prosody_port).await?;
    let (mut story, lost) = Story::start(&server, &server, prosody).await?;
    story.step("at first").await;

    let server = block_in_place(|| server.stop()?.0.start())?;
    story.reconnect_to(&server).await;
    story.step("after the restart").await;

    // Prosody will either remove the occupant or write the message to the dead connection.
    story.note_crash();
    let home = server.kill();
    let room = story.unarchived_room.clone();
    let missed = story.send_message(&room, "meanwhile").await;
    let server = block_in_place(|| home.start())?;
    story.expect_push(&missed).await;
    story.reconnect_to(&server).await;
    story.step("after the crash").await;
    story.wake(&server, lost).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hibernation_survives_node_drain_restart_and_crash() -> Result<()> {
    let database = databases::fresh(Kind::Postgres).await?;
    let prosody_port = ports::reserve()?;
    let start = |number| block_in_place(|| configured(Home::in_cluster(number, database.url())?, prosody_port).start());
    let first = start(1)?;
    let second = start(2)?;
    block_in_place(|| first.home().hearth(&["cluster", "enable"], ""))?;
    for server in [&first, &second] {
        wait_for_members(server, 2).await?;
    }
    let incoming = Proxy::start(s2s_port(&second)).await?;
    let prosody = Prosody::start(incoming.port, prosody_port).await?;
    let (mut story, lost) = Story::start(&first, &second, prosody).await?;
    story.step("at first").await;

    block_in_place(|| second.home().hearth(&["cluster", "drain", "n1"], ""))?;
    let (home, _) = block_in_place(|| first.wait())?;
    story.step("after the drain").await;
    let first = block_in_place(|| home.start())?;
    wait_for_members(&first, 2).await?;
    story.expect_still_in_room().await;
    story.reconnect_to(&first).await;
    story.step("after the restart").await;

    story.nurse.receive_all().await;
    incoming.set_target(s2s_port(&first));
    story.note_crash();
    second.kill();
    let room = story.local_room.clone();
    let missed = story.send_message(&room, "meanwhile").await;
    story.expect_push(&missed).await;
    story.step("after the crash").await;
    story.expect_still_in_room().await;
    story.wake(&first, lost).await;
    Ok(())
}
