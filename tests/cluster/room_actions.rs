//! Randomized MUC test: users on three nodes join and leave rooms, change nicknames, and kick, ban and promote each
//! other. Afterwards, all nodes and users must agree on each room's occupants.
//!
//! `HEARTH_CLUSTER_ACTS_SECS` sets the duration in seconds (default 10). `HEARTH_CLUSTER_ACTS_SEED` replays a run's
//! random choices, but not their interleaving across nodes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use protocol::{Element, Jid, ns};
use testkit::{databases::Kind, test_rooms::join};
use tests::support::{process::DOMAIN, random::Random};

use crate::{
    TIMEOUT,
    fleet::Fleet,
    from_env,
    room_views::{expect_agreement, lift_limits},
    user::{TestUser, unique},
};

/// Three users per node. The first three each own a room.
const NAMES: [&str; 9] = [
    "hecate", "macbeth", "banquo", "duncan", "malcolm", "macduff", "lennox", "ross", "fleance",
];
const ROOMS: usize = 3;
/// Length of a round, after which the views are compared and all users log in again.
const ROUND: Duration = Duration::from_secs(10);
/// Interval between two actions by the same user.
const ACTION_INTERVAL: Duration = Duration::from_millis(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn occupant_lists_agree_after_random_actions() -> Result<()> {
    let duration = Duration::from_secs(from_env("HEARTH_CLUSTER_ACTS_SECS", 10)?);
    let seed = from_env("HEARTH_CLUSTER_ACTS_SEED", Random::fresh_seed())?;
    println!("HEARTH_CLUSTER_ACTS_SEED={seed}");
    let fleet = Fleet::start(Kind::Postgres, 3, &NAMES).await?;
    lift_limits(&fleet)?;
    fleet.form_cluster(&[]).await?;
    let mut rooms: Vec<Jid> = Vec::new();
    for owner in &NAMES[..ROOMS] {
        let room = format!("{owner}@conference.{DOMAIN}");
        fleet.run(1, &["room", "create", &room, "--owner", &format!("{owner}@{DOMAIN}")])?;
        rooms.push(room.parse()?);
    }
    let rooms: Arc<[Jid]> = rooms.into();
    let mut random = Random::new(seed);
    let start_time = Instant::now();
    let mut actions = 0;
    while start_time.elapsed() < duration {
        actions += run_round(&fleet, &rooms, &mut random, ROUND.min(duration)).await?;
    }
    println!("all views agree after {actions} actions");
    fleet.finish()
}

/// Logs all users in, runs random actions for `duration` and compares their views. Returns the number of actions.
async fn run_round(fleet: &Fleet, rooms: &Arc<[Jid]>, random: &mut Random, duration: Duration) -> Result<usize> {
    let users = fleet.log_in_all(&NAMES).await?;
    let end = Instant::now() + duration;
    let acting = users.into_iter().enumerate().map(|(number, user)| {
        let actor = Actor {
            user,
            rooms: Arc::clone(rooms),
            owned_room: number,
            random: random.fork(),
        };
        tokio::spawn(actor.act_until(end))
    });
    let acting: Vec<_> = acting.collect();
    let mut users = Vec::new();
    let mut actions = 0;
    for actor in acting {
        let (user, count) = actor.await??;
        users.push(user);
        actions += count;
    }

    for room in rooms.iter() {
        for user in &mut users {
            wait_until_handled(user, room).await?;
        }
        expect_agreement(fleet, room, &mut users)?;
    }
    for user in users {
        user.log_out().await?;
    }
    Ok(actions)
}

/// A user who performs random actions.
struct Actor {
    user: TestUser,
    rooms: Arc<[Jid]>,
    /// Index of the room that the user owns; out of range if they own none.
    owned_room: usize,
    random: Random,
}

impl Actor {
    /// Performs actions until `end`, then returns the user and the number of actions.
    async fn act_until(mut self, end: Instant) -> Result<(TestUser, usize)> {
        let mut pace = tokio::time::interval(ACTION_INTERVAL);
        let mut actions = 0;
        while Instant::now() < end {
            pace.tick().await;
            let index = self.random.below(self.rooms.len());
            let room = self.rooms[index].clone();
            let stanza = match index == self.owned_room {
                true => self.owner_action(&room),
                false => self.guest_action(&room),
            };
            self.user.send(stanza).await;
            wait_until_handled(&mut self.user, &room).await?;
            actions += 1;
        }
        Ok((self.user, actions))
    }

    /// Builds a random stanza from the room's owner.
    fn owner_action(&mut self, room: &Jid) -> String {
        let affiliations = ["outcast", "none", "none", "member", "admin"];
        match self.random.below(4) {
            0 => self.rename(room),
            1 | 2 => self.kick(room),
            _ => {
                let affiliation = affiliations[self.random.below(affiliations.len())];
                // Never change the affiliations of room owners.
                let name = NAMES[ROOMS + self.random.below(NAMES.len() - ROOMS)];
                admin_iq(room, &format!("jid='{name}@{DOMAIN}' affiliation='{affiliation}'"))
            }
        }
    }

    /// Builds a random stanza from a non-owner, who may or may not be in the room.
    fn guest_action(&mut self, room: &Jid) -> String {
        match self.random.below(8) {
            0..=3 => join(&self.occupant(room)),
            4 => format!("<presence type='unavailable' to='{}'/>", self.occupant(room)),
            5 | 6 => self.rename(room),
            // Succeeds only for room administrators.
            _ => self.kick(room),
        }
    }

    fn rename(&mut self, room: &Jid) -> String {
        format!("<presence to='{}'/>", self.occupant(room))
    }

    fn kick(&mut self, room: &Jid) -> String {
        let nick = self.nick();
        admin_iq(room, &format!("nick='{nick}' role='none'"))
    }

    fn occupant(&mut self, room: &Jid) -> String {
        format!("{room}/{}", self.nick())
    }

    /// Picks a random nickname, which may already be taken.
    fn nick(&mut self) -> &'static str {
        NAMES[self.random.below(NAMES.len())]
    }
}

/// Builds an IQ that changes a role or an affiliation.
fn admin_iq(room: &Jid, item: &str) -> String {
    format!(
        "<iq type='set' id='{}' to='{room}'><query xmlns='{}'><item {item}/></query></iq>",
        unique(),
        ns::MUC_ADMIN
    )
}

/// Pings the room as a barrier. Once the response arrives, the room has processed everything this user sent, and the
/// user has received everything the room sent earlier.
async fn wait_until_handled(user: &mut TestUser, room: &Jid) -> Result<()> {
    let id = unique();
    let ping = format!("<iq type='get' id='{id}' to='{room}'><ping xmlns='{}'/></iq>", ns::PING);
    user.send(ping).await;
    let is_response = |it: &Element| it.name == "iq" && it.get("id") == Some(&id);
    let response = user.expect("the room's ping response", TIMEOUT, is_response).await;
    response.with_context(|| room.to_string())?;
    Ok(())
}
