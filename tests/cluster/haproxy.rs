//! Runs `docker/haproxy.cfg` in a real HAProxy and checks that clients fail over to another node.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use tempfile::TempDir;
use testkit::{client::Connect, databases::Kind, wire::Wire};
use tests::support::{child, child::Guarded, ports, process::DOMAIN, tools};
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    user::{PASSWORD, TestUser},
};

/// Source IP address of HAProxy's backend connections. Direct clients use a different one, so they need no PROXY
/// header.
pub(crate) const SOURCE: &str = "127.0.0.3";
/// Environment variable for the property that lists trusted load balancers.
pub(crate) const BALANCERS: &str = "HEARTH_PROPERTIES__PROXY_PROTOCOL__BALANCERS";
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_fail_over_through_haproxy() -> Result<()> {
    let mut fleet = Fleet::prepare(Kind::Postgres, 3).await?;
    for number in 1..=3 {
        fleet.set(number, BALANCERS, SOURCE)?;
    }
    fleet.start_all()?;
    fleet.add_accounts(&["romeo", "juliet"])?;
    let balancer = Balancer::start(&fleet).await?;
    let story = connect_and_fail_over(&mut fleet, &balancer).await;
    story.with_context(|| format!("HAProxy log:\n{}", balancer.log()))?;
    fleet.finish()
}

async fn connect_and_fail_over(fleet: &mut Fleet, balancer: &Balancer) -> Result<()> {
    let mut romeo = TestUser::go_online(balancer.direct_tls, "romeo", "orchard").await?;
    let account = format!("juliet@{DOMAIN}").parse()?;
    let login = Connect::StartTls(balancer.starttls).log_in(&account, PASSWORD).await;
    let bound = match login {
        Ok(unbound) => unbound.bind("balcony").await,
        Err(rejection) => Err(rejection),
    };
    let juliet = bound.map_err(|rejection| anyhow::anyhow!("juliet's login was rejected: {}", rejection.to_xml()))?;
    let juliet_node = owner_of(fleet, juliet.jid.as_str())?;
    println!(
        "juliet connected to n{juliet_node} with STARTTLS, romeo to n{} with direct TLS",
        owner_of(fleet, romeo.jid.as_str())?
    );

    for _ in 0..2 {
        let victim = owner_of(fleet, romeo.jid.as_str())?;
        romeo.expect_connected().await?;
        let killed = Instant::now();
        fleet.kill(victim);
        let end = romeo.expect_end(TIMEOUT).await?;
        let lost = killed.elapsed();
        romeo = loop {
            match TestUser::go_online(balancer.direct_tls, "romeo", "orchard").await {
                Ok(user) => break user,
                Err(error) if killed.elapsed() > TIMEOUT => return Err(error),
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        };
        let new_node = owner_of(fleet, romeo.jid.as_str())?;
        ensure!(new_node != victim, "n{victim} was killed but still owns the session");
        println!(
            "n{victim} killed: romeo's stream closed {end} after {lost:.1?}, reconnected to n{new_node} after {:.1?}",
            killed.elapsed()
        );
    }
    Ok(())
}

/// Returns the number of the node that owns the session `jid`.
fn owner_of(fleet: &Fleet, jid: &str) -> Result<usize> {
    for number in fleet.active() {
        if fleet.sessions(number)?.iter().any(|it| it == jid) {
            return Ok(number);
        }
    }
    bail!("no node owns {jid}")
}

/// A running HAProxy.
pub(crate) struct Balancer {
    starttls: SocketAddr,
    direct_tls: SocketAddr,
    /// The frontend for web clients. It uses plain HTTP because the test clients do not need TLS.
    pub(crate) web: SocketAddr,
    directory: TempDir,
    _process: Guarded,
}

impl Balancer {
    /// Starts HAProxy with the shipped configuration, changing only the socket addresses and removing unused sections.
    pub(crate) async fn start(fleet: &Fleet) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("haproxy.").tempdir()?;
        let mut text = fs::read_to_string(tools::source("../docker/haproxy.cfg"))?;
        let free_ports = [ports::reserve()?, ports::reserve()?, ports::reserve()?];
        let [starttls, direct_tls, web] = free_ports.map(|port| (Ipv4Addr::LOCALHOST, port).into());
        replace_once(&mut text, "mode tcp", &format!("mode tcp\n    source {SOURCE}"))?;
        replace_once(&mut text, "bind :5222", &format!("bind {starttls}"))?;
        replace_once(&mut text, "bind :5223", &format!("bind {direct_tls}"))?;
        replace_once(&mut text, "bind :443", &format!("bind {web}"))?;
        // The test nodes have no s2s or ACME listeners.
        for section in [
            "frontend federation",
            "frontend acme",
            "backend federation",
            "backend acme",
        ] {
            let start = text.find(&format!("\n{section}\n")).context(section)?;
            let end = text[start + 1..]
                .find("\n\n")
                .map_or(text.len() - 1, |length| start + 1 + length);
            text.replace_range(start..end, "");
        }
        for number in fleet.active() {
            let addresses = fleet.server(number)?.addresses();
            let admin = addresses.admin.context("node has no admin listener")?.port();
            let http = addresses.http.context("node is not listening for HTTP")?;
            for (port, address) in [(5222, addresses.c2s), (5223, addresses.c2s_tls), (7443, http)] {
                replace_once(
                    &mut text,
                    &format!(" hearth{number}:{port}"),
                    &format!(" {address} port {admin}"),
                )?;
            }
        }

        let file = directory.path().join("haproxy.cfg");
        fs::write(&file, text)?;
        let mut command = Command::new(testenv::programs::find("haproxy")?);
        command.arg("-db").arg("-f").arg(&file);
        let log = directory.path().join("log");
        let process = block_in_place(|| Guarded::spawn(&mut command, &log))
            .context("the Debian package haproxy is required; run `cargo xtask test --full` to install it")?;
        let balancer = Self {
            starttls,
            direct_tls,
            web,
            directory,
            _process: process,
        };
        balancer.wait_until_listening().await?;
        Ok(balancer)
    }

    async fn wait_until_listening(&self) -> Result<()> {
        let start_time = Instant::now();
        for address in [self.starttls, self.direct_tls, self.web] {
            while Wire::plain(address).await.is_err() {
                ensure!(
                    start_time.elapsed() < TIMEOUT,
                    "HAProxy is not listening:\n{}",
                    self.log()
                );
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
        Ok(())
    }

    pub(crate) fn log(&self) -> String {
        child::last_lines(&self.directory.path().join("log"), 40)
    }
}

/// Replaces `old`, which must occur exactly once, with `new`.
pub(crate) fn replace_once(text: &mut String, old: &str, new: &str) -> Result<()> {
    ensure!(
        text.matches(old).count() == 1,
        "the file in docker/ must contain {old:?} exactly once"
    );
    *text = text.replace(old, new);
    Ok(())
}
