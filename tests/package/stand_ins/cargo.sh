#!/bin/sh
# Cargo, but the program of the release is packed again: a second release build would take half an hour.
if [ "$1" = xtask ]; then
    set -- "$@" --binary /released/hearth
fi
exec /rust/bin/cargo "$@"
