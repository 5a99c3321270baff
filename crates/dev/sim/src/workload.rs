//! Runs the chat workload in rounds, injecting faults and *revocations* (locks, deletions, blocks and bans).
//!
//! Each round ends with a healthy cluster and nothing in flight, so a violation can be attributed to that round's
//! faults:
//!
//! 1. The devices chat while the round's steps run.
//! 2. The cluster recovers, and the devices chat for long enough to test the revocations.
//! 3. The devices fall silent, and all revocations are lifted.
//! 4. Once all messages are delivered and the devices' *views* (their copies of presence, rosters and similar state)
//!    agree, or after 30 seconds, the views are recorded. A *checkpoint* event then ends the round.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;
use protocol::Element;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    Command, Connector, Deployment, Node, Recorder, Room, Round, User,
    cast::{Device, Entity, Revocation},
    checker,
    client::{App, Client, xml},
    history::{Event, Subject, View},
    schedule::Step,
};

/// Time for which the devices keep chatting after recovery. It covers the five seconds that a revocation may take to
/// reach every node (guarantee G4), plus time to observe the effect.
const COOL_DOWN: Duration = Duration::from_secs(8);
/// Time limit for a recovered cluster to deliver everything and converge.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Kept short, because a request that stalls during a fault delays the schedule.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const OWNER: User = User::Alice;

/// Creates the accounts and rooms, runs the rounds, and finally records the archives and the event feed.
///
/// `seed` drives the clients' choices.
///
/// # Errors
///
/// Fails if an operation on the deployment fails, or if a recovered cluster does not serve every device within 30
/// seconds.
pub async fn run(
    deployment: &mut impl Deployment,
    connector: impl Connector,
    rounds: impl IntoIterator<Item = Round>,
    seed: u64,
    recorder: &Recorder,
) -> Result<()> {
    let mut workload = Workload {
        deployment,
        connector,
        recorder,
        rng: Rng::with_seed(seed),
        clients: BTreeMap::new(),
    };
    workload.set_up().await.context("failed to set up the workload")?;
    for round in rounds {
        workload
            .run_round(&round)
            .await
            .with_context(|| format!("in the round with faults {:?}", round.faults()))?;
    }
    workload
        .record_final_state()
        .await
        .context("failed to read the final state")
}

struct Workload<'a, D, C> {
    deployment: &'a mut D,
    connector: C,
    recorder: &'a Recorder,
    rng: Rng,
    clients: BTreeMap<Device, Client>,
}

impl<D: Deployment, C: Connector> Workload<'_, D, C> {
    async fn set_up(&mut self) -> Result<()> {
        self.create_account(OWNER).await?;
        for room in Room::ALL {
            self.deployment.administer(1, Command::CreateRoom(room, OWNER)).await?;
        }
        self.start_devices(OWNER);

        for user in User::ALL.into_iter().filter(|user| *user != OWNER) {
            self.create_account(user).await?;
            for room in user.rooms() {
                retry(async || self.request(OWNER, xml::set_affiliation(room, user, "member")).await).await?;
            }
            self.start_devices(user);
        }
        retry(async || self.ensure_synced()).await?;

        for user in User::CONTACTS {
            retry(async || self.request(user, xml::publish_nickname("initial")).await).await?;
            for contact in User::CONTACTS.into_iter().filter(|contact| *contact != user) {
                self.desktop(user)
                    .app()
                    .send(&xml::subscription("subscribe", &contact.jid()));
            }
        }
        self.checkpoint().await
    }

    async fn create_account(&mut self, user: User) -> Result<()> {
        self.deployment.administer(1, Command::CreateAccount(user)).await
    }

    fn start_devices(&mut self, user: User) {
        for device in user.devices() {
            let client = Client::start(device, self.connector.clone(), self.recorder, self.rng.fork());
            self.clients.insert(device, client);
        }
    }

    async fn run_round(&mut self, round: &Round) -> Result<()> {
        let victims: Vec<_> = round.faults().iter().flat_map(|fault| fault.victims()).collect();
        let admin_node = (1..=self.connector.nodes()).find(|node| !victims.contains(node));
        let mut revocations = Vec::new();

        self.set_active(true);
        let started = Instant::now();
        for &(offset, step) in &round.steps {
            sleep_until(started + offset).await;
            match step {
                Step::Inject(fault) => {
                    self.recorder.record(Event::Injected(fault));
                    self.deployment.inject(fault).await?;
                }
                Step::Heal(fault) => {
                    self.deployment.heal(fault).await?;
                    self.recorder.record(Event::Healed(fault));
                }
                Step::Revoke(revocation) => {
                    self.recorder.record(Event::Revoking(revocation));
                    let is_confirmed = match admin_node {
                        Some(node) => self.revoke(node, revocation).await.is_ok(),
                        None => false,
                    };
                    revocations.push((revocation, is_confirmed));
                }
            }
        }

        self.deployment.recover().await?;
        self.recorder.record(Event::Recovered);
        for &(revocation, is_confirmed) in &revocations {
            if !is_confirmed {
                retry(async || self.revoke(1, revocation).await).await?;
            }
        }
        sleep(COOL_DOWN).await;

        self.set_active(false);
        for (revocation, _) in revocations {
            self.recorder.record(Event::Restoring(revocation));
            retry(async || self.restore(revocation).await).await?;
            self.recorder.record(Event::Restored(revocation));
        }
        self.checkpoint().await
    }

    fn set_active(&self, is_active: bool) {
        for client in self.clients.values() {
            client.app().is_active = is_active;
        }
    }

    async fn revoke(&mut self, node: Node, revocation: Revocation) -> Result<()> {
        match revocation {
            Revocation::Lock(user) => self.deployment.administer(node, Command::Lock(user)).await?,
            Revocation::Deletion(user) => self.deployment.administer(node, Command::DeleteAccount(user)).await?,
            Revocation::Block { user, by } => self.request(by, xml::set_blocked(&user.jid(), true)).await?,
            Revocation::Ban { user, room } => self.request(OWNER, xml::set_affiliation(room, user, "outcast")).await?,
        }
        self.recorder.record(Event::Revoked(revocation));
        Ok(())
    }

    async fn restore(&mut self, revocation: Revocation) -> Result<()> {
        match revocation {
            Revocation::Lock(user) => self.deployment.administer(1, Command::Unlock(user)).await,
            Revocation::Deletion(user) => {
                // The recreated account belongs to a different user, so it gets new devices.
                self.clients.retain(|device, _| device.user != user);
                self.create_account(user).await?;
                self.start_devices(user);
                Ok(())
            }
            Revocation::Block { user, by } => {
                self.request(by, xml::set_blocked(&user.jid(), false)).await?;
                // No XEP requires replaying the notifications that the block suppressed, so publish again.
                self.request(user, xml::publish_nickname("unblocked")).await
            }
            Revocation::Ban { user, room } => self.request(OWNER, xml::set_affiliation(room, user, "member")).await,
        }
    }

    async fn checkpoint(&self) -> Result<()> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let observations = loop {
            sleep(POLL_INTERVAL).await;
            let observations = self.observe().await;
            if Instant::now() >= deadline || observations.as_ref().is_ok_and(|events| self.is_settled(events)) {
                break observations?;
            }
        };

        let is_settled = self.is_settled(&observations);
        for observation in observations {
            self.recorder.record(observation);
        }
        self.recorder.record(Event::Checkpoint);

        // Start fresh sessions so that a stale view is not also blamed on the next round's faults.
        if !is_settled {
            for client in self.clients.values() {
                client.app().needs_new_session = true;
            }
        }
        retry(async || self.ensure_synced()).await
    }

    fn is_settled(&self, observations: &[Event]) -> bool {
        let mut round = self.recorder.current_round();
        round
            .events
            .extend(observations.iter().map(|event| (Duration::MAX, event.clone())));
        checker::is_settled(&round)
    }

    /// Collects every observer's view of the shared state. The authoritative views come first, because the checker
    /// compares all others against the first view of each subject.
    async fn observe(&self) -> Result<Vec<Event>> {
        self.ensure_synced()?;
        let mut observations = Vec::new();
        let mut add = |subject, observer: &str, view: View| {
            observations.push(Event::Observed {
                subject,
                observer: observer.to_owned(),
                view,
            });
        };

        for user in User::CONTACTS {
            let statuses = user
                .devices()
                .map(|device| (format!("{device:?}"), self.clients[&device].app().status.clone()));
            add(Subject::Presence(user), "the model", statuses.into());
        }
        for room in Room::ALL {
            let devices = room.members().iter().flat_map(|user| user.devices());
            add(
                Subject::Occupants(room),
                "the model",
                devices
                    .map(|occupant| (format!("{occupant:?}"), String::new()))
                    .collect(),
            );
        }

        let contacts = self
            .clients
            .iter()
            .filter(|(device, _)| User::CONTACTS.contains(&device.user));
        for (device, client) in contacts.clone() {
            let (roster, block_list, nickname) = tokio::try_join!(
                client.request(xml::get_roster(), SETTLE_TIMEOUT),
                client.request(xml::get_blocklist(), SETTLE_TIMEOUT),
                client.request(xml::get_nickname(), SETTLE_TIMEOUT),
            )?;
            let observer = format!("{device:?}'s node");
            add(Subject::Roster(device.user), &observer, xml::parse_view(&roster));
            add(Subject::BlockList(device.user), &observer, xml::parse_view(&block_list));
            add(Subject::Pep(device.user), &observer, xml::parse_view(&nickname));
        }

        for (device, client) in contacts {
            let own = [Subject::Roster(device.user), Subject::BlockList(device.user)];
            let followed = User::CONTACTS
                .into_iter()
                .flat_map(|user| [Subject::Presence(user), Subject::Pep(user)]);
            for subject in followed.chain(own).chain(device.user.rooms().map(Subject::Occupants)) {
                add(subject, &format!("{device:?}"), client.app().cache.view(subject));
            }
        }
        Ok(observations)
    }

    fn ensure_synced(&self) -> Result<()> {
        for (device, client) in &self.clients {
            ensure!(
                client.app().is_synced(),
                "{device:?} failed to log in, join its rooms or catch up"
            );
        }
        Ok(())
    }

    /// Records the archives and the event feed. Doing this last also catches messages that are lost in a later round.
    async fn record_final_state(&mut self) -> Result<()> {
        for archive in User::ALL
            .map(Entity::User)
            .into_iter()
            .chain(Room::ALL.map(Entity::Room))
        {
            let reader = self.desktop(archive.readers()[0]);
            let mut after = None;
            loop {
                let query = xml::query_archive(archive, App::AUDIT_QUERY_ID, after.as_deref());
                let page = reader.request(query, SETTLE_TIMEOUT).await?;
                if xml::is_last_page(&page) {
                    break;
                }
                after = Some(
                    xml::descend(&page, &["fin", "set", "last"])
                        .context("empty page")?
                        .own_text(),
                );
            }
        }

        for event in self.deployment.read_feed().await? {
            self.recorder.record(Event::Emitted {
                event_id: event.id,
                message: event.body,
            });
        }
        Ok(())
    }

    async fn request(&self, user: User, iq: Element) -> Result<()> {
        self.desktop(user).request(iq, REQUEST_TIMEOUT).await?;
        Ok(())
    }

    fn desktop(&self, user: User) -> &Client {
        let [desktop, _] = user.devices();
        &self.clients[&desktop]
    }
}

/// Retries an idempotent action while devices reconnect to a healthy cluster.
async fn retry(mut action: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let outcome = action().await;
        if outcome.is_ok() || Instant::now() >= deadline {
            return outcome;
        }
        sleep(POLL_INTERVAL).await;
    }
}
