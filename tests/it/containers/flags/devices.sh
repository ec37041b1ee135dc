# shellcheck shell=dash
# The scripts of devices.rs.
set -e

device_rules() {
    log='busybox mknod /dev/x c 1 11; true > /dev/x'
    inside "$log" --device-cgroup-rule 'c 1:* w'
    refused 'not permitted' inside "$log" --device-cgroup-rule 'c 1:11 r'
    refused 'not permitted' inside "$log" --device-cgroup-rule 'a 1:12 rwm'
    mkdir -p nodes/sub; mknod nodes/sub/log c 1 11
    inside 'test -c /dev/many/sub/log; true > /dev/many/sub/log' --device "$PWD/nodes:/dev/many"
    refused 'could not select device driver "none"' inside true --gpus driver=none
}

write_cdi_specs() {
    mkdir cdi; echo driver > library; echo '{' > cdi/broken.json
    cat > hook <<'END'
state=$(cat); root=$(echo "$state" | sed 's/.*"bundle":"\([^"]*\)".*/\1/')/rootfs
echo $(cat $root/lib/gpu) $OWN $OF_IMAGE $PWD $(echo "$state" | grep -o '"note":"x"') > $root/hooked
END
    cat > cdi/gpu.yaml <<END
cdiVersion: 0.7.0
kind: nvidia.com/gpu
containerEdits:
  mounts:
  - {hostPath: $PWD/library, containerPath: /lib/gpu, options: [ro, nosuid, bind]}
  hooks:
  - {hookName: createContainer, path: /bin/sh, args: [sh, -e, $PWD/hook], env: [OWN=own]}
devices:
- name: 0
  containerEdits:
    env: [GPU=first]
    additionalGids: [44]
    deviceNodes:
    - {path: /dev/gpu0, hostPath: /dev/kmsg}
- name: "1"
  containerEdits: {env: [GPU=second]}
END
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
use_cdi_devices() {
    is 'first 0 44' inside 'test -c /dev/gpu0; true > /dev/gpu0; echo $GPU; id -G' --gpus 1
    is second inside 'test ! -e /dev/gpu0; echo $GPU' --device nvidia.com/gpu=1
    is 'driver own / "note":"x"' inside 'cat /hooked' --gpus all --read-only -e OF_IMAGE=leaked --annotation note=x
    refused Read-only inside "test ! -e $PWD; true >> /proc/sys/kernel/core_pattern" --gpus all
    has /dev/pts/0 inside 'busybox tty' -t --gpus all
    refused 'unresolvable CDI devices nvidia.com/gpu=2' inside true --gpus 3
    refused broken.json inside true --device other.com/card=y
    echo 'echo no driver; false' > hook
    refused 'no driver' inside true --gpus all
}
