//! Runs the test scripts that drive a whole cluster from outside. Each begins with `story.sh`.

use crate::daemon::full_disk::{fill, fill_rest, inside, on_small_disk};
use crate::harness::{TestCluster, docker_program, other_version, replace_binary, shoal_program};
use nix::sys::personality::{self, Persona};
use nix::sys::signal::Signal;
use shoal_playground::HostSize;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

const SMALL_DISK_BYTES: u64 = 64 << 20;
/// The resource limits of a small, cheap server.
const SMALL_HOST: HostSize =
    HostSize { memory_bytes: Some(700 << 20), pids: Some(1_000), disk_bytes: None };
const SMALL_HOST_DISK: HostSize =
    HostSize { memory_bytes: None, pids: None, disk_bytes: Some(500 << 20) };
/// The personality that `linux32` sets.
const PER_LINUX32: i32 = 0x0008;

/// Runs the script that the first word of `line` names, such as `volumes/moves`, with the other
/// words as arguments. Each line of the script's output requests an [`act`] on a host. When that is
/// done, the script receives the PID of that host's first process.
pub(crate) async fn tell(test: &mut TestCluster, line: &str, variables: &[(&str, String)]) {
    test.allow_slow_restarts().await;
    play(test, line, variables).await;
}

/// Like [`tell`], but leaves the cluster's timeouts unchanged.
pub(crate) async fn play(test: &mut TestCluster, line: &str, variables: &[(&str, String)]) {
    let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("it/{name}.sh"));
    let errors = test.dir().join("errors");
    let first = test.cluster().host("manager1").unwrap();
    // Each host has a `/run` of its own, so none of them sees this directory.
    let laptop = tempfile::Builder::new().prefix("shoal-laptop-").tempdir_in("/run").unwrap();
    let mut shell = tokio::process::Command::new("bash")
        .arg(script)
        .args(arguments.split_whitespace())
        .current_dir(test.dir())
        .env("SHOAL", shoal_program())
        .env("DOCKER", docker_program())
        .env("HOSTS", first.dir.parent().unwrap())
        .env("NETNS", first.netns.parent().unwrap())
        .env("LAPTOP", laptop.path())
        .env("CGROUPS", Path::new(&first.cgroup_parent).parent().unwrap())
        .envs(variables.iter().cloned())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(std::fs::File::create(&errors).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut answers = shell.stdin.take().unwrap();
    let mut requests = BufReader::new(shell.stdout.take().unwrap()).lines();
    let status = loop {
        // A job in the background may keep the pipe open after the script has failed.
        let request = tokio::select! {
            Ok(Some(request)) = requests.next_line() => request,
            status = shell.wait() => break status.unwrap(),
        };
        let (action, host) = request.split_once(' ').unwrap();
        act(test, action, host).await;
        let init = test.cluster().host(host).unwrap().init_pid.unwrap_or(0);
        answers.write_all(format!("{init}\n").as_bytes()).await.unwrap();
    };
    let errors = std::fs::read_to_string(errors).unwrap();
    assert!(status.success(), "{errors}");
    eprint!("{errors}");
}

/// Performs a script's action on a machine.
async fn act(test: &mut TestCluster, action: &str, host: &str) {
    match action {
        "kill" => test.cluster_mut().host_mut(host).unwrap().kill().await.unwrap(),
        "reboot" => test.cluster_mut().reboot(host).await.unwrap(),
        // The shutdown only begins. The daemon's socket closes when it has stopped the containers.
        "shutdown" => test.cluster().host(host).unwrap().signal_daemon(Signal::SIGPWR).unwrap(),
        // Only the daemon stops and starts. Its containers run on.
        "stop" => test.cluster_mut().host_mut(host).unwrap().stop_daemon().await.unwrap(),
        "start" => test.cluster_mut().restart_daemon(host).await.unwrap(),
        "restart" => {
            test.cluster_mut().host_mut(host).unwrap().stop_daemon().await.unwrap();
            test.cluster_mut().restart_daemon(host).await.unwrap();
        }
        "upgrade" => replace_binary(test, host, &shoal_program()).await,
        "downgrade" => replace_binary(test, host, &other_version("SHOAL_OLD")).await,
        // The daemon inherits this thread's personality, so the node appears to be 32-bit until the
        // daemon's next start.
        "narrow" => {
            test.cluster_mut().host_mut(host).unwrap().stop_daemon().await.unwrap();
            let usual = personality::set(Persona::from_bits_retain(PER_LINUX32)).unwrap();
            test.cluster_mut().restart_daemon(host).await.unwrap();
            personality::set(usual).unwrap();
        }
        "crash" => {
            test.cluster_mut().host_mut(host).unwrap().kill_daemon().await.unwrap();
            test.cluster_mut().restart_daemon(host).await.unwrap();
        }
        // The two halves of `crash`, for a script that has something to do in between.
        "kill-daemon" => test.cluster_mut().host_mut(host).unwrap().kill_daemon().await.unwrap(),
        "start-daemon" => test.cluster_mut().restart_daemon(host).await.unwrap(),
        "unplug" | "plug" => test.cluster().switch.set_cable(host, action == "plug").await.unwrap(),
        "find" => {}
        // One more host, without a daemon.
        "add" => {
            let number = u8::try_from(test.cluster().state.hosts.len() + 1).unwrap();
            test.cluster_mut().add_host(host, number).await.unwrap();
        }
        // From now on, `kill` and `reboot` drop what the host has not synced.
        "disk" => test.cluster_mut().give_disk(host).await.unwrap(),
        "small" => test.cluster_mut().resize(host, SMALL_HOST).await.unwrap(),
        "small-disk" => test.cluster_mut().resize(host, SMALL_HOST_DISK).await.unwrap(),
        "shrink" => on_small_disk(test, host, SMALL_DISK_BYTES).await,
        "fill" => {
            fill(&inside(test, host, ""), 0);
            fill_rest(test, host);
        }
        "clear" => std::fs::remove_file(inside(test, host, "ballast")).unwrap(),
        other => panic!("no action `{other}`"),
    }
}
