#!/usr/bin/env bash
# A release is packed, signed and served on loopback. install.sh and the formula find their archives, and the client alone
# sends a server only the binary that was signed for its version and architecture.
. "$(dirname "$0")/lib.sh"
packaging=$here/../../../packaging
version=$("$SHOAL" --version | cut -d ' ' -f 2)
case $(uname -m) in
x86_64) own=amd64 other=arm64 other_machine='\0267' ;;
*) own=arm64 other=amd64 other_machine='\076' ;;
esac
name=shoal-$version-linux-$own
site=$LAB/site/releases/download/v$version
export XDG_CACHE_HOME=$LAB/cache SHOAL_RELEASE_URL=http://127.0.0.1:8000/releases/download/v$version
mkdir -p "$LAB"/{laptop,target/host/debug} "${site%/*}"
for key in ours theirs; do minisign -G -W -p "$LAB/$key.pub" -s "$LAB/$key.key" >/dev/null; done
SHOAL_RELEASE_KEY=$(tail -n 1 "$LAB/ours.pub")
export SHOAL_RELEASE_KEY

# Writes the key and the address where the compiler would have put them. A client has no other way to be told.
give_origin() {
    local heading="The origin of Shoal's release:" offset
    offset=$(LC_ALL=C grep -aboF "$heading" "$1" | cut -d : -f 1)
    [[ $offset =~ ^[0-9]+$ ]] || fail "$1 does not have exactly one origin: $offset"
    printf '%s\n' "$heading" "$SHOAL_RELEASE_KEY" "$SHOAL_RELEASE_URL" | dd of="$1" bs=1 seek="$offset" conv=notrunc status=none
}
sign_with() { SHOAL_RELEASE_SECRET_KEY=$(cat "$LAB/$1.key") "$packaging/sign.sh" "$site"; }
# xtask writes beside itself, and the copy keeps that in the lab.
cp "${XTASK:?}" "$LAB/target/host/debug/xtask"
# lintian would take most of this test's time. It checks the package in `cargo xtask guest`, and in each release.
mkdir "$LAB/quick"
ln -s /bin/true "$LAB/quick/lintian"
package() { GZIP=-1 PATH=$LAB/quick:$PATH "$LAB/target/host/debug/xtask" package "$@"; }

# The programs for the other three platforms have only a header and an origin that are right.
origin() { printf '\n%s\n' "$SHOAL_RELEASE_KEY" "$SHOAL_RELEASE_URL"; }
{ head -c 18 "$BUSYBOX" && printf '%b' "$other_machine" && tail -c +20 "$BUSYBOX" && origin; } >"$LAB/linux-$other"
{ printf '\317\372\355\376\7\0\0\1' && origin; } >"$LAB/macos-amd64"
{ printf '\317\372\355\376\14\0\0\1' && origin; } >"$LAB/macos-arm64"
refuses 'was not built with this SHOAL_RELEASE_KEY' package "$SHOAL"
give_origin "$SHOAL"
package "$SHOAL" "$LAB/linux-$other" "$LAB"/macos-*
mv "$LAB/target/package" "$site"
refuses 'key id' sign_with theirs
sign_with ours
is "install.sh $(echo shoal-"$version"-{linux,macos}-{amd64,arm64}.tar.gz) shoal.rb $(echo shoal_"$version"_{amd64,arm64}.deb)" \
    sh -c "cut -d ' ' -f 3 '$site/SHA256SUMS' | xargs"
(cd "$site" && sha256sum --check --quiet SHA256SUMS)
cp -al "$site" "$LAB/genuine"

# Files are replaced and never changed, because the genuine ones are links to them.
restore() { cp -alf "$LAB/genuine/." "$site"; }
replace() { cp --remove-destination "$2" "$site/$1"; }

up 1
desk "$BUSYBOX" httpd -p 127.0.0.1:8000 -h "$LAB/site"
fetch() { desk curl --fail --silent --show-error "$@"; }
eventually fetch "$SHOAL_RELEASE_URL/shoal.rb" --output "$LAB/shoal.rb"

# The formula, as Homebrew would read it on each platform.
for platform in {linux,macos}-{amd64,arm64}; do
    file=shoal-$version-$platform.tar.gz
    is "$SHOAL_RELEASE_URL/$file $(sha256sum <"$site/$file" | cut -d ' ' -f 1)" ruby "$here/formula.rb" "$LAB/shoal.rb" "$platform"
done

# install.sh on this computer, on one that says it is a Mac, and with a forged archive.
install_into() { fetch "$SHOAL_RELEASE_URL/install.sh" | desk sh -s "$1"; }
says "Installed Shoal $version" install_into "$LAB/linux bin"
is "shoal $version" "$LAB/linux bin/shoal" --version
mkdir "$LAB/mac"
# shellcheck disable=SC2016 # The script that is written expands it.
printf '%s\n' '#!/bin/sh' 'if [ "$1" = -s ]; then echo Darwin; else echo arm64; fi' | install /dev/stdin "$LAB/mac/uname"
PATH=$LAB/mac:$PATH install_into "$LAB/mac/bin"
cmp "$LAB/mac/bin/shoal" "$LAB/macos-arm64"
replace "$name.tar.gz" "$site/shoal-$version-linux-$other.tar.gz"
refuses 'wrong checksum' install_into "$LAB/forged"
is '' ls -A "$LAB/forged"

# The client alone. The variables with the key and the address are set, and mean nothing to it.
strip -o "$LAB/laptop/shoal" "${SHOAL_PORTABLE:?}"
ln -s laptop/shoal "$LAB/link"
client() { desk "$LAB/link" "$@"; }
init_refuses() {
    refuses "$1" client machine init root@m1
    is '' on 1 find /usr/local/bin -name 'shoal*'
    test ! -e "$XDG_CACHE_HOME"
}
init_refuses "can.t download the binary.*cargo xtask install $own"
give_origin "$LAB/laptop/shoal"
init_refuses 'does not match the signed checksum'

# A forger also makes checksums, and signs them with a key of their own, or not at all.
replace SHA256SUMS <(cd "$site" && sha256sum "$name.tar.gz")
init_refuses 'does not have a valid signature'
rm "$site/SHA256SUMS.minisig"
init_refuses 'failed to download .*SHA256SUMS.minisig.*404'
SHOAL_RELEASE_KEY=$(tail -n 1 "$LAB/theirs.pub") sign_with theirs
SHOAL_RELEASE_KEY=$(tail -n 1 "$LAB/theirs.pub") init_refuses 'does not have a valid signature'

# What the right key has signed for another version does not count.
restore
replace SHA256SUMS <(sed "s/shoal-$version-/shoal-0.0.1-/" "$LAB/genuine/SHA256SUMS")
rm "$site/SHA256SUMS.minisig"
sign_with ours
init_refuses 'belongs to another release'

restore
says 'its signature is valid' client machine init root@m1
on 1 cat /usr/local/bin/shoal | cmp - "$LAB/linux bin/shoal"

# The cache spares the download, and is checked as a download is.
mv "$site" "$LAB/away"
says 'm1: up to date' client machine upgrade
cp "$LAB/genuine/shoal-$version-linux-$other.tar.gz" "$XDG_CACHE_HOME/shoal/$name/$name.tar.gz"
refuses 'failed to download' client machine upgrade

# A binary beside the client comes first, if it is what its name says.
cp "$LAB/linux-$other" "$LAB/laptop/$name"
refuses "is a program for $other" client machine upgrade
mv "$LAB/linux bin/shoal" "$LAB/laptop/$name"
says 'm1: up to date' client machine upgrade
