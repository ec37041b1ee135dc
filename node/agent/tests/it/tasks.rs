//! Tests of the agent's calls to the engine for a single task.

use crate::shared::{Test, block_on};
use crate::site::{Site, task};
use shoal_agent::runtime::{ContainerChange, ContainerPhase, Exit, Health};
use shoal_agent::{EngineRuntime, RuntimeError, TaskRuntime as _};
use shoal_model::spec::{Healthcheck, Mount, MountKind, PortConfig, PublishMode};
use shoal_model::task::VolumeAttachment;
use shoal_model::{ContainerId, Task, VolumeId};
use std::time::{Duration, Instant};

pub(crate) const TESTS: &[Test] = &[
    ("a_task_starts_is_found_and_stops_with_its_grace", stop),
    ("health_is_told_when_it_changes", health),
    ("a_lease_is_renewed_and_its_end_kills", fencing),
    ("what_can_not_run_here_is_rejected_with_the_reason", rejected),
    ("a_task_waits_for_a_plugin_that_starts_late", late_plugin),
    ("ports_are_told_as_chosen", ports),
    ("exits_are_told_with_their_reasons", exits),
    ("the_next_engine_knows_that_a_task_was_halted", halted_earlier),
];

/// The timeout for every wait in these tests.
const WAIT_MAX: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(10);

async fn launch(runtime: &EngineRuntime, task: &Task, deadline: Option<u64>) -> ContainerId {
    runtime.prepare(task, None).await.unwrap();
    let id = runtime.create(task, 0, deadline).await.unwrap();
    runtime.start(id).await.unwrap();
    id
}

async fn exited(runtime: &EngineRuntime, id: ContainerId, known: Health) -> Exit {
    let mut kill = None;
    loop {
        let change = tokio::time::timeout(WAIT_MAX, runtime.changed(id, known, kill)).await;
        match change.expect("the container ends").unwrap() {
            ContainerChange::Exited(exit) => return exit,
            ContainerChange::Killed(new) => kill = Some(new),
            other => panic!("{other:?}"),
        }
    }
}

fn boottime_ns() -> u64 {
    let now = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME).unwrap();
    u64::try_from(Duration::from(now).as_nanos()).unwrap()
}

fn stop() {
    block_on(async {
        let (_site, engine, runtime) = Site::new(1).await;
        let deaf = task(&["sh", "-c", "trap '' TERM; sleep 1000"], |spec| {
            spec.container.stop_grace_period_ns = Some(1_000_000_000);
        });
        let id = launch(&runtime, &deaf, None).await;
        let info = engine.inspect(&id.to_string()).await.unwrap();
        assert_eq!(info.name, format!("web.1.{}", deaf.id));
        let found = runtime.found().await.unwrap();
        assert_eq!((found.len(), found[0].task_id), (1, deaf.id));
        assert!(matches!(&found[0].phase, ContainerPhase::Running(running) if running.pid != 0));
        // Starting a running container is not an error: an interrupted agent repeats the call.
        runtime.start(id).await.unwrap();
        let started = Instant::now();
        runtime.stop(id).await.unwrap();
        let took = started.elapsed();
        assert!(took >= Duration::from_secs(1), "the grace was cut: {took:?}");
        let exit = exited(&runtime, id, Health::Unchecked).await;
        assert_eq!((exit.exit_code, exit.interrupted), (137, false));
        runtime.stop(id).await.unwrap();
        runtime.remove(id).await.unwrap();
        runtime.remove(id).await.unwrap();
        assert!(runtime.found().await.unwrap().is_empty());
        engine.shutdown().await;
    });
}

fn health() {
    block_on(async {
        let (_site, engine, runtime) = Site::new(2).await;
        let line = "while [ ! -e /ready ]; do sleep 0.01; done; sleep 1000";
        let checked = task(&["sh", "-c", line], |spec| {
            spec.container.healthcheck = Some(Healthcheck {
                test: ["CMD", "cat", "/ready"].map(str::to_owned).to_vec(),
                interval_ns: 20_000_000,
                retries: 2,
                ..Healthcheck::default()
            });
        });
        runtime.prepare(&checked, None).await.unwrap();
        let id = runtime.create(&checked, 0, None).await.unwrap();
        assert_eq!(runtime.start(id).await.unwrap().health, Health::Starting);
        let mut known = Health::Starting;
        let file = engine.inspect(&id.to_string()).await.unwrap().state.pid;
        let file = format!("/proc/{file}/root/ready");
        for expected in [Health::Unhealthy, Health::Healthy, Health::Unhealthy] {
            match expected {
                Health::Healthy => std::fs::write(&file, "").unwrap(),
                _ if known == Health::Healthy => std::fs::remove_file(&file).unwrap(),
                _ => {}
            }
            let change = tokio::time::timeout(WAIT_MAX, runtime.changed(id, known, None)).await;
            let change = change.expect("its health changes").unwrap();
            assert_eq!(change, ContainerChange::Health(expected));
            known = expected;
        }
        runtime.remove(id).await.unwrap();
        assert!(matches!(
            runtime.changed(id, known, None).await.unwrap(),
            ContainerChange::Exited(Exit { exit_code: 137, .. })
        ));
        engine.shutdown().await;
    });
}

fn fencing() {
    block_on(async {
        let (_site, engine, runtime) = Site::new(3).await;
        let fenced = task(&["sleep", "1000"], |_| {});
        let lease = 1_500_000_000;
        // Launch with a long lease and shorten it afterwards, so that a slow start can't use up the
        // short lease.
        let id = launch(&runtime, &fenced, Some(boottime_ns() + 100 * lease)).await;
        runtime.renew(id, boottime_ns() + lease).await.unwrap();
        let last = boottime_ns() + 2 * lease;
        runtime.renew(id, last).await.unwrap();
        let exit = exited(&runtime, id, Health::Unchecked).await;
        assert!(boottime_ns() >= last, "killed before its renewed lease ended");
        assert_eq!((exit.exit_code, exit.interrupted), (137, true));
        assert!(exit.reason.contains("lease"), "{exit:?}");
        // Renewing an exited container is not an error.
        runtime.renew(id, last + lease).await.unwrap();
        runtime.remove(id).await.unwrap();
        engine.shutdown().await;
    });
}

async fn refusal(runtime: &EngineRuntime, task: &Task) -> String {
    let refused = match runtime.prepare(task, None).await {
        Ok(()) => runtime.create(task, 0, None).await.map(drop),
        Err(err) => Err(err),
    };
    match refused.unwrap_err() {
        RuntimeError::Rejected { reason } => reason,
        other => panic!("{other:?}"),
    }
}

fn late_plugin() {
    block_on(async {
        let (_site, engine, runtime) = Site::new(8).await;
        let kind = MountKind::Volume {
            name: "data".to_owned(),
            driver: "late".to_owned(),
            options: Default::default(),
            labels: Default::default(),
            no_copy: false,
        };
        let target = "/data".to_owned();
        let options = Default::default();
        let mount = Mount { kind, target, read_only: false, options };
        let waiting = task(&["sleep", "1"], |spec| spec.container.mounts.push(mount));
        let made = async {
            runtime.prepare(&waiting, None).await?;
            runtime.create(&waiting, 0, None).await
        };
        match made.await.unwrap_err() {
            RuntimeError::Withheld { reason } => assert!(reason.contains("`late`"), "{reason}"),
            other => panic!("{other:?}"),
        }
        engine.shutdown().await;
    });
}

fn rejected() {
    block_on(async {
        let (_site, engine, runtime) = Site::new(4).await;
        let mut missing = task(&["sleep", "1"], |_| {});
        missing.volumes = vec![VolumeAttachment {
            volume_id: VolumeId::from_bits(1),
            name: "data".to_owned(),
            must_exist: true,
            epoch: None,
        }];
        let reason = refusal(&runtime, &missing).await;
        assert!(
            reason.contains("volume `data`") && reason.contains("volume reset data"),
            "{reason}"
        );
        let bad = task(&["sleep", "1"], |spec| {
            spec.container.image = "app/UPPER:1".to_owned();
        });
        let reason = refusal(&runtime, &bad).await;
        assert!(reason.contains("app/UPPER"), "{reason}");
        // Use a registry address on which nothing listens. A later pull may succeed, so the task
        // must not be rejected.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let registry = closed.local_addr().unwrap();
        let far = task(&["sleep", "1"], |spec| {
            spec.container.image = format!("{registry}/app:1");
        });
        match runtime.prepare(&far, None).await.unwrap_err() {
            RuntimeError::Unavailable { reason } => {
                assert!(reason.contains(&registry.to_string()), "{reason}");
            }
            other => panic!("{other:?}"),
        }
        assert!(runtime.found().await.unwrap().is_empty());
        engine.shutdown().await;
    });
}

fn port(target: u16, published: u16, mode: PublishMode) -> PortConfig {
    PortConfig {
        name: String::new(),
        protocol: shoal_model::spec::Protocol::Tcp,
        target,
        published,
        mode,
        addrs: Vec::new(),
        allow: Vec::new(),
    }
}

fn ports() {
    block_on(async {
        let (_site, engine, runtime) = Site::new(5).await;
        let mut open = task(&["sleep", "1000"], |_| {});
        open.ports = vec![port(80, 0, PublishMode::Host)];
        runtime.prepare(&open, None).await.unwrap();
        let id = runtime.create(&open, 0, None).await.unwrap();
        let running = runtime.start(id).await.unwrap();
        assert_eq!((running.ports.len(), running.ports[0].target), (1, 80));
        let chosen = running.ports[0].published;
        assert_ne!(chosen, 0);
        // A second container can't publish the same port, and the error names the container that
        // has it.
        open.ports[0].published = chosen;
        let second = runtime.create(&open, 1, None).await.unwrap();
        let err = runtime.start(second).await.unwrap_err();
        assert!(matches!(err, RuntimeError::Unavailable { .. }), "{err:?}");
        assert!(err.to_string().contains(&format!("web.1.{}", open.id)), "{err}");
        for id in [id, second] {
            runtime.remove(id).await.unwrap();
        }
        engine.shutdown().await;
    });
}

fn exits() {
    block_on(async {
        let (_site, engine, runtime) = Site::new(6).await;
        let plain = launch(&runtime, &task(&["sh", "-c", "exit 3"], |_| {}), None).await;
        let exit = exited(&runtime, plain, Health::Unchecked).await;
        assert_eq!((exit.exit_code, exit.oom_killed, exit.interrupted), (3, false, false));
        runtime.remove(plain).await.unwrap();
        let greedy = task(&["tail", "/dev/zero"], |spec| {
            spec.resources.limits.memory_bytes = 16 << 20;
        });
        let greedy = launch(&runtime, &greedy, None).await;
        let exit = exited(&runtime, greedy, Health::Unchecked).await;
        assert_eq!((exit.exit_code, exit.oom_killed), (137, true));
        runtime.remove(greedy).await.unwrap();
        let absent = task(&["/no/such"], |_| {});
        let id = runtime.create(&absent, 0, None).await.unwrap();
        match runtime.start(id).await.unwrap_err() {
            RuntimeError::Start { exit_code, reason } => {
                assert_eq!(exit_code, 127);
                assert!(reason.contains("/no/such"), "{reason}");
            }
            other => panic!("{other:?}"),
        }
        runtime.remove(id).await.unwrap();
        let impatient =
            task(&["sleep", "1000"], |spec| spec.container.stop_grace_period_ns = Some(0));
        let halted = launch(&runtime, &impatient, None).await;
        engine.stop_all(Duration::ZERO).await.unwrap();
        assert!(exited(&runtime, halted, Health::Unchecked).await.interrupted);
        runtime.remove(halted).await.unwrap();
        engine.shutdown().await;
    });
}

fn halted_earlier() {
    block_on(async {
        let (site, engine, runtime) = Site::new(7).await;
        // `sleep` ignores SIGTERM when it runs as PID 1, so stopping this container takes the whole
        // grace period.
        let deaf = task(&["sleep", "1000"], |spec| {
            spec.container.stop_grace_period_ns = Some(1_000_000_000_000);
        });
        let id = launch(&runtime, &deaf, None).await;
        let state = site.options().data_root.join(format!("containers/{id}/state.json"));
        let recorded = async {
            while !std::fs::read_to_string(&state).unwrap().contains("halted_at") {
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::select! {
            _ = engine.stop_all(Duration::ZERO) => panic!("the task did not outlive the engine"),
            recorded = tokio::time::timeout(WAIT_MAX, recorded) => recorded.expect("a record of the halt"),
        }
        engine.shutdown().await;
        drop((engine, runtime));
        // The first engine releases its locks only when its last async task ends, so the start is
        // retried until then.
        let reopened = async {
            loop {
                match shoal_engine::EngineHandle::start(site.options().clone()).await {
                    Err(err) if err.to_string().contains("in use") => {
                        tokio::time::sleep(POLL).await
                    }
                    other => break other.unwrap(),
                }
            }
        };
        let engine = tokio::time::timeout(WAIT_MAX, reopened).await.expect("a second engine");
        let runtime = EngineRuntime::new(engine.clone(), &site.options().run_root);
        let pid = engine.inspect(&id.to_string()).await.unwrap().state.pid;
        assert_ne!(pid, 0);
        let pid = nix::unistd::Pid::from_raw(pid.try_into().unwrap());
        nix::sys::signal::kill(pid, nix::sys::signal::SIGKILL).unwrap();
        assert!(exited(&runtime, id, Health::Unchecked).await.interrupted);
        runtime.remove(id).await.unwrap();
        engine.shutdown().await;
    });
}
