//! A minimal REST API client for the control socket, which avoids spawning `hearth cluster …` for every request.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to a node's control socket.
pub(crate) struct ControlClient {
    stream: BufReader<UnixStream>,
    /// API path that lists this node's caches, once the node ID is known.
    caches_path: Option<String>,
}

/// Cluster status as reported by one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) is_member: bool,
    /// The node's own ID, which changes on every restart.
    pub(crate) node: Option<u64>,
    /// The leader's node ID.
    pub(crate) leader: Option<u64>,
    /// Number of members.
    pub(crate) members: u64,
}

impl ControlClient {
    pub(super) fn connect(socket: &Path) -> anyhow::Result<Self> {
        let stream = UnixStream::connect(socket).context("failed to connect to the control socket")?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Self {
            stream: BufReader::new(stream),
            caches_path: None,
        })
    }

    /// Enables clustering on all nodes that share the database.
    pub(crate) fn enable_clustering(&mut self) -> anyhow::Result<()> {
        self.request("PUT", "cluster", "{\"enabled\":true}")?;
        Ok(())
    }

    /// Requests the cluster status.
    pub(crate) fn status(&mut self) -> anyhow::Result<Status> {
        let status = self.request("GET", "cluster", "")?;
        Ok(Status {
            is_member: status["state"] == "member",
            node: status["node"].as_u64(),
            leader: status["senior"].as_u64(),
            members: status["members"]
                .as_u64()
                .context("cluster status is missing the member count")?,
        })
    }

    /// Returns the number of entries in this node's session directory, including sessions on peers.
    ///
    /// Returns `None` while the node is not a cluster member, which can happen briefly on an overloaded machine.
    pub(crate) fn session_count(&mut self) -> anyhow::Result<Option<u64>> {
        let path = match self.caches_path.take() {
            Some(path) => path,
            None => {
                let status = self.status()?;
                if !status.is_member {
                    return Ok(None);
                }
                let Some(node) = status.node else {
                    return Ok(None);
                };
                format!("cluster/nodes/{node}/caches")
            }
        };
        let Ok(response) = self.request("GET", &path, "") else {
            return Ok(None);
        };
        self.caches_path = Some(path);
        let caches = response["caches"]
            .as_array()
            .context("response is missing the cache list")?;
        let sessions = caches.iter().find(|cache| cache["name"] == "sessions");
        let entries = sessions.and_then(|cache| cache["entries"].as_u64());
        entries.context("sessions cache not found").map(Some)
    }

    fn request(&mut self, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        let request = format!(
            "{method} /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.stream.get_mut().write_all(request.as_bytes())?;
        let status = self.read_line()?;
        let mut length = 0;
        loop {
            let header = self.read_line()?;
            if header.is_empty() {
                break;
            }
            if let Some(value) = header.strip_prefix("content-length: ") {
                length = value.parse()?;
            }
        }
        let mut response = vec![0; length];
        self.stream.read_exact(&mut response)?;
        ensure!(
            status.starts_with("HTTP/1.1 2"),
            "{method} {path} failed: {}",
            String::from_utf8_lossy(&response)
        );
        if response.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&response).with_context(|| format!("invalid response to {method} {path}"))
    }

    fn read_line(&mut self) -> anyhow::Result<String> {
        let mut line = String::new();
        let length = self
            .stream
            .read_line(&mut line)
            .context("failed to read the response")?;
        ensure!(length > 0, "the server closed the control connection");
        Ok(line.trim_end().to_owned())
    }
}
