//! Tests metrics, alert rules and dashboard queries against a real Prometheus.

use std::{fs, net::SocketAddr, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use testkit::databases::{self, Kind};
use tests::support::{
    child::{self, Guarded},
    monitoring::{FAILING_BACKUP, certificate_settings, get, scrape, until, until_metric, until_warning},
    ports,
    process::{Home, Server},
};

use crate::support::repository;

/// A Prometheus instance running the example configuration and alert rules.
struct Prometheus {
    address: SocketAddr,
    _process: Guarded,
}

#[test]
fn promtool_passes_and_every_alert_is_tested() -> Result<()> {
    let directory = repository("docker/prometheus");
    for words in [
        "check config prometheus.yml",
        "check rules --lint-fatal alerts.yml",
        "test rules alerts.test.yml",
    ] {
        child::run(
            Command::new("promtool").args(words.split(' ')).current_dir(&directory),
            "",
        )?;
    }
    let tests = fs::read_to_string(directory.join("alerts.test.yml"))?;
    for line in fs::read_to_string(directory.join("alerts.yml"))?.lines() {
        if let Some((_, alert)) = line.split_once("- alert: ") {
            ensure!(tests.contains(&format!("alertname=\"{alert}\"")), "{alert} has no test");
        }
    }
    Ok(())
}

#[test]
fn killed_node_failed_backup_and_expiring_certificate_fire_alerts() -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let directory = tempfile::tempdir()?;
    let database = runtime.block_on(databases::fresh(Kind::Postgres))?;
    let servers = start_cluster(database.url(), directory.path())?;
    let prometheus = Prometheus::start(&servers, directory.path())?;
    let [n1, n2, n3] = servers;
    for server in [&n1, &n2, &n3] {
        until_metric(server, "hearth_cluster_members ", 3)?;
        until_warning(server, "backup on n1", "the last backup failed")?;
        until_warning(server, "certificate on n2", "expires on")?;
        child::run(Command::new("promtool").args(["check", "metrics"]), &scrape(server)?)?;
    }
    prometheus.until_dashboard_has_data()?;

    let expected = [
        format!("HearthBackupFailed {}", target(&n1)?),
        format!("HearthCertificateExpiresSoon {}", target(&n2)?),
        format!("HearthServerDown {}", target(&n3)?),
        "HearthServerFailed n3".to_owned(),
    ];
    let _home = n3.kill();
    for server in [&n1, &n2] {
        until_warning(server, "node n3", "no heartbeat since")?;
    }
    until(|| {
        let firing = prometheus.firing()?;
        ensure!(firing == expected, "expected alerts {expected:?}, got {firing:?}");
        Ok(())
    })
}

/// Starts three nodes. Backups fail on the leader, n1, and n2's certificate expires in 19 days.
fn start_cluster(database: &str, directory: &Path) -> Result<[Server; 3]> {
    let mut first = Home::in_cluster(1, database)?;
    let mut second = Home::in_cluster(2, database)?;
    for (variable, value) in FAILING_BACKUP {
        first = first.with(variable, value);
    }
    for (variable, value) in certificate_settings(directory, 19)? {
        second = second.with(variable, &value);
    }
    let first = first.start()?;
    first.home().hearth(&["cluster", "enable"], "")?;
    Ok([first, second.start()?, Home::in_cluster(3, database)?.start()?])
}

fn target(server: &Server) -> Result<String> {
    Ok(server.addresses().admin.context("admin.listen is empty")?.to_string())
}

impl Prometheus {
    fn start(servers: &[Server], directory: &Path) -> Result<Self> {
        let mut configuration =
            fs::read_to_string(repository("docker/prometheus/prometheus.yml"))?.replace("15s", "2s");
        for (index, server) in servers.iter().enumerate() {
            configuration = configuration.replace(&format!("hearth{}:9090", index + 1), &target(server)?);
        }
        fs::write(directory.join("prometheus.yml"), configuration)?;
        fs::copy(repository("docker/prometheus/alerts.yml"), directory.join("alerts.yml"))?;
        let address = SocketAddr::from(([127, 0, 0, 1], ports::reserve()?));
        let mut command = Command::new("prometheus");
        command
            .current_dir(directory)
            .arg(format!("--web.listen-address={address}"));
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        Ok(Self {
            address,
            _process: Guarded::spawn(&mut command, &directory.join("prometheus.log"))?,
        })
    }

    /// Waits until every dashboard query returns data.
    fn until_dashboard_has_data(&self) -> Result<()> {
        let dashboard: Value = serde_json::from_str(&fs::read_to_string(repository("docker/grafana/hearth.json"))?)?;
        let panels = dashboard["panels"].as_array().context("the dashboard has no panels")?;
        for panel in panels.iter().filter(|panel| panel["type"] != "row") {
            for target in panel["targets"].as_array().context("a panel has no queries")? {
                let query = target["expr"].as_str().context("a query has no expression")?;
                let query = query
                    .replace("$job", "hearth")
                    .replace("$instance", ".*")
                    .replace("$__rate_interval", "1m");
                // No backup succeeds in this test, and the panel filters out a zero timestamp.
                let has_data = !query.contains("backup_last_success");
                until(|| {
                    ensure!(
                        self.query(&query)?.is_empty() != has_data,
                        "{}: {query}",
                        panel["title"]
                    );
                    Ok(())
                })?;
            }
        }
        Ok(())
    }

    /// Returns the sorted list of firing alerts, each with its `instance` or `server` label.
    fn firing(&self) -> Result<Vec<String>> {
        // Ignore the slowness alert, which a busy test machine can trigger.
        let alerts = self.query(r#"ALERTS{alertstate="firing", alertname!="HearthServerSlow"}"#)?;
        let describe = |alert: &Value| {
            let label = |name| alert["metric"][name].as_str().unwrap_or_default();
            format!("{} {}{}", label("alertname"), label("instance"), label("server"))
        };
        let mut firing: Vec<String> = alerts.iter().map(describe).collect();
        firing.sort();
        Ok(firing)
    }

    fn query(&self, query: &str) -> Result<Vec<Value>> {
        let query: String = url::form_urlencoded::byte_serialize(query.as_bytes()).collect();
        let mut response: Value = serde_json::from_str(&get(self.address, &format!("/api/v1/query?query={query}"))?)?;
        Ok(serde_json::from_value(response["data"]["result"].take())?)
    }
}
