//! Security options, namespaces, and the daemon's defaults for them.

use super::{play, play_with_restart};

const PROFILE: &str = r#"echo '{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
    {"names": ["mkdir", "mkdirat", "close_range"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28,
     "excludes": {"caps": ["CAP_SYS_TIME"]}}]}' > profile.json"#;

#[test]
fn root_security_options_change_what_they_name() {
    play(&format!(
        r#"{PROFILE}
        fails 'No space left' inside 'mkdir /x' --security-opt seccomp=profile.json
        inside 'mkdir /x' --security-opt seccomp=profile.json --cap-add SYS_TIME
        idle box --init --security-opt seccomp=profile.json
        fails 'No space left' shoal exec box mkdir /x
        echo '[]' > bad.json
        fails 'seccomp profile' shoal create --security-opt seccomp=bad.json busybox true
        has 'SELinux labels are not applied' inside true --security-opt label=type:x
        inside true --security-opt apparmor=missing 2>&1 | grep -E 'not support AppArmor|apparmor profile `missing`'
        inside '! grep " /proc/" /proc/mounts' --security-opt systempaths=unconfined
        group='cd /sys/fs/cgroup; cd pids 2>&- || true; mkdir mine'
        fails Read-only inside "$group"
        inside "$group" --security-opt writable-cgroups=true
        is "$(grep CapBnd /proc/self/status | cut -f2)" inside 'grep CapEff /proc/self/status | busybox cut -f2' --privileged
        is example.org inside 'cat /proc/sys/kernel/domainname' --domainname example.org
    "#
    ));
}

#[test]
fn root_only_shareable_ipc_can_be_joined() {
    play(
        r#"
        inside '! grep /dev/shm /proc/mounts' --ipc none
        idle closed
        fails 'non-shareable IPC' inside true --ipc container:closed
        idle open --ipc shareable
        inside 'echo hello > /dev/shm/x' --ipc container:open
        is hello shoal exec open cat /dev/shm/x
        shoal rm -f open
        no_match "$PWD.*/shm-" /proc/mounts
    "#,
    );
}

#[test]
fn root_daemon_defaults_apply_unless_the_container_objects() {
    let flags = "--seccomp-profile DIR/profile.json --no-new-privileges --init --default-ulimit nofile=77 \
                 --default-shm-size 1m --default-ipc-mode shareable --default-cgroupns-mode host";
    play_with_restart(
        PROFILE,
        flags,
        r#"
        look='ulimit -n; grep NoNew /proc/self/status; cat /proc/1/comm; grep /dev/shm /proc/mounts | grep -o "[0-9]*k"'
        idle box
        is '77 NoNewPrivs: 1 shoal-init 1024k' shoal exec box sh -c "$look"
        fails 'No space left' inside 'mkdir /x'
        has $PARENT inside 'cat /proc/self/cgroup' --ipc container:box
        is '88 NoNewPrivs: 0 sh 2048k' inside "mkdir /x; $look" --ulimit nofile=88 --init=false --shm-size 2m \
            --security-opt no-new-privileges=false --security-opt seccomp=builtin
        post /containers/create?name=mask '{"Image":"busybox","Cmd":["sh","-c","umask"],"HostConfig":{"Umask":63}}'
        is 0077 shoal start -a mask
    "#,
    );
}
