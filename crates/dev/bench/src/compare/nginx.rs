//! nginx as the baseline of uploads and downloads: files in a directory, written by WebDAV.

use crate::child::{self, Child};
use crate::ports::{answers, free_address};
use anyhow::Context as _;
use std::net::SocketAddr;
use tempfile::TempDir;

const PROGRAM: &str = "nginx";

/// A server in a temporary directory, as one process.
pub(super) struct Nginx {
    pub(super) address: SocketAddr,
    // Dropped in this order: the server, then its files.
    child: Child,
    _directory: TempDir,
}

/// Returns whether nginx is on this machine.
pub(super) fn is_installed() -> bool {
    testenv::programs::find(PROGRAM).is_ok()
}

impl Nginx {
    /// Starts the server and waits until it accepts connections.
    pub(super) fn start() -> anyhow::Result<Self> {
        let (address, directory) = (free_address()?, tempfile::tempdir()?);
        let configuration = directory.path().join("nginx.conf");
        std::fs::write(&configuration, configuration_text(address))?;
        std::fs::create_dir(directory.path().join("files"))?;
        let mut command = child::command(&testenv::programs::find(PROGRAM)?, None)?;
        command.arg("-p").arg(directory.path()).arg("-c").arg(&configuration);
        let mut child = Child::start(command.args(["-e", "stderr"]))?;
        child.wait_until(|| answers(address)).context("nginx did not start")?;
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

/// Relative paths begin at the directory of the server.
fn configuration_text(address: SocketAddr) -> String {
    format!(
        "daemon off;\nmaster_process off;\npid nginx.pid;\nevents {{}}\n\
         http {{\naccess_log off;\nsendfile on;\nclient_max_body_size 0;\nclient_body_temp_path incomplete;\n\
         proxy_temp_path unused;\nfastcgi_temp_path unused;\nuwsgi_temp_path unused;\nscgi_temp_path unused;\n\
         server {{\nlisten {address};\nlocation / {{\nroot files;\ndav_methods PUT;\n}}\n}}\n}}\n"
    )
}
