//! `hearth warning`

use api::{Severity, Warning, WarningList};
use clap::Subcommand;
use serde_json::Value;

use super::{
    AdminBackend, Failure, Output,
    backend::{get, post},
};

#[derive(Debug, Subcommand)]
pub(crate) enum WarningCommand {
    /// List failed servers, and problems that the running servers of the cluster have found. `hearth check` needs no
    /// running server.
    List,
    /// Let the running servers check DNS and certificates again.
    Check,
}

pub(crate) async fn run(command: WarningCommand, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    backend.require_running()?;
    match command {
        WarningCommand::List => {
            let list: WarningList = backend.send(get(&["warnings"])).await?;
            output.table(&list.warnings, ["SEVERITY", "SUBJECT", "PROBLEM", "ADVICE"], row);
            Ok(())
        }
        WarningCommand::Check => {
            let line = |_: &()| "the checks have started; their results are in the list within seconds".to_owned();
            backend
                .print(post(&["warnings", "check"], Value::Null), output, line)
                .await
        }
    }
}

fn row(warning: &Warning) -> [String; 4] {
    let severity = match warning.severity {
        Severity::Bad => "error",
        Severity::Good | Severity::Warn => "warning",
    };
    [
        severity.to_owned(),
        warning.subject.clone(),
        warning.message.clone(),
        warning.advice.clone().unwrap_or_default(),
    ]
}
