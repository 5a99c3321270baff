//! Database health as seen by this node.

use base::settings::Properties;
use storage::Health;

use crate::operation::prelude::*;

/// Show database health. Values that time out are reported as unknown, with the reason.
#[derive(Debug, Default)]
pub struct ShowDatabase;

/// The database's type, location and health.
#[derive(Debug, Clone)]
pub struct DatabaseInfo {
    /// Type: sqlite, postgres or mysql.
    pub kind: String,
    /// Connection URL, without the password.
    pub address: String,
    /// Results of the diagnostic queries.
    pub health: Health,
}

impl Operation for ShowDatabase {
    const NAME: &str = "database.show";
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = DatabaseInfo;

    async fn run(self, cx: Call<'_>) -> Result<DatabaseInfo, OpsError> {
        Ok(DatabaseInfo {
            kind: cx.storage.kind().name().to_owned(),
            address: cx.database_url.clone(),
            health: cx.storage.diagnostics().run().await,
        })
    }
}

/// Properties for the console's Database page.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct DatabaseSettings {
    /// Database statements that take at least this many milliseconds, including the wait for a connection, are listed
    /// as slow on the console's database page.
    #[property("database.slow_statement_ms", "Slow database statement threshold", range = 1..=60_000)]
    #[effects(none)]
    #[default(500)]
    pub slow_statement_ms: u32,
}
