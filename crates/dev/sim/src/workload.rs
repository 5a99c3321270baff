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
    Command, Connector, Deployment, Fault, Node, Recorder, Room, Round, User,
    cast::{Device, Entity, Revocation},
    checker,
    client::{App, Churn, Client, xml},
    history::{Event, Observer, Subject, View},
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
    churn: Churn,
    recorder: &Recorder,
) -> Result<()> {
    recorder.record(Event::Started {
        nodes: connector.nodes(),
    });
    let mut workload = Workload {
        deployment,
        connector,
        recorder,
        churn,
        rng: Rng::with_seed(seed),
        clients: BTreeMap::new(),
        may_have_lost_commits: false,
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
    churn: Churn,
    rng: Rng,
    clients: BTreeMap<Device, Client>,
    may_have_lost_commits: bool,
}

impl<D: Deployment, C: Connector> Workload<'_, D, C> {
    async fn set_up(&mut self) -> Result<()> {
        self.create_account(OWNER).await?;
        for room in Room::PERMANENT {
            self.deployment.administer(1, Command::CreateRoom(room, OWNER)).await?;
        }
        self.start_devices(OWNER);

        for user in User::REGULARS.into_iter().filter(|user| *user != OWNER) {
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
                self.main_client(user)
                    .app()
                    .send(&xml::subscription("subscribe", &contact.jid()));
            }
        }
        // The checkpoint fetches rosters without updating the devices' views. The server would rightly skip any push that
        // such a result has overtaken.
        retry(async || self.ensure_subscribed()).await?;
        self.checkpoint().await
    }

    /// Fails until every contact's devices have been pushed their mutual subscriptions.
    fn ensure_subscribed(&self) -> Result<()> {
        for device in User::CONTACTS.into_iter().flat_map(User::devices) {
            let roster = self.clients[&device].app().cache.view(Subject::Roster(device.user));
            let mutual = roster.values().filter(|item| *item == "both").count();
            ensure!(
                mutual == User::CONTACTS.len() - 1,
                "{device:?} has the roster {roster:?}"
            );
        }
        Ok(())
    }

    async fn create_account(&mut self, user: User) -> Result<()> {
        self.deployment.administer(1, Command::CreateAccount(user)).await
    }

    fn start_devices(&mut self, user: User) {
        for device in user.devices() {
            let client = Client::start(
                device,
                self.connector.clone(),
                self.churn,
                self.recorder,
                self.rng.fork(),
            );
            self.clients.insert(device, client);
        }
    }

    async fn run_round(&mut self, round: &Round) -> Result<()> {
        let victims: Vec<_> = round.faults().iter().flat_map(|fault| fault.victims()).collect();
        let admin_node = (1..=self.connector.nodes()).find(|node| !victims.contains(node));
        let mut revocations = Vec::new();

        self.recorder.record(Event::RoundStarted);
        self.set_active(true);
        let started = Instant::now();
        let mut is_standby_lagging = false;
        for (offset, step) in round.steps() {
            sleep_until(started + offset).await;
            match step {
                Step::Inject(fault) => {
                    self.recorder.record(Event::Injected(fault));
                    self.deployment.inject(fault).await?;
                    if fault.stops_database() {
                        self.recorder.record(Event::DatabaseStopped);
                    }
                    if fault == Fault::ReplicationLag {
                        is_standby_lagging = true;
                        if let Some(node) = admin_node {
                            self.create_doomed_recipients(node).await;
                        }
                    }
                }
                Step::Heal(fault) => {
                    if fault.stops_database() {
                        self.recorder.record(Event::DatabaseStarting);
                    }
                    self.deployment.heal(fault).await?;
                    self.recorder.record(Event::Healed(fault));
                    is_standby_lagging &= fault != Fault::ReplicationLag;
                }
                Step::Revoke(revocation) => {
                    self.recorder.record(Event::Revoking(revocation));
                    let is_confirmed = match admin_node {
                        Some(node) => self.revoke(node, revocation).await.is_ok(),
                        None => false,
                    };
                    // A revocation that the failover may lose is repeated afterwards.
                    revocations.push((revocation, is_confirmed && !is_standby_lagging));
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
        if round.faults().contains(&Fault::ReplicationLag) {
            self.may_have_lost_commits = true;
            for command in [
                Command::CreateAccount(User::Grace),
                Command::CreateRoom(Room::Vault, User::Grace),
            ] {
                retry(async || self.deployment.administer(1, command).await).await?;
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

    /// Creates an account and a room that the standby does not know, and has the users write to them.
    async fn create_doomed_recipients(&mut self, node: Node) {
        for command in [
            Command::CreateAccount(User::Frank),
            Command::CreateRoom(Room::Annex, OWNER),
        ] {
            // Another fault may be in the way, in which case this round goes without them.
            if self.deployment.administer(node, command).await.is_err() {
                return;
            }
        }
        for (device, client) in &self.clients {
            let mut app = client.app();
            app.writes_to_doomed = true;
            if device.user == OWNER {
                app.send(&xml::join(Room::Annex, *device));
            }
        }
        // Real processes may have used up the time until the failover.
        sleep(POLL_INTERVAL).await;
    }

    fn set_active(&self, is_active: bool) {
        for client in self.clients.values() {
            let mut app = client.app();
            app.is_active = is_active;
            app.writes_to_doomed = false;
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
        let mut add = |subject, observer, view: View| {
            observations.push(Event::Observed {
                subject,
                observer,
                view,
            });
        };

        for user in User::CONTACTS {
            let statuses = user
                .devices()
                .into_iter()
                .map(|device| (format!("{device:?}"), self.clients[&device].app().status.clone()));
            add(Subject::Presence(user), Observer::Model, statuses.collect());
        }
        for room in Room::PERMANENT {
            let devices = room.members().iter().flat_map(|user| user.devices());
            add(
                Subject::Occupants(room),
                Observer::Model,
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
            let observer = Observer::NodeOf(*device);
            add(Subject::Roster(device.user), observer, xml::parse_view(&roster));
            add(Subject::BlockList(device.user), observer, xml::parse_view(&block_list));
            add(Subject::Pep(device.user), observer, xml::parse_view(&nickname));
        }

        for (device, client) in contacts {
            let own = [Subject::Roster(device.user), Subject::BlockList(device.user)];
            let followed = User::CONTACTS
                .into_iter()
                .flat_map(|user| [Subject::Presence(user), Subject::Pep(user)]);
            for subject in followed.chain(own).chain(device.user.rooms().map(Subject::Occupants)) {
                add(subject, Observer::Device(*device), client.app().cache.view(subject));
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
        let mut archives = User::REGULARS.map(Entity::User).to_vec();
        archives.extend(Room::PERMANENT.map(Entity::Room));
        if self.may_have_lost_commits {
            archives.extend([Entity::User(User::Grace), Entity::Room(Room::Vault)]);
            self.start_devices(User::Grace);
            retry(async || self.ensure_synced()).await?;
        }

        for archive in archives {
            let reader = self.main_client(archive.readers()[0]);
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
        self.main_client(user).request(iq, REQUEST_TIMEOUT).await?;
        Ok(())
    }

    fn main_client(&self, user: User) -> &Client {
        &self.clients[&user.devices()[0]]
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
