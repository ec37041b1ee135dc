//! Volumes that pin a slot to the node with its data.

use crate::harness::{TestCluster, eventually, script, with_cluster, with_disks};
use std::time::Duration;

#[test]
fn root_a_drain_moves_the_volumes_of_a_stack_and_wrong_commands_suggest_a_fix() {
    with_cluster(1, 1, async |test| {
        crate::harness::story::tell(test, "volumes/volume_commands", &[]).await
    });
}

#[test]
fn root_a_volume_moves_under_its_writer_and_old_data_goes_only_when_it_may() {
    moves(1, "basics");
}

fn moves(managers: u8, part: &str) {
    let line = format!("volumes/moves {part}");
    with_cluster(managers, 2, async |test| crate::harness::story::tell(test, &line, &[]).await);
}

fn moves_on_disks(managers: u8, part: &str) {
    let line = format!("volumes/moves {part}");
    with_disks(managers, 2, async |test| crate::harness::story::tell(test, &line, &[]).await);
}

async fn create(test: &TestCluster) -> String {
    let host = test.cluster().host("manager1").unwrap();
    let script = "date > /data/stamp; exec sleep 100000";
    let create = [
        "svc",
        "create",
        "--name",
        "db",
        "--stop-signal",
        "SIGKILL",
        "--constraint",
        "node.role==worker",
        "--mount",
        "type=volume,source=data,target=/data",
        "busybox",
        "sh",
        "-c",
        script,
    ];
    host.shoal(create).await.unwrap();
    let rows = test.wait_running("manager1", "db", 1).await;
    rows[0].1.clone()
}

#[test]
fn root_slot_returns_to_its_volume_with_the_machine() {
    with_cluster(1, 2, async |test| {
        let home = create(test).await;
        test.cluster_mut().host_mut(&home).unwrap().kill().await.unwrap();
        crate::harness::within(Duration::from_secs(20), "the node is down", async || {
            let shown = test.shoal("manager1", "node ls --format {{.Hostname}}:{{.Status}}").await;
            if shown.contains(&format!("{home}:Down")) { Ok(()) } else { Err(shown) }
        })
        .await;
        test.cluster_mut().reboot(&home).await.unwrap();
        let rows = test.wait_running("manager1", "db", 1).await;
        assert_eq!(rows[0].1, home);
        let shown = test.shoal(&home, "volume ls -q").await;
        assert_eq!(shown, "data\n");
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_move_outlives_a_power_cut_at_each_step() {
        moves_on_disks(1, "power");
    }

    #[test]
    fn root_the_last_step_of_a_move_with_snapshots_reads_only_what_has_changed() {
        moves_on_disks(1, "with_snapshots differences power_after");
    }

    #[test]
    fn root_a_move_between_btrfs_data_roots_uses_snapshots_unasked() {
        moves(1, "on_btrfs differences");
    }

    #[test]
    fn root_a_move_with_snapshots_outlives_a_power_cut_at_each_step() {
        moves_on_disks(1, "with_snapshots power");
    }

    #[test]
    fn root_a_move_fails_cleanly_at_a_full_target_and_leaves_a_full_primary_node() {
        moves(1, "disks");
    }

    #[test]
    fn root_the_data_of_a_switch_that_a_reset_has_replaced_is_retained() {
        moves_on_disks(1, "replaced");
    }

    #[test]
    fn root_a_volume_with_copies_is_fenced_in_place_and_waits_for_managers_after_a_reboot() {
        with_disks(1, 2, async |test| {
            test.fence_quickly().await;
            crate::harness::story::play(test, "volumes/moves guards", &[]).await;
        });
    }

    #[test]
    fn root_slot_waits_for_the_node_of_its_volume_and_can_get_an_empty_one() {
        with_cluster(1, 2, async |test| {
            let home = create(test).await;
            test.cluster_mut().host_mut(&home).unwrap().kill().await.unwrap();
            eventually("the reason and the fix are reported", async || {
                let text = test.shoal("manager1", "svc explain db").await;
                let is_shown = text
                    .contains(&format!("node `{home}` is down, and stores its volume `data`"))
                    && text.matches("shoal volume reset data").count() == 1;
                if is_shown { Ok(()) } else { Err(text) }
            })
            .await;
            assert_eq!(test.shoal("manager1", "svc ls --format {{.Replicas}}").await, "0/1\n");
            let table = test.shoal("manager1", "svc ps db").await;
            assert!(table.contains(" ago (node is down)"), "{table}");
            let states = test.shoal("manager1", "svc ps --format {{.CurrentState}} db").await;
            assert!(states.contains("Running") && !states.contains("node"), "{states}");

            let reset = "volume reset data";
            let refusal = test.refused("manager1", reset).await;
            assert!(refusal.contains(&home) && refusal.contains("--node-is-off"), "{refusal}");
            test.shoal("manager1", &format!("node rm {home}")).await;
            let text = test.shoal("manager1", "svc explain db").await;
            assert!(text.contains("is on a removed node"), "{text}");
            test.shoal("manager1", reset).await;
            let rows = test.wait_running("manager1", "db", 1).await;
            assert_ne!(rows[0].1, home);
        });
    }

    #[test]
    fn root_stack_that_is_deployed_again_waits_for_its_data() {
        with_cluster(1, 1, async |test| {
            test.shoal_script(script!("slots.sh", "redeployed_stack")).await;
        });
    }

    #[test]
    fn root_removed_volume_is_made_anew_when_the_service_needs_it() {
        with_cluster(1, 2, async |test| {
            let home = create(test).await;
            test.shoal("manager1", "svc scale db=0").await;
            eventually("the volume can be removed", async || {
                let removed = test.try_shoal(&home, "volume rm data").await;
                removed.map(drop).map_err(|err| err.to_string())
            })
            .await;
            eventually("the managers have heard of it", async || {
                let known = test.shoal("manager1", "volume ls --cluster -q").await;
                if known.is_empty() { Ok(()) } else { Err(known) }
            })
            .await;
            test.shoal("manager1", "svc scale db=1").await;

            // The managers' record of the volume's location can also be removed by hand.
            test.shoal("manager1", "svc scale db=0").await;
            eventually("they forget it when told to", async || {
                let name = if home == "worker1" { "worker2" } else { "worker1" };
                for node in [&home, name] {
                    let line = format!("volume rm --cluster data@{node}");
                    if test.try_shoal("manager1", &line).await.is_ok() {
                        return Ok(());
                    }
                }
                Err("no node has it".to_owned())
            })
            .await;
        });
    }

    #[test]
    fn root_fenced_task_has_its_whole_grace_to_stop() {
        with_cluster(1, 1, async |test| {
            test.fence_quickly().await;
            // The task takes 7 s to stop, which is longer than the fence timeout.
            let script = "cat /data/end; trap 'sleep 7; echo saved > /data/end; exit 0' TERM; \
                          while true; do sleep 0.1; done";
            let create = "svc create --name db --on-partition stop --stop-grace-period 20s --mount type=volume,source=data,target=/data busybox";
            let words = create.split_whitespace().chain(["sh", "-c", script]);
            let host = test.cluster().host("manager1").unwrap();
            host.shoal(words).await.unwrap();
            test.shoal("manager1", "svc update -d --force db").await;
            eventually("the next task finds what was saved", async || {
                let log = test.shoal("manager1", "svc logs db").await;
                let restarted = log.contains("saved");
                if restarted { Ok(()) } else { Err(log) }
            })
            .await;
        });
    }
}

mod long {
    use super::*;

    #[test]
    fn root_a_move_outlives_a_killed_daemon_and_its_leader_at_each_step() {
        moves_on_disks(3, "daemons");
    }

    #[test]
    fn root_a_move_outlives_a_cut_cable_at_each_step() {
        moves(1, "cables");
    }

    #[test]
    fn root_postgresql_moves_under_pgbench_and_loses_no_row() {
        moves(1, "postgres");
    }
}
