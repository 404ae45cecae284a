#!/bin/sh
# Installs or upgrades Quorate from the files that deploy/package has built, and joins a cluster if there is a token.
# All work is in functions, so that a download of this script that is cut short does nothing.
set -eu

usage() {
    cat <<'TEXT'
usage: install.sh SOURCE [TOKEN [FLAG...]]

  SOURCE   the base URL or the directory that has SHA256SUMS and the packages
  TOKEN    a join token. The FLAGs go to `quorate join`

environment:
  INSTALL_QUORATE_FORMAT   deb, rpm or tarball (default: deb with apt-get, rpm with dnf, otherwise tarball)
                           A machine that was installed from the tarball keeps that format.

Needs root and systemd. It checks the package against SHA256SUMS of the same SOURCE, so use a SOURCE that you trust.
TEXT
}

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

has() { command -v "$1" >/dev/null; }

# Copies one file of the source into the work directory.
fetch() {
    # Some servers read a plus sign as a space.
    url=$source/$(echo "$1" | sed 's/+/%2B/g')
    case $source in
    http://* | https://*)
                echo "Downloading $1. A stalled download is tried again, up to four times in all."
        if has curl; then
            curl --fail --silent --show-error --location --proto-redir "=https,${source%%:*}" --retry 3 --connect-timeout 30 --speed-time 60 --output "$work/$1" "$url"
        elif has wget; then
            wget -q -T 60 -t 4 -O "$work/$1" "$url"
        else
            fail "a download needs curl or wget. Install one, or give a directory"
        fi
        ;;
        *)
        [ -d "$source" ] || fail "nothing was installed: $source is neither a directory nor a URL that starts with http:// or https://"
        cp -- "$source/$1" "$work/$1"
        ;;
    esac || fail "nothing was installed: $1 could not be fetched from $source"
}

# Sets `format`, and `line` to the package's line of SHA256SUMS.
choose_package() {
    machine=$(uname -m)
    case $machine in
    x86_64) arch=amd64 ;;
    aarch64) arch=arm64 ;;
    *) fail "there is no package for $machine; Quorate runs on x86_64 and aarch64" ;;
    esac
    if has apt-get; then format=deb; elif has dnf; then format=rpm; else format=tarball; fi
        # The units of a tarball would hide those of a package, so a machine keeps its format.
    present=
    if [ -f /lib/systemd/system/quorate-server.service ] || [ -f /usr/lib/systemd/system/quorate-server.service ]; then
        present=$format
    elif [ -f /etc/systemd/system/quorate-server.service ] || [ -f /etc/systemd/system/quorate-agent.service ]; then
        present=tarball
    fi
    format=${INSTALL_QUORATE_FORMAT:-${present:-$format}}
    [ "${present:-$format}" = "$format" ] || fail "nothing was installed: this machine has Quorate from the $present. Remove that before you install the $format"
    [ "$format" != deb ] || has apt-get || fail "nothing was installed: the deb needs apt-get"
    [ "$format" != rpm ] || has dnf || fail "nothing was installed: the rpm needs dnf"
    grep -Eq '^[0-9a-f]{64} ' "$work/SHA256SUMS" || fail "nothing was installed: $source/SHA256SUMS is not a list of checksums"
    version='[0-9][0-9A-Za-z.+~]*'
    case $format in
    deb) pattern="quorate_${version}_$arch\\.deb" ;;
    rpm) pattern="quorate-$version-1\\.$machine\\.rpm" ;;
    tarball) pattern="quorate-$version-linux-$arch\\.tar\\.gz" ;;
    *) fail "INSTALL_QUORATE_FORMAT must be deb, rpm or tarball" ;;
    esac
    line=$(tr -d '\r' <"$work/SHA256SUMS" | grep -Ex "[0-9a-f]{64} [ *]$pattern") ||
        fail "nothing was installed: SHA256SUMS lists no $format package for $arch. INSTALL_QUORATE_FORMAT chooses another format"
    [ "$(echo "$line" | wc -l)" -eq 1 ] || fail "nothing was installed: SHA256SUMS lists several versions. Give each version a directory of its own"
}

install_package() {
    case $format in
    deb)
        export DEBIAN_FRONTEND=noninteractive
        # A fresh machine has no package lists. A machine without a mirror may have all dependencies already.
        apt-get update -qq -o Acquire::Retries=0 || true
                [ -e /usr/bin/quorate ] || set -- --reinstall
        apt-get install -y -q --no-remove -o DPkg::Lock::Timeout=300 -o DPkg::Options::=--force-confold "$@" "$work/$file" ||
            fail "apt could not install $file. If it is an older version, read CHANGELOG.md and docs/how-to/upgrade.md in /usr/share/doc/quorate, and then install it with apt-get install --allow-downgrades"
        ;;
    rpm) dnf install -y "$work/$file" ;;
    tarball)
        [ -d /run/systemd/system ] || fail "nothing was installed: the tarball needs a machine that runs systemd"
        tar -x --no-same-owner --strip-components 1 -C "$work" -f "$work/$file"
        if cmp -s "$work/quorate" /usr/bin/quorate; then is_same=true; else is_same=false; fi
        sh "$work/deploy/install" server
        sh "$work/deploy/install" agent
        $is_same || systemctl try-restart quorate-server quorate-agent
        ;;
    esac
}

main() {
    case ${1:-} in
    -h | --help) usage && exit 0 ;;
        '') usage >&2 && exit 2 ;;
    -*) echo "install.sh: unknown option $1" >&2 && usage >&2 && exit 2 ;;
    esac
    case ${2-none} in '' | -* | quorate | *' '*) fail "nothing was installed: the second argument must be a join token, which is the one word after \`quorate join\`" ;; esac
    source=${1%/}
    shift
    [ "$(id -u)" = 0 ] || fail "run this script as root"
    [ -d /run/systemd/system ] || [ $# = 0 ] || fail "nothing was installed: joining needs a machine that runs systemd"
    umask 022
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' INT TERM
    # apt reads the package as another user.
    chmod 755 "$work"

    fetch SHA256SUMS
    choose_package
    file=$(echo "$line" | cut -c67-)
    fetch "$file"
    (cd "$work" && echo "$line" | sha256sum -c >/dev/null 2>&1) || fail "nothing was installed: $file does not have the checksum that SHA256SUMS lists"
    install_package
    installed=$(/usr/bin/quorate --version)
    echo "This machine has $installed."
    if echo "${1:-}" | grep -q '^[^@]*\.node\.' && systemctl --quiet is-enabled quorate-server; then
        echo "This machine is a node already, so the token and its flags were not used."
    elif [ $# -gt 0 ]; then
        /usr/bin/quorate join "$@"
    elif ! systemctl --quiet is-active quorate-server quorate-agent 2>/dev/null; then
        echo "To found a cluster, run: quorate init"
        echo "To join a cluster, run the line that its \`quorate token create\` prints."
    fi
}

{ main "$@" </dev/null; }
