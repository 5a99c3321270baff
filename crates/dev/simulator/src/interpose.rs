//! Overrides the C library's clock and entropy functions for the simulation thread.
//!
//! `assembly::Platform` covers Hearth's own code. These overrides also reach the standard library and dependencies:
//! `Instant`, `SystemTime`, the seeds of `HashMap` and `tokio::select!`, and certificate validity. The technique is
//! that of the `mad-turmoil` crate, which we cannot use because it gives all hosts the same wall clock.

use std::{cell::Cell, time::Duration};

thread_local! {
    static CLOCKS: Cell<Option<Clocks>> = const { Cell::new(None) };
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// One machine's clock readings.
#[derive(Clone, Copy)]
pub(crate) struct Clocks {
    pub(crate) since_boot: Duration,
    pub(crate) since_unix_epoch: Duration,
}

/// Stops this thread's clocks at the given readings.
pub(crate) fn set_clocks(clocks: Clocks) {
    CLOCKS.set(Some(clocks));
}

/// Makes this thread's entropy a function of `seed`. Call it before the thread creates its first `HashMap`.
pub(crate) fn set_seed(seed: u64) {
    SEED.set(Some(seed));
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "overrides C functions")]
mod overrides {
    use libc::{c_int, c_long, c_uint, clockid_t, timespec};

    use super::{CLOCKS, SEED};

    #[unsafe(no_mangle)]
    unsafe extern "C" fn clock_gettime(clock: clockid_t, result: *mut timespec) -> c_int {
        let time = match (CLOCKS.get(), clock) {
            // SAFETY: the system call has the same contract as this function.
            (None, _) => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, result) } as c_int,
            (Some(clocks), libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE) => clocks.since_unix_epoch,
            (Some(clocks), _) => clocks.since_boot,
        };
        let time = timespec {
            tv_sec: time.as_secs().cast_signed(),
            tv_nsec: time.subsec_nanos().into(),
        };
        // SAFETY: the caller passes a writable `timespec`.
        unsafe { result.write(time) };
        0
    }

    /// Returns the same bytes every time, so that one caller cannot perturb another. Only seeds come from here.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> c_long {
        let Some(seed) = SEED.get() else {
            // SAFETY: the system call has the same contract as this function.
            return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
        };
        let mut rng = fastrand::Rng::with_seed(seed);
        for offset in 0..length {
            // SAFETY: the caller passes `length` writable bytes.
            unsafe { buffer.add(offset).write(rng.u8(..)) };
        }
        length as c_long
    }
}
