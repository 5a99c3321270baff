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
    room_views::{archive_of, bodies_since, create, expect_agreement, expect_same, join_room, occupant},
    user::{Mark, TestUser, body},
};

/// Combined message rate of all users. Kept low because these tests cover node failures rather than load.
const MESSAGES_PER_SEC: u32 = 100;

/// A set of rooms and the users who have joined all of them.
pub(crate) struct Crowd {
    rooms: Arc<[Jid]>,
    /// For each room, the message bodies in the order that all occupants received them.
    received: Vec<Vec<String>>,
    pub(crate) users: Vec<AckClient>,
    /// Bodies of messages acknowledged by nodes that later failed.
    acknowledged: BTreeSet<String>,
    /// Interval between two messages from the same user.
    send_interval: Duration,
}

/// A task that sends room messages until it is stopped or its stream closes.
pub(crate) type Talker = JoinHandle<(AckClient, Result<()>)>;

impl Crowd {
    /// Logs the users in round-robin across the nodes and joins them to `rooms` new rooms. The creator rotates so that
    /// every node owns some rooms.
    pub(crate) async fn set_up(fleet: &Fleet, rooms: usize, names: &[&str]) -> Result<Self> {
        let mut users = fleet.log_in_all(names).await?;
        let rooms = (0..rooms).map(|number| format!("coven{number}@conference.{DOMAIN}").parse::<Jid>());
        let rooms: Vec<Jid> = rooms.collect::<Result<_, _>>()?;
        for room in &rooms {
            let (creator, others) = users.split_first_mut().context("no users given")?;
            create(creator, room).await?;
            for user in others {
                join_room(user, room).await?;
            }
            users.rotate_left(1);
        }
        let mut crowd = Self {
            received: vec![Vec::new(); rooms.len()],
            rooms: rooms.into(),
            users: Vec::new(),
            acknowledged: BTreeSet::new(),
            send_interval: Duration::from_secs(1) / MESSAGES_PER_SEC * u32::try_from(names.len())?,
        };
        for user in users {
            crowd.users.push(AckClient::enable(user).await?);
        }
        Ok(crowd)
    }

    /// Returns the occupant JIDs of the given users in every room.
    pub(crate) fn occupants(&self, users: &[AckClient]) -> Result<Vec<Jid>> {
        let mut occupants = Vec::new();
        for client in users {
            for room in self.rooms.iter() {
                occupants.push(occupant(&client.user.jid, room)?);
            }
        }
        Ok(occupants)
    }

    /// Spawns a task for each user that sends messages until `stop` is set. Each starts in a different room.
    pub(crate) fn start_talking(&self, users: Vec<AckClient>, stop: &Arc<AtomicBool>) -> Vec<Talker> {
        let start = |(first, client)| {
            let rooms = Arc::clone(&self.rooms);
            let stop = Arc::clone(stop);
            tokio::spawn(talk(client, rooms, first, self.send_interval, stop))
        };
        users.into_iter().enumerate().map(start).collect()
    }

    /// Logs the users back in and rejoins all rooms.
    pub(crate) async fn reconnect(&self, fleet: &Fleet, server: usize, users: &[Jid]) -> Result<Vec<AckClient>> {
        let mut reconnected = Vec::new();
        for jid in users {
            let (mut user, _) = fleet
                .go_online_with_retries(server, jid.local().unwrap_or_default())
                .await?;
            for room in self.rooms.iter() {
                join_room(&mut user, room).await?;
            }
            reconnected.push(AckClient::enable(user).await?);
        }
        Ok(reconnected)
    }

    /// Asserts that the account `name` can query every room's archive through each active node.
    pub(crate) async fn expect_readable_archives(&self, fleet: &Fleet, name: &str) -> Result<()> {
        for node in fleet.active() {
            let mut reader = TestUser::log_in(fleet.address(node)?, name, "reader").await?;
            for room in self.rooms.iter() {
                reader
                    .query_archive(room)
                    .await
                    .with_context(|| format!("{room} through n{node}"))?;
            }
            reader.log_out().await?;
        }
        Ok(())
    }

    /// Waits for the talkers to finish. Those on surviving nodes must have all their messages acknowledged.
    pub(crate) async fn collect(&mut self, lost: Vec<Talker>, surviving: Vec<Talker>) -> Result<()> {
        for talker in lost {
            let (mut client, _) = talker.await?;
            let acknowledged = client.acknowledged_bodies().map(str::to_owned);
            self.acknowledged.extend(acknowledged);
        }
        for talker in surviving {
            let (mut client, result) = talker.await?;
            result?;
            client.expect_acknowledged(TIMEOUT).await?;
            self.users.push(client);
        }
        Ok(())
    }

    /// Asserts that all users who have a mark received the same messages in the same order since that mark.
    pub(crate) async fn expect_same_order(&mut self, marks: &[Mark]) -> Result<()> {
        for client in &mut self.users {
            client.user.mark_all_read();
        }
        for (room, received) in self.rooms.iter().zip(&mut self.received) {
            let last = self.users[0].send_and_await_echo(room).await?;
            for client in &mut self.users[1..] {
                let is_last = |it: &Element| body(it).as_ref() == Some(&last);
                client.user.expect("the last message", TIMEOUT, is_last).await?;
            }
            let expected = bodies_since(marks[0], &mut self.users[0].user, room);
            for (client, mark) in self.users.iter_mut().zip(marks) {
                let texts = bodies_since(*mark, &mut client.user, room);
                expect_same(&texts, &expected).with_context(|| format!("{} in {room}", client.user.jid))?;
            }
            received.extend(expected);
        }
        Ok(())
    }

    /// Asserts that all users see the same occupants and that every received or acknowledged message is archived.
    pub(crate) fn expect_all_archived(&mut self, fleet: &Fleet) -> Result<()> {
        let mut missing = std::mem::take(&mut self.acknowledged);
        for client in &mut self.users {
            missing.extend(client.acknowledged_bodies().map(str::to_owned));
        }
        let acknowledged = missing.len();
        for (room, received) in self.rooms.iter().zip(&self.received) {
            expect_agreement(fleet, room, self.users.iter_mut().map(|client| &mut client.user))?;
            let archived = archive_of(fleet, room)?;
            expect_same(&archived, received).with_context(|| format!("archive of {room}"))?;
            let distinct: BTreeSet<_> = archived.iter().collect();
            ensure!(
                distinct.len() == archived.len(),
                "duplicate messages in the archive of {room}"
            );
            missing.retain(|text| !distinct.contains(text));
        }
        ensure!(missing.is_empty(), "acknowledged, but not archived: {missing:?}");
        println!("all {acknowledged} acknowledged messages are archived");
        Ok(())
    }
}

/// Sends one message every `send_interval`, cycling through `rooms` from index `first`.
async fn talk(
    mut client: AckClient,
    rooms: Arc<[Jid]>,
    first: usize,
    send_interval: Duration,
    stop: Arc<AtomicBool>,
) -> (AckClient, Result<()>) {
    let mut pace = tokio::time::interval(send_interval);
    for room in rooms.iter().cycle().skip(first) {
        pace.tick().await;
        if stop.load(Ordering::Relaxed) {
            break;
        }
        if let Err(error) = client.send_and_await_echo(room).await {
            return (client, Err(error));
        }
    }
    (client, Ok(()))
}

/// Waits for `count` new messages.
pub(crate) async fn wait_for_messages(user: &mut TestUser, count: usize) -> Result<()> {
    user.mark_all_read();
    for _ in 0..count {
        user.expect("a message", TIMEOUT, |it| body(it).is_some()).await?;
    }
    Ok(())
}
