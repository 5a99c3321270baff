//! Checks that the database is reachable and that its schema is compatible with this version.

use std::time::Duration;

use base::settings::{Value, Values};
use certificates::{AcmeCertificates, AcmeSettings};
use cluster::secrets::{KeyStore as _, SealError};
use i18n::{StaticText, Text, Translatable, text};
use ops::cluster::CLUSTER_ENABLED;
use storage::{Options, SchemaStatus, Storage, StorageError};
use tokio::net::TcpStream;

use super::{Database, Deployment, Finding, Level, ServerStatus, will_be_created};

const SUBJECT: StaticText = StaticText("database");

/// Timeout for opening and reading the database.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for the TCP connection to the database.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Database findings, plus the stored data that other checks need.
pub(super) struct DatabaseReport {
    /// The virtual hosts in the database, or those that will be created on first start.
    pub(super) domains: Vec<String>,
    pub(super) is_clustered: bool,
    /// Certificates obtained through ACME.
    pub(super) acme_certificates: AcmeCertificates,
    /// Property values, or `None` if the database is unreadable or its schema is out of date.
    pub(super) settings: Option<Values>,
    pub(super) findings: Vec<Finding>,
}

/// Probes the database. The running node's diagnosis takes precedence, because only the node can tell that its commits
/// are blocked.
pub(super) async fn check(deployment: &Deployment, status: Option<&ServerStatus>) -> DatabaseReport {
    let diagnosis = status.and_then(|status| status.database_problem.clone());
    let error_advice = match diagnosis.as_ref().and_then(|diagnosis| diagnosis.advice.clone()) {
        Some(advice) => advice,
        None if status.is_some() => text!("see the running server's log"),
        None => text!("check that the database is running and that database.url is correct"),
    };
    let mut report = probe(deployment, error_advice).await;

    if let Some(diagnosis) = diagnosis {
        let finding = Finding {
            level: Level::Error,
            subject: SUBJECT,
            message: diagnosis.message,
            advice: diagnosis.advice,
        };
        report
            .findings
            .retain(|probed| probed.subject != SUBJECT || probed.level != Level::Ok);
        report.findings.insert(0, finding);
    }
    report
}

/// Connects to the database and reads it. `error_advice` accompanies errors that have no specific advice.
async fn probe(deployment: &Deployment, error_advice: Text) -> DatabaseReport {
    let options = &deployment.database.options;
    let shown = deployment.database.redacted_url.clone();
    // Builds a single-finding report for when the database contents are unavailable.
    let report = |finding| DatabaseReport {
        domains: deployment.domains.clone(),
        is_clustered: is_clustering_pinned_on(deployment),
        acme_certificates: AcmeCertificates::default(),
        settings: None,
        findings: vec![finding],
    };

    if let Some(path) = &deployment.database.missing_file {
        return report(will_be_created(SUBJECT, path));
    }
    if let Some(reason) = connect_error(options).await {
        let advice = text!(
            "check that the hostname and port are correct, and that the database is running and accepts remote \
             connections"
        );
        return report(Finding::error(SUBJECT, reason, advice));
    }

    match tokio::time::timeout(TIMEOUT, open(deployment)).await {
        Ok(Ok(SchemaState::ReadOnly(error))) => report(Finding::error(
            SUBJECT,
            text!("{shown} is reachable but not writable: {error}"),
            text!(
                "connect to the primary database, not a standby, as a user with permission to modify its tables \
                 (database.url)"
            ),
        )),
        Ok(Ok(SchemaState::Outdated(SchemaStatus { current_version: 0, .. }))) => {
            let message = text!("{shown} is reachable; its tables will be created on first start");
            report(Finding::ok(SUBJECT, message))
        }
        Ok(Ok(SchemaState::Outdated(SchemaStatus {
            current_version,
            latest_version,
            ..
        }))) => report(Finding::warning(
            SUBJECT,
            text!(
                "{shown} is reachable; its schema will be upgraded from version {current_version} to {latest_version} on the next \
                 start"
            ),
            text!("back up the database before starting the server, so that you can roll back"),
        )),
        Ok(Ok(SchemaState::Current(contents))) => check_contents(deployment, &shown, contents),
        Ok(Err(StorageError::Schema(reason))) => report(Finding::error(
            SUBJECT,
            reason.text(),
            text!("see the chapter on upgrades in the manual"),
        )),
        Ok(Err(StorageError::Unsupported(reason))) => report(Finding::error(
            SUBJECT,
            reason,
            text!("see the required database settings in the manual"),
        )),
        Ok(Err(error)) => report(Finding::error(SUBJECT, text!("{shown}: {error}"), error_advice)),
        Err(_) => report(Finding::error(
            SUBJECT,
            text!("{shown} did not respond within {secs} s", secs = TIMEOUT.as_secs()),
            text!("check the database for table locks or overload, and check any proxy in front of it"),
        )),
    }
}

/// Adds a diagnosis to a failed attempt to open the database. After a transient error, probes whether the database is
/// reachable at all.
///
/// # Errors
/// Returns the error in `result`, reworded for the operator.
pub async fn explain_open_error<T>(options: &Options, result: Result<T, StorageError>) -> anyhow::Result<T> {
    let error = match result {
        Ok(database) => return Ok(database),
        Err(StorageError::Schema(reason)) => {
            return Err(anyhow::Error::new(reason).context("failed to open the database"));
        }
        Err(error) => error,
    };
    let unreachable = if error.is_transient() {
        connect_error(options).await
    } else {
        None
    };
    let reason = unreachable.unwrap_or_else(|| error.text());
    Err(anyhow::anyhow!("failed to open the database: {reason}"))
}

/// Waits up to `database.wait_secs` for the database to accept connections. Any remaining error surfaces when the
/// caller opens it.
pub async fn wait_for_database(database: &Database) {
    const RETRY_DELAY: Duration = Duration::from_secs(1);
    if database.options.addresses().is_empty() || database.wait.is_zero() {
        return;
    }
    let waiting = async {
        let mut logged = String::new();
        while let Some(reason) = transient_error(&database.options).await {
            if reason != logged {
                tracing::warn!("waiting for the database: {reason}");
                logged = reason;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    let _ = tokio::time::timeout(database.wait, waiting).await;
}

/// Returns the reason if the database is temporarily unavailable.
async fn transient_error(options: &Options) -> Option<String> {
    if let Some(reason) = connect_error(options).await {
        return Some(reason.to_string());
    }
    let error = Storage::inspect(options).await.err()?;
    error.is_transient().then(|| error.to_string())
}

/// Returns the connection error if none of the database's socket addresses accepts a TCP connection.
async fn connect_error(options: &Options) -> Option<Text> {
    let addresses = options.addresses();
    if addresses.is_empty() {
        return None;
    }

    let connecting = addresses.iter().map(|address| Box::pin(TcpStream::connect(address)));
    let any = futures_util::future::select_ok(connecting);
    let reason = match tokio::time::timeout(CONNECT_TIMEOUT, any).await {
        Ok(Ok(_)) => return None,
        Ok(Err(error)) => Text::untranslated(error),
        Err(_) => text!("timed out after {secs} s", secs = CONNECT_TIMEOUT.as_secs()),
    };
    Some(text!(
        "no response from {place}: {reason}",
        place = addresses.join(", ")
    ))
}

fn check_contents(deployment: &Deployment, shown: &str, contents: Contents) -> DatabaseReport {
    let Contents {
        hosts,
        accounts,
        acme_certificates,
        secret_findings,
        settings,
    } = contents;
    let mut findings = vec![Finding::ok(
        SUBJECT,
        text!("{shown} is reachable; accounts: {accounts}"),
    )];
    findings.extend(check_missing_hosts(deployment, &hosts));
    findings.extend(secret_findings);
    findings.extend(
        settings
            .as_ref()
            .and_then(|settings| check_acme_listener(deployment, settings)),
    );
    let domains = if hosts.is_empty() {
        deployment.domains.clone()
    } else {
        hosts
    };
    DatabaseReport {
        domains,
        is_clustered: settings
            .as_ref()
            .is_some_and(|settings| settings.read::<::cluster::Settings>().is_enabled),
        acme_certificates,
        settings,
        findings,
    }
}

/// Returns whether the configuration file forces clustering on, regardless of what the database says.
fn is_clustering_pinned_on(deployment: &Deployment) -> bool {
    deployment
        .pins
        .get(CLUSTER_ENABLED)
        .is_some_and(|pin| pin.value == Value::Bool(true))
}

/// Result of inspecting the database schema.
enum SchemaState {
    /// The database rejected a write with this error message.
    ReadOnly(String),
    /// The schema needs a migration, which is left to the next start. A check must never apply it.
    Outdated(SchemaStatus),
    Current(Contents),
}

/// Data read from a database whose schema is up to date.
struct Contents {
    hosts: Vec<String>,
    accounts: u64,
    /// Certificates obtained through ACME.
    acme_certificates: AcmeCertificates,
    /// Findings about encrypted secrets.
    secret_findings: Vec<Finding>,
    settings: Option<Values>,
}

async fn open(deployment: &Deployment) -> Result<SchemaState, StorageError> {
    let options = &deployment.database.options;
    let inspection = Storage::inspect(options).await?;
    if let Some(error) = inspection.write_error {
        return Ok(SchemaState::ReadOnly(error));
    }
    if inspection.current_version < inspection.latest_version {
        return Ok(SchemaState::Outdated(inspection));
    }

    let storage = Storage::open(options).await?;
    let hosts = storage.hosts().list().await?;
    let mut accounts = 0;
    for host in &hosts {
        accounts += storage.accounts().count(host.id).await?;
    }
    let settings = settings(deployment, &storage).await;
    let acme_certificates = AcmeCertificates::read(&storage).await?;
    let secret_findings = secret_findings(deployment, &storage).await;
    storage.close().await?;
    let hosts = hosts.into_iter().map(|host| host.domain).collect();
    Ok(SchemaState::Current(Contents {
        hosts,
        accounts,
        acme_certificates,
        secret_findings,
        settings,
    }))
}

/// Loads the current property values. Returns `None` on database errors, which other findings report.
async fn settings(deployment: &Deployment, storage: &Storage) -> Option<Values> {
    let secrets = deployment.key.cipher(storage);
    let properties = deployment.properties(storage, &secrets);
    properties.values().await.ok()
}

/// Warns if ACME is enabled but this node does not listen for the CA's challenges.
fn check_acme_listener(deployment: &Deployment, settings: &Values) -> Option<Finding> {
    if !deployment.listeners.acme.is_empty() || !settings.read::<AcmeSettings>().is_enabled {
        return None;
    }
    Some(Finding::warning(
        StaticText("certificate"),
        text!(
            "automatic certificates are enabled, but this node cannot respond to ACME challenges because \
             acme.listen is empty"
        ),
        text!("set acme.listen = [\"0.0.0.0:80\"] here, or on another node that shares the database"),
    ))
}

/// Checks that this node has the encryption key and that the key decrypts the stored secrets.
async fn secret_findings(deployment: &Deployment, storage: &Storage) -> Vec<Finding> {
    const SUBJECT: StaticText = StaticText("secrets");
    let key = &deployment.key;
    let secrets = key.cipher(storage);
    let advice = text!(
        "until this is fixed, the defaults apply, and administrators who use two-factor authentication can log in \
         only with a recovery code"
    );
    if let Err(SealError::Key(reason)) = secrets.check_key().await {
        // Database errors are reported by other checks.
        let values = secrets.encrypted_values().await.unwrap_or_default();
        if values.is_empty() {
            let advice = text!(
                "cluster members fetch the encryption key automatically; if the key is lost, move any other key \
                 file aside on every node, and Hearth will create a new key"
            );
            return vec![Finding::warning(SUBJECT, reason, advice)];
        }
        let advice = text!(
            "cluster members fetch the encryption key automatically; if the key is lost, remove these encrypted \
             values and run the check again: {values}",
            values = values.join(", ")
        );
        return vec![Finding::error(SUBJECT, reason, advice)];
    }

    let properties = deployment.properties(storage, &secrets);
    let effective_values = properties.effective_values().await.unwrap_or_default();
    let problems = effective_values
        .iter()
        .filter_map(|(name, value)| Some(text!("{name}: {problem}", problem = value.problem.as_ref()?)));
    let mut findings: Vec<Finding> = problems
        .map(|problem| Finding::error(SUBJECT, problem, advice.clone()))
        .collect();
    if findings.is_empty() && key.load().is_ok_and(|key| key.is_some()) {
        let message = text!(
            "the encryption key in {file} decrypts all secrets; keep a backup of it",
            file = key.location()
        );
        findings.push(Finding::ok(SUBJECT, message));
    }
    findings
}

fn check_missing_hosts(deployment: &Deployment, hosts: &[String]) -> Option<Finding> {
    let missing: Vec<&str> = deployment
        .domains
        .iter()
        .filter(|domain| !hosts.contains(domain))
        .map(String::as_str)
        .collect();
    if !deployment.has_explicit_domains || hosts.is_empty() || missing.is_empty() {
        return None;
    }
    let message = text!(
        "the configuration lists {missing}, but the database has {hosts}",
        missing = missing.join(", "),
        hosts = hosts.join(", ")
    );
    Some(Finding::warning(
        StaticText("hosts"),
        message,
        text!(
            "add the missing hosts with `hearth host add`; hosts in the configuration file are created only on \
             first start"
        ),
    ))
}
