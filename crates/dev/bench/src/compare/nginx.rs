//! Runs nginx as the file transfer baseline, serving a directory and accepting uploads over WebDAV.

use crate::child::{self, Child};
use crate::ports::{free_address, is_listening};
use anyhow::Context as _;
use std::net::SocketAddr;
use tempfile::TempDir;

const PROGRAM: &str = "nginx";

/// A single-process nginx instance in a temporary directory.
pub(super) struct Nginx {
    pub(super) address: SocketAddr,
    // Drop order matters: the server must exit before its files are deleted.
    child: Child,
    _directory: TempDir,
}

pub(super) fn is_installed() -> bool {
    testenv::programs::find(PROGRAM).is_ok()
}

impl Nginx {
    /// Starts the server and waits until it accepts connections.
    pub(super) fn start() -> anyhow::Result<Self> {
        let address = free_address()?;
        let directory = tempfile::tempdir()?;
        let configuration = directory.path().join("nginx.conf");
        std::fs::write(&configuration, configuration_text(address))?;
        std::fs::create_dir(directory.path().join("files"))?;
        let mut command = child::command(&testenv::programs::find(PROGRAM)?, None)?;
        command.arg("-p").arg(directory.path()).arg("-c").arg(&configuration);
        let mut child = Child::start(command.args(["-e", "stderr"]))?;
        child
            .wait_until(|| is_listening(address))
            .context("nginx did not start")?;
        Ok(Self {
            address,
            child,
            _directory: directory,
        })
    }

    pub(super) fn pid(&self) -> i32 {
        self.child.pid()
    }
}

/// Renders `nginx.conf`. Paths are relative to the instance's temporary directory.
fn configuration_text(address: SocketAddr) -> String {
    format!(
        "daemon off;\nmaster_process off;\npid nginx.pid;\nevents {{}}\n\
         http {{\naccess_log off;\nsendfile on;\nclient_max_body_size 0;\nclient_body_temp_path incomplete;\n\
         proxy_temp_path unused;\nfastcgi_temp_path unused;\nuwsgi_temp_path unused;\nscgi_temp_path unused;\n\
         server {{\nlisten {address};\nlocation / {{\nroot files;\ndav_methods PUT;\n}}\n}}\n}}\n"
    )
}
