//! Fault injection for the lease simulation.

use cluster::lease::{Micros, SECOND};

use crate::simulation::world::{Event, World};

/// Minimum duration of a database failover, in microseconds. Must exceed `Settings::max_read_gap`.
const SHORTEST_FAILOVER: u64 = 2_500_000;

/// Faults to choose from. Duplicates increase a fault's probability.
const KINDS: [&str; 18] = [
    "part", "part", "oneway", "pause", "pause", "kill", "kill", "heal", "heal", "dbcut", "dbpart", "dbone", "dbdown",
    "failover", "slow", "lossy", "skew", "calm",
];

impl World {
    pub(crate) fn inject_fault(&mut self) {
        let kind = self.random.pick(&KINDS);
        let count = self.processes.len();
        let target = self.random.below(count as u64) as usize;
        match kind {
            "part" => self.partition(false),
            "dbpart" => self.partition(true),
            "oneway" => {
                let other = (target + self.random.between(1, count as u64 - 1) as usize) % count;
                self.network.cut.insert((target, other));
            }
            "pause" => self.pause(target),
            "kill" => self.kill(target),
            "heal" => {
                self.network.heal();
                self.restore_database();
            }
            "dbcut" => {
                let side = self.random.side(count);
                self.network.database_cut.extend(side);
            }
            "dbone" => self.restrict_database_to(target),
            "dbdown" => self.outage(2_000_000),
            "failover" => {
                self.database.lose_last_commit();
                self.outage(SHORTEST_FAILOVER);
            }
            "slow" => self.network.is_slow = true,
            "lossy" => self.network.is_lossy = true,
            "skew" => self.database.skew += self.random.pick(&[-5 * SECOND, 5 * SECOND, 20 * SECOND]),
            _ => {}
        }
        self.trace(|world| {
            let processes: Vec<_> = world
                .processes
                .iter()
                .map(|p| (p.me().0, p.is_alive, p.is_paused, p.is_leader()))
                .collect();
            format!(
                "fault {kind}: cut {:?}, no database {:?}, down {}, processes (id, alive, paused, leads) {processes:?}",
                world.network.cut, world.network.database_cut, world.database.is_down
            )
        });
    }

    fn partition(&mut self, cuts_database: bool) {
        let side = self.random.side(self.processes.len());
        self.network.partition(&side, self.processes.len());
        if cuts_database {
            self.network.database_cut.extend(side);
        }
    }

    fn pause(&mut self, server: usize) {
        if !self.processes[server].is_alive || self.processes[server].is_paused {
            return;
        }
        self.processes[server].is_paused = true;
        let secs = self.random.pick(&[2.0, 4.0, 6.0, 8.0, 12.0, 20.0]) * self.random.uniform(0.7, 1.1);
        let event = Event::Wake(self.processes[server].me(), server);
        self.schedule((secs * 1e6) as Micros, event);
    }

    fn kill(&mut self, server: usize) {
        if self.processes[server].is_alive {
            self.processes[server].is_alive = false;
            self.processes[server].is_paused = false;
            let delay = self.random.pick(&[300_000, SECOND, 5 * SECOND, 20 * SECOND]);
            self.schedule(delay, Event::Restart(server));
        }
    }

    /// Cuts all servers but one off from the database, and sometimes also blocks their messages to that server.
    fn restrict_database_to(&mut self, target: usize) {
        let others: Vec<usize> = (0..self.processes.len()).filter(|server| *server != target).collect();
        self.network.database_cut.extend(&others);
        if self.random.chance(0.5) {
            self.network
                .cut
                .extend(others.into_iter().map(|server| (server, target)));
        }
    }

    fn outage(&mut self, shortest: u64) {
        self.database.is_down = true;
        self.database.down_until = self.database.down_until.max(self.now + shortest as Micros);
        let delay = self.random.between(shortest, 40_000_000) as Micros;
        self.schedule(delay, Event::DatabaseUp);
    }

    pub(crate) fn restore_database(&mut self) {
        match self.database.down_until - self.now {
            remaining if remaining > 0 => self.schedule(remaining, Event::DatabaseUp),
            _ => self.database.is_down = false,
        }
    }
}
