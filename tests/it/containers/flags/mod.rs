//! The flags of `run`, each observed in the kernel from inside a container.

mod devices;
mod limits;
mod mounts;
mod names;
mod remap;
mod security;

use crate::harness::{CHECKS, TestCluster, shoal_program, with_hosts};
use shoal_playground::DaemonOptions;

const HOST: &str = "manager1";

/// * `inside 'SCRIPT' FLAGS…` runs a script in a new container.
/// * `is TEXT COMMAND…`: the command succeeds, and prints exactly these words.
/// * `has TEXT COMMAND…` and `fails TEXT COMMAND…`: it succeeds or fails, and the text is in what it prints.
const PRELUDE: &str = r#"
cd "$1"; socket=$2; export SHOAL_HOST=unix://$2
shoal() { timeout 60 "$0" "$@"; }
inside() { script=$1; shift; shoal run --rm "$@" busybox sh -ec "$script"; }
idle() { name=$1; shift; shoal run -d --name $name "$@" busybox sleep 1000 >/dev/null; }
post() { curl -sS --fail-with-body --unix-socket $socket -H content-type:application/json -d "$2" "http://x$1"; }
wrong() { echo "$*: expected '$want', got: $got" >&2; exit 1; }
# `wrong` ends the shell, so each attempt of `soon` needs a shell of its own.
attempt() { ("$@") 2>/dev/null; }
found() { case "$got" in *"$want"*) ;; *) false;; esac; }
is() { want=$1; shift; got=$("$@" 2>&1) && [ "$(one_line "$got")" = "$want" ] || wrong "$@"; }
has() { want=$1; shift; got=$("$@" 2>&1) && found || wrong "$@"; }
fails() { want=$1; shift; ! got=$("$@" 2>&1) && found || wrong "$@"; }
"#;

/// Runs a shell script in the host's namespaces, with the functions of [`CHECKS`] and [`PRELUDE`].
pub(crate) async fn on_host(test: &TestCluster, script: &str) {
    let host = test.cluster().host(HOST).unwrap();
    let mut shell = host.command(["sh", "-ec", &format!("{CHECKS}{PRELUDE}{script}")]);
    shell
        .arg(shoal_program())
        .arg(test.dir())
        .arg(host.socket())
        .env("PARENT", &host.cgroup_parent);
    let output = shell.stdin(std::process::Stdio::null()).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Runs the script on a new host.
pub(crate) fn play(script: &str) {
    with_hosts(1, 0, &[], async |test| on_host(test, script).await);
}

/// Runs `before`, kills the daemon, starts one with `flags`, and runs `after`. `DIR` in a flag is the scripts' directory.
pub(crate) fn play_with_restart(before: &str, flags: &str, after: &str) {
    with_hosts(1, 0, &[], async |test| {
        on_host(test, before).await;
        let flags = flags.replace("DIR", test.dir().to_str().unwrap());
        let args = flags.split_whitespace().map(str::to_owned).collect();
        let host = test.cluster_mut().host_mut(HOST).unwrap();
        host.kill_daemon().await.unwrap();
        host.start_daemon(&DaemonOptions { args }).await.unwrap();
        on_host(test, after).await;
    });
}

#[test]
fn root_inspected_host_config_makes_the_same_container() {
    play(
        r#"
        shoal create --name one -m 64m --annotation a=b --cgroup-parent $PARENT/x --ipc none --cgroupns host \
            --device-cgroup-rule 'c 1:* r' --device-read-bps /dev/loop0:1m --gpus 2 --runtime runc --init \
            --isolation default --userns host --volume-driver local --security-opt no-new-privileges --tmpfs /t \
            --mount type=image,src=busybox,dst=/i,image-subpath=bin --mount src=vol,dst=/v,volume-subpath=s \
            --mount type=bind,src=/usr,dst=/b,bind-recursive=disabled,consistency=cached busybox true
        is '134217728 67108864 b 3' shoal inspect one -f \
            '{{.HostConfig.MemorySwap}} {{.HostConfig.ShmSize}} {{.HostConfig.Annotations.a}} {{len .Mounts}}'
        config=$(shoal inspect -f '{{json .HostConfig}}' one)
        has '"Warnings":[]' post /containers/create?name=two '{"Image":"busybox","Cmd":["true"],"HostConfig":'"$config}"
        is "$config" shoal inspect -f '{{json .HostConfig}}' two
        is "$(shoal inspect -f '{{json .Mounts}}' one)" shoal inspect -f '{{json .Mounts}}' two
    "#,
    );
}

#[test]
fn root_only_a_layer_with_rm_is_volatile_and_it_survives_a_restart() {
    play(
        r#"
        idle kept; idle brief --rm
        fails 0 shoal exec kept grep -c volatile /proc/mounts
        is 1 shoal exec brief grep -c volatile /proc/mounts
        shoal exec brief sh -c 'echo written >/file'
        shoal restart -t 0 brief
        is written shoal exec brief cat /file
    "#,
    );
}
