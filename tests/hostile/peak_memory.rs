//! Peak memory tracking, and a login helper for the memory tests.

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

/// Password shared by all test accounts.
pub(crate) const PASSWORD: &str = "Schlafes Bruder";
/// Sampling interval.
const INTERVAL: Duration = Duration::from_millis(20);

/// A server's peak anonymous RSS, which excludes the binary.
pub(crate) struct PeakMemory(Arc<AtomicU64>);

impl PeakMemory {
    /// Starts sampling in the background.
    pub(crate) fn watch(server: &Server) -> Self {
        let pid = server.id();
        let peak = Arc::new(AtomicU64::new(memory_kib(pid).expect("server should be running")));
        let highest = Arc::clone(&peak);
        tokio::spawn(async move {
            let mut ticker = tokio::time::interval(INTERVAL);
            while let Some(kib) = memory_kib(pid) {
                highest.fetch_max(kib, Ordering::Relaxed);
                ticker.tick().await;
            }
        });
        Self(peak)
    }

    pub(crate) fn kib(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Returns a process's anonymous RSS, or `None` if it has exited.
fn memory_kib(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    line.trim().strip_suffix(" kB")?.parse().ok()
}

pub(crate) async fn log_in(server: &Server, name: &str, resource: &str) -> Client {
    let account: Jid = format!("{name}@{DOMAIN}").parse().unwrap();
    let login = Connect::DirectTls(server.addresses().c2s_tls).log_in(&account, PASSWORD);
    let unbound = login.await.expect("login should succeed");
    unbound.bind(resource).await.expect("bind should succeed")
}
