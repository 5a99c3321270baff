//! Runs the server on one machine.

use std::{
    cell::RefCell,
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use anyhow::{Context as _, Result};
use api::LocalApi;
use assembly::Platform;
use cluster::{ClusterStatus, Group, MemberStatus};
use hearth::embedded::Launcher;
use http_body_util::BodyExt as _;
use hyper::{Request, StatusCode};
use ops::Actor;
use serde_json::Value;
use sim::Node;
use tokio::{runtime::Handle, sync::watch, time::sleep};

use crate::{database, network::ip_address};

pub(crate) const CLIENT_PORT: u16 = 5223;
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A machine with Hearth installed. It outlives the server's processes.
pub(crate) struct NodeHost {
    pub(crate) node: Node,
    launcher: Launcher,
    platform: Platform,
    config_file: PathBuf,
    should_run: watch::Sender<bool>,
    server: RefCell<Option<Controls>>,
}

/// An administrator's access to a running server.
#[derive(Clone)]
struct Controls {
    runtime: Handle,
    api: LocalApi,
    status: watch::Receiver<ClusterStatus>,
}

impl NodeHost {
    /// Writes the node's configuration file to the working directory.
    pub(crate) fn install(node: Node, launcher: &Launcher, platform: &Platform) -> Result<Rc<Self>> {
        let config_file = PathBuf::from(format!("node{node}.toml"));
        let config = format!(
            include_str!("hearth.toml"),
            node = node,
            ip_address = ip_address(node),
            client_port = CLIENT_PORT,
            database_url = database::URL,
        );
        write_private(&config_file, &config)?;
        Ok(Rc::new(Self {
            node,
            launcher: launcher.clone(),
            platform: platform.clone(),
            config_file,
            should_run: watch::Sender::new(false),
            server: RefCell::default(),
        }))
    }

    /// The main task of the server's process.
    pub(crate) async fn run(self: Rc<Self>) {
        let server = match self.launcher.start(&self.platform, &self.config_file).await {
            Ok(server) => server,
            Err(error) => {
                tracing::warn!("failed to start: {error:#}");
                return sleep(RESTART_DELAY).await;
            }
        };
        self.server.replace(Some(Controls {
            runtime: Handle::current(),
            api: server.api(),
            status: server.cluster_status(),
        }));

        // The sender lives as long as `self`.
        let _ = self.should_run.subscribe().wait_for(|should_run| !should_run).await;
        self.server.take();
        if let Err(error) = server.stop().await {
            tracing::warn!("failed to stop cleanly: {error:#}");
        }
    }

    pub(crate) fn should_run(&self) -> bool {
        *self.should_run.borrow()
    }

    /// Starts the server, or shuts it down gracefully.
    pub(crate) fn set_should_run(&self, should_run: bool) {
        self.should_run.send_replace(should_run);
    }

    pub(crate) fn on_exit(&self) {
        self.server.take();
    }

    pub(crate) fn is_running(&self) -> bool {
        self.server.borrow().is_some()
    }

    /// Returns whether the node is an active member of `group`, and sees `size` nodes in it.
    pub(crate) fn is_member(&self, group: Group, size: usize) -> bool {
        self.server.borrow().as_ref().is_some_and(|server| {
            let status = server.status.borrow();
            status.member_status == MemberStatus::Member
                && status.group == Some(group.to_string())
                && status.members.len() == size
        })
    }

    /// Calls the REST API. A `body` of `null` stands for none, in the response too.
    pub(crate) async fn request(&self, method: &str, path: &str, body: &Value) -> Result<(StatusCode, Value)> {
        let Controls { runtime, api, .. } = self.server.borrow().clone().context("the node is not running")?;
        let request = Request::builder()
            .method(method)
            .uri(format!("{}/v1{path}", api::PREFIX))
            .header("content-type", "application/json")
            .body(if body.is_null() {
                String::new()
            } else {
                body.to_string()
            })?;
        let actor = Actor::Local {
            user: "root".to_owned(),
        };

        let response = runtime.spawn(async move { api.respond(actor, request).await }).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
    }
}

/// Writes a file with the permissions that the server expects for secrets.
pub(crate) fn write_private(path: impl AsRef<Path>, contents: &str) -> io::Result<()> {
    fs::write(&path, contents)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))
}
