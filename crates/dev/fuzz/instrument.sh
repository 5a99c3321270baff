#!/bin/sh
# rustc wrapper that adds libFuzzer coverage instrumentation to workspace crates. Dependencies are not instrumented, so
# the fuzzer focuses on our code. These flags work on stable Rust.
case "${CARGO_CRATE_NAME:-}" in
# Build scripts and proc macros are not linked against libFuzzer.
"" | build_script_build | macros) exec "$@" ;;
esac
exec "$@" -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=3 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares
