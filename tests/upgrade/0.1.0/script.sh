# An operator's script for 0.1.0, run against its saved database and the other files in this directory.
set -eu

# expect PATTERN ARGUMENT...: runs hearth, which must succeed and print PATTERN on standard output.
expect() {
    pattern=$1
    shift
    output=$("$HEARTH" "$@")
    printf '%s\n' "$output"
    printf '%s\n' "$output" | grep -q -e "$pattern" || { echo "hearth $*: expected $pattern" >&2; exit 1; }
}

# Pinned, stored, per-node and encrypted values.
expect '"value": 9,' property get registration.young_days --json
expect '"value": 5,' property get trace.keep_days --json
expect '"value": 0,' property get archive.keep_days --json
expect '"value": 7200,' property get sm.sleep_secs --json
expect '"source": "cluster"' property get sources.secrets --json

# History and audit entries written by 0.1.0.
expect 36500 property history files.keep_days
expect 36500 audit --target files.keep_days --json
expect '"source": "default"' property undo 4 --json

expect '"value": 77,' property set files.keep_days 77 --json
expect '"77"' audit --target files.keep_days --json
expect '"source": "cluster"' property encrypt files.keep_days --json
expect '"source": "default"' property unset sm.sleep_secs --node --json

"$HEARTH" source set capulet.example http refresh_secs=600
expect =600 source show capulet.example http
expect =corp.example source show capulet.example http

expect keys --json published list juliet@localhost
"$HEARTH" published people juliet@localhost keys
"$HEARTH" certificate acme off
expect garden room list --host localhost --by=name
expect chat2 config show --cluster-server-id chat2
