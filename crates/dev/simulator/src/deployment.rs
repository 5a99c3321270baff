//! Connects the workload to the simulated cluster.

use std::{fs, io, net::SocketAddr, rc::Rc, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use hyper::StatusCode;
use serde_json::{Value, json};
use sim::{Command, Connector, DOMAIN, Deployment, Fault, FeedEvent, Node, PASSWORD};
use tokio::time::{sleep, timeout};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs},
};
use transport::Socket;

use crate::{
    database::Database,
    environment::Environment,
    network::ip_address,
    node::{CLIENT_PORT, NodeHost, write_private},
};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// Kept short, because a command that stalls during a fault delays the schedule.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const FEED: &str = "/feeds/checker";

pub(crate) struct SimulatedCluster {
    pub(crate) environment: Environment,
    pub(crate) database: Database,
    pub(crate) hosts: Vec<Rc<NodeHost>>,
}

impl SimulatedCluster {
    /// Starts the nodes one by one, and then enables clustering.
    pub(crate) async fn start(&mut self) -> Result<()> {
        for host in &self.hosts {
            host.set_should_run(true);
            wait_until(|| host.is_running())
                .await
                .context("a node failed to start")?;
        }
        let feed = json!({ "types": ["message.sent", "room.message"], "texts": true });
        self.call("PUT", FEED, &feed).await?;
        self.call("PUT", "/cluster", &json!({ "enabled": true })).await?;
        self.recover().await
    }

    async fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let (status, response) = timeout(RECOVERY_TIMEOUT, self.hosts[0].request(method, path, body)).await??;
        ensure!(status.is_success(), "{method} {path}: {response}");
        Ok(response)
    }

    /// Performs or reverts the faults that are an administrator's doing.
    async fn operate(&self, fault: Fault, is_enabled: bool) -> Result<()> {
        match fault {
            Fault::Shutdown(node) => self.hosts[node - 1].set_should_run(is_enabled),
            Fault::ClusteringDisabled => _ = self.call("PUT", "/cluster", &json!({ "enabled": is_enabled })).await?,
            _ => {}
        }
        Ok(())
    }
}

impl Deployment for SimulatedCluster {
    async fn inject(&mut self, fault: Fault) -> Result<()> {
        self.environment.lock().faults.push(fault);
        self.database.on_injected(fault)?;
        self.operate(fault, false).await?;
        // Let the machines see the fault, even if the schedule is running late and heals it next.
        sleep(Duration::from_millis(2)).await;
        Ok(())
    }

    async fn heal(&mut self, fault: Fault) -> Result<()> {
        self.environment.lock().faults.retain(|active| *active != fault);
        self.database.on_healed(fault)?;
        self.operate(fault, true).await
    }

    async fn recover(&mut self) -> Result<()> {
        // A node that was paused until now still reports its old status.
        sleep(Duration::from_millis(300)).await;
        // If a failover lost a takeover, that group's nodes report themselves as members until they reach the database.
        let is_complete = || {
            let group = self.database.current_group();
            group.is_ok_and(|group| self.hosts.iter().all(|host| host.is_member(group, self.hosts.len())))
        };
        wait_until(is_complete).await.context("the cluster did not recover")
    }

    async fn administer(&mut self, node: Node, command: Command) -> Result<()> {
        let (method, path, body) = match command {
            Command::CreateAccount(user) => (
                "POST",
                "/accounts".to_owned(),
                json!({ "jid": user.jid(), "password": PASSWORD }),
            ),
            Command::DeleteAccount(user) => ("DELETE", format!("/accounts/{}", user.jid()), Value::Null),
            Command::Lock(user) => ("PUT", format!("/accounts/{}/lock", user.jid()), json!({})),
            Command::Unlock(user) => ("DELETE", format!("/accounts/{}/lock", user.jid()), Value::Null),
            Command::CreateRoom(room, owner) => {
                let settings = json!({ "muc#roomconfig_membersonly": ["1"] });
                (
                    "POST",
                    "/rooms".to_owned(),
                    json!({ "jid": room.jid(), "owner": owner.jid(), "settings": settings }),
                )
            }
        };
        let (status, response) = timeout(COMMAND_TIMEOUT, self.hosts[node - 1].request(method, &path, &body)).await??;
        let is_already_done = matches!(
            (command, status),
            (
                Command::CreateAccount(_) | Command::CreateRoom(..),
                StatusCode::CONFLICT
            ) | (Command::DeleteAccount(_), StatusCode::NOT_FOUND)
        );
        ensure!(status.is_success() || is_already_done, "{command:?}: {response}");
        Ok(())
    }

    async fn read_feed(&mut self) -> Result<Vec<FeedEvent>> {
        FeedEvent::read_all(async |cursor| {
            self.call("GET", &format!("{FEED}/events?wait=2&after={cursor}"), &Value::Null)
                .await
        })
        .await
    }
}

async fn wait_until(condition: impl Fn() -> bool) -> Result<()> {
    let polling = async {
        while !condition() {
            sleep(POLL_INTERVAL).await;
        }
    };
    Ok(timeout(RECOVERY_TIMEOUT, polling).await?)
}

#[derive(Clone)]
pub(crate) struct DirectTls {
    nodes: usize,
    tls: TlsConnector,
}

impl DirectTls {
    /// Writes the nodes' certificate to the working directory, and returns a connector that trusts it.
    pub(crate) fn with_new_certificate(nodes: usize) -> Result<Self> {
        let issued = rcgen::generate_simple_self_signed([DOMAIN.to_owned()])?;
        fs::write("certificate.pem", issued.cert.pem())?;
        write_private("key.pem", &issued.signing_key.serialize_pem())?;

        let mut roots = RootCertStore::empty();
        roots.add(issued.cert.der().clone())?;
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            nodes,
            tls: Arc::new(config).into(),
        })
    }
}

impl Connector for DirectTls {
    type Stream = TlsStream<Socket>;

    fn nodes(&self) -> usize {
        self.nodes
    }

    async fn connect(&self, node: Node) -> io::Result<Self::Stream> {
        let socket = Socket::connect(SocketAddr::new(ip_address(node), CLIENT_PORT)).await?;
        self.tls
            .connect(DOMAIN.try_into().map_err(io::Error::other)?, socket)
            .await
    }
}
