//! The libFuzzer entry point. The `HEARTH_FUZZ_TARGET` environment variable selects the target.
#![no_main]

use std::sync::LazyLock;

use fuzz::{Mutator, Target};
use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("HEARTH_FUZZ_TARGET").unwrap_or_default();
    Target::by_name(&name).expect("HEARTH_FUZZ_TARGET must name a fuzz target")
});

static MUTATOR: LazyLock<Mutator> = LazyLock::new(|| Mutator::new(&TARGET, fuzzer_mutate));

fuzz_target!(|input: &[u8]| {
    (TARGET.run)(input);
});

fuzz_mutator!(|buffer: &mut [u8], length: usize, length_max: usize, seed: u32| {
    if !TARGET.is_line_based {
        return fuzzer_mutate(buffer, length, length_max);
    }
    let mutated = MUTATOR.mutate(&buffer[..length], seed);
    let length = mutated.len().min(length_max);
    buffer[..length].copy_from_slice(&mutated[..length]);
    length
});
