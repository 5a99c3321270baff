#!/bin/sh
# Cargo wrapper that repackages the existing release binary, because rebuilding it would take half an hour.
if [ "$1" = xtask ]; then
    set -- "$@" --binary /released/hearth
fi
exec /rust/bin/cargo "$@"
