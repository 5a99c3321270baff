# Builds docker/Dockerfile from source and compares the result with the release image.
# Arguments: repository path, Debian rootfs archive with a C compiler, release image archive.
set -eu
sources=$1 debian=$2 released=$3 work=$PWD
buildah() { command buildah --root "$work/storage" --runroot "$work/run" --storage-driver overlay "$@"; }
build() { buildah build --quiet --format docker --isolation chroot "$@"; }
describe() {
    (cd "$(buildah mount "$(buildah from "$1")")" && find . -printf '%p %U %m\n' | sort)
    buildah inspect --type image --format '{{with .Docker.Config}}{{.Env}} {{.User}} {{.Healthcheck}}{{end}}' "$1"
}

base=$(buildah from scratch)
buildah add --quiet "$base" "$debian" /
buildah commit --quiet "$base" localhost/debian
cd "$sources"
build --target rust --tag "$(grep -o 'docker.io/library/rust:[^ ]*' docker/Dockerfile)" tests/package/stand_ins

released=$(buildah pull --quiet "docker-archive:$released")
program=$(buildah mount "$(buildah from "$released")")/usr/bin
build --file docker/Dockerfile --tag from-source --volume "$program:/released:ro" \
    --volume "$(rustc --print sysroot):/rust:ro" --volume /etc/ssl/certs/ca-certificates.crt:/roots.pem:ro .

describe "$released" >"$work/released"
describe from-source >"$work/from-source"
diff "$work/released" "$work/from-source"
