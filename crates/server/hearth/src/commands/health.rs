//! `hearth health`: the health check for containers, which have no other program. It never opens the database.

use std::time::Duration;

use anyhow::anyhow;
use cli::{Client, Failure, Output};
use ops::server::ShowServer;
use serde_json::json;

use crate::config::{Config, DataDir, absolute};

/// Timeout for the answer. A starting server accepts the connection, but answers only when it has started.
const TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) async fn run(config: &Config, output: Output) -> Result<(), Failure> {
    let Some(connection) = cli::Connection::to_server(&DataDir::new(&config.data_dir).control_socket()).await else {
        let directory = absolute(&config.data_dir);
        return Err(anyhow!(
            "not ready: no server answers in the data directory {}",
            directory.display()
        )
        .into());
    };
    let mut client = Client::new(connection, output);
    let answer = tokio::time::timeout(TIMEOUT, client.call(&ShowServer {})).await;
    let server =
        answer.map_err(|_| anyhow!("not ready: the server has not answered for {} s", TIMEOUT.as_secs()))??;
    if server.not_ready.is_empty() {
        return output.print(&json!({ "status": "ready" }), "ready");
    }
    let reasons = server.not_ready.iter();
    let reasons: Vec<String> = reasons
        .map(|it| format!("not ready: {}: {}", it.part, it.reason))
        .collect();
    Err(Failure::Operation(reasons.join("\n")))
}
