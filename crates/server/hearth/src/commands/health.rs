//! `hearth health`: a health check for container images that ship no other binary. It never opens the database.

use std::time::Duration;

use anyhow::anyhow;
use cli::{Client, Failure, Output};
use ops::server::ShowServer;
use serde_json::json;

use crate::config::{Config, DataDir, absolute};

/// Response timeout. During startup, the server accepts the connection but does not respond yet.
const TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) async fn run(config: &Config, output: Output) -> Result<(), Failure> {
    let Some(connection) = cli::Connection::to_server(&DataDir::new(&config.data_dir).control_socket()).await else {
        let directory = absolute(&config.data_dir);
        return Err(anyhow!(
            "not ready: no server is responding for the data directory {}",
            directory.display()
        )
        .into());
    };
    let mut client = Client::new(connection, output);
    let response = tokio::time::timeout(TIMEOUT, client.call(&ShowServer {})).await;
    let server =
        response.map_err(|_| anyhow!("not ready: the server did not respond within {} s", TIMEOUT.as_secs()))??;
    if server.not_ready.is_empty() {
        return output.print(&json!({ "status": "ready" }), "ready");
    }

    let state = if server.is_degraded { "degraded" } else { "not ready" };
    let reasons = server.not_ready.iter();
    let reasons: Vec<String> = reasons
        .map(|problem| format!("{state}: {}: {}", problem.part, problem.reason))
        .collect();
    Err(Failure::Operation(reasons.join("\n")))
}
