//! Typical Swarm workflows, with Docker's client on three managers and two workers. The scripts are in `stories/`.

use crate::full_disk::{fill, fill_rest, inside, on_small_disk};
use crate::harness::{
    TestCluster, docker_program, replace_binary, shoal_program, with_cluster, with_hosts,
};
use crate::registry::{REGISTRY, Registry, Users, noise_layer};
use nix::sys::personality::{self, Persona};
use nix::sys::signal::Signal;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

const SMALL_DISK_BYTES: u64 = 64 << 20;
/// The personality that `linux32` sets.
const PER_LINUX32: i32 = 0x0008;

#[test]
fn root_a_mixed_cluster_builds_and_runs_each_platform_on_its_own_nodes() {
    with_cluster(1, 2, async |test| tell(test, "platforms builds placement", &[]).await);
}

#[test]
fn root_the_platforms_of_a_built_image_outlive_its_manager() {
    with_cluster(3, 1, async |test| tell(test, "platforms survival", &[]).await);
}

#[test]
#[ignore = "it sets the clock, so it runs only in `cargo xtask guest clock`"]
fn root_a_clock_that_jumps_by_a_day_stops_no_task_and_deletes_no_data() {
    with_cluster(1, 1, async |test| tell(test, "clock", &[]).await);
}

#[test]
fn root_secrets_and_configs_reach_only_their_nodes_in_each_version() {
    story("secrets");
}

#[test]
fn root_a_secret_as_a_variable_reaches_every_process_and_no_disk() {
    with_cluster(1, 1, async |test| tell(test, "secret_variables", &[]).await);
}

#[test]
fn root_a_one_off_task_has_its_services_settings_a_terminal_and_no_traffic() {
    with_cluster(1, 1, async |test| tell(test, "one_offs streams traffic", &[]).await);
}

#[test]
fn root_a_one_off_task_is_no_second_writer_and_ends_with_its_client() {
    with_cluster(1, 1, async |test| tell(test, "one_offs volumes ends", &[]).await);
}

#[test]
fn root_routes_are_declared_in_each_way_and_refused_with_the_way_out() {
    with_cluster(1, 0, async |test| tell(test, "routes", &[]).await);
}

#[test]
fn root_a_route_sets_headers_compresses_limits_and_shows_pages_for_errors() {
    with_cluster(1, 1, async |test| tell(test, "route_options", &[]).await);
}

#[test]
fn root_traefiks_labels_open_only_what_is_known_to_be_safe() {
    with_cluster(1, 0, async |test| tell(test, "traefik", &[]).await);
}

#[test]
fn root_certificates_come_from_the_local_authority_or_from_a_secret() {
    with_cluster(1, 0, async |test| tell(test, "certificates", &[]).await);
}

#[test]
fn root_the_acme_account_the_sites_keys_and_the_local_root_are_replaced_by_a_command() {
    with_cluster(1, 0, async |test| tell(test, "key_rotation", &[]).await);
}

#[test]
fn root_acme_certificates_are_issued_renewed_and_replaced_when_revoked() {
    with_cluster(1, 1, async |test| tell(test, "acme issued renewed revoked", &[]).await);
}

#[test]
fn root_acme_copes_with_wrong_names_wildcards_and_an_authority_in_trouble() {
    with_cluster(1, 1, async |test| tell(test, "acme elsewhere wildcards down", &[]).await);
}

#[test]
fn root_acme_works_behind_a_cdn_and_a_wildcard_spares_the_orders_of_its_names() {
    with_cluster(1, 1, async |test| tell(test, "acme behind_cdn covered forgotten", &[]).await);
}

#[test]
fn root_acme_proves_names_at_each_provider_of_dns_and_keeps_their_tokens_secret() {
    with_cluster(1, 1, async |test| tell(test, "acme providers tokens", &[]).await);
}

#[test]
fn root_acme_orders_and_limits_outlive_their_leader() {
    with_cluster(3, 1, async |test| tell(test, "acme killed limited", &[]).await);
}

#[test]
fn root_the_one_writer_of_a_shared_volume_is_fenced_before_it_moves() {
    with_cluster(1, 2, async |test| {
        test.fence_quickly().await;
        play(test, "shared_storage moves", &[]).await;
    });
}

#[test]
fn root_volumes_of_rclones_plugin_work_and_block_no_others() {
    with_cluster(1, 2, async |test| tell(test, "shared_storage plugins", &[]).await);
}

#[test]
fn root_containers_and_tasks_wait_for_a_plugin_that_starts_after_the_daemon() {
    with_cluster(1, 1, async |test| tell(test, "shared_storage late_plugin", &[]).await);
}

#[test]
fn root_no_command_unpacks_an_archive_with_a_wrong_checksum_silently() {
    with_cluster(1, 0, async |test| tell(test, "damaged_archives", &[]).await);
}

#[test]
fn root_jobs_keep_their_concurrency_and_schedules_their_overlap() {
    story("jobs");
}

#[test]
fn root_settings_of_a_container_are_added_and_removed_and_probes_steer_its_traffic() {
    story("settings");
}

#[test]
fn root_deploy_finds_the_project_names_its_releases_and_says_only_what_changes() {
    with_cluster(1, 1, async |test| tell(test, "deploy", &[]).await);
}

#[test]
fn root_a_stack_is_deployed_changed_pruned_and_removed() {
    story("stack");
}

#[test]
fn root_a_stack_goes_back_as_a_whole_and_keeps_its_guards_and_secrets() {
    with_cluster(1, 0, async |test| tell(test, "whole_stack going_back", &[]).await);
}

#[test]
fn root_the_canary_of_a_stack_is_aborted_or_promoted_as_a_whole() {
    with_cluster(1, 0, async |test| tell(test, "whole_stack canary", &[]).await);
}

#[test]
fn root_updates_are_paused_aborted_and_rolled_back_by_their_own_settings() {
    story("rollbacks");
}

#[test]
fn root_a_canary_gets_its_share_of_the_routes_only_until_it_is_aborted_or_promoted() {
    story("canary");
}

#[test]
fn root_a_version_that_hangs_in_the_middle_of_its_pages_is_taken_back_or_reported() {
    with_cluster(1, 0, async |test| play(test, "stalled_pages", &[]).await);
}

#[test]
fn root_requests_roll_an_update_back_and_abort_or_promote_a_canary() {
    with_cluster(1, 1, async |test| tell(test, "judging", &[]).await);
}

#[test]
fn root_the_defaults_of_a_route_come_and_go_with_it_and_yield_to_the_spec() {
    with_cluster(1, 0, async |test| tell(test, "route_defaults choice", &[]).await);
}

#[test]
fn root_a_task_is_ready_only_when_the_port_of_its_route_is_open() {
    with_cluster(1, 0, async |test| tell(test, "route_defaults ports", &[]).await);
}

#[test]
fn root_a_task_is_stopped_only_when_its_requests_have_ended() {
    with_cluster(1, 1, async |test| tell(test, "route_defaults drain", &[]).await);
}

#[test]
fn root_an_upload_fails_soon_when_its_machine_dies_and_waits_for_a_slow_reader() {
    with_cluster(1, 2, async |test| tell(test, "proxy_tasks", &[]).await);
}

#[test]
fn root_a_locked_cluster_gets_new_keys_and_outlives_its_quorum() {
    story("keys");
}

#[test]
fn root_each_kind_of_update_keeps_its_promise_when_a_worker_or_the_leader_dies() {
    story("faults worker_dies leader_dies");
}

#[test]
fn root_each_kind_of_update_keeps_its_promise_without_health_image_room_or_rest() {
    with_hosts(3, 2, &["--insecure-registry", REGISTRY], async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(5).await;
        let registry = Registry::start(test, Users::Open).await;
        let digests = registry.push("app", "2", &[noise_layer("noise", 1_000).0]);
        let blob = registry.blob_file(digests.last().unwrap()).display().to_string();
        let variables = [("IMAGE", format!("{REGISTRY}/app:2")), ("BLOB", blob)];
        let line = "faults health_never_comes image_vanishes ten_updates disk_is_full";
        tell(test, line, &variables).await;
        registry.stop(test).await;
    });
}

#[test]
fn root_a_route_answers_over_https_on_each_ingress_node_from_tasks_in_any_network() {
    https(1, 1, "https reach");
}

#[test]
fn root_a_load_balancer_hears_which_nodes_are_in_service() {
    https(3, 1, "in_service balancer");
}

#[test]
fn root_no_new_connection_fails_while_each_ingress_node_leaves_and_reboots() {
    https(3, 1, "in_service visitors reboots");
}

#[test]
fn root_no_new_connection_to_a_floating_address_fails_while_each_ingress_node_reboots() {
    https(3, 1, "in_service visitors floating reboots");
}

#[test]
fn root_a_node_with_a_hung_proxy_or_without_the_mesh_is_out_of_service() {
    https(3, 1, "in_service faults");
}

#[test]
fn root_no_request_of_a_route_fails_in_twenty_rolling_updates() {
    https(3, 2, "https updates");
}

#[test]
fn root_no_request_of_a_route_fails_while_daemons_restart_and_few_when_a_worker_dies() {
    https(3, 2, "https restarts worker_dies");
}

fn https(managers: u8, workers: u8, line: &str) {
    with_cluster(managers, workers, async |test| {
        crate::flow::import(test).await;
        tell(test, line, &[]).await;
    });
}

fn story(line: &str) {
    with_cluster(3, 2, async |test| tell(test, line, &[]).await);
}

/// Runs the script that the first word names, with the other words as arguments. Each line of its output asks for
/// an [`act`], and is answered with the id of that host's first process when that is done.
pub(crate) async fn tell(test: &mut TestCluster, line: &str, variables: &[(&str, String)]) {
    test.allow_slow_restarts().await;
    play(test, line, variables).await;
}

/// As [`tell`], with the cluster's time limits as they are.
pub(crate) async fn play(test: &mut TestCluster, line: &str, variables: &[(&str, String)]) {
    let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("it/stories/{name}.sh"));
    let errors = test.dir().join("errors");
    let first = test.cluster().host("manager1").unwrap();
    let mut shell = tokio::process::Command::new("bash")
        .arg(script)
        .args(arguments.split_whitespace())
        .current_dir(test.dir())
        .env("SHOAL", shoal_program())
        .env("DOCKER", docker_program())
        .env("HOSTS", first.dir.parent().unwrap())
        .env("NETNS", first.netns.parent().unwrap())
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
        // The daemon inherits the personality of this thread, and is a node of 32 bits until its next start.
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
        // From now on, `kill` and `reboot` drop what the host has not synced.
        "disk" => test.cluster_mut().give_disk(host).await.unwrap(),
        "shrink" => on_small_disk(test, host, SMALL_DISK_BYTES).await,
        "fill" => {
            fill(&inside(test, host, ""), 0);
            fill_rest(test, host);
        }
        "clear" => std::fs::remove_file(inside(test, host, "ballast")).unwrap(),
        other => panic!("no action `{other}`"),
    }
}
