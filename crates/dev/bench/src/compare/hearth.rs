//! Runs Hearth as one of the servers in a comparison, with a separate data directory per database backend.

use super::candidate::{Candidate, RunningCandidate};
use super::trials::{Database, Trial};
use crate::client::Security;
use crate::hearth::{ServerSetup, target};
use crate::postgres::Postgres;
use crate::process::ServerProcesses;
use crate::scenario::Scenario;
use crate::scram::client::KeyCache;
use std::path::PathBuf;

/// Column heading in the results table.
pub(super) const NAME: &str = "hearth";
/// Number of rooms created for [`Database::SqliteWithRooms`].
const IDLE_ROOMS: usize = 50_000;

pub(super) struct Hearth {
    binary: PathBuf,
    accounts: usize,
    postgres_url: Option<String>,
    sqlite: Option<ServerSetup>,
    postgres: Option<ServerSetup>,
    sqlite_with_rooms: Option<ServerSetup>,
    /// Declared last so that PostgreSQL shuts down after Hearth.
    temp_postgres: Option<Postgres>,
}

impl Hearth {
    /// Creates the candidate. Each data directory is set up lazily, by the first trial that needs it.
    pub(super) fn new(binary: PathBuf, accounts: usize, postgres_url: Option<String>) -> Self {
        Self {
            binary,
            accounts,
            postgres_url,
            sqlite: None,
            postgres: None,
            sqlite_with_rooms: None,
            temp_postgres: None,
        }
    }

    fn setup(&mut self, database: Database) -> anyhow::Result<&mut ServerSetup> {
        if self.cached_setup(database).is_none() {
            let url = self.url(database)?;
            let setup = ServerSetup::build(&self.binary, NAME, url.as_deref())?;
            setup.init_database(self.accounts)?;
            if database == Database::SqliteWithRooms {
                setup.add_rooms(IDLE_ROOMS)?;
            }
            *self.cached_setup(database) = Some(setup);
        }
        Ok(self
            .cached_setup(database)
            .as_mut()
            .expect("setup was initialized above"))
    }

    fn cached_setup(&mut self, database: Database) -> &mut Option<ServerSetup> {
        match database {
            Database::Sqlite => &mut self.sqlite,
            Database::Postgres => &mut self.postgres,
            Database::SqliteWithRooms => &mut self.sqlite_with_rooms,
        }
    }

    fn url(&mut self, database: Database) -> anyhow::Result<Option<String>> {
        match (database, &self.postgres_url) {
            (Database::Sqlite | Database::SqliteWithRooms, _) => Ok(None),
            (Database::Postgres, Some(url)) => Ok(Some(url.clone())),
            (Database::Postgres, None) => {
                let server = Postgres::start()?;
                Ok(Some(self.temp_postgres.insert(server).url()))
            }
        }
    }
}

impl Candidate for Hearth {
    fn name(&self) -> &'static str {
        NAME
    }

    fn start(&mut self, trial: &Trial, _keys: &mut KeyCache) -> anyhow::Result<Option<RunningCandidate>> {
        if trial.security == Security::Plain {
            return Ok(None);
        }
        let setup = self.setup(trial.database)?;
        if trial.security == Security::WebSocket || matches!(trial.scenario, Scenario::Files(_)) {
            setup.enable_http()?;
        }
        let child = setup.start()?;
        Ok(Some(RunningCandidate {
            target: target(vec![setup.address(trial.security)], trial.security),
            server: ServerProcesses {
                pids: vec![child.pid()],
                database: None,
            },
            _child: Some(child),
        }))
    }
}
