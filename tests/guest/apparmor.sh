# shellcheck shell=sh
# The default AppArmor profile, on a kernel that has AppArmor. Usage: sh apparmor.sh IMAGE, for an image with busybox.
set -eu
image=$1
label=/proc/self/attr/current
confined='shoal-default (enforce)'

# shellcheck source=../it/harness/checks.sh
. "$(dirname "$0")/checks.sh"
is_compares=text

shoal info --format '{{.SecurityOptions}}' | grep -q name=apparmor || fail "info does not name AppArmor"

# The first process, the process 1 of `--init`, and an exec. Without new privileges, the change of profile still works.
shoal run -d --name confined --init --security-opt no-new-privileges "$image" sleep 999 >/dev/null
is shoal-default shoal inspect --format '{{.AppArmorProfile}}' confined
is "$confined" shoal exec confined cat $label
is "$confined" cat "/proc/$(shoal inspect --format '{{.State.Pid}}' confined)/attr/current"
shoal exec confined kill 1 || true
is 143 shoal wait confined
shoal rm confined >/dev/null
is "$confined" shoal run --rm "$image" cat $label
is "$confined" shoal run --rm --security-opt apparmor=docker-default "$image" cat $label
is unconfined shoal run --rm --privileged "$image" cat $label

# In a privileged container that names the profile, nothing else stands in the way. Each attempt is harmless.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
attempts='
    try() { if (eval "$2") >/dev/null 2>&1; then printf "%s " "$1"; fi; }
    try mount "mount -t tmpfs none /tmp"
    try sysctl ": >>/proc/sys/kernel/core_pattern"
    try sysrq ": >>/proc/sysrq-trigger"
    try irq ": >>/proc/irq/default_smp_affinity"
    try kcore ": </proc/kcore"
    try sys ": >>/sys/kernel/mm/transparent_hugepage/enabled"
    try firmware "ls /sys/firmware/memmap"
    try signal "kill -0 1"
    try trace "ls /proc/1/root/"
    try own ": >>/proc/self/oom_score_adj"
    try cgroup ": >>/sys/fs/cgroup/cgroup.procs"'
allowed_by() { shoal run --rm --privileged --pid host --security-opt "apparmor=$1" "$image" sh -c "$attempts"; }
is 'mount sysctl sysrq irq kcore sys firmware signal trace own cgroup ' allowed_by unconfined
is 'own cgroup ' allowed_by shoal-default

printf 'FROM %s\nRUN grep -x "%s" %s\n' "$image" "$confined" $label | shoal build --quiet - >/dev/null

# A profile of the user's, one that is missing, and the default after somebody has unloaded it.
echo 'profile mine flags=(attach_disconnected) { file, signal, }' | apparmor_parser --replace --skip-cache
is 'mine (enforce)' shoal run --rm --security-opt apparmor=mine "$image" cat $label
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
shoal run --rm --security-opt apparmor=missing "$image" true 2>&1 | grep -q 'profile `missing`' || fail "a missing profile"
shoal run -d --name older "$image" sleep 999 >/dev/null
printf shoal-default >/sys/kernel/security/apparmor/.remove
is unconfined shoal exec older cat $label
shoal rm -f older >/dev/null
is "$confined" shoal run --rm "$image" cat $label
