//! The highest memory of a server, and logins for the tests that measure it.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use protocol::Jid;
use testkit::client::{Client, Connect};
use tests::support::process::{DOMAIN, Server};

/// Password of all accounts.
pub(crate) const PASSWORD: &str = "Schlafes Bruder";
/// Interval at which the memory is measured.
const INTERVAL: Duration = Duration::from_millis(20);

/// The highest memory that a server has used, without its program.
pub(crate) struct PeakMemory(Arc<AtomicU64>);

impl PeakMemory {
    /// Measures the server's memory from now on.
    pub(crate) fn watch(server: &Server) -> Self {
        let process = server.id();
        let peak = Arc::new(AtomicU64::new(memory_kib(process).expect("the server runs")));
        let highest = Arc::clone(&peak);
        tokio::spawn(async move {
            let mut look = tokio::time::interval(INTERVAL);
            while let Some(kib) = memory_kib(process) {
                highest.fetch_max(kib, Ordering::Relaxed);
                look.tick().await;
            }
        });
        Self(peak)
    }

    pub(crate) fn kib(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Memory of a process without its program; `None` if it has ended.
fn memory_kib(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    line.trim().strip_suffix(" kB")?.parse().ok()
}

pub(crate) async fn log_in(server: &Server, name: &str, resource: &str) -> Client {
    let account: Jid = format!("{name}@{DOMAIN}").parse().unwrap();
    let login = Connect::DirectTls(server.addresses().c2s_tls).log_in(&account, PASSWORD);
    let unbound = login.await.expect("the password is right");
    unbound.bind(resource).await.expect("the resource is free")
}
