//! A primary and a standby database server.
//!
//! Each connection has a task on the outside machine, so a statement runs to completion even if the node that sent it
//! has since timed out, been paused or crashed.

mod engine;
mod session;
#[cfg(test)]
mod tests;

use std::{io, path::Path, sync::Arc, time::Duration};

use anyhow::Result;
use cluster::Group;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use sim::Fault;
use storage::virtual_database::{Output, Statement, VirtualConnection, VirtualDatabase, VirtualError};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::environment::{Environment, Machine};
use engine::{Engine, Snapshot};
use session::Session;

/// Lists the two servers as Unix sockets, which Hearth never probes outside the virtual database.
pub(crate) const URL: &str = "postgres://hearth:unused@%2Fdb1,%2Fdb2/hearth";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

type Request = (Statement, oneshot::Sender<Result<Output, VirtualError>>);

#[derive(Clone)]
pub(crate) struct Database {
    environment: Environment,
    runtime: Handle,
    engine: Arc<Mutex<Engine>>,
    /// Held by the session whose transaction is open in the engine.
    write_lock: Arc<tokio::sync::Mutex<()>>,
    servers: Arc<Mutex<Servers>>,
}

#[derive(Default)]
struct Servers {
    /// The servers swap roles with each promotion.
    promotions: u32,
    /// Cancelled while the primary is down.
    primary_exit: CancellationToken,
    /// The standby's data, if it lags behind the primary.
    lagging_standby: Option<Snapshot>,
}

impl Database {
    /// Creates an empty database at `path`, whose sessions run on `runtime`.
    pub(crate) fn create(path: &Path, environment: &Environment, runtime: Handle) -> Result<Self> {
        Ok(Self {
            environment: environment.clone(),
            runtime,
            engine: Arc::new(Mutex::new(Engine::create(path)?)),
            write_lock: Arc::default(),
            servers: Arc::default(),
        })
    }

    pub(crate) fn on_injected(&self, fault: Fault) -> Result<()> {
        let mut servers = self.servers.lock();
        match fault {
            Fault::DatabaseOutage | Fault::DatabaseFailover => servers.primary_exit.cancel(),
            Fault::ReplicationLag => servers.lagging_standby = Some(self.engine.lock().snapshot()?),
            _ => {}
        }
        Ok(())
    }

    pub(crate) fn on_healed(&self, fault: Fault) -> Result<()> {
        let mut servers = self.servers.lock();
        let mut engine = self.engine.lock();
        if let Fault::DatabaseOutage | Fault::DatabaseFailover = fault {
            engine.restart();
            servers.primary_exit = CancellationToken::new();
        }
        match fault {
            Fault::DatabaseFailover => {
                servers.promotions += 1;
                if let Some(snapshot) = servers.lagging_standby.take() {
                    engine.restore(&snapshot)?;
                }
            }
            Fault::ReplicationLag => servers.lagging_standby = None,
            _ => {}
        }
        Ok(())
    }

    /// Returns the group in the primary's cluster row, without taking simulated time.
    pub(crate) fn current_group(&self) -> Result<Group> {
        Ok(self.engine.lock().current_group()?)
    }

    /// Waits for as long as a message between `client` and the database takes, in addition to one tick per round trip.
    async fn transmit(&self, client: Machine) {
        let latency = {
            let mut state = self.environment.lock();
            if state.faults.contains(&Fault::DatabaseSlow) {
                state.rng.u64(5..100)
            } else {
                u64::from(state.rng.u8(..10) == 0)
            }
        };
        if latency > 0 {
            sleep(Duration::from_millis(latency)).await;
        }

        let obstacles = [
            Fault::DatabaseStall,
            Fault::DatabasePartition(client),
            Fault::Isolation(client),
        ];
        while obstacles.iter().any(|fault| self.environment.has(*fault)) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl VirtualDatabase for Database {
    fn connect(&self, index: usize) -> BoxFuture<'_, io::Result<Box<dyn VirtualConnection>>> {
        Box::pin(async move {
            let client = self.environment.lock().machine;
            sleep(Duration::from_millis(2)).await;
            self.transmit(client).await;

            let servers = self.servers.lock();
            let is_primary = index == servers.promotions as usize % 2;
            let (requests, inbox) = mpsc::unbounded_channel();
            // The standby reports only its role, which is all that Hearth asks of it.
            if is_primary {
                if servers.primary_exit.is_cancelled() {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                self.runtime
                    .spawn(Session::new(self.clone(), client).serve(inbox, servers.primary_exit.clone()));
            }
            let timeline = is_primary.then_some(servers.promotions + 1);
            Ok(Box::new(Connection { requests, timeline }) as _)
        })
    }
}

struct Connection {
    requests: mpsc::UnboundedSender<Request>,
    timeline: Option<u32>,
}

impl VirtualConnection for Connection {
    fn timeline(&self) -> Option<u32> {
        self.timeline
    }

    fn execute(&mut self, statement: Statement) -> BoxFuture<'_, Result<Output, VirtualError>> {
        Box::pin(async move {
            let (reply, response) = oneshot::channel();
            self.requests
                .send((statement, reply))
                .or(Err(VirtualError::Disconnected))?;
            response.await.unwrap_or(Err(VirtualError::Disconnected))
        })
    }
}
