//! `hearth health`: a health check for container images that ship no other binary. It never opens the database.

use std::{collections::BTreeMap, time::Duration};

use anyhow::anyhow;
use cli::{Client, Failure, Output};
use ops::{
    Printout,
    server::{Server, ShowServer},
};
use serde_json::json;

use crate::config::{Config, DataDir, absolute};

/// Response timeout. During startup, the server accepts the connection but does not respond yet.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Prints the node's readiness. The `--json` output has the same format as `/readyz`.
pub(crate) async fn run(config: &Config, output: Output) -> Result<(), Failure> {
    let server = match query_server(config, output).await {
        Ok(server) => server,
        Err(Failure::Operation(reason) | Failure::Usage(reason)) => {
            let printout = Printout::default().with_failure(Some(format!("not ready: {reason}")));
            return output.print(
                &json!({ "status": "not ready", "reasons": { "server": reason } }),
                printout,
            );
        }
    };
    if server.not_ready.is_empty() {
        return output.print(&json!({ "status": "ready" }), "ready");
    }

    let state = if server.is_degraded { "degraded" } else { "not ready" };
    let reasons: BTreeMap<String, String> = server
        .not_ready
        .into_iter()
        .map(|problem| (problem.part, problem.reason))
        .collect();
    let lines: Vec<String> = reasons
        .iter()
        .map(|(part, reason)| format!("{state}: {part}: {reason}"))
        .collect();
    let printout = Printout::default().with_failure(Some(lines.join("\n")));
    output.print(&json!({ "status": state, "reasons": reasons }), printout)
}

async fn query_server(config: &Config, output: Output) -> Result<Server, Failure> {
    let Some(connection) = cli::Connection::to_server(&DataDir::new(&config.data_dir).control_socket()).await else {
        let directory = absolute(&config.data_dir);
        return Err(anyhow!("no server is responding for the data directory {}", directory.display()).into());
    };
    let mut client = Client::new(connection, output);
    let response = tokio::time::timeout(TIMEOUT, client.call(&ShowServer {})).await;
    response.map_err(|_| anyhow!("the server did not respond within {} s", TIMEOUT.as_secs()))?
}
