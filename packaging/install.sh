#!/bin/sh
# Installs the program `shoal`, version @VERSION@, on Linux or macOS. It starts nothing, and never uses sudo.
#
#   sh install.sh [DIR]
#
# The checksums of the archives are part of this script, and the release's signature covers the script.
set -eu

version='@VERSION@'
address='@URL@'
checksums='@CHECKSUMS@'

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

platform() {
    case $(uname -s) in
    Linux) system=linux ;;
    Darwin) system=macos ;;
    *) fail "there is no Shoal for $(uname -s). On Windows, use WSL" ;;
    esac
    case $(uname -m) in
    x86_64) echo "$system-amd64" ;;
    aarch64 | arm64) echo "$system-arm64" ;;
    *) fail "there is no Shoal for $(uname -m), only for x86-64 and 64-bit ARM" ;;
    esac
}

# The binary of a daemon is left to `shoal install` and `shoal machine upgrade`, which restart it and check it.
usual_dir() {
    if [ -w /usr/local/bin ] && [ ! -e /etc/systemd/system/multi-user.target.wants/shoal.service ]; then
        echo /usr/local/bin
    else
        echo "$HOME/.local/bin"
    fi
}

download() {
    if command -v curl >/dev/null; then
        curl --fail --silent --show-error --location --output "$2" "$1"
    elif command -v wget >/dev/null; then
        wget -q -O "$2" "$1"
    else
        fail "it needs curl or wget"
    fi
}

sha256() {
    if command -v sha256sum >/dev/null; then sha256sum; else shasum -a 256; fi | cut -d ' ' -f 1
}

main() {
    case ${1:-} in -*) fail "usage: sh install.sh [DIR]" ;; esac
    dir=${1:-$(usual_dir)}
    name=shoal-$version-$(platform)
    expected=$(echo "$checksums" | sed -n "s/  $name.tar.gz\$//p")
    [ -n "$expected" ] || fail "this release has no $name.tar.gz"
    if ! mkdir -p "$dir" || [ ! -w "$dir" ]; then
        fail "you can't write to $dir: name another folder, as in 'sh install.sh ~/bin'"
    fi

    # Written next to the destination, so that one rename replaces a program that may be running.
    stage=$(mktemp -d "$dir/.shoal.XXXXXX")
    trap 'rm -rf "$stage"' EXIT
    trap 'exit 130' HUP INT TERM
    echo "Downloading $address/$name.tar.gz"
    download "$address/$name.tar.gz" "$stage/archive" || fail "the download has failed"
    [ "$(sha256 <"$stage/archive")" = "$expected" ] || fail "$name.tar.gz has a wrong checksum, so nothing was installed"
    tar -xzf "$stage/archive" -C "$stage"
    chmod 755 "$stage/$name/shoal"
    mv -f "$stage/$name/shoal" "$dir/shoal"

    echo "Installed Shoal $version as $dir/shoal"
    [ "$(command -v shoal || true)" = "$dir/shoal" ] || echo "Put it first in your PATH: export PATH=\"$dir:\$PATH\""
    echo "Next: shoal machine init USER@HOST"
}

# On the last line, so that a script whose download was cut short does nothing.
main "$@"
