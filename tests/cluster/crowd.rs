//! A workload in which several users chat in many rooms concurrently.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, Jid};
use tests::support::process::DOMAIN;
use tokio::task::JoinHandle;

use crate::{
    TIMEOUT,
    acked_messages::AckClient,
    fleet::Fleet,
    person::{Mark, Person, body},
    room_views::{archive_of, create, enter, expect_agreement, expect_same, occupant, texts_since},
};

/// Combined message rate of all users. Kept low because these tests cover node failures rather than load.
const MESSAGES_PER_SEC: u32 = 100;

/// A set of rooms and the users who have joined all of them.
pub(crate) struct Crowd {
    rooms: Arc<[Jid]>,
    /// For each room, the message bodies in the order that all occupants received them.
    heard: Vec<Vec<String>>,
    pub(crate) people: Vec<AckClient>,
    /// Bodies of messages acknowledged by nodes that later failed.
    acknowledged: BTreeSet<String>,
    /// Interval between two messages from the same user.
    pause: Duration,
}

/// A task that sends room messages until it is stopped or its stream closes.
pub(crate) type Talker = JoinHandle<(AckClient, Result<()>)>;

impl Crowd {
    /// Logs the users in round-robin across the nodes and joins them to `rooms` new rooms. The creator rotates so that
    /// every node owns some rooms.
    pub(crate) async fn gather(fleet: &Fleet, rooms: usize, names: &[&str]) -> Result<Self> {
        let mut people = fleet.log_in_all(names).await?;
        let rooms = (0..rooms).map(|number| format!("coven{number}@conference.{DOMAIN}").parse::<Jid>());
        let rooms: Vec<Jid> = rooms.collect::<Result<_, _>>()?;
        for room in &rooms {
            let (creator, others) = people.split_first_mut().context("no users given")?;
            create(creator, room).await?;
            for person in others {
                enter(person, room).await?;
            }
            people.rotate_left(1);
        }
        let mut crowd = Self {
            heard: vec![Vec::new(); rooms.len()],
            rooms: rooms.into(),
            people: Vec::new(),
            acknowledged: BTreeSet::new(),
            pause: Duration::from_secs(1) / MESSAGES_PER_SEC * u32::try_from(names.len())?,
        };
        for person in people {
            crowd.people.push(AckClient::over(person).await?);
        }
        Ok(crowd)
    }

    /// Returns the occupant JIDs of the given users in every room.
    pub(crate) fn occupants(&self, people: &[AckClient]) -> Result<Vec<Jid>> {
        let mut occupants = Vec::new();
        for client in people {
            for room in self.rooms.iter() {
                occupants.push(occupant(&client.person.jid, room)?);
            }
        }
        Ok(occupants)
    }

    /// Spawns a task for each user that sends messages until `is_over` is set. Each starts in a different room.
    pub(crate) fn start_talking(&self, people: Vec<AckClient>, is_over: &Arc<AtomicBool>) -> Vec<Talker> {
        let start = |(first, client)| {
            let (rooms, is_over) = (Arc::clone(&self.rooms), Arc::clone(is_over));
            tokio::spawn(talk(client, rooms, first, self.pause, is_over))
        };
        people.into_iter().enumerate().map(start).collect()
    }

    /// Logs the users back in and rejoins all rooms.
    pub(crate) async fn bring_back(&self, fleet: &Fleet, server: usize, people: &[Jid]) -> Result<Vec<AckClient>> {
        let mut returned = Vec::new();
        for jid in people {
            let mut person = fleet.go_online(server, jid.local().unwrap_or_default()).await?;
            for room in self.rooms.iter() {
                enter(&mut person, room).await?;
            }
            returned.push(AckClient::over(person).await?);
        }
        Ok(returned)
    }

    /// Waits for the talkers to finish. Those on surviving nodes must have all their messages acknowledged.
    pub(crate) async fn collect(&mut self, lost: Vec<Talker>, living: Vec<Talker>) -> Result<()> {
        for talker in lost {
            let (mut client, _) = talker.await?;
            let acknowledged = client.acknowledged_texts().map(str::to_owned);
            self.acknowledged.extend(acknowledged);
        }
        for talker in living {
            let (mut client, result) = talker.await?;
            result?;
            client.expect_acknowledged(TIMEOUT).await?;
            self.people.push(client);
        }
        Ok(())
    }

    /// Asserts that all users who have a mark received the same messages in the same order since that mark.
    pub(crate) async fn expect_one_order(&mut self, marks: &[Mark]) -> Result<()> {
        for client in &mut self.people {
            client.person.mark_all_read();
        }
        for (room, heard) in self.rooms.iter().zip(&mut self.heard) {
            let last = self.people[0].say(room).await?;
            for client in &mut self.people[1..] {
                let is_last = |it: &Element| body(it).as_ref() == Some(&last);
                client.person.expect("the last message", TIMEOUT, is_last).await?;
            }
            let expected = texts_since(marks[0], &mut self.people[0].person, room);
            for (client, mark) in self.people.iter_mut().zip(marks) {
                let texts = texts_since(*mark, &mut client.person, room);
                expect_same(&texts, &expected).with_context(|| format!("{} in {room}", client.person.jid))?;
            }
            heard.extend(expected);
        }
        Ok(())
    }

    /// Asserts that all users see the same occupants and that every received or acknowledged message is archived.
    pub(crate) fn expect_all_archived(&mut self, fleet: &Fleet) -> Result<()> {
        let mut missing = std::mem::take(&mut self.acknowledged);
        for client in &mut self.people {
            missing.extend(client.acknowledged_texts().map(str::to_owned));
        }
        let acknowledged = missing.len();
        for (room, heard) in self.rooms.iter().zip(&self.heard) {
            expect_agreement(fleet, room, self.people.iter_mut().map(|client| &mut client.person))?;
            let archived = archive_of(fleet, room)?;
            expect_same(&archived, heard).with_context(|| format!("archive of {room}"))?;
            let different: BTreeSet<_> = archived.iter().collect();
            ensure!(different.len() == archived.len(), "duplicate messages in the archive of {room}");
            missing.retain(|text| !different.contains(text));
        }
        ensure!(missing.is_empty(), "acknowledged, but not archived: {missing:?}");
        println!("all {acknowledged} acknowledged messages are archived");
        Ok(())
    }
}

/// Sends one message every `pause`, cycling through `rooms` from index `first`.
async fn talk(
    mut client: AckClient,
    rooms: Arc<[Jid]>,
    first: usize,
    pause: Duration,
    is_over: Arc<AtomicBool>,
) -> (AckClient, Result<()>) {
    let mut pace = tokio::time::interval(pause);
    for room in rooms.iter().cycle().skip(first) {
        pace.tick().await;
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        if let Err(error) = client.say(room).await {
            return (client, Err(error));
        }
    }
    (client, Ok(()))
}

/// Waits for `count` new messages.
pub(crate) async fn hear(person: &mut Person, count: usize) -> Result<()> {
    person.mark_all_read();
    for _ in 0..count {
        person.expect("a message", TIMEOUT, |it| body(it).is_some()).await?;
    }
    Ok(())
}
