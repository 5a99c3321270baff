//! A model client: one task per device, which keeps an [`App`] connected.

mod app;
mod cache;
mod catch_up;
mod connection;
mod session;
pub(crate) mod xml;

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use fastrand::Rng;
use parking_lot::{Mutex, MutexGuard};
use protocol::Element;
use tokio::{
    task::JoinHandle,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use crate::{
    Connector, Node, Recorder,
    cast::{Device, Resource},
    history::Event,
};
pub(crate) use app::App;
use connection::Connection;

const TICK: Duration = Duration::from_millis(100);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than any `Fault::Pause`, so that the client never gives up on a node that is merely suspended.
const READ_TIMEOUT: Duration = Duration::from_secs(25);
/// The disconnect reason of a client that gave up on a silent node.
pub(crate) const READ_TIMEOUT_REASON: &str = "read timeout";
/// Mean number of ticks that a phone spends online or offline before switching, at normal churn.
const PHONE_TICKS: u32 = 50;

/// How often phones reconnect and users change their state, as a multiple of the normal rate.
///
/// Most races involve such an event, so more churn finds them in fewer runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Churn(u8);

impl Churn {
    /// A phone reconnects about every ten seconds, and a device changes some state every three.
    pub const NORMAL: Self = Self(1);

    /// Returns `factor` times the normal rate, or `None` unless it is between 1 and 10.
    #[must_use]
    pub fn times(factor: u8) -> Option<Self> {
        (1..=10).contains(&factor).then_some(Self(factor))
    }
}

/// A running device. It stops when dropped.
pub(crate) struct Client {
    app: Arc<Mutex<App>>,
    task: JoinHandle<()>,
}

impl Client {
    pub(crate) fn start(
        device: Device,
        connector: impl Connector,
        churn: Churn,
        recorder: &Recorder,
        mut rng: Rng,
    ) -> Self {
        let app = Arc::new(Mutex::new(App::new(device, churn, recorder.clone(), rng.fork())));
        let driver = Driver {
            device,
            connector,
            phone_ticks: PHONE_TICKS / u32::from(churn.0),
            app: Arc::clone(&app),
            recorder: recorder.clone(),
            rng,
        };
        Self {
            app,
            task: tokio::spawn(driver.run()),
        }
    }

    pub(crate) fn app(&self) -> MutexGuard<'_, App> {
        self.app.lock()
    }

    /// Sends an IQ once. Fails if the device is offline, the response is an error, or none arrives in time.
    pub(crate) async fn request(&self, iq: Element, limit: Duration) -> Result<Element> {
        let pending = self.app().request(iq).context("device is offline")?;
        let response = timeout(limit, pending).await?.context("the session ended")?;
        ensure!(response.get("type") == Some("result"), "{}", response.to_xml());
        Ok(response)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Driver<C> {
    device: Device,
    connector: C,
    phone_ticks: u32,
    app: Arc<Mutex<App>>,
    recorder: Recorder,
    rng: Rng,
}

impl<C: Connector> Driver<C> {
    async fn run(mut self) {
        // A user's devices start on different nodes. Reconnects go to a random node, as if through a load balancer.
        let nodes = self.connector.nodes();
        let mut node = (self.device.user as usize + self.device.resource as usize) % nodes + 1;
        loop {
            match timeout(LOGIN_TIMEOUT, self.log_in(node))
                .await
                .context("timeout")
                .flatten()
            {
                Ok(connection) => self.stay_online(connection, node).await,
                Err(error) => self
                    .recorder
                    .record(Event::LoginFailed(self.device, node, format!("{error:#}"))),
            }
            sleep(RETRY_INTERVAL).await;
            node = self.rng.usize(1..=nodes);
        }
    }

    /// Resumes the previous session if possible, and otherwise starts a new one.
    async fn log_in(&self, node: Node) -> Result<Connection<C::Stream>> {
        let mut connection = Connection::authenticate(self.connector.connect(node).await?, self.device.user).await?;

        let resume = self.app.lock().resume_request();
        if let Some(resume) = resume {
            let response = connection.exchange(&resume).await?;
            if self.app.lock().on_resume_response(&response)? {
                self.recorder.record(Event::Resumed(self.device, node));
                return Ok(connection);
            }
        }

        let resumption_id = connection.bind(self.device).await?;
        self.recorder.record(Event::LoggedIn(self.device, node));
        self.app.lock().start_session(resumption_id);
        Ok(connection)
    }

    async fn stay_online(&mut self, connection: Connection<C::Stream>, node: Node) {
        let outcome = self.serve(connection).await;
        self.app.lock().on_disconnect();
        if let Err(error) = outcome {
            self.recorder
                .record(Event::Disconnected(self.device, node, format!("{error:#}")));
            return;
        }

        self.recorder.record(Event::WentOffline(self.device));
        while self.app.lock().is_active && self.rng.u32(..self.phone_ticks) != 0 {
            sleep(TICK).await;
        }
    }

    fn take_output(&self) -> String {
        let output = self.app.lock().take_output();
        if !output.is_empty() {
            tracing::trace!(target: "client", "{:?} > {output}", self.device);
        }
        output
    }

    /// Drives the connection until it fails or the device disconnects voluntarily, in which case it returns `Ok`.
    async fn serve(&mut self, mut connection: Connection<C::Stream>) -> Result<()> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_read = Instant::now();
        let logs_out = loop {
            tokio::select! {
                biased;
                element = connection.read() => {
                    last_read = Instant::now();
                    let element = element?;
                    tracing::trace!(target: "client", "{:?} < {}", self.device, element.to_xml());
                    self.app.lock().receive(element)?;
                }
                _ = ticks.tick() => {
                    if last_read.elapsed() > READ_TIMEOUT {
                        bail!(READ_TIMEOUT_REASON);
                    }
                    let may_leave = self.device.resource == Resource::Phone && self.app.lock().is_active;
                    if may_leave && self.rng.u32(..self.phone_ticks) == 0 {
                        // Either log out or just drop the connection, which leaves the session hibernating.
                        break self.rng.bool();
                    }
                    if self.app.lock().needs_new_session {
                        break true;
                    }
                    self.app.lock().tick();
                }
            }
            connection.write(&self.take_output()).await?;
        };

        if logs_out && self.app.lock().try_log_out() {
            return connection.write("</stream:stream>").await;
        }
        // Leave with stanzas in flight, so that resumption has something to reconcile.
        self.app.lock().tick();
        connection.write(&self.take_output()).await?;
        Ok(())
    }
}
