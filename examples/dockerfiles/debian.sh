#!/bin/sh
# debian.sh DIR: makes DIR/base.tar, a base image of this machine's Debian release, and DIR/packages, a repository with
# what these Dockerfiles install. It needs root, mmdebstrap and dpkg-dev. What DIR has already is not fetched again.
set -eu
wanted='beanstalkd bc curl dnsmasq-base figlet gawk haproxy jq libc6-dev lighttpd lua5.4 mosquitto
    mosquitto-clients nginx php-cli python3-minimal redis-server rsync socat sqlite3 tcc tcl tinyproxy-bin tree'
mkdir -p "$1/packages/partial"
cd "$1"
[ "$(cat wanted 2>/dev/null)" != "$wanted" ] || exit 0

apt-get update -qq
: >nothing-installed
# shellcheck disable=SC2086 # `wanted` is a list of packages.
apt-get install -qq --download-only --no-install-recommends -o Dir::State::status="$PWD/nothing-installed" \
    -o Dir::Cache::archives="$PWD/packages" -o APT::Sandbox::User=root '?essential' apt mawk $wanted
# Apt writes the colon of a version as `%3a`, which a web server would decode.
(cd packages; for file in *%3a*; do mv "$file" "$(echo "$file" | sed 's/[0-9]*%3a//')"; done; dpkg-scanpackages . >Packages)

# As in Docker's Debian images, packages start no services and bring no manuals.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
mmdebstrap --quiet --variant=apt --aptopt='APT::Sandbox::User "root"' --dpkgopt=force-unsafe-io \
    --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
    --customize-hook='printf "#!/bin/sh\nexit 101\n" >"$1/usr/sbin/policy-rc.d"; chmod 755 "$1/usr/sbin/policy-rc.d"' \
    --customize-hook='echo "deb [trusted=yes] http://packages.test ./" >"$1/etc/apt/sources.list"' \
    '' base.tar "deb [trusted=yes] copy://$PWD/packages ./"
echo "$wanted" >wanted
