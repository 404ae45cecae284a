# What the scripts of the tests share: finding what they need, installing it where they may, and ending what they started.
# Sourced by tests/run, tests/bench and tests/conformance, which set `me` to their own name.

fail() {
    echo "$me: $*" >&2
    exit 1
}

# shellcheck source=tests/cargo-env.sh
. tests/cargo-env.sh
scratch=$(mktemp -d)
engine=""

clean_up() {
    if [ -n "$engine" ] && kill "$engine" 2>/dev/null; then
        wait "$engine" 2>/dev/null || true
    fi
    rm -rf "$scratch"
}
trap clean_up EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

# Debian's packages start and enable their daemons, and the tests start their own. These stand-ins are only on dpkg's PATH, so nothing has to be undone.
write_service_stand_ins() {
    local name
    mkdir -p "$scratch/dpkg"
    for name in invoke-rc.d deb-systemd-invoke; do echo '#!/bin/sh' >"$scratch/dpkg/$name"; done
    # `update-state` records a unit without enabling it, so that a later upgrade leaves it disabled.
    cat >"$scratch/dpkg/deb-systemd-helper" <<'SCRIPT'
#!/bin/bash
for word; do [ "$word" = enable ] && words+=(update-state) || words+=("$word"); done
exec /usr/bin/deb-systemd-helper "${words[@]}"
SCRIPT
    cat >"$scratch/dpkg/update-rc.d" <<'SCRIPT'
#!/bin/sh
[ "$2" != defaults ] || set -- "$1" defaults-disabled
exec /usr/sbin/update-rc.d "$@"
SCRIPT
    chmod +x "$scratch"/dpkg/*
}

# install PACKAGE...: by apt, with the package lists fetched only where the first try fails.
install() {
    command -v apt-get >/dev/null || fail "these Debian packages are missing, and there is no apt-get: $*"
    [ "$(id -u)" = 0 ] || fail "packages are missing; as root: apt-get install $*"
    echo "installing with apt, without starting or enabling a daemon: $*" >&2
    write_service_stand_ins
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends --no-remove
        -o "DPkg::Path=$scratch/dpkg:/usr/sbin:/usr/bin:/sbin:/bin" "$@")
    { "${apt[@]}" --download-only || { apt-get update -qq && "${apt[@]}" --download-only; }; } </dev/null >"$scratch/apt" 2>&1 &&
        echo "unpacking; Ctrl-C takes effect when dpkg has finished" >&2 &&
        # A half-configured package would be finished later by a dpkg that does enable its daemon.
        setsid --wait "${apt[@]}" </dev/null >"$scratch/apt" 2>&1 ||
        { cat "$scratch/apt" >&2; fail "apt could not install: $*"; }
}

# missing PROGRAM=PACKAGE...: prints the packages whose program, or whose file if that is a path, is absent.
missing() {
    local pair
    for pair; do
        [[ $pair == /* && -e ${pair%=*} ]] || PATH="$PATH:/usr/sbin:/sbin" command -v "${pair%=*}" >/dev/null || echo "${pair#*=}"
    done
}

# need PROGRAM PACKAGE: the program is there, or becomes so, or the run ends.
need() {
    [ -z "$(missing "$1=$2")" ] || install "$2"
}

need_python() {
    need python3 python3
    python3 -c 'import ensurepip, venv' 2>/dev/null || install python3-venv
    local stamp="$cache/venv/requirements.txt"
    if ! cmp -s tests/requirements.txt "$stamp"; then
        echo "installing what tests/requirements.txt names" >&2
        rm -rf "$cache/venv"
        python3 -m venv "$cache/venv" || fail "python3 -m venv failed"
        "$cache/venv/bin/pip" install --quiet --disable-pip-version-check -r tests/requirements.txt ||
            fail "what tests/requirements.txt names could not be installed by pip"
        cp tests/requirements.txt "$stamp"
    fi
    export QUORATE_PYTHON="$cache/venv/bin/python"
    export QUORATE_AWS="$cache/venv/bin/aws"
    export QUORATE_ECS_DEPLOY="$cache/venv/bin/ecs"
    export QUORATE_TRAEFIK="$cache/venv/bin/traefik"
}

# moto is a peer of the benchmarks, and needs more packages than all of the tests: it has an environment of its own.
need_moto() {
    need python3 python3
    python3 -c 'import ensurepip, venv' 2>/dev/null || install python3-venv
    local what='moto[ec2,ecs,server]==5.2.7' stamp="$cache/moto/what"
    if [ "$(cat "$stamp" 2>/dev/null)" != "$what" ]; then
        echo "installing $what" >&2
        rm -rf "$cache/moto"
        python3 -m venv "$cache/moto" || fail "python3 -m venv failed"
        "$cache/moto/bin/pip" install --quiet --disable-pip-version-check "$what" || fail "$what could not be installed by pip"
        echo "$what" >"$stamp"
    fi
    export QUORATE_MOTO_PYTHON="$cache/moto/bin/python"
}

need_javascript() {
    local stamp="$cache/javascript/package-lock.json"
    if ! cmp -s tests/clients/javascript/package-lock.json "$stamp"; then
        echo "installing what tests/clients/javascript/package-lock.json names" >&2
        rm -rf "$cache/javascript"
        mkdir -p "$cache/javascript.new"
        cp tests/clients/javascript/package.json tests/clients/javascript/package-lock.json "$cache/javascript.new"
        (cd "$cache/javascript.new" && npm ci --silent --no-audit --no-fund --ignore-scripts) ||
            fail "what tests/clients/javascript/package-lock.json names could not be installed by npm"
        mv "$cache/javascript.new" "$cache/javascript"
    fi
    export NODE_PATH="$cache/javascript/node_modules"
}

# The aws CLI's second version is Debian's; the first is in the virtual environment, and each is called by its path.
need_second_aws() {
    [ -x /usr/bin/aws ] || install awscli
    /usr/bin/aws --version 2>&1 | grep -q '^aws-cli/2' || fail "/usr/bin/aws is not the second version of the aws CLI, which Debian's awscli is"
    export QUORATE_AWS_2=/usr/bin/aws
}

need_docker() {
    need docker docker.io
    if ! docker info >/dev/null 2>&1; then
        need dockerd docker.io
        [ "$(id -u)" = 0 ] || fail "no Docker engine answers and only root can start one"
        echo "starting a Docker engine" >&2
        PATH="$PATH:/usr/sbin:/sbin" dockerd >"$scratch/dockerd" 2>&1 </dev/null &
        engine=$!
        for _ in $(seq 120); do
            docker info >/dev/null 2>&1 && break
            kill -0 "$engine" 2>/dev/null || break
            sleep 0.5
        done
        docker info >/dev/null 2>&1 || { tail -n 20 "$scratch/dockerd" >&2; fail "the Docker engine does not start"; }
    fi
    docker image inspect quorate-test/busybox >/dev/null 2>&1 || build_image
}

# The image of the tests: one static program, nothing pulled from anywhere.
build_image() {
    need busybox busybox-static
    local root="$scratch/image"
    mkdir -p "$root/bin" "$root/tmp" "$root/etc"
    cp "$(command -v busybox)" "$root/bin/busybox"
    ldd "$root/bin/busybox" >/dev/null 2>&1 && fail "busybox is not static; install busybox-static"
    local applet
    for applet in $("$root/bin/busybox" --list); do
        [ "$applet" = busybox ] || ln -s busybox "$root/bin/$applet"
    done
    echo 'root:x:0:0:root:/:/bin/sh' >"$root/etc/passwd"
    tar -C "$root" -c . | docker import --change 'ENV PATH=/bin' --change 'CMD ["sh"]' - quorate-test/busybox >/dev/null ||
        fail "the image quorate-test/busybox could not be built"
}

# OpenTofu and the AWS provider from conda-forge, with a file system mirror so that `tofu init` needs no network.
need_opentofu() {
    local home="$cache/opentofu" version=6.46.0
    if [ ! -e "$home/tofurc" ]; then
        echo "installing OpenTofu and the AWS provider" >&2
        rm -rf "$home"
        micromamba create -q -y -p "$home/env" -c conda-forge opentofu "terraform-provider-aws=$version" >&2 ||
            fail "OpenTofu could not be installed"
        local mirror="$home/mirror/registry.opentofu.org/hashicorp/aws/$version"
        mkdir -p "$mirror"
        ln -s "$home"/env/plugins/*/hashicorp/aws/"$version"/linux_* "$mirror/"
        printf 'provider_installation {\n  filesystem_mirror { path = "%s" }\n}\n' "$home/mirror" >"$home/tofurc"
    fi
    export QUORATE_TOFU="$home/env/bin/tofu" TF_CLI_CONFIG_FILE="$home/tofurc"
}

# The plugin that `aws ecs execute-command` starts. Its package would bring a third aws CLI.
need_session_manager() {
    local home="$cache/session-manager"
    if [ ! -x "$home/bin/session-manager-plugin" ]; then
        echo "installing the Session Manager plugin" >&2
        rm -rf "$home"
        micromamba create -q -y --no-deps -p "$home" -c conda-forge aws-session-manager-plugin=1.2.398 >&2 ||
            fail "the Session Manager plugin could not be installed"
    fi
    export QUORATE_SESSION_MANAGER="$home/bin/session-manager-plugin"
}

# Clients of the image registry, and an S3-compatible server.
need_image_tools() {
    local home="$cache/image-tools"
    if [ ! -x "$home/bin/minio" ]; then
        echo "installing skopeo, crane, oras and MinIO" >&2
        rm -rf "$home"
        micromamba create -q -y -p "$home" -c conda-forge skopeo crane oras minio-server >&2 ||
            fail "skopeo, crane, oras and MinIO could not be installed"
    fi
    export QUORATE_IMAGE_TOOLS="$home/bin"
}

need_compose() {
    export QUORATE_COMPOSE="$cache/compose/bin/docker-compose"
    [ -x "$QUORATE_COMPOSE" ] || micromamba create -q -y -p "$cache/compose" -c conda-forge docker-compose=5 >&2 ||
        fail "Docker Compose could not be installed with micromamba"
}

# ufw and firewalld, with the packages that they need beyond this machine's. Only the machines of tests/machines install them.
need_firewalls() {
    export QUORATE_FIREWALL_PACKAGES="$cache/firewalls"
    mkdir -p "$QUORATE_FIREWALL_PACKAGES/partial"
    local apt=(apt-get install -y -qq --download-only --reinstall --no-install-recommends -o "Dir::Cache::Archives=$QUORATE_FIREWALL_PACKAGES"
        -o APT::Sandbox::User=root -o APT::Keep-Downloaded-Packages=true ufw firewalld)
    { "${apt[@]}" || { apt-get update -qq && "${apt[@]}"; }; } </dev/null >&2 || fail "ufw and firewalld could not be fetched"
}

# Unpacks Debian's cloud kernel into the cache, without installing it.
need_kernel() {
    [ ! -d "$cache/kernel" ] || return 0
    local package
    apt-get update -qq >&2 || true
    package=$(apt-cache depends linux-image-cloud-amd64 | grep -om 1 'linux-image-[0-9].*')
    (cd "$scratch" && apt-get -qq -o APT::Sandbox::User=root download "$package") >&2 || fail "Debian's kernel could not be fetched"
    dpkg-deb --extract "$scratch"/linux-image-*.deb "$scratch/kernel"
    busybox depmod -b "$scratch/kernel" "$(ls "$scratch/kernel/lib/modules")"
    mv "$scratch/kernel" "$cache/kernel"
}

# need_crate NAME VERSION: a cargo subcommand. One that is missing is built into the cache.
need_crate() {
    local home="$cache/tools/$1-$2"
    export PATH="$PATH:$home/bin"
    command -v "$1" >/dev/null && return
    echo "building $1 $2 into $home" >&2
    cargo install --quiet --locked --debug --root "$home" --target-dir "$scratch/$1" "$1@$2" || fail "$1 could not be installed"
}

need_cargo() {
    command -v cargo >/dev/null || fail "cargo is missing; install Rust (rustup) first"
    command -v cc >/dev/null || install build-essential
}

# unpack_newer DIRECTORY PACKAGE...: Debian 13's packages, without installing them.
unpack_newer() {
    local home=$1 mirror package apt=(apt-get -qq -o "Dir::Etc::SourceList=$scratch/sources.list" -o Dir::Etc::SourceParts=/dev/null
        -o "Dir::State::Lists=$scratch/lists" -o "Dir::Cache=$scratch/cache" -o APT::Sandbox::User=root)
    # shellcheck disable=SC2016 # apt expands it.
    mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Release: bookworm' | sed -n 1p)
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >"$scratch/sources.list"
    mkdir -p "$scratch/lists/partial" "$scratch/cache/archives/partial" "$scratch/debs"
    "${apt[@]}" update && (cd "$scratch/debs" && "${apt[@]}" download "${@:2}") || return
    rm -rf "$home.new"
    for package in "$scratch"/debs/*.deb; do dpkg-deb --extract "$package" "$home.new" || return; done
    mv "$home.new" "$home"
}

need_newer_etcd() {
    [ -d "$cache/etcd-3.5" ] || unpack_newer "$cache/etcd-3.5" etcd-server || fail "etcd 3.5 could not be fetched from the suite trixie"
    export PATH="$cache/etcd-3.5/usr/bin:$PATH"
}

need_nomad() {
    export QUORATE_NOMAD="$cache/nomad/bin/nomad"
    [ -x "$QUORATE_NOMAD" ] || micromamba create -q -y -p "$cache/nomad" -c conda-forge nomad=1.11 >&2 || fail "Nomad could not be installed with micromamba"
}

# Airflow, Dagster, Chaos Toolkit and Prometheus, whose own code runs against a cluster in `tests/run --full`.
need_ecs_clients() {
    local home="$cache/ecs-clients" what='apache-airflow==3.4.1 apache-airflow-providers-amazon==9.43.0 dagster-aws==0.29.27 chaostoolkit==1.19.0 chaostoolkit-aws==0.35.1'
    if [ "$(cat "$home/what" 2>/dev/null)" != "$what" ]; then
        echo "installing Prometheus and $what" >&2
        rm -rf "$home"
        micromamba create -q -y -p "$home" -c conda-forge prometheus python=3.12 pip >&2 || fail "Prometheus could not be installed"
        # shellcheck disable=SC2086
        "$home/bin/pip" install --quiet --disable-pip-version-check --root-user-action ignore $what >&2 || fail "$what could not be installed by pip"
        echo "$what" >"$home/what"
    fi
    export QUORATE_ECS_CLIENTS="$home/bin"
}

# The root file system that stands in for debian:13-slim. The tests' machines have no internet, so it already has Redis and the packages of the
# PostgreSQL recipe, and no package sources. It omits the JIT compiler, which the recipe turns off.
need_debian_image() {
    export QUORATE_DEBIAN_IMAGE="$cache/debian-image.tar"
    local what
    what="redis-server $(sed -n 's/^ARG PACKAGES="\(.*\)"/\1/p' deploy/postgresql/Dockerfile)"
    [ "$(cat "$cache/debian-image.what" 2>/dev/null)" != "$what" ] || return 0
    echo "building a Debian image with $what" >&2
    # shellcheck disable=SC2016 # mmdebstrap expands it.
    unshare --mount mmdebstrap --quiet --variant=apt --include="$what" \
        --customize-hook='cd "$1" && rm -rf usr/share/doc usr/share/locale usr/lib/*/libLLVM* usr/lib/*/libz3* usr/lib/postgresql/*/lib/bitcode' \
        --customize-hook='rm -f "$1"/var/lib/apt/lists/*_* "$1"/var/lib/postgresql/*/main/pg_wal/0*; : >"$1/etc/apt/sources.list"' \
        trixie "$QUORATE_DEBIAN_IMAGE" >&2 || fail "the Debian image could not be built"
    echo "$what" >"$cache/debian-image.what"
}
