//! Device rules, directories of devices, and CDI.

use super::{play, play_with_restart};

#[test]
fn root_device_rules_open_only_what_they_name() {
    play(
        r#"
        log='busybox mknod /dev/x c 1 11; true > /dev/x'
        inside "$log" --device-cgroup-rule 'c 1:* w'
        fails 'not permitted' inside "$log" --device-cgroup-rule 'c 1:11 r'
        fails 'not permitted' inside "$log" --device-cgroup-rule 'a 1:12 rwm'
        mkdir -p nodes/sub; mknod nodes/sub/log c 1 11
        inside 'test -c /dev/many/sub/log; true > /dev/many/sub/log' --device $PWD/nodes:/dev/many
        fails 'could not select device driver "none"' inside true --gpus driver=none
    "#,
    );
}

#[test]
fn root_cdi_devices_bring_nodes_mounts_variables_and_hooks() {
    let files = r#"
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
"#;
    play_with_restart(
        files,
        "--cdi-spec-dir DIR/cdi",
        r#"
        is 'first 0 44' inside 'test -c /dev/gpu0; true > /dev/gpu0; echo $GPU; id -G' --gpus 1
        is second inside 'test ! -e /dev/gpu0; echo $GPU' --device nvidia.com/gpu=1
        is 'driver own / "note":"x"' inside 'cat /hooked' --gpus all --read-only -e OF_IMAGE=leaked --annotation note=x
        fails Read-only inside "test ! -e $PWD; true >> /proc/sys/kernel/core_pattern" --gpus all
        has /dev/pts/0 inside 'busybox tty' -t --gpus all
        fails 'unresolvable CDI devices nvidia.com/gpu=2' inside true --gpus 3
        fails broken.json inside true --device other.com/card=y
        echo 'echo no driver; false' > hook
        fails 'no driver' inside true --gpus all
    "#,
    );
}
