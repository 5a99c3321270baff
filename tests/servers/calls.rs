//! Calls through coturn, with the configuration that `hearth calls setup` writes. Each test has a network of its own.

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

/// Address of the machine in its private network, and the one that the world sees.
const LOCAL: &str = "10.0.0.5";
const PUBLIC: &str = "192.0.2.1";
const PASSWORD: &str = "Vom Eise befreit sind Strom";
/// Timeout for the clients, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
fn two_webrtc_clients_carry_media_through_the_relay_alone() -> Result<()> {
    in_own_network(|| {
        let machine = Machine::start(&format!("ip address add {PUBLIC}/32 dev eth0"))?;
        machine.set_up()?;
        let coturn = machine.coturn(|text| text)?;
        machine.call()?;
        // The self-test allocates a relay by UDP and one by TCP.
        assert_eq!(outcomes(&self_test(&machine.0)?), "PPPPPPPPPP");
        drop(coturn);
        assert_eq!(outcomes(&self_test(&machine.0)?), "PPPPPPPPFF");
        Ok(())
    })
}

/// Packets to the public address reach only the port for clients, so the relay must reach itself without the router.
#[test]
fn behind_nat_two_users_of_the_relay_reach_each_other() -> Result<()> {
    in_own_network(|| {
        let machine = Machine::behind_nat()?;
        let printed = machine.set_up()?;
        ensure!(printed.contains(&format!("forward them to {LOCAL}")), "{printed}");
        let _coturn = machine.coturn(|text| text)?;
        machine.call()
    })
}

#[test]
fn the_check_allocates_a_relay_and_names_what_is_wrong_with_it() -> Result<()> {
    in_own_network(|| {
        let machine = Machine::behind_nat()?;
        machine.set_up()?;
        // Beginnings of the lines that are removed from the configuration, a line that is added, and the finding.
        for (removed, added, level, words) in [
            (&[][..], "", "ok", "has allocated the relay 192.0.2.1:61"),
            (
                &["static-auth"],
                "static-auth-secret=other",
                "error",
                "refuses the credentials",
            ),
            (&["static-auth", "use-auth"], "no-auth", "error", "relays for everybody"),
            (&["external-ip"], "", "error", "at the private address 10.0.0.5"),
            (
                &["external-ip", "allowed-peer"],
                "external-ip=192.0.2.1",
                "error",
                "does not relay to its own address",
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
        let is_dead = |found: &String| found.starts_with("error") && found.contains("does not answer");
        ensure!(findings.len() == 3 && findings.iter().all(is_dead), "{findings:#?}");
        Ok(())
    })
}

/// The machine of a test, with a running Hearth.
struct Machine(Server);

impl Machine {
    /// Connects the machine to its private network, and runs these further commands.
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

    /// Starts coturn with the written configuration, after this change.
    fn coturn(&self, change: impl Fn(String) -> String) -> Result<Guarded> {
        let (used, log) = (self.file("used.conf"), self.file("coturn.log"));
        fs::write(&used, change(fs::read_to_string(self.file("turnserver.conf"))?))?;
        let mut coturn = Command::new("turnserver");
        coturn.arg("-c").arg(used).arg("--pidfile=");
        let coturn = Guarded::spawn(coturn.arg("--db").arg(self.file("turndb")), &log)?;
        let has_udp = || child::run(Command::new("ss").args(["-Huan", "src", &format!("{LOCAL}:3478")]), "");
        while TcpStream::connect((PUBLIC, 3478)).is_err() || has_udp()?.is_empty() {
            let is_running = coturn.wait_for_output(Duration::from_millis(50));
            ensure!(is_running, "coturn has ended:\n{}", child::last_lines(&log, 20));
        }
        Ok(coturn)
    }

    /// The findings of `hearth check` about calls, each as its level and message.
    fn check(&self) -> Result<Vec<String>> {
        // With errors, the check fails. Its output is then a part of the error.
        let printed = self.0.home().hearth(&["check", "--json"], "");
        let printed = printed.unwrap_or_else(|error| error.to_string());
        let json = &printed[printed.find("[\n").unwrap()..=printed.rfind(']').unwrap()];
        let findings: Vec<Value> = serde_json::from_str(json)?;
        let calls = findings.iter().filter(|finding| finding["subject"] == "calls");
        let line = |finding: &Value| ["level", "message"].map(|key| finding[key].as_str().unwrap()).join(" ");
        Ok(calls.map(line).collect())
    }

    fn call(&self) -> Result<()> {
        // coturn refuses user names with a backslash, which the escapes of XEP-0106 have.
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
