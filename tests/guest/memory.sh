#!/bin/bash
# Runs in the guest that `cargo xtask guest memory` makes: Debian with systemd, cgroup v2 and 1 GB,
# where the whole kernel runs out of memory and scores can be negative.
# shellcheck source-path=SCRIPTDIR/../it/harness source-path=SCRIPTDIR/../it/services
. ./scene.sh
. ./hogs.sh
trap 'dmesg | grep "Killed process" || true; systemctl poweroff -ff' EXIT
# On one emulated CPU, each attempt delays what it waits for.
soon_pause=2
soon_seconds=180

step() { echo "guest: ${1//_/ } (at $SECONDS s)"; "$@"; }

dpkg -i shoal.deb
mapfile -t import <postgres.args
shoal "${import[@]}" <postgres.tar
shoal init --advertise-addr 192.0.2.15 >/dev/null
step database_starts
is '-500 400' in_task db 'cat /proc/1/oom_score_adj /sys/fs/cgroup/cpu.weight'
grep -q '^VmLck:\s*[1-9]' "/proc/$(systemctl show --value -p MainPID shoal)/status"
step a_build_gives_way 160
step a_leak_gives_way
step the_kill_of_a_child_is_reported
is 0 systemctl show --value -p NRestarts shoal
echo 'guest: the memory passed'
