//! Cryptographically secure randomness from the operating system, used for all of the server's secrets and IDs.

use std::cell::Cell;

/// A test's replacement for the operating system's CSPRNG.
pub type Substitute = Box<dyn Fn(&mut [u8])>;

thread_local! {
    static SUBSTITUTE: Cell<Option<Substitute>> = const { Cell::new(None) };
}

/// Replaces the CSPRNG on this thread, or restores it if `source` is `None`.
///
/// This is only for tests, which call it through `assembly::Platform`. `cargo xtask verify` fails if production code
/// calls it.
pub fn substitute_random(source: Option<Substitute>) {
    SUBSTITUTE.set(source);
}

/// Fills `buffer` with random bytes.
///
/// # Panics
/// Panics if the operating system's CSPRNG is unavailable.
pub fn fill(buffer: &mut [u8]) {
    // The slot is empty during the call, so that a substitute can delegate to this function.
    if let Ok(Some(source)) = SUBSTITUTE.try_with(Cell::take) {
        source(buffer);
        SUBSTITUTE.set(Some(source));
        return;
    }
    getrandom::fill(buffer).expect("the OS random source is always available after boot");
}

/// Returns `N` random bytes.
///
/// # Panics
/// Panics if the operating system's CSPRNG is unavailable.
#[must_use]
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    fill(&mut bytes);
    bytes
}

/// Returns a random 128-bit ID as 32 hexadecimal digits.
///
/// # Panics
/// Panics if the operating system's CSPRNG is unavailable.
#[must_use]
pub fn hex_id() -> String {
    format!("{:032x}", u128::from_be_bytes(bytes()))
}
