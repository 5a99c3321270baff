//! Calls relayed through coturn, using the configuration from `hearth calls setup`. Each test has its own network
//! namespace.

use std::{fs, net::TcpStream, path::PathBuf, process::Command, time::Duration};

use anyhow::{Result, ensure};
use serde_json::Value;
use tests::support::{
    child::{self, Guarded},
    namespaces::in_own_network,
    process::{DOMAIN, Server},
    tools,
};

use crate::self_test::{outcomes, self_test};

/// The machine's private IP address. From outside, it appears as `PUBLIC`.
const LOCAL: &str = "10.0.0.5";
const PUBLIC: &str = "192.0.2.1";
const PASSWORD: &str = "Vom Eise befreit sind Strom";
/// Client timeout, with headroom for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
fn webrtc_clients_exchange_media_over_relay_only() -> Result<()> {
    in_own_network(|| {
        let machine = Machine::start(&format!("ip address add {PUBLIC}/32 dev eth0"))?;
        machine.set_up()?;
        let coturn = machine.coturn(|text| text)?;
        machine.call()?;
        // The self-test allocates one relay over UDP and one over TCP.
        assert_eq!(outcomes(&self_test(&machine.0)?), "PPPPPPPPPP");
        drop(coturn);
        assert_eq!(outcomes(&self_test(&machine.0)?), "PPPPPPPPFF");
        Ok(())
    })
}

/// Only the client-facing port is forwarded, so relay-to-relay traffic must work without hairpin NAT.
#[test]
fn relay_behind_nat_connects_two_users() -> Result<()> {
    in_own_network(|| {
        let machine = Machine::behind_nat()?;
        let printed = machine.set_up()?;
        ensure!(
            printed.contains(&format!("forward them on the router to {LOCAL}")),
            "{printed}"
        );
        let _coturn = machine.coturn(|text| text)?;
        machine.call()
    })
}

#[test]
fn check_diagnoses_relay_misconfiguration() -> Result<()> {
    in_own_network(|| {
        let machine = Machine::behind_nat()?;
        machine.set_up()?;
        // Each case lists prefixes of configuration lines to remove, a line to add, and the expected finding.
        for (removed, added, level, words) in [
            (&[][..], "", "ok", "allocated the relay 192.0.2.1:61"),
            (
                &["static-auth"],
                "static-auth-secret=other",
                "error",
                "rejected the credentials",
            ),
            (&["static-auth", "use-auth"], "no-auth", "error", "is an open relay"),
            (&["external-ip"], "", "error", "on the private IP address 10.0.0.5"),
            (
                &["external-ip", "allowed-peer"],
                "external-ip=192.0.2.1",
                "error",
                "does not relay to its own IP address",
            ),
            (&["denied-peer"], "", "warning", "into private networks"),
        ] {
            let _coturn = machine.coturn(|text| {
                let is_kept = |line: &&str| !removed.iter().any(|start| line.starts_with(start));
                text.lines()
                    .filter(is_kept)
                    .chain([added, ""])
                    .collect::<Vec<_>>()
                    .join("\n")
            })?;
            let findings = machine.check()?;
            let stun = findings.iter().filter(|found| found.starts_with("ok stun:"));
            let turn: Vec<_> = findings.iter().filter(|found| found.contains(" turn:")).collect();
            let is_expected = |found: &&String| found.starts_with(level) && found.contains(words);
            ensure!(
                stun.count() == 1 && turn.len() == 2 && turn.iter().all(is_expected),
                "{words}: {findings:#?}"
            );
        }
        let findings = machine.check()?;
        let is_dead = |found: &String| found.starts_with("error") && found.contains("is unreachable at");
        ensure!(findings.len() == 3 && findings.iter().all(is_dead), "{findings:#?}");
        Ok(())
    })
}

/// A simulated machine running Hearth.
struct Machine(Server);

impl Machine {
    /// Sets up the private network, runs the additional shell `commands` and starts the server.
    fn start(commands: &str) -> Result<Self> {
        let script = format!(
            "echo 1 > /proc/sys/net/ipv6/conf/default/disable_ipv6 || true
             ip link add eth0 type veth peer router
             ip link set eth0 up
             ip link set router up
             ip address add {LOCAL}/24 dev eth0
             ip route add default via 10.0.0.1
             {commands}"
        );
        child::run(Command::new("sh").args(["-ec", &script]), "")?;
        Ok(Self(Server::start()?))
    }

    fn behind_nat() -> Result<Self> {
        Self::start(&format!(
            "for protocol in udp tcp; do
                 iptables -t nat -A OUTPUT -d {PUBLIC} -p $protocol --dport 3478 -j DNAT --to {LOCAL}
             done"
        ))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.home().data().with_file_name(name)
    }

    fn set_up(&self) -> Result<String> {
        let arguments = ["calls", "setup", "--name", PUBLIC, "--output", "turnserver.conf"];
        self.0.home().hearth(&arguments, "")
    }

    /// Starts coturn after applying `change` to the generated configuration.
    fn coturn(&self, change: impl Fn(String) -> String) -> Result<Guarded> {
        let used = self.file("used.conf");
        let log = self.file("coturn.log");
        fs::write(&used, change(fs::read_to_string(self.file("turnserver.conf"))?))?;
        let mut coturn = Command::new("turnserver");
        coturn.arg("-c").arg(used).arg("--pidfile=");
        let coturn = Guarded::spawn(coturn.arg("--db").arg(self.file("turndb")), &log)?;
        let has_udp = || child::run(Command::new("ss").args(["-Huan", "src", &format!("{LOCAL}:3478")]), "");
        while TcpStream::connect((PUBLIC, 3478)).is_err() || has_udp()?.is_empty() {
            let is_running = coturn.wait_for_output(Duration::from_millis(50));
            ensure!(is_running, "coturn exited:\n{}", child::last_lines(&log, 20));
        }
        Ok(coturn)
    }

    /// Returns the call-related findings from `hearth check`, formatted as `level message`.
    fn check(&self) -> Result<Vec<String>> {
        // The command fails if it finds errors, in which case its output is embedded in the error message.
        let printed = self.0.home().hearth(&["check", "--json"], "");
        let printed = printed.unwrap_or_else(|error| error.to_string());
        let json = &printed[printed.find("[\n").unwrap()..=printed.rfind(']').unwrap()];
        let findings: Vec<Value> = serde_json::from_str(json)?;
        let calls = findings.iter().filter(|finding| finding["subject"] == "calls");
        let line = |finding: &Value| ["level", "message"].map(|key| finding[key].as_str().unwrap()).join(" ");
        Ok(calls.map(line).collect())
    }

    fn call(&self) -> Result<()> {
        // coturn rejects usernames that contain a backslash, as XEP-0106 escapes do.
        let names = ["朱丽叶", r"d\27artagnan"];
        for name in names {
            self.0.home().add_account(name, PASSWORD)?;
        }
        let mut python = child::bounded(tools::python()?, TIMEOUT);
        python.arg("-B").arg(tools::source("servers/call.py")).args(names);
        python
            .env("PYTHONPATH", tools::source("clients/slixmpp"))
            .env("XMPP_DOMAIN", DOMAIN)
            .env("XMPP_HOST", "127.0.0.1")
            .env("XMPP_PORT", self.0.addresses().c2s_tls.port().to_string())
            .env("XMPP_SECURITY", "direct")
            .env("XMPP_CERTIFICATE", self.0.certificate()?)
            .env("PASSWORD", PASSWORD);
        let printed = child::run(&mut python, "")?;
        ensure!(printed.matches("ok: ").count() == 4, "{printed}");
        Ok(())
    }
}
