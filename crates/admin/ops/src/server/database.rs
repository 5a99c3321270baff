//! State of the database, as this server sees it.

use base::settings::Properties;
use storage::Health;

use crate::operation::prelude::*;

/// Show the state of the database. Values that it does not return in time are unknown, with the reason.
#[derive(Debug, Default)]
pub struct ShowDatabase;

/// State of the database.
#[derive(Debug, Clone)]
pub struct DatabaseInfo {
    /// Type: sqlite, postgres or mysql.
    pub kind: String,
    /// Address without its password.
    pub address: String,
    /// Health data.
    pub health: Health,
}

impl Operation for ShowDatabase {
    const NAME: &str = "database.show";
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = DatabaseInfo;

    async fn run(self, cx: Call<'_>) -> Result<DatabaseInfo, OpsError> {
        Ok(DatabaseInfo {
            kind: cx.storage.kind().name().to_owned(),
            address: cx.database_address.clone(),
            health: cx.storage.diagnostics().run().await,
        })
    }
}

/// Settings for the database page.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct DatabaseSettings {
    /// Database statements that take at least this many milliseconds, including the wait for a connection, are listed
    /// as slow on the console's database page.
    #[property("database.slow_statement_ms", "Database statements count as slow after", range = 1..=60_000)]
    #[effects(none)]
    #[default(500)]
    pub slow_statement_ms: u32,
}
