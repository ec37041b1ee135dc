//! Tests of which situations raise a condition, and especially which don't.

use super::canary;
use super::scripts::step;
use super::world::World;
use crate::loops::conditions::ConditionLoop;
use crate::runner::Reconciler as _;
use parking_lot::Mutex;
use shoal_model::access::{Access, Grant, Role};
use shoal_model::cluster::level;
use shoal_model::ingress::certificate::{Certificate, CertificateSource, Trouble};
use shoal_model::monitoring::condition::{
    Cause, Condition, ConditionKind, Involved, Severity, Subject,
};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::route::proxy::Outage;
use shoal_model::route::{ForwardAuth, RouteSpec};
use shoal_model::sentence;
use shoal_model::spec::Protocol;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::task::{ExitCause, ExitRecord};
use shoal_model::{CertificateId, Meta, RaftNodeId, ServiceMode, TaskStatus, Timestamp};
use shoal_rules::access::{concerns, worded_for};
use shoal_rules::conditions::{Memory, ended, replicas};
use shoal_rules::ingress::ports::Barrier;
use shoal_store::consensus::Member;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Runs a script with the steps of [`step`] on the nodes `a`, `b` and `c`, and these:
/// `! KIND:NAME:SEVERITY…` compares all conditions, and `says TEXT` the first one's texts and
/// command. `quotes TEXT` wants the text in its quote alone. `ended KIND TEXT` wants the text in
/// what an alert would say about the end of the last condition of that kind. `never` checks that
/// none was ever stored. `skip SECONDS` jumps, `managers NODE…` names the members (with `-` before
/// one that is silent, and `?` before one without a vote), `suspects NODE PEER…`, `oom SERVICE`,
/// `hostname NODE NAME`, `starved NODE`, `taken NODE PORT…` for the ports that other programs use
/// there, and `refusing HOST` for a CA that gives no certificate.
pub(super) fn check(script: &str) -> World {
    let mut world = World::new();
    let memory = Arc::new(Mutex::new(Memory::default()));
    let new_loop = |world: &mut World| {
        let memory = Arc::clone(&memory);
        let new = ConditionLoop::new(move || memory.lock().clone());
        world.conditions.insert(new).reset(&world.state);
    };
    new_loop(&mut world);
    let lines = ["node a", "node b", "node c"].into_iter().chain(script.lines().map(str::trim));
    let mut seen = BTreeMap::new();
    for line in lines {
        for condition in conditions(&world) {
            let is_id = |word: &str| word.len() == 25 && word.starts_with('0');
            let mut words = condition.reason().split(|letter: char| !letter.is_alphanumeric());
            assert!(!words.any(is_id), "an id stands for a name in: {}", condition.reason());
            seen.insert(condition.kind.as_str(), condition);
        }
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["!", ref expected @ ..] => {
                let show = |condition: Condition| {
                    format!("{}:{}:{}", condition.kind, condition.name, condition.severity.as_str())
                };
                let shown: Vec<_> = conditions(&world).into_iter().map(show).collect();
                assert_eq!(shown, expected, "{:#?} in {script}", conditions(&world));
            }
            ["says", ..] => {
                let first = &conditions(&world)[0];
                let said = format!("{} {}", first.line(), first.command);
                assert!(said.contains(&line[5..]), "{said}");
            }
            ["quotes", ..] => {
                let first = &conditions(&world)[0];
                let is_apart = !first.reason().contains(&line[7..]);
                assert!(
                    is_apart && first.quote().reveal().contains(&line[7..]),
                    "{}",
                    first.line()
                );
            }
            ["ended", kind, ref text @ ..] => {
                assert_eq!(ended(&world.state, &seen[kind]).reason(), text.join(" "));
            }
            ["never"] => assert_eq!(world.conditions_begun, 0, "{script}"),
            ["leader"] => new_loop(&mut world),
            ["skip", seconds] => {
                // Force a full pass, which detects the conditions that begin merely because time
                // has passed.
                world.conditions.as_mut().unwrap().reset(&world.state);
                world.skip(Duration::from_secs(seconds.parse().unwrap()));
            }
            ref words if own_step(&mut world, &mut memory.lock(), words) => {}
            ref words if route_step(&mut world, &mut memory.lock(), words) => {}
            _ => step(&mut world, line),
        }
        world.wait(Duration::from_millis(500));
    }
    world
}

/// All stored conditions except the notice `NotBackedUp`, which nearly every volume of these
/// scripts has.
pub(super) fn conditions(world: &World) -> Vec<Condition> {
    let mut all: Vec<_> =
        world.state.conditions().map(|condition| Condition::clone(condition)).collect();
    all.retain(|condition| condition.kind != ConditionKind::NotBackedUp);
    Condition::sort(&mut all);
    all
}

fn own_step(world: &mut World, memory: &mut Memory, words: &[&str]) -> bool {
    match *words {
        ["managers", ref names @ ..] => {
            let member = |name: &&str| Member {
                raft_id: RaftNodeId(1),
                node_id: world.node(name.trim_start_matches(['-', '?'])),
                addr: ([127, 0, 0, 1], 2377).into(),
                key: None,
                voter: !name.starts_with('?'),
                leader: false,
                reachable: !name.starts_with('-'),
            };
            memory.members = names.iter().map(member).collect();
        }
        ["suspects", node, ref peers @ ..] => {
            memory
                .suspects
                .insert(world.node(node), peers.iter().map(|peer| world.node(peer)).collect());
        }
        ["starved", name] => world.change_node(name, |node| {
            node.description.as_mut().unwrap().is_short_of_memory = true;
        }),
        ["taken", name, ref ports @ ..] => world.change_node(name, |node| {
            let ports = ports.iter().map(|port| (Protocol::Tcp, port.parse().unwrap()));
            node.description.as_mut().unwrap().taken_ports = ports.collect();
        }),
        ["hostname", name, new] => {
            world.change_node(name, |node| new.clone_into(&mut node.spec.name))
        }
        ["oom", name] => {
            let task = world.state.tasks_by_service(world.service(name).id).next().unwrap();
            let at = world.wall();
            let cause = ExitCause::OutOfMemory;
            let reason = String::new();
            let exits = vec![ExitRecord { container_id: None, at, exit_code: 137, reason, cause }];
            let status = Box::new(TaskStatus { exits, restarts: 1, ..task.status.clone() });
            world.apply(vec![StoreAction::SetTaskStatus { task_id: task.id, status }]);
        }
        ["refusing", host] => {
            let now = world.wall();
            let message = "no such host".to_owned();
            let certificate = Certificate {
                id: CertificateId::from_bits(1),
                meta: Meta::default(),
                name: host.to_owned(),
                source: CertificateSource::Local,
                issued: None,
                order: None,
                orders: 1,
                ordered_at: now,
                trouble: Some(Trouble { message, since: now, last_at: now, retry_at: None }),
                unused_since: None,
                exposed: Vec::new(),
                superseded: Vec::new(),
                has_unrevoked: false,
                temporary: None,
            };
            world.apply(vec![StoreAction::Create(Object::Certificate(Box::new(certificate)))]);
        }
        _ => return false,
    }
    true
}

/// `route SERVICE` gives it a route with TLS, and makes `a` and `b` the ingress nodes.
/// `outage SERVICE new|old|none` is what the proxy of `a` finds, and
/// `closed NODE PORT firewall|proxy|none` what the checks of ports do.
fn route_step(world: &mut World, memory: &mut Memory, words: &[&str]) -> bool {
    match *words {
        ["route", name] => {
            step(world, "label a shoal.ingress true");
            step(world, "label b shoal.ingress true");
            let route = RouteSpec::new(format!("{name}.test").parse().unwrap(), 8080);
            world.change_service(name, |service| service.spec.routes.push(route));
        }
        ["outage", name, how] => {
            let service_id = world.service(name).id;
            let outage =
                Outage { service_id, port: 8080, is_refused: true, has_answered: how == "old" };
            memory.ingress.entry(world.node("a")).or_default().outages =
                Vec::from_iter((how != "none").then_some(outage));
        }
        ["closed", node, port, how] => {
            let barrier = if how == "firewall" { Barrier::Firewall } else { Barrier::NoProxy };
            let standing = memory.ingress.entry(world.node(node)).or_default();
            standing.closed[usize::from(port == "443")] = (how != "none").then_some(barrier);
        }
        _ => return false,
    }
    true
}

#[test]
fn a_published_port_that_another_program_keeps_is_reported_for_its_service_alone() {
    check(
        "mesh a\nservice dns 1 publish=53\nservice web 1 publish=80
         taken a 53\nwait 5\ntaken a\nwait 20\nnever
         taken a 53 99\nwait 15\n! port_taken:dns:warning
         says service `dns` is not served at port 53/tcp of `a`, because
         taken b 53\ntaken c 53\n! port_taken:dns:critical
         taken a\ntaken b\ntaken c\nwait 5\n! port_taken:dns:warning\nwait 10\n!",
    );
}

#[test]
fn a_route_without_a_task_that_answers_is_critical_but_a_start_or_a_stop_is_not() {
    check(
        "service web 2\nroute web\noutage web old\nwait 10\n!\nwait 10
         ! route_unanswered:web:critical
         says route `web.test`: service `web` does not listen on port 8080
         leader\noutage web none\nwait 5\noutage web old\nwait 20
         ! route_unanswered:web:critical
         outage web none\nwait 20\n!",
    );
    check(
        "service web 1\nroute web\noutage web new\nwait 50\nnever\nwait 20\n! route_unanswered:web:critical\nscale web 0\nwait 20\n!",
    );
    check(
        "service web 0 checked\nstarting web\nscale web 1\nroute web\nskip 40\nnever\nskip 10\nskip 1\nwait 20
         ! route_unanswered:web:critical
         says no task of service `web` is ready
         healthy web\nwait 20\n!",
    );
}

#[test]
fn a_route_whose_guard_does_not_exist_is_critical() {
    let mut world = check("service web 1\nroute web\nwait 20\nnever");
    world.change_service("web", |web| {
        let (service, path) = ("login".to_owned(), "/".to_owned());
        let guard = ForwardAuth { service, port: 80, path, copy_headers: Vec::new() };
        web.spec.routes[0].options.forward_auth = Some(guard);
    });
    step(&mut world, "wait 20");
    let found = &conditions(&world)[0];
    assert!(found.severity == Severity::Critical && found.reason().contains("does not exist"));
}

#[test]
fn a_new_leader_suspects_only_the_ports_of_the_nodes_that_were_reported() {
    let world = check("service web 0\nroute web\nclosed a 443 firewall\nwait 20");
    let is_reported = |name| {
        shoal_rules::conditions::is_reported_closed(
            &world.state,
            world.state.node(world.node(name)).unwrap(),
        )
    };
    assert_eq!(["a", "b"].map(is_reported), [true, false]);
    // During an upgrade only the condition's reason is stored, so the reason must still identify
    // the node at the older feature level.
    let stored = world.state.condition(ConditionKind::RoutePortsClosed, Subject::Cluster).unwrap();
    let old = Condition::clone(stored).for_level(level::V0_2);
    let is_named = |name| old.involves_node(world.state.node(world.node(name)).unwrap());
    assert_eq!(["a", "b"].map(is_named), [true, false]);
}

#[test]
fn closed_ports_are_critical_only_if_no_ingress_node_is_left() {
    check(
        "service web 0\nroute web\nclosed a 80 firewall\nwait 20
         ! route_ports_closed:cluster:notice
         closed a 443 firewall\nwait 2
         ! route_ports_closed:cluster:warning
         closed b 443 proxy\nwait 2
         ! route_ports_closed:cluster:critical
         says does not run on `b`; the host's firewall blocks clients from ports 80 and 443 of `a`
         closed a 80 none\nclosed a 443 none\nclosed b 443 none\nwait 15\n!
         label a shoal.ingress false\nlabel b shoal.ingress false\nwait 20
         says no node is an ingress node",
    );
}

#[test]
fn ordinary_operation_is_never_a_condition() {
    for script in [
        "managers a\nskip 100\nwait 70",
        "service web 3\nscale web 0\nwait 20",
        "service web 3\nstarting web\nscale web 6\nwait 120\nhealthy web",
        "service web 3 checked\nstarting web\nupdate web\nwait 25\nhealthy web\nwait 30\nstate web completed",
        "service web 3 port=80\nstuck a\nstuck b\nstuck c\nupdate web\nwait 60",
        "service web 3\nservice agent global\ndrain b\npause c\nwait 30",
        "service web 3\nfail web.1\nwait 30",
        "service web 3\nstuck a\ndelete web\nwait 30",
        "service migration 1 restart=none\ncomplete migration.1\nwait 30",
        "service timer 1 delay=3600\nstarting timer\ncomplete timer.1\nskip 1000\nwait 30",
        "service batch 9 job=9 cpus=8\nskip 5000\nwait 70",
        "service nightly 1 job=1 every=2000\nskip 1000\nwait 5\ncomplete nightly.1\nwait 30",
    ] {
        check(&format!("{script}\nnever"));
    }
}

#[test]
fn a_node_that_is_meant_to_be_off_is_only_a_notice() {
    check(
        "service web 3
         service agent global
         kill b
         wait 20
         ! node_down:b:warning
         drain b
         ! node_down:b:notice
         forget b
         !
         ended node_down node `b` was removed
         shutdown c
         bye c
         wait 20
         ! node_down:c:notice
         skip 600
         ! node_down:c:warning",
    );
}

#[test]
fn shortages_are_reported_and_a_hostile_name_stays_out_of_the_command() {
    check(
        "full a
         starved a
         ! disk_low:a:warning memory_low:a:warning
         says shoal node df a
         hostname a x;reboot
         wait 15
         says shoal node df 0000000000000000000000001
         roomy x;reboot
         ! memory_low:x;reboot:warning",
    );
}

#[test]
fn missing_replicas_keep_their_start_through_a_change_of_leader() {
    let script = "service web 4 per-node=1\nwait 5\n!\nwait 6\n! replicas_missing:web:warning\nsays has 3 of 4 replicas: ";
    let later = check(&format!("{script}\nleader\nwait 30\n! replicas_missing:web:warning"));
    assert_eq!(conditions(&later), conditions(&check(script)));
    check(&format!("{script}\nscale web 3\n!"));
}

#[test]
fn retries_do_not_end_missing_replicas_and_a_start_is_not_awaited_for_ever() {
    let world = check(
        "service web 0
         sick web rejected
         scale web 1
         wait 100
         ! replicas_missing:web:critical
         well web
         wait 70
         !",
    );
    assert_eq!(world.conditions_begun, 1);
    check(
        "service web 0\nstarting web\nscale web 1\nskip 601\nwait 11\n! replicas_missing:web:critical",
    );
    check(
        "service db 1 volume=data\ndrain a\nwait 11\n! replicas_missing:db:critical\nactive a\n!",
    );
}

#[test]
fn crashes_and_kills_for_memory_end_with_time_or_with_an_update() {
    let crashes =
        "service web 2\nfail web.1\nfail web.1\nwait 2\nfail web.1\n! crash_loop:web:warning";
    check(&format!("{crashes}\nwait 70\n!"));
    let killed = "service web 1\noom web\n! out_of_memory:web:warning";
    check(&format!("{killed}\nskip 3600\n!"));
    check(&format!("{killed}\nupdate web\n!"));
}

#[test]
fn updates_that_stop_or_return_are_reported() {
    check(
        "service web 2
         update web cpus=100
         wait 12
         ! update_stuck:web:warning
         says is stuck: not enough free CPU
         skip 700
         leader
         ! update_stuck:web:warning
         update web cpus=1
         wait 20
         !",
    );
    check(
        "service web 2 rollback monitor=0
         update web run=crash
         wait 30
         state web rollback_completed
         ! update_rolled_back:web:warning
         skip 86400
         !",
    );
}

#[test]
fn a_release_whose_task_does_not_get_ready_is_reported_before_its_deadline() {
    check(
        "service web 3 checked\nstarting web\nupdate web\nwait 25\nskip 1\nwait 12
         ! update_stuck:web:notice
         says ` to serve
         healthy web\nwait 30\n!",
    );
}

#[test]
fn a_canary_that_gets_no_node_is_a_warning() {
    let mut world = canary::shop(ServiceMode::Replicated { replicas: 2 });
    canary::play(&mut world, "pause a; pause b; pause c");
    canary::start(&mut world, "new", 50);
    canary::play(&mut world, "wait 30");
    world.conditions.insert(ConditionLoop::new(Memory::default)).reset(&world.state);
    canary::play(&mut world, "wait 12");
    let subject = Subject::Service(world.service("web").id);
    let found = world.state.condition(ConditionKind::UpdateStuck, subject).unwrap();
    assert!(found.severity == Severity::Warning && found.reason().contains("to get a node"));
}

#[test]
fn a_crash_beside_a_dead_database_leads_to_that_database() {
    let world = check(
        "service db 1 volume=data stack=shop
         wait 2
         kill a
         wait 10
         service web 1 run=crash stack=shop
         service other 1 run=crash stack=blog
         wait 120",
    );
    let crash_of = |name: &str| {
        let mut all = conditions(&world).into_iter();
        all.find(|it| it.kind == ConditionKind::CrashLoop && it.name == name).unwrap()
    };
    assert!(crash_of("web").reason().starts_with("while service `db` of its stack is down"));
    assert_eq!(crash_of("web").command, "shoal svc explain db");
    assert_eq!(crash_of("other").command, "shoal svc logs --since 1h --tail 20 other");
    // The conditions of the node, the database and the application form one problem. The other
    // stack's condition is not part of it.
    for condition in conditions(&world) {
        let is_of_node = condition.cause == Some(Cause::NodeDown(world.node("a")));
        assert_eq!(is_of_node, condition.name != "other", "{condition:?}");
    }
}

#[test]
fn jobs_fail_hang_and_are_missed() {
    check(
        "service once 1 job=1 restart=none\nfail once.1\nwait 3\n! job_failed:once:warning\nskip 86400\n!
         ended job_failed \"job failed\" is no longer reported for job `once`",
    );
    check("service once 1 job=1 cpus=100\nwait 62\n! job_hanging:once:warning\ndelete once\n!");
    check(
        "service cron 1 job=1 every=20 restart=none
         wait 20
         fail cron.1
         ! job_failed:cron:warning
         wait 20
         complete cron.1
         !
         ended job_failed job `cron` has completed a run
         skip 100
         ! job_missed:cron:warning
         wait 70
         leader
         ! job_hanging:cron:warning job_missed:cron:notice
         complete cron.1
         wait 20
         !",
    );
}

#[test]
fn managers_that_get_no_vote_are_reported() {
    check(
        "managers a ?b ?c
         wait 50
         never
         wait 15
         ! quorum_fragile:cluster:warning
         says `b`, `c` can't vote yet
         managers a b c
         wait 1
         !",
    );
}

#[test]
fn a_quorum_is_fragile_when_one_more_failure_loses_it() {
    check(
        "node d
         node e
         managers a b c d -e
         wait 10
         never
         managers a b -c
         wait 7
         ! quorum_fragile:cluster:warning
         says no response from `c`, so only 2 of 3 managers are left
         managers a b
         wait 1
         ! quorum_fragile:cluster:notice
         managers a b c
         wait 1
         !",
    );
}

#[test]
fn a_broken_path_needs_two_live_nodes_and_outlasts_the_silence_after_an_election() {
    check("kill c\nsuspects a c\nwait 20\n! node_down:c:warning");
    let world = check(
        "suspects a b
         suspects b a
         wait 12
         says from `a` to `b` shoal net check
         suspects a
         suspects b
         leader
         wait 2
         suspects b a
         wait 10
         ! mesh_path_broken:cluster:warning
         suspects b
         wait 7
         !",
    );
    assert_eq!(world.conditions_begun, 1);
}

#[test]
fn certificates_backups_and_copies_are_late() {
    check(
        "refusing *.example.com\nwait 11\nsays no such host shoal cert inspect '*.example.com'\nquotes no such host",
    );
    check(
        "secret
         service db 1 volume=data
         schedule data 20
         wait 60
         never
         kill a
         wait 5
         skip 700
         wait 11
         ! replicas_missing:db:critical node_down:a:warning backup_late:data:warning
         says if that node never comes back, you lose what was written since the backup that ended at
         heal a
         wait 10
         !
         ended node_down node `a` is up again
         ended replicas_missing service `db` has all its replicas again
         ended backup_late volume `data` has a new backup",
    );
    check(
        "btrfs a
         btrfs b
         service db 1 volume=data copies=1
         wait 60
         never
         copies data 2
         wait 12
         ! copy_late:data:warning
         says 1 of 2 recent standby copies: nodes are available for only 1
         quotes nodes are available for only 1
         btrfs c
         wait 10
         !
         damaged c
         wait 12
         says the copy on `c`: the standby copy is damaged",
    );
}

#[test]
fn a_database_whose_node_is_down_says_so_and_what_that_means_for_its_data() {
    check(
        "service db 1 volume=data
         kill a
         wait 30
         ! replicas_missing:db:critical node_down:a:warning
         says has 0 of 1 replicas: node `a` is down, and stores its volume `data`
         says you lose the data, because it has no backup and no standby copy",
    );
}

#[test]
fn after_a_restore_a_replica_counts_as_ready_only_once_its_node_has_reported() {
    let mut world = check("service web 3");
    let ready = |world: &World| replicas(&world.state, &world.service("web")).unwrap().ready;
    assert_eq!(ready(&world), 3);
    world.change_node("a", |node| node.data.owes_report = true);
    assert_eq!(ready(&world), 2);
}

#[test]
fn a_drain_that_stops_a_task_with_data_is_named_as_the_cause() {
    check(
        "service db 1 volume=data
         drain a
         wait 30
         ! replicas_missing:db:critical
         says node `a` is drained, and stores its volume `data`
         active a
         wait 10
         !",
    );
}

#[test]
fn a_dead_node_without_tasks_does_not_lead_to_an_empty_list() {
    check("kill b\nwait 20\n! node_down:b:warning\nsays shoal machine replace");
}

#[test]
fn a_name_of_another_stack_is_hidden_in_any_wording() {
    let world = check("service web 0 stack=shop\nservice vault 0 stack=bank");
    let (own, other) = (world.service("web"), world.service("vault"));
    for (text, shown) in [
        (sentence!("`{own}` awaits `{other}`", own, other), "`web` awaits `<hidden>`"),
        (sentence!("{own} awaits {other}", own, other), "web awaits <hidden>"),
        (sentence!("`shoal logs {other}-1`", other), "`shoal logs <hidden>-1`"),
        (sentence!("ask {name}", name = Sentence::name("vault")), "ask <hidden>"),
        (Sentence::owned("removed", Some("bank")), "<hidden>"),
        // Shoal's own wording is never redacted, because that would reveal that an object has the
        // same name.
        (Sentence::public("a `vault`"), "a `vault`"),
    ] {
        let read = read_in(&world, "shop", &saying(&text));
        assert_eq!([read.reason(), read.command.as_str()], [shown; 2]);
        assert_eq!(read_in(&world, "*", &saying(&text)).reason(), text.to_string());
    }
}

#[test]
fn a_text_whose_objects_are_unknown_is_searched_for_names() {
    let world = check("service vault 0 stack=bank");
    let made = saying(&Sentence::unmarked("see `vault`")).quoting("`vault.1` has it");
    for feature_level in [level::BASELINE, level::V0_2, level::V0_3] {
        let read = read_in(&world, "shop", &made.clone().for_level(feature_level));
        assert_eq!(read.line(), "see `<hidden>`: `<hidden>` has it");
        assert_eq!(read.command, "see `<hidden>`");
    }
}

#[test]
fn a_deployer_learns_of_closed_ports_that_its_routes_need() {
    for (closed, is_told) in [
        ("closed a 80 firewall", false),
        ("closed a 443 firewall", true),
        ("closed a 443 firewall\nclosed b 443 proxy", true),
    ] {
        let world = check(&format!("service web 0 stack=shop\nroute web\n{closed}\nwait 20"));
        let found = &conditions(&world)[0];
        let told = ["shop", "bank"].map(|stack| concerns(&world.state, &deployer(stack), found));
        assert_eq!(told, [is_told, false], "{closed}");
    }
}

#[test]
fn a_deployer_learns_of_its_stale_record_but_of_no_other_host_name() {
    let world = check("service web 0 stack=shop\nservice pay 0 stack=bank\nroute web\nroute pay");
    let own = Involved::Route(world.service("web").spec.routes[0].key.clone());
    let text = "`web.test` and `secret.test`";
    let mut stale = saying(&Sentence::unmarked(text)).quoting(text).involving([own]);
    stale.kind = ConditionKind::DnsRecordStale;
    let told = ["shop", "bank"].map(|stack| concerns(&world.state, &deployer(stack), &stale));
    assert_eq!(told, [true, false]);
    let read = read_in(&world, "shop", &stale);
    assert!(read.line().starts_with("DNS sends") && !read.line().contains("secret"));
    assert_eq!(read.command, "shoal route ls");
    assert_eq!(read_in(&world, "*", &stale), stale);
    let other = Involved::ImpairedRoute(world.service("pay").spec.routes[0].key.clone());
    let mut stale = stale.involving([other]);
    stale.severity = Severity::Critical;
    assert!(concerns(&world.state, &deployer("bank"), &stale));
    let severities = ["shop", "bank"].map(|stack| read_in(&world, stack, &stale).severity);
    assert_eq!(severities, [Severity::Critical, Severity::Warning]);
}

#[test]
fn a_deployer_learns_of_trouble_on_its_own_nodes_and_between_all() {
    let world = check("service web 1 stack=shop\nservice pay 0 stack=bank\nwait 5");
    let task = world.state.tasks_by_service(world.service("web").id).next().unwrap();
    for (kind, subject, expected) in [
        (ConditionKind::DiskLow, Subject::Node(task.node_id.unwrap()), [true, false, false]),
        (ConditionKind::NetworkStale, Subject::Cluster, [true, true, false]),
        (ConditionKind::AuditFailing, Subject::Cluster, [false; 3]),
    ] {
        let mut found = saying(&Sentence::public("secret"));
        (found.kind, found.subject) = (kind, subject);
        let told = ["shop", "bank", "new"].map(|it| concerns(&world.state, &deployer(it), &found));
        assert_eq!(told, expected, "{kind}");
        assert!(!told[0] || !read_in(&world, "shop", &found).line().contains("secret"));
    }
}

#[test]
fn backups_without_a_monthly_schedule_count_only_while_somebody_makes_them() {
    let start = "secret\nservice db 1 volume=data\nschedule data 86400\nunschedule data";
    for (steps, is_told) in [
        ("skip 700000", true),
        ("schedule data 2600000\nbackup data\nwait 5\nskip 700000", false),
        ("schedule data 9000000\nbackup data\nwait 5\nskip 700000", true),
        ("backup data\nwait 5\nskip 600000", false),
        ("backup data\nwait 5\nskip 700000", true),
        ("skip 700000\nwait 20\nbackup data", false),
    ] {
        let world = check(&format!("{start}\n{steps}\nwait 40"));
        let mut kinds = world.state.conditions().map(|condition| condition.kind);
        assert_eq!(kinds.any(|kind| kind == ConditionKind::NotBackedUp), is_told, "{steps}");
    }
}

fn saying(text: &Sentence) -> Condition {
    let subject = (Subject::Cluster, "cluster");
    Condition::worded(
        ConditionKind::CrashLoop,
        subject,
        Severity::Warning,
        Timestamp(0),
        text,
        text,
    )
}

/// Returns the condition as it is shown to a user who may deploy `stacks`.
fn read_in(world: &World, stacks: &str, condition: &Condition) -> Condition {
    worded_for(&world.state, &deployer(stacks), condition)
}

fn deployer(stacks: &str) -> Access {
    Access::new("dan", [Grant::new(Role::Deployer, vec![stacks.parse().unwrap()])])
}
