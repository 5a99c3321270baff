//! Measures process resource usage: CPU time, resident memory and thread wake-ups.

use anyhow::Context as _;
use nix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Name of the threads of a node's cluster runtime.
const CONSENSUS_THREAD: &str = "cluster";

/// The processes that make up the server under test.
#[derive(Clone, Debug, Default)]
pub struct ServerProcesses {
    /// Process IDs; empty if the server's usage cannot be measured.
    pub pids: Vec<i32>,
    /// PID of the PostgreSQL postmaster, if database usage is also measured.
    pub database: Option<i32>,
}

impl ServerProcesses {
    /// Returns the user and system time of all threads, including those that have exited.
    ///
    /// The process CPU clock equals `utime + stime` in `/proc`, but has nanosecond rather than 10 ms resolution.
    pub fn cpu(&self) -> anyhow::Result<Option<Duration>> {
        self.sum(cpu)
    }

    /// Returns the CPU time of each process, in the order of `pids`.
    pub fn cpu_per_process(&self) -> anyhow::Result<Vec<Duration>> {
        self.pids.iter().map(|pid| cpu(*pid)).collect()
    }

    /// Returns the CPU time of the threads that run Raft, the replicated cache and the leases. It excludes the ordered
    /// streams between nodes, which the main runtime handles.
    pub fn consensus_cpu(&self) -> anyhow::Result<Option<Duration>> {
        self.sum(|pid| thread_cpu(pid, CONSENSUS_THREAD))
    }

    /// Returns the CPU time of all database processes, including those that have exited.
    pub fn database_cpu(&self) -> anyhow::Result<Option<Duration>> {
        let Some(pid) = self.database else { return Ok(None) };
        let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
        // A child may exit before we read its clock.
        let running = children
            .split_whitespace()
            .filter_map(|child| cpu(child.parse().ok()?).ok());
        let running: Duration = running.sum();
        // Fields 16 and 17 (`cutime`, `cstime`) hold the CPU time of exited children, in 10 ms ticks. Field 2 is the
        // command name in parentheses and may contain spaces, so start splitting after it.
        let statistics = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let fields = statistics.rsplit(')').next().unwrap_or_default().split_whitespace();
        let exited_ticks: u64 = fields
            .skip(13)
            .take(2)
            .filter_map(|field| field.parse::<u64>().ok())
            .sum();
        Ok(Some(cpu(pid)? + running + Duration::from_millis(10 * exited_ticks)))
    }

    /// Returns `RssAnon` in bytes. This excludes the executable's pages, which the kernel loads and evicts regardless
    /// of the session count.
    pub fn resident_bytes(&self) -> anyhow::Result<Option<u64>> {
        self.sum(|pid| {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
            parse_resident_bytes(&status).context("RssAnon missing from process status")
        })
    }

    /// Returns `VmHWM` in bytes: peak resident memory since startup, including the executable's pages.
    pub fn peak_resident_bytes(&self) -> anyhow::Result<Option<u64>> {
        self.sum(|pid| {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
            let kib = status_field(&status, "VmHWM:").context("VmHWM missing from process status")?;
            Ok(kib * 1024)
        })
    }

    /// Returns the number of open file descriptors.
    pub fn descriptors(&self) -> anyhow::Result<Option<u64>> {
        self.sum(|pid| Ok(std::fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64))
    }

    /// Returns the number of voluntary context switches across all live threads.
    pub fn wake_ups(&self) -> anyhow::Result<Option<u64>> {
        self.sum(|pid| {
            let threads = std::fs::read_dir(format!("/proc/{pid}/task"))?;
            // A thread may exit before we read its status.
            let statuses =
                threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("status")).ok());
            Ok(statuses
                .filter_map(|status| status_field(&status, "voluntary_ctxt_switches:"))
                .sum())
        })
    }

    fn sum<V: std::iter::Sum>(&self, read: impl Fn(i32) -> anyhow::Result<V>) -> anyhow::Result<Option<V>> {
        if self.pids.is_empty() {
            return Ok(None);
        }
        let values = self
            .pids
            .iter()
            .map(|pid| read(*pid).with_context(|| format!("failed to read resource usage of process {pid}")));
        values.sum::<anyhow::Result<V>>().map(Some)
    }
}

#[cfg(target_os = "linux")]
fn cpu(pid: i32) -> anyhow::Result<Duration> {
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid))?;
    Ok(clock_gettime(clock)?.into())
}

#[cfg(not(target_os = "linux"))]
fn cpu(_pid: i32) -> anyhow::Result<Duration> {
    anyhow::bail!("measuring other processes requires Linux")
}

/// Returns the CPU time of a process's live threads that have this name.
fn thread_cpu(pid: i32, name: &str) -> anyhow::Result<Duration> {
    let mut total = Duration::ZERO;
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let path = thread?.path();
        // A thread may exit before we read its files.
        let read = |file: &str| std::fs::read_to_string(path.join(file)).unwrap_or_default();
        if read("comm").trim_end() == name
            && let Some(nanos) = read("schedstat").split_whitespace().next()
        {
            total += Duration::from_nanos(nanos.parse()?);
        }
    }
    Ok(total)
}

/// Returns the CPU time used by this process.
pub fn own_cpu() -> anyhow::Result<Duration> {
    Ok(clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID)?.into())
}

fn parse_resident_bytes(status: &str) -> Option<u64> {
    status_field(status, "RssAnon:").map(|kib| kib * 1024)
}

/// Parses the numeric field `name` from a `/proc` status file, ignoring its unit.
fn status_field(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|l| l.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn parses_resident_memory_from_status() {
        assert_eq!(
            parse_resident_bytes("VmRSS:\t  30 kB\nRssAnon:\t  12 kB\n"),
            Some(12288)
        );
        assert_eq!(parse_resident_bytes("Name:\tx\n"), None);
    }

    #[test]
    fn own_cpu_time_and_memory_are_measured() {
        let own = i32::try_from(std::process::id()).expect("PID should fit in an i32");
        let server = ServerProcesses {
            pids: vec![own],
            database: None,
        };
        let before = server.cpu().expect("own clock").expect("one process");
        let mut sum = 0_u64;
        while own_cpu().expect("own clock") < before + Duration::from_millis(5) {
            sum = std::hint::black_box(sum + 1);
        }
        let after = server.cpu().expect("own clock").expect("one process");
        assert!(after >= before + Duration::from_millis(4));
        let resident = server.resident_bytes().expect("own status").expect("one process");
        assert!(resident > 100_000);
        assert!(server.peak_resident_bytes().expect("own status") >= Some(resident));
    }

    #[test]
    fn thread_cpu_counts_only_threads_with_the_name() {
        let own = i32::try_from(std::process::id()).expect("PID should fit in an i32");
        let spin = move || {
            while thread_cpu(own, "spinner").expect("own threads").is_zero() {}
            thread_cpu(own, "no such thread").expect("own threads")
        };
        let thread = std::thread::Builder::new().name("spinner".to_owned()).spawn(spin);
        let others = thread.expect("thread should start").join();
        assert_eq!(others.expect("thread should not panic"), Duration::ZERO);
    }

    #[test]
    fn own_wake_ups_are_counted() {
        let own = i32::try_from(std::process::id()).expect("PID should fit in an i32");
        let server = ServerProcesses {
            pids: vec![own],
            database: None,
        };
        (0..20).for_each(|_| std::thread::sleep(Duration::from_millis(1)));
        assert!(server.wake_ups().expect("own threads") >= Some(20));
    }

    #[test]
    fn cpu_is_none_without_pids() {
        assert_eq!(ServerProcesses::default().cpu().expect("no clock is read"), None);
    }
}
