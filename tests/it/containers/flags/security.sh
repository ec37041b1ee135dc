# shellcheck shell=dash
# The scripts of security.rs.
set -e

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
security_options() {
    refused 'No space left' inside 'mkdir /x' --security-opt seccomp=profile.json
    inside 'mkdir /x' --security-opt seccomp=profile.json --cap-add SYS_TIME
    idle box --init --security-opt seccomp=profile.json
    refused 'No space left' shoal exec box mkdir /x
    echo '[]' > bad.json
    refused 'seccomp profile' shoal create --security-opt seccomp=bad.json busybox true
    has 'SELinux labels are not applied' inside true --security-opt label=type:x
    inside true --security-opt apparmor=missing 2>&1 | grep -E 'not support AppArmor|apparmor profile `missing`'
    inside '! grep " /proc/" /proc/mounts' --security-opt systempaths=unconfined
    group='cd /sys/fs/cgroup; cd pids 2>&- || true; mkdir mine'
    refused Read-only inside "$group"
    inside "$group" --security-opt writable-cgroups=true
    is "$(grep CapBnd /proc/self/status | cut -f2)" inside 'grep CapEff /proc/self/status | busybox cut -f2' --privileged
    is example.org inside 'cat /proc/sys/kernel/domainname' --domainname example.org
}

shareable_ipc() {
    inside '! grep /dev/shm /proc/mounts' --ipc none
    idle closed
    refused 'non-shareable IPC' inside true --ipc container:closed
    idle open --ipc shareable
    inside 'echo hello > /dev/shm/x' --ipc container:open
    is hello shoal exec open cat /dev/shm/x
    shoal rm -f open
    no_match "$PWD.*/shm-" /proc/mounts
}

daemon_defaults() {
    look='ulimit -n; grep NoNew /proc/self/status; cat /proc/1/comm; grep /dev/shm /proc/mounts | grep -o "[0-9]*k"'
    idle box
    is '77 NoNewPrivs: 1 shoal-init 1024k' shoal exec box sh -c "$look"
    refused 'No space left' inside 'mkdir /x'
    has "$PARENT" inside 'cat /proc/self/cgroup' --ipc container:box
    is '88 NoNewPrivs: 0 sh 2048k' inside "mkdir /x; $look" --ulimit nofile=88 --init=false --shm-size 2m \
        --security-opt no-new-privileges=false --security-opt seccomp=builtin
    post /containers/create?name=mask '{"Image":"busybox","Cmd":["sh","-c","umask"],"HostConfig":{"Umask":63}}'
    is 0077 shoal start -a mask
    is 0027 shoal run --rm --umask 027 busybox sh -c umask
    refused 'expected an octal number' shoal run --umask 8 busybox true
    refused 'at most 0777' shoal run --umask 1000 busybox true
}
