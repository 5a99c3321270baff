//! Checks whether the database can be reached, and whether this version can use its tables.

use std::time::Duration;

use base::settings::{Value, Values};
use certificates::{AcmeSettings, OrderedCertificates};
use cluster::secrets::{KeyStore as _, SealError};
use i18n::{StaticText, Text, Translatable, text};
use ops::cluster::CLUSTER_ENABLED;
use storage::{Inspection, Options, Storage, StorageError};
use tokio::net::TcpStream;

use super::{Database, Deployment, Finding, will_be_created};

const SUBJECT: StaticText = StaticText("database");

/// Timeout for opening and reading the database.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for the TCP connection to the database.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Findings about the database, and what other checks need from it.
pub(super) struct Found {
    /// Domains of the hosts in the database, or those that the first start will add.
    pub(super) domains: Vec<String>,
    /// Clustering is enabled.
    pub(super) is_clustered: bool,
    pub(super) ordered: OrderedCertificates,
    /// `None` if the database has no tables of this version, or cannot be read.
    pub(super) settings: Option<Values>,
    pub(super) findings: Vec<Finding>,
}

pub(super) async fn check(deployment: &Deployment, is_running: bool) -> Found {
    let options = &deployment.database.options;
    let shown = deployment.database.redacted_url.clone();
    // Result for a database that cannot be read.
    let only = |finding| Found {
        domains: deployment.domains.clone(),
        is_clustered: is_clustering_pinned_on(deployment),
        ordered: OrderedCertificates::default(),
        settings: None,
        findings: vec![finding],
    };
    if let Some(path) = &deployment.database.missing_file {
        return only(will_be_created(SUBJECT, path));
    }
    if let Some(why) = unreachable(options).await {
        let advice = text!(
            "check that the address is correct, and that the database is running and accepts connections \
                 from other machines"
        );
        return only(Finding::error(SUBJECT, why, advice));
    }
    match tokio::time::timeout(TIMEOUT, open(deployment)).await {
        Ok(Ok(Tables::ReadOnly(error))) => only(Finding::error(
            SUBJECT,
            text!("{shown} answers, but cannot be written to: {error}"),
            text!(
                "connect to the primary database, not a standby, as a user who can change its tables \
                 (database.url)"
            ),
        )),
        Ok(Ok(Tables::Older(Inspection { found: 0, .. }))) => {
            let message = text!("{shown} answers; the first start will create its tables");
            only(Finding::ok(SUBJECT, message))
        }
        Ok(Ok(Tables::Older(Inspection { found, known, .. }))) => only(Finding::warning(
            SUBJECT,
            text!(
                "{shown} answers; its tables have version {found}, the next start will upgrade them to version {known}"
            ),
            text!("back up the database before starting the server, so that you can roll back"),
        )),
        Ok(Ok(Tables::Current(contents))) => current(deployment, &shown, contents),
        Ok(Err(StorageError::Schema(why))) => only(Finding::error(
            SUBJECT,
            why.text(),
            text!("see the chapter on upgrades in the manual"),
        )),
        Ok(Err(StorageError::Unsupported(why))) => only(Finding::error(
            SUBJECT,
            why,
            text!("see the required database settings in the manual"),
        )),
        Ok(Err(error)) => {
            let advice = if is_running {
                text!("see the log of the running server")
            } else {
                text!("check that the database is running and that database.url is correct")
            };
            only(Finding::error(SUBJECT, text!("{shown}: {error}"), advice))
        }
        Err(_) => only(Finding::error(
            SUBJECT,
            text!("{shown} has not answered for {secs} s", secs = TIMEOUT.as_secs()),
            text!("check the address, and firewalls between this machine and the database"),
        )),
    }
}

/// Explains an error from opening the database. It may be that nothing answers at the database's address.
///
/// # Errors
/// The error of `result`, in words for the operator.
pub async fn opened<T>(options: &Options, result: Result<T, StorageError>) -> anyhow::Result<T> {
    let error = match result {
        Ok(database) => return Ok(database),
        Err(StorageError::Schema(why)) => return Err(anyhow::Error::new(why).context("the database cannot be opened")),
        Err(error) => error,
    };
    let unreachable = if error.is_transient() {
        unreachable(options).await
    } else {
        None
    };
    let why = unreachable.unwrap_or_else(|| error.text());
    Err(anyhow::anyhow!("the database cannot be opened: {why}"))
}

/// Waits until the database server accepts connections, for `database.wait_secs` at most. Opening it reports any error
/// that remains.
pub async fn wait_for_database(database: &Database) {
    const RETRY_DELAY: Duration = Duration::from_secs(1);
    if database.options.addresses().is_empty() || database.wait.is_zero() {
        return;
    }
    let waiting = async {
        let mut logged = String::new();
        while let Some(why) = unavailable(&database.options).await {
            if why != logged {
                tracing::warn!("waiting for the database: {why}");
                logged = why;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    let _ = tokio::time::timeout(database.wait, waiting).await;
}

/// Reason if the database cannot be used now, but may be later.
async fn unavailable(options: &Options) -> Option<String> {
    if let Some(why) = unreachable(options).await {
        return Some(why.to_string());
    }
    let error = Storage::inspect(options).await.err()?;
    error.is_transient().then(|| error.to_string())
}

/// Reason if nothing accepts TCP connections at any address of the database.
async fn unreachable(options: &Options) -> Option<Text> {
    let addresses = options.addresses();
    let connecting = addresses.iter().map(|address| Box::pin(TcpStream::connect(address)));
    let any = futures_util::future::select_ok(Some(connecting).filter(|_| !addresses.is_empty())?);
    let why = match tokio::time::timeout(CONNECT_TIMEOUT, any).await {
        Ok(Ok(_)) => return None,
        Ok(Err(error)) => Text::untranslated(error),
        Err(_) => text!("no answer for {secs} s", secs = CONNECT_TIMEOUT.as_secs()),
    };
    Some(text!("no response from {place}: {why}", place = addresses.join(", ")))
}

fn current(deployment: &Deployment, shown: &str, contents: Contents) -> Found {
    let Contents {
        hosts,
        accounts,
        ordered,
        secret_findings,
        settings,
    } = contents;
    let mut findings = vec![Finding::ok(SUBJECT, text!("{shown} answers; accounts: {accounts}"))];
    findings.extend(hosts_differ(deployment, &hosts));
    findings.extend(secret_findings);
    findings.extend(
        settings
            .as_ref()
            .and_then(|settings| challenges_unanswered(deployment, settings)),
    );
    let domains = if hosts.is_empty() {
        deployment.domains.clone()
    } else {
        hosts
    };
    Found {
        domains,
        is_clustered: settings
            .as_ref()
            .is_some_and(|settings| settings.read::<::cluster::Settings>().is_enabled),
        ordered,
        settings,
        findings,
    }
}

fn is_clustering_pinned_on(deployment: &Deployment) -> bool {
    deployment
        .pins
        .get(CLUSTER_ENABLED)
        .is_some_and(|pin| pin.value == Value::Bool(true))
}

/// State of the database's tables.
enum Tables {
    /// The database does not allow writing; with its error message.
    ReadOnly(String),
    /// The next start would upgrade them; a check must not.
    Older(Inspection),
    Current(Contents),
}

/// Contents of up-to-date tables.
struct Contents {
    hosts: Vec<String>,
    accounts: u64,
    ordered: OrderedCertificates,
    /// Findings about encrypted secrets.
    secret_findings: Vec<Finding>,
    settings: Option<Values>,
}

async fn open(deployment: &Deployment) -> Result<Tables, StorageError> {
    let options = &deployment.database.options;
    let inspection = Storage::inspect(options).await?;
    if let Some(error) = inspection.write_error {
        return Ok(Tables::ReadOnly(error));
    }
    if inspection.found < inspection.known {
        return Ok(Tables::Older(inspection));
    }
    let storage = Storage::open(options).await?;
    let hosts = storage.hosts().list().await?;
    let mut accounts = 0;
    for host in &hosts {
        accounts += storage.accounts().count(host.id).await?;
    }
    let settings = settings(deployment, &storage).await;
    let ordered = OrderedCertificates::read(&storage).await?;
    let secret_findings = secret_findings(deployment, &storage).await;
    storage.close().await?;
    let hosts = hosts.into_iter().map(|host| host.domain).collect();
    Ok(Tables::Current(Contents {
        hosts,
        accounts,
        ordered,
        secret_findings,
        settings,
    }))
}

/// The current settings. `None` if the database fails now: other findings report that.
async fn settings(deployment: &Deployment, storage: &Storage) -> Option<Values> {
    let sealing = deployment.key.sealing(storage);
    let properties = deployment.properties(storage, &sealing);
    properties.values().await.ok()
}

/// Warns if certificates are ordered, but this server does not listen for the authority's challenges.
fn challenges_unanswered(deployment: &Deployment, settings: &Values) -> Option<Finding> {
    if !deployment.listeners.acme.is_empty() || !settings.read::<AcmeSettings>().is_enabled {
        return None;
    }
    Some(Finding::warning(
        StaticText("certificate"),
        text!(
            "automatic certificates are on, but this server cannot answer the CA's challenges because acme.listen is \
             empty"
        ),
        text!("set acme.listen = [\"0.0.0.0:80\"] here, or on another server that shares the database"),
    ))
}

/// Checks whether this server has the key for secrets, and whether it decrypts them.
async fn secret_findings(deployment: &Deployment, storage: &Storage) -> Vec<Finding> {
    const SUBJECT: StaticText = StaticText("secrets");
    let key = &deployment.key;
    let sealing = key.sealing(storage);
    let advice = text!(
        "until this is fixed, the defaults apply, and administrators with a second factor can log in only with a \
         recovery code"
    );
    if let Err(SealError::Key(why)) = sealing.check_key().await {
        // Database errors are reported by other checks.
        let values = sealing.encrypted_values().await.unwrap_or_default();
        if values.is_empty() {
            let advice = text!(
                "a cluster member fetches the key automatically; if the key is lost, move any other key file away on \
                 every server, and Hearth creates a new key"
            );
            return vec![Finding::warning(SUBJECT, why, advice)];
        }
        let advice = text!(
            "a cluster member fetches the key automatically; if the key is lost, remove the encrypted values and run \
             this check again: {values}",
            values = values.join(", ")
        );
        return vec![Finding::error(SUBJECT, why, advice)];
    }
    let properties = deployment.properties(storage, &sealing);
    let held = properties.effective_values().await.unwrap_or_default();
    let problems = held
        .iter()
        .filter_map(|(name, held)| Some(text!("{name}: {problem}", problem = held.problem.as_ref()?)));
    let mut findings: Vec<Finding> = problems
        .map(|problem| Finding::error(SUBJECT, problem, advice.clone()))
        .collect();
    if findings.is_empty() && key.load().is_ok_and(|key| key.is_some()) {
        let message = text!(
            "the key in {file} decrypts all secrets; keep a copy of it",
            file = key.location()
        );
        findings.push(Finding::ok(SUBJECT, message));
    }
    findings
}

fn hosts_differ(deployment: &Deployment, hosts: &[String]) -> Option<Finding> {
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
            "add the missing hosts yourself (`hearth host add`); hosts in the configuration are only added at \
             the first start"
        ),
    ))
}
