//! Runs Podman in per-test namespaces with private storage. Guides invoke it as `docker`, and Docker Compose talks to
//! its API.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tests::support::child::{self, Guarded};
use tests::support::markdown;
use tests::support::namespaces::in_own_machine;

use crate::support::{artifact, debian_root};

/// The XMPP domain used in the guides.
pub(crate) const DOMAIN: &str = "example.org";
/// The machine's public IP address, which `DOMAIN` resolves to.
pub(crate) const PUBLIC: &str = "192.0.2.1";
/// Name of the released image.
pub(crate) const IMAGE: &str = concat!("localhost/hearth:", env!("CARGO_PKG_VERSION"));
/// Timeout for a single script, and for retry loops.
const TIMEOUT: Duration = Duration::from_secs(200);

/// A `containers.conf` that works without systemd and with low ulimits.
const SETTINGS: &str = r#"
[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
"#;
const DOCKER: &str = r#"#!/bin/sh
if [ "$1" = compose ]; then shift; exec docker-compose "$@"; fi
exec podman "$@"
"#;
/// Runs health checks periodically, which Podman would normally delegate to systemd timers.
const HEALTH_TIMER: &str = "while sleep 3; do \
    podman ps --quiet --filter label=org.opencontainers.image.title=Hearth | \
    xargs -r -n1 podman healthcheck run || true; done";

/// A machine with Podman and stand-ins for the public images.
pub(crate) struct Machine {
    /// Background processes that run until the test ends.
    services: Vec<Guarded>,
    directory: TempDir,
}

impl Machine {
    /// Runs a test on a fresh machine. On failure, the error includes all container logs.
    pub(crate) fn run(test: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let debian = debian_root(&["coturn", "haproxy", "libcap2-bin", "postgresql"])?;
        in_own_machine(|| {
            let mut machine = Self {
                services: Vec::new(),
                directory: tempfile::tempdir()?,
            };
            machine.start(&debian.display().to_string())?;
            // The testkit clients report failure by panicking.
            let result = catch_unwind(AssertUnwindSafe(|| test(&mut machine)));
            let result = result.unwrap_or_else(|_| Err(anyhow!("a client panicked")));
            result.with_context(|| machine.logs())
        })
    }

    fn start(&mut self, debian: &str) -> Result<()> {
        let storage = self.path("storage");
        let storage = format!("[storage]\ndriver = 'overlay'\nrunroot = '/run/storage'\ngraphroot = {storage:?}\n");
        fs::write(self.path("storage.conf"), storage)?;
        fs::write(self.path("containers.conf"), SETTINGS)?;
        fs::write(self.path("hosts"), format!("127.0.0.1 localhost\n{PUBLIC} {DOMAIN}\n"))?;
        fs::create_dir(self.path("bin"))?;
        fs::write(self.path("bin/docker"), DOCKER)?;
        fs::set_permissions(self.path("bin/docker"), fs::Permissions::from_mode(0o755))?;
        let sources = markdown::repository("");
        let image = artifact(".image.tar")?;
        self.sh(&format!(
            "mount -t tmpfs tmpfs /run
             mount -t tmpfs tmpfs /dev/shm
             mount --bind hosts /etc/hosts
             ip link add eth0 up type veth peer router
             ip link set router up
             ip address add {PUBLIC}/32 dev eth0
             # A bridge's MAC address can change as containers come and go, so announce such changes.
             echo 1 > /proc/sys/net/ipv4/conf/all/arp_notify
             ln -s {image:?} .
             podman import {debian:?} localhost/debian
             cd {sources:?}
             for service in postgres haproxy coturn; do
                 name=$(grep -o \"docker.io/[a-z]*/$service:.*\" docker/compose.cluster.yaml)
                 podman build --format docker --target $service --tag $name tests/package/stand_ins
             done"
        ))?;
        self.spawn("podman", "exec podman system service --time 0 $DOCKER_HOST")?;
        self.spawn("health", HEALTH_TIMER)?;
        self.wait_for("podman --url $DOCKER_HOST version").map(drop)
    }

    /// Resolves `name` against the scripts' working directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs a script and returns its output.
    pub(crate) fn sh(&self, script: &str) -> Result<String> {
        child::run(self.bash(&mut child::bounded("bash", TIMEOUT), script), "")
    }

    /// Runs a script and parses its output as JSON.
    pub(crate) fn json(&self, script: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.sh(script)?)?)
    }

    /// Retries a script until it succeeds.
    pub(crate) fn wait_for(&self, script: &str) -> Result<String> {
        eventually(|| self.sh(script))
    }

    /// Runs a script in the background until the test ends.
    pub(crate) fn spawn(&mut self, name: &str, script: &str) -> Result<()> {
        let log = self.path(&format!("{name}.log"));
        let service = Guarded::spawn(self.bash(&mut Command::new("bash"), script), &log)?;
        self.services.push(service);
        Ok(())
    }

    fn bash<'a>(&self, bash: &'a mut Command, script: &str) -> &'a mut Command {
        let path = std::env::var("PATH").unwrap_or_default();
        bash.args(["-e", "-o", "pipefail", "-c", script])
            .current_dir(self.directory.path())
            .env_clear()
            .env("PATH", format!("{}:{path}", self.path("bin").display()))
            .env("HOME", self.directory.path())
            .env("CONTAINERS_CONF", self.path("containers.conf"))
            .env("CONTAINERS_STORAGE_CONF", self.path("storage.conf"))
            .env("DOCKER_HOST", "unix:///run/podman.sock")
    }

    fn logs(&self) -> String {
        let script = "tail -n 10 *.log; podman ps --all
                      for name in $(podman ps --all --format '{{.Names}}'); do podman logs --names --tail 30 $name; done 2>&1";
        self.sh(script).unwrap_or_else(|error| error.to_string())
    }
}

impl Drop for Machine {
    /// Cleans up cgroups and files, which unlike processes, mounts and networks would outlive the namespaces.
    fn drop(&mut self) {
        self.services.clear();
        let _ = self.sh("podman rm --all --force --time 0; umount --recursive storage/overlay");
    }
}

/// A chapter's command blocks, which a test must consume in order.
pub(crate) struct Guide(std::vec::IntoIter<String>);

impl Guide {
    pub(crate) fn load(chapter: &str) -> Result<Self> {
        Ok(Self(markdown::blocks(chapter, "sh package")?.into_iter()))
    }

    /// Returns the next command block, checking that it contains `expected`.
    pub(crate) fn next(&mut self, expected: &str) -> Result<String> {
        let block = self.0.next().unwrap_or_default();
        ensure!(
            block.contains(expected),
            "expected a block containing {expected:?}, got: {block}"
        );
        Ok(block)
    }

    /// Checks that every block has been consumed.
    pub(crate) fn finish(mut self) -> Result<()> {
        let remaining = self.0.next();
        ensure!(remaining.is_none(), "untested block: {remaining:?}");
        Ok(())
    }
}

/// Retries `attempt` until it succeeds or `TIMEOUT` elapses.
pub(crate) fn eventually<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(500)),
            result => return result,
        }
    }
}
