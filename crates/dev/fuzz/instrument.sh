#!/bin/sh
# Compiles a crate of the workspace with the counters that guide libFuzzer: Cargo calls this in place of rustc.
# Dependencies get none, so the fuzzer spends its time on our code. These options need no nightly compiler.
case "${CARGO_CRATE_NAME:-}" in
# Programs that run during the build do not contain libFuzzer.
"" | build_script_build | macros) exec "$@" ;;
esac
exec "$@" -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=3 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares
