//! Loopback ports for listeners that are opened later, usually by another process.
//!
//! **Invariant:** a port belongs to one process until that process exits, even while nothing listens on it. A test can
//! therefore stop a server and restart it on the same port.
//!
//! Ports are reserved in blocks. A listener on a block's first port acts as its lock, which the kernel releases no
//! matter how the process exits.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};

/// The range to reserve from. It lies below the ephemeral range, so the kernel never assigns one of these ports to
/// another socket.
const PORTS: Range<u16> = 18_000..30_800;
const BLOCK_SIZE: u16 = 32;

/// Reserves an unused port for the lifetime of this process.
///
/// # Errors
///
/// Fails if every block is taken.
pub fn reserve() -> Result<u16> {
    static RESERVATIONS: Mutex<Reservations> = Mutex::new(Reservations::new());
    RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner).take()
}

struct Reservations {
    locks: Vec<TcpListener>,
    unused: Range<u16>,
}

impl Reservations {
    const fn new() -> Self {
        Self {
            locks: Vec::new(),
            unused: 0..0,
        }
    }

    fn take(&mut self) -> Result<u16> {
        loop {
            if let Some(port) = self.unused.find(|&port| listen(port).is_some()) {
                return Ok(port);
            }
            self.lock_block()?;
        }
    }

    fn lock_block(&mut self) -> Result<()> {
        let blocks = PORTS.step_by(BLOCK_SIZE.into());
        let count = blocks.len();
        // Start at a block derived from the PID. Always starting at the lowest free block would reuse the ports of a
        // test that has just exited and whose servers are still shutting down.
        let offset = usize::try_from(std::process::id())? % count;
        let (first, lock) = blocks
            .cycle()
            .skip(offset)
            .take(count)
            .find_map(|first| Some((first, listen(first)?)))
            .with_context(|| format!("no free port in {PORTS:?}"))?;

        self.locks.push(lock);
        self.unused = first + 1..first + BLOCK_SIZE;
        Ok(())
    }
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn owners_starting_at_same_block_never_share_ports() -> Result<()> {
        let mut owners = [Reservations::new(), Reservations::new()];
        let mut seen = HashSet::new();
        for _ in 0..3 * BLOCK_SIZE {
            for owner in &mut owners {
                assert!(seen.insert(owner.take()?));
            }
        }
        Ok(())
    }
}
