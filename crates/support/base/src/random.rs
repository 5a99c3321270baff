//! Random bytes that nobody can guess, from the operating system. All secrets and ids of this server come from here.

use std::cell::Cell;

/// A test's replacement for the operating system's CSPRNG.
pub type Substitute = Box<dyn Fn(&mut [u8])>;

thread_local! {
    static SUBSTITUTE: Cell<Option<Substitute>> = const { Cell::new(None) };
}

/// Replaces the CSPRNG on this thread; `None` restores it. Tests call this through `assembly::Platform`, and
/// `cargo xtask verify` rejects it in production code.
pub fn substitute_random(source: Option<Substitute>) {
    SUBSTITUTE.set(source);
}

/// Fills the buffer with random bytes.
///
/// # Panics
/// If the system has no random source.
pub fn fill(buffer: &mut [u8]) {
    // The slot is empty during the call, so that a substitute can delegate to this function.
    if let Ok(Some(source)) = SUBSTITUTE.try_with(Cell::take) {
        source(buffer);
        SUBSTITUTE.set(Some(source));
        return;
    }
    getrandom::fill(buffer).expect("the operating system always has random bytes once it has started");
}

/// Returns `N` random bytes.
///
/// # Panics
/// If the system has no random source.
#[must_use]
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    fill(&mut bytes);
    bytes
}

/// Returns an id of 128 random bits, as 32 hexadecimal digits.
///
/// # Panics
/// If the system has no random source.
#[must_use]
pub fn hex_id() -> String {
    format!("{:032x}", u128::from_be_bytes(bytes()))
}
