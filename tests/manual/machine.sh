# Sandbox for running the commands in a guide, plus helpers for its hidden setup and assertions. guides.rs runs this
# script in fresh namespaces and an empty directory.

set -eE -o pipefail
if [ $$ != 1 ]; then
    echo 'This script replaces /etc and /run. Only guides.rs may run it.' >&2
    exit 1
fi
TOP=$PWD
# OUTPUT holds the last command block's output. BLOCK holds the last non-command code block.
OUTPUT=$TOP/output
BLOCK=$TOP/block
: >"$OUTPUT"
exec 3>&2 </dev/null
trap 'explain "$BASH_COMMAND" >&3' ERR

explain() {
    echo "line $GUIDE_LINE: this has failed: $1"
    tail -v -n 30 "$OUTPUT" $(find "$TOP" -name '*.log')
}

# Private mounts let a guide modify /etc and write backups without affecting the real system.
ip link set lo up
mount -t tmpfs -o mode=755 tmpfs /run
cp -a /etc /run/etc
mount --bind /run/etc /etc
mount -t tmpfs tmpfs /var/backups
rm -rf /etc/hosts /etc/resolv.conf /etc/hearth /etc/postgresql/*
mkdir /etc/hearth

# Starts dnsmasq with the given options. Initially, every name not in /etc/hosts resolves to loopback.
name_server() { dnsmasq --conf-file=/dev/null --pid-file=/run/dns.pid --no-resolv --local=/#/ "$@"; }
echo '127.0.0.1 localhost' >/etc/hosts
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
name_server --address=/#/127.0.0.1

# The node's working directory.
mkdir home
cd home
ENTER=()

# --- Command shims ---

# Replaces interactive prompts with flags.
hearth() {
    case "$*" in
    'account add '* | 'account password '*)
        "${ENTER[@]}" env hearth "$@" --password-stdin <<<'Vom Eise befreit sind Strom' ;;
    'room destroy '* | 'backup restore '* | 'restore '*--replace*) "${ENTER[@]}" env hearth "$@" --yes ;;
    *) "${ENTER[@]}" env hearth "$@" ;;
    esac
}

# The shell already runs as root.
sudo() {
    if [ "$1" = -u ]; then
        setpriv --reuid "$2" --regid "$2" --init-groups env --chdir=/ "${@:3}"
    else
        "$@"
    fi
}

systemctl() {
    case "$*" in
    'start hearth') serve ;;
    'stop hearth' | 'restart hearth') "$1" ;;
    'restart postgresql') pg_ctlcluster "$(ls /etc/postgresql)" main restart ;;
    *) return 1 ;;
    esac
}

# --- Lifecycle of the node in the current directory ---

serve() {
    rm -f ready.json
    "${ENTER[@]}" env hearth run --ready-file ready.json >>server.log 2>&1 &
    echo $! >server.pid
    until [ -s ready.json ]; do
        kill -0 $!
        sleep 0.05
    done
}

stop() {
    kill "$(<server.pid)"
    wait "$(<server.pid)"
}

restart() {
    stop
    serve
}

# Starts the node. The first start creates example.org with the accounts juliet (an owner) and romeo.
start() {
    if [ -e server.pid ]; then
        serve
        return
    fi
    HEARTH_DOMAIN=example.org serve
    hearth account add juliet@example.org
    hearth account add romeo@example.org
    hearth admin grant juliet@example.org --role owner
}

# --- Assertions ---

# Succeeds if the last command block's output matches the pattern.
printed() { grep -E -q -- "$1" "$OUTPUT"; }

# prints PATTERN COMMAND…
prints() { "${@:2}" >"$OUTPUT" 2>&1 && printed "$1"; }

# Retries a command until it succeeds, waiting at least a minute before giving up.
eventually() {
    for _ in $(seq 300); do
        if "$@"; then return; fi
        sleep 0.2
    done
    false
}

listens() { ss -H -l -t -n "sport = :$1" | grep -q .; }

# --- External services ---

NEW_KEY=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)

# Creates a CA and adds it to the sandbox's trust store.
authority() {
    openssl req -x509 "${NEW_KEY[@]}" -subj /CN=authority -keyout "$TOP/ca.key" -out "$TOP/ca.pem" 2>/dev/null
    cat "$TOP/ca.pem" >>/etc/ssl/certs/ca-certificates.crt
}

# Signs the CSR on stdin with that CA.
sign() { openssl x509 -req -days 90 -copy_extensions copy -CA "$TOP/ca.pem" -CAkey "$TOP/ca.key" 2>/dev/null; }

# Writes NAME.pem and NAME.key, valid for NAME and *.NAME.
certificate() {
    openssl req "${NEW_KEY[@]}" -subj "/CN=$1" -addext "subjectAltName=DNS:$1,DNS:*.$1" -keyout "$1.key" 2>/dev/null |
        sign >"$1.pem"
}

# Replaces all DNS records with those in $BLOCK, and assigns their IP addresses to the loopback interface.
publish_records() {
    kill "$(</run/dns.pid)"
    eventually eval '! listens 53'
    name_server $(sed -E 's/\.( |$)/\1/g' "$BLOCK" | awk '
        $2 == "A" { print "--host-record=" $1 "," $3; system("ip address replace " $3 " dev lo") }
        $2 == "CNAME" { print "--cname=" $1 "," $3 }
        $2 == "SRV" { print "--srv-host=" $1 "," $6 "," $5 }')
}

# Creates one network namespace per hostname, numbered from 10.0.0.11 and bridged to this one at 10.0.0.5.
machines() {
    ip link add switch type bridge
    ip address add 10.0.0.5/24 dev switch
    ip link set switch up
    echo 'nameserver 10.0.0.5' >/etc/resolv.conf
    local name number=10
    for name; do
        number=$((number + 1))
        mkdir "$TOP/$name"
        ip netns add "$name"
        ip link add "to$number" master switch up type veth peer eth0 netns "$name"
        ip -n "$name" -batch - <<<"link set lo up
            address add 10.0.0.$number/24 dev eth0
            link set eth0 up"
        echo "10.0.0.$number $name" >>/etc/hosts
    done
}

# Runs subsequent `serve` and `hearth` commands on the named machine.
on() {
    cd "$TOP/$1"
    ENTER=(nsenter "--net=/run/netns/$1" env "HEARTH_NODE_NAME=$1")
}

# Starts PostgreSQL with Debian's default configuration.
install_postgresql() {
    mount -t tmpfs -o mode=755 tmpfs /var/lib/postgresql
    mount -t tmpfs -o mode=755 tmpfs /var/log/postgresql
    install -d -o postgres /run/postgresql
    pg_createcluster --start "$(ls /usr/lib/postgresql | sort -n | tail -1)" main -- --no-sync
}

# Starts Pebble, an ACME test CA, at https://localhost:14000/dir.
acme_authority() {
    certificate localhost
    echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "certificate": "localhost.pem",
        "privateKey": "localhost.key", "httpPort": 80}}' >pebble.json
    PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver 127.0.0.1:53 >pebble.log 2>&1 &
    eventually listens 14000
}

# Starts OpenLDAP at ldaps://ldap.example.org, seeded from directory.ldif.
directory_server() {
    certificate ldap.example.org
    mkdir entries
    printf '%s\n' 'include /etc/ldap/schema/'{core,cosine,inetorgperson}.schema 'moduleload back_mdb' \
        'TLSCertificateFile ldap.example.org.pem' 'TLSCertificateKeyFile ldap.example.org.key' \
        'database mdb' 'suffix dc=example,dc=org' 'directory entries' >slapd.conf
    slapadd -f slapd.conf -l "$SOURCES/directory.ldif"
    slapd -f slapd.conf -d 0 -h ldaps://127.0.0.1 >slapd.log 2>&1 &
    eventually listens 636
}

# Starts an HTTP authentication backend with the account kim at https://app.example.org:8443.
account_service() {
    certificate app.example.org
    python3 "$SOURCES/account_service.py" app.example.org.pem app.example.org.key >service.log 2>&1 &
    eventually listens 8443
}

# Starts an SMTP sink at mail.example.org that logs to mail.log.
mail_server() {
    certificate mail.example.org
    python3 -u "$SOURCES/mail_server.py" mail.example.org.pem mail.example.org.key >mail.log 2>&1 &
    eventually listens 465
}
