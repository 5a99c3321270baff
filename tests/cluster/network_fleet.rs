//! Runs faults against a fleet on a private network and measures how long recovery takes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use protocol::Jid;

use crate::{
    TIMEOUT,
    faults::{Fault, Members},
    fleet::{Fleet, name},
    person::{Person, all_exchange_messages, all_see_available, expect_only_lost, is_unavailable},
};

/// One user per node.
pub(crate) const NAMES: [&str; 5] = ["romeo", "juliet", "mercutio", "nurse", "tybalt"];
/// The user who logs in during a fault.
pub(crate) const LATE: &str = "benvolio";
/// Timeout for all nodes to rejoin.
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two rounds of messages during a fault.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// Measurements from one run of a fault.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// Time from injecting the fault to the first unavailable presence from a lost contact.
    pub(crate) first_notice: Option<Duration>,
    /// Time until a login succeeds on a surviving node. Measured from injection, or from healing if the fault prevents
    /// logins.
    pub(crate) login: Duration,
    /// Time from healing the fault until all nodes have rejoined.
    pub(crate) healed: Duration,
}

/// A fleet on a private network with one user per node. All users are mutual contacts.
pub(crate) struct NetworkFleet {
    pub(crate) fleet: Fleet,
    people: Vec<Person>,
}

impl NetworkFleet {
    pub(crate) async fn start(servers: usize) -> Result<Self> {
        let mut names = NAMES[..servers].to_vec();
        names.push(LATE);
        let fleet = Fleet::prepare_on_network(servers)?;
        let mut network_fleet = Self {
            fleet,
            people: Vec::new(),
        };
        network_fleet.fleet.begin(&names).await?;
        network_fleet.reconnect_all().await?;
        Ok(network_fleet)
    }

    /// Logs in any disconnected users and checks that all can chat with each other.
    async fn reconnect_all(&mut self) -> Result<()> {
        for (server, name) in NAMES[..self.fleet.size()].iter().enumerate() {
            let is_online = |it: &Person| it.jid.local() == Some(*name);
            if !self.people.iter().any(is_online) {
                self.people
                    .push(self.fleet.go_online_with_retries(server + 1, name).await?.0);
            }
        }
        let all = self.jids();
        all_see_available(&mut self.people, &all).await?;
        all_exchange_messages(&mut self.people).await?;
        Ok(())
    }

    /// Injects a fault, heals it and waits for full recovery.
    pub(crate) async fn run_fault(&mut self, fault: Fault) -> Result<Times> {
        let times = match fault {
            Fault::WithoutDatabase(duration) | Fault::CutFromDatabase(_, duration) | Fault::Flap(duration) => {
                self.run_without_losses(fault, duration).await
            }
            Fault::AllKilled => self.run_with_total_loss(fault).await,
            _ => self.run_with_losses(fault).await,
        };
        let times = times.with_context(|| format!("{fault:?}, {} nodes", self.fleet.size()))?;
        let first_notice = times
            .first_notice
            .map(|first_notice| format!("first unavailable presence after {first_notice:.2?}, "));
        println!(
            "{fault:?}, {} nodes: {}login succeeded after {:.1?}, all nodes rejoined {:.1?} after healing",
            self.fleet.size(),
            first_notice.unwrap_or_default(),
            times.login,
            times.healed
        );
        Ok(times)
    }

    async fn run_with_losses(&mut self, fault: Fault) -> Result<Times> {
        let size = self.fleet.size();
        let everybody = self.jids();
        self.people.iter_mut().for_each(Person::mark_all_read);
        let mut marked: Vec<_> = self.people.drain(..).map(|mut it| (it.mark(), it)).collect();
        let members = Members::of(&self.fleet)?;
        let began = Instant::now();
        let victims = fault.begin(&mut self.fleet, members).await?;

        // Keep the lost clients' connections open, since closing them would itself make the users unavailable.
        let lost: Vec<_> = marked.extract_if(.., |(_, it)| is_at(&it.jid, &victims)).collect();
        let lost_jids: Vec<_> = lost.iter().map(|(_, it)| it.jid.clone()).collect();
        let (marks, mut living): (Vec<_>, Vec<_>) = marked.into_iter().unzip();
        let survivor = self.fleet.active().next().context("no surviving node")?;
        let (late, _) = self.fleet.go_online_with_retries(survivor, LATE).await?;
        let login = began.elapsed();
        let first_notice = measure_first_notice(&mut living, &lost_jids, began).await?;
        self.fleet.wait_members(size - victims.len(), TIMEOUT).await?;
        all_exchange_messages(&mut living).await?;
        if let Fault::Silence(_, duration) = fault {
            talk_until(&mut living, began + duration).await?;
        }
        expect_only_lost(&mut living, &marks, &lost_jids, &everybody).await?;

        let ended = Instant::now();
        fault.end(&mut self.fleet, &victims, members)?;
        self.fleet.wait_members(size, HEAL_TIMEOUT).await?;
        let healed = ended.elapsed();
        late.leave().await?;
        self.people = living;
        drop(lost);
        self.reconnect_all().await?;
        Ok(Times {
            first_notice: Some(first_notice),
            login,
            healed,
        })
    }

    /// Runs a fault that all sessions must survive. If the fault prevents logins, the test login happens after healing.
    async fn run_without_losses(&mut self, fault: Fault, duration: Duration) -> Result<Times> {
        let everybody = self.jids();
        let marks: Vec<_> = self.people.iter_mut().map(Person::mark).collect();
        let members = Members::of(&self.fleet)?;
        let (server, login_after_fault) = match fault {
            Fault::CutFromDatabase(role, _) => (members.victim_and_other(role).0, true),
            Fault::WithoutDatabase(_) => (members.senior, true),
            _ => (members.junior, false),
        };
        let end = Instant::now() + duration;
        fault.begin(&mut self.fleet, members).await?;
        let meanwhile = async {
            match login_after_fault {
                true => Ok(None),
                false => self.fleet.go_online_with_retries(server, LATE).await.map(Some),
            }
        };
        let fault_running = fault.run_until(&self.fleet, members, end);
        let (arrived, (), ()) = tokio::try_join!(meanwhile, fault_running, talk_until(&mut self.people, end))?;

        fault.end(&mut self.fleet, &[], members)?;
        let ended = Instant::now();
        let (late, login) = match arrived {
            Some(arrived) => arrived,
            None => self.fleet.go_online_with_retries(server, LATE).await?,
        };
        self.fleet.wait_members(self.fleet.size(), HEAL_TIMEOUT).await?;
        let healed = ended.elapsed();
        late.leave().await?;
        // A flapping link may get a node expelled, after which it rejoins with its sessions.
        if !matches!(fault, Fault::Flap(_)) {
            expect_only_lost(&mut self.people, &marks, &[], &everybody).await?;
        }
        Ok(Times {
            first_notice: None,
            login,
            healed,
        })
    }

    /// Runs a fault that terminates all sessions.
    async fn run_with_total_loss(&mut self, fault: Fault) -> Result<Times> {
        let members = Members::of(&self.fleet)?;
        let victims = fault.begin(&mut self.fleet, members).await?;
        self.people.clear();
        let ended = Instant::now();
        fault.end(&mut self.fleet, &victims, members)?;
        let (late, _) = self.fleet.go_online_with_retries(members.junior, LATE).await?;
        let login = ended.elapsed();
        self.fleet.wait_members(victims.len(), HEAL_TIMEOUT).await?;
        let healed = ended.elapsed();
        late.leave().await?;
        self.reconnect_all().await?;
        Ok(Times {
            first_notice: None,
            login,
            healed,
        })
    }

    fn jids(&self) -> Vec<Jid> {
        self.people.iter().map(|it| it.jid.clone()).collect()
    }
}

fn is_at(person: &Jid, servers: &[usize]) -> bool {
    servers.iter().any(|server| person.resource() == Some(&name(*server)))
}

/// Returns the time from `since` to the first unavailable presence from any of `lost`.
async fn measure_first_notice(people: &mut [Person], lost: &[Jid], since: Instant) -> Result<Duration> {
    let mut first = Duration::MAX;
    for person in people {
        for jid in lost {
            let what = format!("unavailable presence from {jid}");
            let notice = person.expect(&what, TIMEOUT, is_unavailable(jid)).await?;
            first = first.min(notice.at.saturating_duration_since(since));
        }
    }
    Ok(first)
}

async fn talk_until(people: &mut [Person], end: Instant) -> Result<()> {
    while Instant::now() < end {
        all_exchange_messages(people).await?;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
    Ok(())
}
