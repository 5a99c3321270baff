//! `hearth check`: queries the running server, runs the checks and prints their findings.

use cli::{Client, Connection, Failure, Output};
use diagnostics::{Finding, Level, RunningServer, ServerStatus};
use i18n::{StaticText, Text, text};
use ops::{
    Printout,
    auth_backends::{BackendInfo, ListBackends, TestBackend},
    cluster::ShowCluster,
    server::ShowServer,
};

use crate::{
    config::{Configuration, DataDir, Problems, warnings},
    deployment,
};

const CONFIGURATION: StaticText = StaticText("configuration");

/// Runs all checks and prints the findings. Fails if any finding is an error.
pub(super) async fn run(configuration: &Configuration, output: Output) -> Result<(), Failure> {
    let path = &configuration.config.data_dir;
    let data = DataDir::new(path);
    let connection = match data.lock_holder() {
        Some(_) => Connection::to_server(&data.control_socket()).await,
        None => None,
    };
    let mut client = connection.map(|connection| Client::new(connection, output));
    let status = server_status(client.as_mut()).await;
    let running = status.as_ref().map(|status| &status.server);

    let mut findings = configuration_findings(configuration);
    findings.push(diagnostics::data_dir(path, data.lock_holder().as_deref(), running));
    findings.extend(diagnostics::run(&deployment::describe(configuration), status.as_ref()).await);

    print(&findings, output);
    match findings.iter().filter(|finding| finding.level == Level::Error).count() {
        0 => Ok(()),
        1 => Err(Failure::Operation("one problem must be fixed".to_owned())),
        errors => Err(Failure::Operation(format!("{errors} problems must be fixed"))),
    }
}

/// Reports an invalid configuration, which prevents all other checks from running.
pub(super) fn invalid_configuration(problems: &Problems, output: Output) -> Failure {
    let finding = |problem| {
        Finding::error(
            CONFIGURATION,
            Text::untranslated(problem),
            text!("fix the configuration first; all other checks were skipped"),
        )
    };
    print(&problems.0.iter().map(finding).collect::<Vec<_>>(), output);
    Failure::Usage("invalid configuration".to_owned())
}

fn print(findings: &[Finding], output: Output) {
    // `print` only fails if the printout carries a failure, and this one never does.
    let _ = output.print(&findings, format_findings(findings));
}

fn format_findings(findings: &[Finding]) -> Printout {
    let longest = findings.iter().map(|finding| finding.subject.0.len()).max();
    let width = longest.unwrap_or(0) + 2;
    let lines = findings.iter().map(|finding| {
        let level = match finding.level {
            Level::Ok => "ok     ",
            Level::Note => "note   ",
            Level::Warning => "warning",
            Level::Error => "ERROR  ",
        };
        let advice = finding
            .advice
            .iter()
            .map(|advice| format!("\n        {:width$}{advice}", ""))
            .collect::<String>();
        format!("{level} {:width$}{}{advice}", finding.subject, finding.message)
    });
    lines.collect()
}

fn configuration_findings(configuration: &Configuration) -> Vec<Finding> {
    let source = match &configuration.file {
        Some(file) => text!("read from {file}", file = file.display()),
        None => text!("no file; using defaults, environment variables and flags"),
    };
    let warning = |text: String| Finding {
        level: Level::Warning,
        subject: CONFIGURATION,
        message: Text::untranslated(text),
        advice: None,
    };
    let mut findings = vec![Finding::ok(CONFIGURATION, source)];
    findings.extend(warnings(configuration).into_iter().map(warning));
    findings
}

/// Collects process, cluster and authentication backend status. Returns `None` if the server is unreachable.
async fn server_status(client: Option<&mut Client>) -> Option<ServerStatus> {
    let client = client?;
    let server = client.call(&ShowServer {}).await.ok()?;
    let listeners = server.listeners.iter();
    let running = RunningServer {
        pid: server.pid,
        listeners: listeners.filter_map(|listener| listener.address.parse().ok()).collect(),
    };
    let cluster = client.call(&ShowCluster {}).await.ok()?;
    // If the server could not read its hosts, listing their backends would only wait for the database again.
    let backends = if server.hosts.is_empty() {
        Vec::new()
    } else {
        test_auth_backends(client).await
    };
    Some(ServerStatus {
        server: running,
        cluster,
        database_problem: server.database_finding(),
        backends,
    })
}

/// Tests each external authentication backend.
async fn test_auth_backends(client: &mut Client) -> Vec<Finding> {
    let list = client.call(&ListBackends::default()).await;
    let mut findings = Vec::new();
    for backend in list.map_or_default(|list| list.backends) {
        if !backend.is_local() {
            findings.push(test_auth_backend(client, backend).await);
        }
    }
    findings
}

async fn test_auth_backend(client: &mut Client, BackendInfo { host, name, .. }: BackendInfo) -> Finding {
    let request = TestBackend {
        host: host.clone(),
        name: name.clone(),
        ..TestBackend::default()
    };
    let problem = match client.call(&request).await {
        Ok(report) => report.problems.into_iter().next(),
        Err(Failure::Operation(reason) | Failure::Usage(reason)) => Some(Text::untranslated(reason)),
    };
    diagnostics::auth_backend_finding(&host, &name, problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_subject_is_separated_from_message() {
        let finding = Finding::ok(StaticText("authentication backend"), text!("responds"));
        assert_eq!(
            format_findings(&[finding]).text,
            "ok      authentication backend  responds"
        );
    }
}
