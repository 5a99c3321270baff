//! `hearth health`: the health check for containers, which have no other program. It never opens the database.

use std::time::Duration;

use anyhow::anyhow;
use api::Server;
use serde_json::json;

use super::{AdminBackend, Failure, Output, get};
use crate::{
    config::{Config, absolute},
    data_dir::DataDir,
};

/// Timeout for the answer. A starting server accepts the connection, but answers only when it has started.
const TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) async fn run(config: &Config, output: Output) -> Result<(), Failure> {
    let Some(mut backend) = AdminBackend::connect(&DataDir::new(&config.data_dir).control_socket()).await else {
        let directory = absolute(&config.data_dir);
        return Err(anyhow!(
            "not ready: no server answers in the data directory {}",
            directory.display()
        )
        .into());
    };
    let answer = tokio::time::timeout(TIMEOUT, backend.send::<Server>(get(&["server"]))).await;
    let server =
        answer.map_err(|_| anyhow!("not ready: the server has not answered for {} s", TIMEOUT.as_secs()))??;
    if server.not_ready.is_empty() {
        output.one(&json!({ "status": "ready" }), |_| "ready".to_owned());
        return Ok(());
    }
    let reasons = server.not_ready.iter();
    let reasons: Vec<String> = reasons
        .map(|it| format!("not ready: {}: {}", it.part, it.reason))
        .collect();
    Err(Failure::Operation(reasons.join("\n")))
}
