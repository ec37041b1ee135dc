//! Behaviour of the loops as scripts: one step a line, `= …` compares the wanted tasks.

use super::volume_steps::{bind, copy_policy, mount, volume_step};
use super::world::{Host, World};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::network::NetworkAttachment;
use shoal_model::primitives::schedule::{Overlap, Schedule};
use shoal_model::primitives::zone::Zone;
use shoal_model::service::UpdateStatus;
use shoal_model::spec::replica_group::Membership;
use shoal_model::spec::{
    FailureAction, Healthcheck, Job, OnPartition, PortConfig, PublishMode, RestartCondition,
    UpdateOrder,
};
use shoal_model::volume::VolumePolicy;
use shoal_model::{Availability, NodeState, ServiceMode, ServiceSpec, TaskState, Timestamp};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Runs a script.
///
/// `node NAME [key=value]`, `remove NODE`, `off NODE` (it is declared off),
/// `drain|active|pause|kill|cut|heal|stuck|unstuck|bye|shutdown|boot|forget|full|roomy NODE`,
/// `label NODE KEY VALUE`, `service NAME REPLICAS|global [options]`, `scale NAME N`,
/// `drain NODE SECONDS`, `release NAME [options]` (by the rules of a request), `warm NAME.SLOT`,
/// `versions NAME.SLOT NUMBERS`, `update NAME [options]`, `delete NAME`, `sick NAME STATE`,
/// `well NAME`, `fail|reject|complete NAME.SLOT`, `wait SECONDS`, `fence SECONDS`,
/// `down-limit SECONDS`, `history TASKS`, `leader` (loops start over),
/// `mesh NODE` (it has a WireGuard key), `network NAME SUBNET`,
/// `attach CONTAINER NODE NETWORK`, `detach CONTAINER`, `unconfirmed|confirmed` (what every node
/// has applied), `leases NETWORK LEASES`, `addresses NETWORK N`, `= TASKS`,
/// `refused NAME.SLOT TEXT`, `status NAME TEXT`, `state NAME STATE` (of its update),
/// `runs NAME STATES`, `containers N`, and those of [`volume_step`].
pub(super) fn check(script: &str) {
    let mut world = World::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        step(&mut world, line);
        world.settle();
    }
}

pub(super) fn step(world: &mut World, line: &str) {
    let words: Vec<&str> = line.split_whitespace().collect();
    match words.as_slice() {
        ["service", name, mode, options @ ..] => {
            let mut spec = service(name, mode, options);
            spec.task.networks = networks(world, options);
            world.add_service(spec);
        }
        ["scale", name, replicas] => world.scale(name, replicas.parse().unwrap()),
        ["update", name, options @ ..] => world.change_service(name, |service| {
            service.previous_spec = Some(Box::new(service.spec.clone()));
            service.spec.task.force_update += u64::from(options.is_empty());
            set(&mut service.spec, options);
            service.spec_version += 1;
            service.update_status = None;
        }),
        ["release", name, options @ ..] => world.release(name, |spec| set(spec, options)),
        ["warm", task] => world.warm.extend(world.live(task).first().map(|task| task.id)),
        ["versions", task, versions @ ..] => {
            let found = world.live(task).into_iter().map(|task| task.spec_version.to_string());
            assert_eq!(
                Vec::from_iter(BTreeSet::from_iter(found)),
                versions,
                "{line}: {}",
                world.show()
            );
        }
        ["delete", name] => world.remove_service(name),
        ["sick", name, state] => {
            let state = if *state == "failed" { TaskState::Failed } else { TaskState::Rejected };
            world.sick.insert(world.service(name).id, state);
        }
        ["starting", name] => drop(world.starting.insert(world.service(name).id)),
        ["healthy", name] => drop(world.starting.remove(&world.service(name).id)),
        ["well", name] => drop(world.sick.remove(&world.service(name).id)),
        ["fail", task] => world.report_end(task, TaskState::Failed),
        ["reject", task] => world.report_end(task, TaskState::Rejected),
        ["complete", task] => world.report_end(task, TaskState::Complete),
        ["wait", seconds] => {
            world.wait(Duration::from_millis((seconds.parse::<f64>().unwrap() * 1e3) as u64));
        }
        ["fence", seconds] => world.set_fence_timeout(seconds.parse().unwrap()),
        ["down-limit", seconds] => world.set_down_limit(seconds.parse().unwrap()),
        ["history", tasks] => world.set_history(tasks.parse().unwrap()),
        ["leader"] => world.restart_loops(),
        ["=", ..] => assert_eq!(world.show(), line[1..].trim(), "{line}"),
        ["containers", count] => assert_eq!(world.containers().to_string(), *count, "{line}"),
        ["refused", task, text @ ..] => refused(world, task, &text.join(" ")),
        words => {
            let known = node_step(world, words)
                || update_step(world, words, line)
                || network_step(world, words, line)
                || volume_step(world, words, line);
            assert!(known, "not a step: {line}");
        }
    }
}

/// Runs a step that changes a node. Returns false for any other step.
fn node_step(world: &mut World, words: &[&str]) -> bool {
    let since = world.since();
    match words {
        ["node", name, labels @ ..] => {
            let labels: Vec<_> = labels.iter().filter_map(|l| l.split_once('=')).collect();
            world.add_node(name, &labels);
        }
        ["drain", name, seconds @ ..] => {
            world.drain(name, seconds.first().map(|it| it.parse::<u64>().unwrap() * 1_000));
        }
        ["active", name] => world.set_availability(name, Availability::Active),
        ["pause", name] => world.set_availability(name, Availability::Pause),
        ["kill", name] => world.power(world.node(name), Host::Dead(since)),
        ["cut", name] => world.power(world.node(name), Host::Cut(since)),
        ["heal", name] => world.power(world.node(name), Host::Up),
        ["bye", name] => world.set_node_state(world.node(name), NodeState::Disconnected),
        [word @ ("full" | "roomy"), name] => world.set_disk_full(name, *word == "full"),
        [word @ ("shutdown" | "boot"), name] => world.change_node(name, |node| {
            node.description.as_mut().unwrap().is_shutting_down = *word == "shutdown";
        }),
        ["forget", name] => world.forget_node(name),
        ["remove", name] => world.remove_node(name),
        ["off", name] => world.declare_off(name),
        ["stuck", name] => drop(world.stuck.insert(world.node(name))),
        ["unstuck", name] => drop(world.stuck.remove(&world.node(name))),
        ["label", name, key, value] => world.change_node(name, |node| {
            node.spec.labels.insert((*key).to_owned(), (*value).to_owned());
        }),
        _ => return false,
    }
    true
}

/// Runs a step that checks the state of an update. Returns false for any other step.
fn update_step(world: &World, words: &[&str], line: &str) -> bool {
    match words {
        ["status", name, text @ ..] => {
            let service = world.service(name);
            let status = service.update_status.as_ref().map_or("", |s| s.message.as_str());
            assert_eq!(status, text.join(" "), "{line}");
        }
        ["runs", name, states @ ..] => {
            let service = world.service(name);
            let runs: Vec<_> =
                service.runs.log.iter().map(|run| format!("{:?}", run.state)).collect();
            assert_eq!(runs, states, "{line}");
        }
        ["state", name, state] => {
            let status = world.service(name).update_status.clone();
            assert_eq!(status.unwrap().state.as_str(), *state, "{line}");
        }
        _ => return false,
    }
    true
}

/// Runs a step that concerns networks. Returns false for any other step.
fn network_step(world: &mut World, words: &[&str], line: &str) -> bool {
    match words {
        ["mesh", name] => world.describe_wireguard(name),
        ["network", name, subnet] => world.add_network(name, subnet),
        ["attach", container, node, network] => world.attach(container, node, network),
        ["detach", container] => world.detach(container),
        ["unconfirmed"] => world.confirmed.store(0, Ordering::Relaxed),
        ["confirmed"] => world.confirmed.store(u64::MAX, Ordering::Relaxed),
        ["leases", network, leases @ ..] => {
            assert_eq!(world.leases(network), leases.join(" "), "{line}");
        }
        ["addresses", network, count] => {
            let network = world.state.network_by_name(network).unwrap();
            let all = world.state.endpoints_in(network.id, network.subnets.ipv4);
            assert_eq!(all.count().to_string(), *count, "{line}");
        }
        _ => return false,
    }
    true
}

fn refused(world: &World, name: &str, text: &str) {
    let told: Vec<String> = world
        .state
        .tasks_unassigned()
        .filter(|task| format!("{}.{}", task.service_name, task.slot) == name)
        .flat_map(|task| task.status.refusals.clone())
        .map(|refusal| format!("{} -> {}", refusal.reason, refusal.fix))
        .collect();
    assert!(told.iter().any(|told| told.contains(text)), "{name}: {told:?}");
}

fn networks(world: &World, options: &[&str]) -> Vec<NetworkAttachment> {
    let names = options.iter().filter_map(|option| option.strip_prefix("net="));
    let places = names
        .map(|name| NetworkAttachment { network_id: world.network(name), aliases: Vec::new() });
    places.collect()
}

pub(super) fn service(name: &str, mode: &str, options: &[&str]) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: name.to_owned(),
        mode: match mode {
            "global" => ServiceMode::Global,
            replicas => ServiceMode::Replicated { replicas: replicas.parse().unwrap() },
        },
        ..ServiceSpec::default()
    };
    spec.update.monitor_ns = 1;
    if let Some(stack) = options.iter().find_map(|option| option.strip_prefix("stack=")) {
        spec.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
    }
    set(&mut spec, options);
    spec
}

fn set(spec: &mut ServiceSpec, options: &[&str]) {
    let number = |text: &str| text.parse::<u64>().unwrap();
    for option in options {
        match option.split_once('=').unwrap_or((option, "")) {
            ("constraint", text) => spec.task.placement.constraints.push(text.to_owned()),
            ("volume", name) => spec.task.container.mounts.push(mount(name)),
            ("bind", path) => spec.task.container.mounts.push(bind(path)),
            ("copies", count) => {
                let names: Vec<_> = spec.task.named_volumes().map(str::to_owned).collect();
                let policy =
                    VolumePolicy { copies: copy_policy(count, None), ..VolumePolicy::default() };
                spec.volumes = names.into_iter().map(|name| (name, policy.clone())).collect();
            }
            ("undeclared", _) => spec.volumes.clear(),
            ("no-copies", _) => {
                let off = [shoal_model::volume::Protection::Copies].into();
                let policy = VolumePolicy { off, ..VolumePolicy::default() };
                spec.volumes.values_mut().for_each(|declared| declared.clone_from(&policy));
            }
            ("one-writer", _) => {
                for name in spec.task.named_volumes() {
                    spec.volumes.entry(name.to_owned()).or_default().one_writer = true;
                }
            }
            ("no-volumes", _) => spec.task.container.mounts.clear(),
            ("port", port) => spec.endpoint.ports.push(PortConfig {
                target: 80,
                published: port.parse().unwrap(),
                ..PortConfig::default()
            }),
            ("publish", port) => spec.endpoint.ports.push(PortConfig {
                target: 80,
                published: port.parse().unwrap(),
                mode: PublishMode::Ingress,
                ..PortConfig::default()
            }),
            ("net" | "stack", _) => {}
            ("job", most) => spec.job = Some(Job { max_concurrent: number(most) }),
            ("rollback-delay", seconds) => {
                spec.has_rollback = true;
                spec.rollback.delay_ns = number(seconds) * 1_000_000_000;
            }
            ("ungrouped", _) => spec.replica_group = Membership::Off,
            ("run", word) => spec.task.container.args = vec![word.to_owned()],
            ("checked", _) => {
                let test = vec!["CMD".to_owned(), "true".to_owned()];
                spec.task.container.healthcheck =
                    Some(Healthcheck { test, ..Healthcheck::default() });
            }
            ("per-node", count) => spec.task.placement.max_replicas_per_node = number(count),
            ("cpus", count) => {
                spec.task.resources.reservations.nano_cpus = number(count) as i64 * 1_000_000_000
            }
            ("tolerate", permille) => spec.update.max_failure_permille = permille.parse().unwrap(),
            ("restart", "none") => spec.task.restart.condition = RestartCondition::None,
            ("restart", "on-failure") => spec.task.restart.condition = RestartCondition::OnFailure,
            ("delay", seconds) => {
                spec.task.restart.delay_ns = Some(number(seconds) * 1_000_000_000);
            }
            ("attempts", count) => spec.task.restart.max_attempts = Some(number(count)),
            ("stop", _) => spec.on_partition = Some(OnPartition::Stop),
            ("down-limit", seconds) => spec.down_limit_ms = Some(number(seconds) * 1_000),
            ("start-first", _) => spec.update.order = UpdateOrder::StartFirst,
            ("parallel", count) => spec.update.parallelism = number(count),
            ("update-delay", seconds) => spec.update.delay_ns = number(seconds) * 1_000_000_000,
            ("monitor", seconds) => spec.update.monitor_ns = number(seconds) * 1_000_000_000,
            ("rollback", _) => spec.update.failure_action = FailureAction::Rollback,
            ("continue", _) => spec.update.failure_action = FailureAction::Continue,
            (name, value) => set_times(spec, name, value),
        }
    }
}

fn set_times(spec: &mut ServiceSpec, name: &str, seconds: &str) {
    match name {
        "deadline" => spec.update_deadline_ms = Some(seconds.parse::<u64>().unwrap() * 1_000),
        "start-period" => {
            let check = spec.task.container.healthcheck.as_mut().unwrap();
            check.start_period_ns = seconds.parse::<u64>().unwrap() * 1_000_000_000;
        }
        "grace" => {
            let grace_ns = seconds.parse::<u64>().unwrap() * 1_000_000_000;
            spec.task.container.stop_grace_period_ns = Some(grace_ns);
        }
        "every" => {
            let times = format!("@every {seconds}s");
            spec.schedule = Some(Schedule { times, zone: Zone::named(""), overlap: Overlap::Skip });
        }
        "queue" => spec.schedule.as_mut().unwrap().overlap = Overlap::Queue,
        "replace" => spec.schedule.as_mut().unwrap().overlap = Overlap::Replace,
        other => panic!("no option {other}"),
    }
}

#[test]
fn replicas_spread_over_nodes_and_scale() {
    check(
        "node a
         node b
         service web 3
         = web.1@a web.2@b web.3@a
         scale web 5
         = web.1@a web.2@b web.3@a web.4@b web.5@a
         scale web 2
         = web.1@a web.2@b
         scale web 0
         =
         containers 0
         delete web",
    );
}

#[test]
fn scaling_down_takes_what_does_not_run_first() {
    check(
        "node a
         service web 2 port=80
         = web.1@a web.2@-
         refused web.2 host port 80/tcp is in use by `web`
         fail web.1
         scale web 1
         = web.1@a",
    );
}

#[test]
fn tasks_of_a_dead_host_move_and_its_return_changes_nothing() {
    check(
        "node a
         node b
         service web 2
         = web.1@a web.2@b
         kill b
         wait 2.5
         = web.1@a web.2@b
         wait 0.5
         = web.1@a web.2@a
         heal b
         = web.1@a web.2@a
         containers 2",
    );
}

#[test]
fn a_service_may_give_a_silent_node_more_time() {
    check(
        "node a
         node b
         service web 2 down-limit=10
         kill b
         wait 9
         = web.1@a web.2@b
         leader
         wait 8
         = web.1@a web.2@a",
    );
}

#[test]
fn a_node_that_says_goodbye_is_replaced_but_stop_tasks_wait_for_the_lease() {
    check(
        "node a
         node b
         service web 2
         service db 2 stop
         = db.1@a db.2@b web.1@a web.2@b
         cut b
         bye b
         = db.1@a db.2@b web.1@a web.2@a
         wait 15.75
         = db.1@a db.2@b web.1@a web.2@a
         wait 0.25
         = db.1@a db.2@a web.1@a web.2@a",
    );
}

#[test]
fn a_fence_timeout_that_is_shortened_still_holds_where_nobody_has_heard_of_it() {
    check(
        "node a
         node b
         fence 10
         wait 16
         service db 2 stop
         = db.1@a db.2@b
         cut b
         wait 5
         fence 4
         leader
         wait 7.5
         = db.1@a db.2@b
         wait 1
         = db.1@a db.2@a",
    );
}

#[test]
fn a_fenced_task_is_replaced_after_sixteen_seconds() {
    check(
        "node a
         node b
         service db 1 stop
         cut a
         wait 15.75
         = db.1@a
         wait 0.5
         = db.1@b",
    );
}

#[test]
fn a_task_leaves_a_node_whose_label_no_longer_fits() {
    check(
        "node a zone=east
         node b zone=west
         service web 1 constraint=node.labels.zone==east
         = web.1@a
         label b zone east
         = web.1@a
         label a zone north
         = web.1@b
         label b zone north
         = web.1@-
         refused web.1 `node.labels.zone == east` is not satisfied on `a`, `b`
         label a zone east
         = web.1@a",
    );
}

#[test]
fn failed_tasks_are_retried_with_growing_waits() {
    check(
        "node a
         service web 1
         sick web failed
         fail web.1
         = web.1@-
         well web
         wait 1
         = web.1@a
         service bad 1
         sick bad rejected
         reject bad.1
         = bad.1@- web.1@a
         wait 0.75
         = bad.1@- web.1@a
         well bad
         wait 60
         = bad.1@a web.1@a",
    );
}

#[test]
fn the_restart_policy_is_obeyed() {
    check(
        "node a
         service job 1 restart=none
         complete job.1
         = job.1@a:complete
         service once 1 restart=on-failure
         fail once.1
         = job.1@a:complete once.1@a
         complete once.1
         = job.1@a:complete once.1@a:complete
         service late 1 delay=5
         fail late.1
         wait 4.75
         = job.1@a:complete late.1@- once.1@a:complete
         wait 0.25
         = job.1@a:complete late.1@a once.1@a:complete
         service few 1 attempts=2
         fail few.1
         fail few.1
         wait 5",
    );
    check(
        "node a
         service few 1 attempts=1
         fail few.1
         = few.1@a
         fail few.1
         wait 100
         = few.1@a:failed",
    );
}

#[test]
fn a_global_service_follows_the_nodes() {
    check(
        "node a zone=east
         node b zone=west
         service all global constraint=node.labels.zone!=west
         = all.0@a
         node c zone=east
         = all.0@a all.0@c
         label b zone east
         = all.0@a all.0@b all.0@c
         pause b
         = all.0@a all.0@b all.0@c
         drain c
         = all.0@a all.0@b
         kill b
         wait 5
         = all.0@a all.0@b
         heal b
         active b
         active c
         fail all.0
         = all.0@a all.0@b all.0@c
         delete all
         =
         containers 0",
    );
}

#[test]
fn a_slot_waits_for_its_volume_until_it_is_told_otherwise() {
    check(
        "node a
         node b
         service db 2 volume=data
         = db.1@a db.2@b
         kill b
         wait 10
         = db.1@a db.2@- db.2@b
         refused db.2 volume `data` of slot `db.2` is on node `b`
         refused db.2 shoal volume reset data@b --node-is-off
         heal b
         = db.1@a db.2@b
         kill b
         wait 10
         node c
         reset data@b
         wait 1
         = db.1@a db.2@c",
    );
}

#[test]
fn a_slot_comes_back_to_its_volume_after_scaling() {
    check(
        "node a
         node b
         node c
         service db 3 volume=data
         = db.1@a db.2@b db.3@c
         scale db 1
         service web 4
         delete web
         scale db 3
         = db.1@a db.2@b db.3@c",
    );
}

#[test]
fn an_update_stops_first_one_at_a_time() {
    check(
        "node a
         node b
         service web 2 port=80
         stuck a
         stuck b
         update web
         = web.1@-/2 web.2@-/2 web.2@b
         status web update in progress
         unstuck a
         unstuck b
         = web.1@a/2 web.2@b/2
         status web update completed",
    );
}

#[test]
fn an_update_waits_between_batches_and_for_its_monitor() {
    check(
        "node a
         service web 3 update-delay=2 monitor=1 parallel=2
         update web
         = web.1@a/2 web.2@a/2 web.3@a web.3@a:ready/2
         wait 1.75
         = web.1@a/2 web.2@a/2 web.3@a web.3@a:ready/2
         wait 0.25
         = web.1@a/2 web.2@a/2 web.3@a/2
         status web update in progress
         wait 5
         status web update completed",
    );
}

#[test]
fn an_update_goes_on_when_the_new_task_is_healthy() {
    check(
        "node a
         service web 3 monitor=5 checked
         starting web
         update web
         wait 60
         = web.1@a/2 web.2@a web.2@a:ready/2 web.3@a
         healthy web
         = web.1@a/2 web.2@a/2 web.3@a web.3@a:ready/2
         wait 5
         = web.1@a/2 web.2@a/2 web.3@a/2
         wait 4
         status web update in progress
         wait 1
         status web update completed",
    );
}

#[test]
fn an_update_starts_first_when_told_to() {
    check(
        "node a
         node b
         service web 1 start-first
         = web.1@a
         stuck a
         update web
         = web.1@a/2
         containers 2
         unstuck a
         containers 1
         status web update completed",
    );
}

#[test]
fn a_failing_update_pauses_and_keeps_the_rest() {
    check(
        "node a
         service web 3
         sick web failed
         update web
         status web update paused: 1 task of the new version failed
         well web
         wait 60
         = web.1@a/2 web.2@a web.3@a",
    );
}

#[test]
fn a_new_version_is_prepared_before_the_old_task_stops() {
    check(
        "node a
         node b
         service web 1
         service db 2 volume=data
         stuck a
         update web
         = db.1@b db.2@a web.1@a:ready/2
         containers 3
         unstuck a
         = db.1@b db.2@a web.1@a/2
         sick db rejected
         update db
         = db.1@b db.2@a web.1@a/2
         status db update paused: 1 task of the new version failed
         wait 60
         containers 3",
    );
}

#[test]
fn an_update_does_not_wait_for_nodes_that_are_down() {
    check(
        "node a
         node b
         node c
         service all global
         service db 3 volume=data ungrouped
         kill a
         wait 5
         update all
         = all.0@a all.0@b/2 all.0@c/2 db.1@- db.1@a db.2@b db.3@c
         state all completed
         update db
         = all.0@a all.0@b/2 all.0@c/2 db.1@-/2 db.1@a db.2@b/2 db.3@c/2
         state db completed
         heal a
         = all.0@a/2 all.0@b/2 all.0@c/2 db.1@a/2 db.2@b/2 db.3@c/2",
    );
}

#[test]
fn a_failing_update_that_starts_first_loses_no_replica() {
    check(
        "node a
         service web 2 start-first
         sick web rejected
         update web
         = web.1@a web.2@a
         containers 2
         status web update paused: 1 task of the new version failed",
    );
}

#[test]
fn a_failing_update_rolls_back_when_told_to() {
    check(
        "node a
         service web 2 rollback start-first
         sick web failed
         update web
         = web.1@a web.2@a
         containers 2
         status web update rolled back: 1 task of the new version failed
         state web rollback_completed
         update web
         state web rollback_completed",
    );
}

#[test]
fn a_failing_rollback_pauses() {
    let mut world = World::new();
    for line in ["node a", "service web 2 rollback", "update web", "sick web failed"] {
        step(&mut world, line);
        world.settle();
    }
    world.change_service("web", |service| {
        let previous = service.previous_spec.take().unwrap();
        service.spec = *previous;
        service.spec_version += 1;
        let status = UpdateStatus::rolling_back(Timestamp(0), "asked for".to_owned());
        service.update_status = Some(status);
    });
    world.settle();
    step(&mut world, "state web rollback_paused");
    step(&mut world, "status web asked for; the rollback paused: 1 task of the new version failed");
}

#[test]
fn a_removed_service_is_gone_when_its_last_task_has_stopped() {
    let mut world = World::new();
    for line in ["node a", "service web 2", "stuck a", "delete web"] {
        step(&mut world, line);
        world.settle();
    }
    assert_eq!(world.state.tasks_len(), 2);
    assert_eq!(world.state.services().count(), 1);
    step(&mut world, "unstuck a");
    world.settle();
    assert_eq!(world.state.tasks_len(), 0);
    assert_eq!(world.state.services().count(), 0);
}

#[test]
fn history_is_bounded() {
    let mut world = World::new();
    for line in ["node a", "service web 1 delay=0"] {
        step(&mut world, line);
        world.settle();
    }
    for _ in 0..12 {
        step(&mut world, "fail web.1");
        world.wait(Duration::from_secs(60));
    }
    assert_eq!(world.show(), "web.1@a");
    assert_eq!(world.state.tasks_len(), 1 + 5);
}

#[test]
fn tasks_of_a_node_that_never_comes_back_are_given_up_after_a_day() {
    let mut world = World::new();
    for line in ["node a", "node b", "service web 2", "kill b", "wait 5", "delete web"] {
        step(&mut world, line);
        world.settle();
    }
    assert_eq!(world.state.tasks_len(), 1);
    for _ in 0..24 {
        world.skip(Duration::from_secs(3_600));
    }
    assert_eq!(world.state.tasks_len(), 0);
    assert_eq!(world.state.services().count(), 0);
}

#[test]
fn a_removed_node_frees_its_slots() {
    check(
        "node a
         node b
         service web 2
         forget b
         = web.1@a web.2@a",
    );
}
