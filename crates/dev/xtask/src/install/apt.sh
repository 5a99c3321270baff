# Installs the Debian packages named by the arguments and leaves their services stopped and disabled. Runs as root.
#
# Maintainer scripts consult policy-rc.d before starting a service, but enable it unconditionally. So a temporary policy
# denies every start, and the exit trap reverts the boot links that appeared during the installation.
set -eu
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 PATH="$PATH:/usr/sbin:/sbin"
exec 9>/run/hearth-test-packages.lock
flock 9

policy=/usr/sbin/policy-rc.d
kept=$policy.kept-by-hearth
marker='# Temporary policy of cargo xtask'

# Links to /dev/null mask a unit instead of enabling it.
boot_links() {
    find /etc/systemd/system /etc/systemd/user /etc/rc?.d -type l ! -lname /dev/null 2>/dev/null || true
}

disable_new_services() {
    boot_links | grep -vxF -e "$links_before" | while read -r link; do
        case $link in
            /etc/systemd/*) rm "$link" ;;
            # Like `update-rc.d disable`. A package upgrade would recreate deleted links.
            /etc/rc?.d/S*)
                # insserv may have renumbered the link of a service that was already enabled.
                echo "$links_before" | grep -qx "${link%/*}/S..${link##*/S??}" ||
                    mv "$link" "${link%/*}/K${link##*/S}"
                ;;
        esac
    done
    if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
}

restore_policy() {
    if grep -qsxF "$marker" "$policy"; then rm "$policy"; fi
    if [ -e "$kept" ]; then mv "$kept" "$policy"; fi
}

finish() {
    status=$?
    set +e
    trap '' HUP INT TERM
    # Otherwise the next apt run would configure the unpacked packages and start their services.
    if [ "$status" != 0 ] && ! dpkg --configure --pending >/dev/null; then
        echo 'Some packages are unconfigured (see dpkg --audit). Repairing them may enable their services.' >&2
    fi
    disable_new_services
    restore_policy
    exit "$status"
}

apt-get -o DPkg::Lock::Timeout=600 -qq update

# A killed run may have left its policy behind.
restore_policy
links_before=$(boot_links)
trap finish EXIT
trap 'exit 1' HUP INT TERM
if [ -e "$policy" ]; then mv "$policy" "$kept"; fi
printf '#!/bin/sh\n%s\nexit 101\n' "$marker" >"$policy"
chmod 755 "$policy"

apt-get -o DPkg::Lock::Timeout=600 -qq --yes --no-install-recommends --no-remove install "$@" >/dev/null
