//! Advances all machines in lockstep.
//!
//! Every process has its own paused tokio runtime. In each tick, each process runs until it is idle, and the network
//! then moves packets. A pause skips a process's turns, and a crash drops its runtime.

use std::{rc::Rc, time::Duration};

use anyhow::{Result, bail};
use base::failpoint::{Failpoint, set_failpoints};
use futures_util::FutureExt as _;
use sim::Fault;
use tokio::{
    runtime::{self, Runtime},
    task::{JoinHandle, LocalSet},
    time::{advance, sleep},
};

use crate::{
    environment::{Environment, Machine, OUTSIDE},
    interpose::{self, Clocks},
    network::Network,
    node::NodeHost,
};

const TICK: Duration = Duration::from_millis(1);
/// The clocks at the start of every run. The date is 2027-01-15, 08:00 UTC.
pub(crate) const START: Clocks = Clocks {
    since_boot: Duration::from_hours(1_000),
    since_unix_epoch: Duration::from_secs(1_800_000_000),
};

pub(crate) struct World {
    pub(crate) environment: Environment,
    pub(crate) network: Network,
    pub(crate) outside: Process,
    pub(crate) planted_bug: Option<Failpoint>,
}

/// A node's process and its main task.
type Running = (Process, JoinHandle<()>);

impl World {
    /// Runs the nodes until `workload` completes on the outside machine.
    pub(crate) fn run(
        mut self,
        hosts: &[Rc<NodeHost>],
        workload: impl Future<Output = Result<()>> + 'static,
    ) -> Result<()> {
        let workload = self.outside.tasks.spawn_local(workload);
        let mut nodes: Vec<Option<Running>> = hosts.iter().map(|_| None).collect();
        while !workload.is_finished() && self.environment.lock().fatal_error.is_none() {
            for (host, running) in hosts.iter().zip(&mut nodes) {
                self.step_node(host, running)?;
            }
            self.enter(OUTSIDE);
            self.outside.step();
            self.network.step();
            self.environment.lock().now += TICK;
        }

        let fatal_error = self.environment.lock().fatal_error.take();
        // Each socket would have to be dropped on its own machine, and this process is about to exit anyway.
        std::mem::forget((self, nodes));
        if let Some(error) = fatal_error {
            bail!(error);
        }
        workload.now_or_never().expect("the workload has finished")?
    }

    /// Gives a node its turn, and starts or ends its process as a service manager would.
    fn step_node(&self, host: &Rc<NodeHost>, running: &mut Option<Running>) -> Result<()> {
        self.enter(host.node);
        let is_killed = self.environment.has(Fault::Crash(host.node));
        match running {
            Some((_, main)) if is_killed || main.is_finished() => {
                self.network.sockets.close_all();
                host.on_exit();
                *running = None;
            }
            Some((process, _)) if self.environment.has(Fault::Pause(host.node)) => process.paused_for += TICK,
            Some((process, _)) => process.step(),
            None if is_killed || !host.should_run() => {}
            None => {
                let mut process = Process::new(&self.environment)?;
                let main = process.tasks.spawn_local(Rc::clone(host).run());
                process.step();
                *running = Some((process, main));
            }
        }
        Ok(())
    }

    /// Switches the thread's clocks, sockets and failpoints to `machine`.
    fn enter(&self, machine: Machine) {
        let mut state = self.environment.lock();
        state.machine = machine;
        self.network.enter(machine);

        let mut start_seconds = START.since_unix_epoch.as_secs();
        let mut full_links = None;
        for fault in &state.faults {
            match *fault {
                Fault::ClockJump { node, seconds } if node == machine => {
                    start_seconds = start_seconds.saturating_add_signed(seconds);
                }
                Fault::FullLinks(node) if node == machine => full_links = Some(Failpoint::FullLinks),
                _ => {}
            }
        }
        interpose::set_clocks(Clocks {
            since_boot: START.since_boot + state.now,
            since_unix_epoch: Duration::from_secs(start_seconds) + state.now,
        });
        set_failpoints(self.planted_bug.into_iter().chain(full_links));
    }
}

pub(crate) struct Process {
    tasks: LocalSet,
    pub(crate) runtime: Runtime,
    paused_for: Duration,
}

impl Process {
    pub(crate) fn new(environment: &Environment) -> Result<Self> {
        let environment = environment.clone();
        let report_thread = move || {
            let error = "the server started a thread, which breaks replay; use `base::blocking::spawn`";
            environment.lock().fatal_error = Some(error.to_owned());
        };
        Ok(Self {
            tasks: LocalSet::new(),
            runtime: runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .on_thread_start(report_thread)
                .build()?,
            paused_for: Duration::ZERO,
        })
    }

    fn step(&mut self) {
        let paused_for = std::mem::take(&mut self.paused_for);
        self.tasks.block_on(&self.runtime, async {
            if !paused_for.is_zero() {
                advance(paused_for).await;
            }
            sleep(TICK).await;
        });
    }
}

impl Drop for Process {
    /// Destructors may spawn tasks, which needs a runtime even though they will never run.
    fn drop(&mut self) {
        let _context = self.runtime.enter();
        drop(std::mem::take(&mut self.tasks));
    }
}
