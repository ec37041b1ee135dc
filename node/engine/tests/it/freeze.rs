//! Tests that the containers using a volume can be frozen for a bounded time.

use crate::restart::{reopen, wait_for_engine};
use crate::shared::{Test, block_on};
use crate::support::{self, Site, eventually, launch, shell, until_info};
use futures_util::FutureExt as _;
use nix::sys::signal::{Signal, kill};
use shoal_engine::info::HealthStatus;
use shoal_engine::{ContainerConfig, ContainerStatus, EngineHandle, FreezeError, WaitCondition};
use shoal_model::spec::Healthcheck;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

pub(crate) const TESTS: &[Test] = &[
    ("a_freeze_stops_all_writers_and_holds_up_starts_and_execs", stops_writers),
    ("a_freeze_fails_no_health_check_and_undoes_no_pause", health_and_pause),
    ("a_freeze_ends_at_its_limit_and_before_a_stop", ends_early),
    ("a_freeze_ends_when_the_engine_is_killed_or_hangs", engine_dies),
];

const LONG: Duration = Duration::from_secs(600);
/// How long a test watches for writes. A writer that is not frozen would write many times in this
/// period.
const WATCH_TIME: Duration = Duration::from_millis(300);

/// Returns the configuration of a container that keeps appending to the file `name` in the volume
/// `data`.
fn writer(name: &str) -> ContainerConfig {
    let mut config =
        shell(&format!("trap 'exit 3' TERM; while :; do echo >>/v/{name}; sleep 0.01; done"));
    config.host.binds = vec!["data:/v".to_owned()];
    config
}

fn written(site: &Site, name: &str) -> u64 {
    site.path().join("data/volumes/data/_data").join(name).metadata().map_or(0, |meta| meta.len())
}

async fn until_writing(site: &Site, name: &str) {
    let before = written(site, name);
    let check =
        || if written(site, name) > before { Ok(()) } else { Err(format!("{before} bytes")) };
    eventually("the container writes", check).await;
}

async fn assert_still(site: &Site, names: &[&str]) {
    let sizes = || names.iter().map(|name| written(site, name)).collect::<Vec<_>>();
    let before = sizes();
    tokio::time::sleep(WATCH_TIME).await;
    assert_eq!(sizes(), before);
}

async fn launch_writer(site: &Site, engine: &EngineHandle, name: &str) {
    launch(engine, Some(name), writer(name)).await;
    until_writing(site, name).await;
}

fn stops_writers() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        launch_writer(&site, &engine, "one").await;
        launch_writer(&site, &engine, "two").await;
        engine.create(Some("late".to_owned()), writer("late")).await.unwrap();
        let engine_ref = &engine;
        let site_ref = &site;
        let work = async move {
            let [for_start, for_exec] = [engine_ref.clone(), engine_ref.clone()];
            let start = shoal_spawn::spawn(async move { for_start.start_container("late").await });
            let cmd = ["sh", "-c", "echo >>/v/exec"].map(str::to_owned).into();
            let exec = shoal_spawn::spawn(async move { for_exec.probe("one", cmd, LONG).await });
            assert_still(site_ref, &["one", "two", "late", "exec"]).await;
            let status = engine_ref.inspect("one").await.unwrap().state.status;
            assert_eq!(status, ContainerStatus::Running);
            (start, exec)
        };
        let ((start, exec), pause) =
            engine.while_frozen(&["data"], LONG, work.boxed()).await.unwrap();
        assert!(pause >= WATCH_TIME);
        start.await.unwrap().unwrap();
        assert_eq!((exec.await.unwrap().unwrap().exit_code, written(&site, "exec")), (0, 1));
        for name in ["one", "two", "late"] {
            until_writing(&site, name).await;
        }
        site.close(engine).await;
    });
}

fn health_and_pause() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        // With this interval a health check is nearly always running, so the freeze makes one
        // exceed its timeout.
        let test = ["CMD", "sleep", "0.2"].map(str::to_owned).into();
        let timeout = Duration::from_secs(2);
        let timeout_ns = timeout.as_nanos().try_into().unwrap();
        let check = Healthcheck {
            test,
            interval_ns: 1_000_000,
            timeout_ns,
            retries: 1,
            ..Default::default()
        };
        launch(
            &engine,
            Some("checked"),
            ContainerConfig { healthcheck: Some(check), ..writer("checked") },
        )
        .await;
        launch_writer(&site, &engine, "paused").await;
        launch_writer(&site, &engine, "resumed").await;
        let is_healthy = |info: &shoal_engine::ContainerInfo| {
            info.state.health.as_ref().is_some_and(|health| health.status == HealthStatus::Healthy)
        };
        until_info(&engine, "checked", "healthy", is_healthy).await;
        engine.pause("paused").await.unwrap();
        engine.pause("resumed").await.unwrap();
        let work = async {
            engine.unpause("resumed").await.unwrap();
            assert_still(&site, &["checked", "paused", "resumed"]).await;
            tokio::time::sleep(timeout).await;
            engine.inspect("checked").await.unwrap()
        };
        let (info, _) = engine.while_frozen(&["data"], LONG, work.boxed()).await.unwrap();
        assert!(is_healthy(&info), "{:?}", info.state.health);
        until_writing(&site, "resumed").await;
        assert_still(&site, &["paused"]).await;
        engine.unpause("paused").await.unwrap();
        until_writing(&site, "paused").await;
        site.close(engine).await;
    });
}

fn ends_early() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        launch_writer(&site, &engine, "one").await;
        let endless = std::future::pending::<()>().boxed();
        let error = engine.while_frozen(&["data"], WATCH_TIME, endless).await.unwrap_err();
        assert!(matches!(error, FreezeError::Overrun { .. }), "{error}");
        until_writing(&site, "one").await;

        let stop = engine.stop("one", Some(Duration::from_secs(30)), None).boxed();
        let error = engine.while_frozen(&["data"], LONG, stop).await.unwrap_err();
        assert!(matches!(error, FreezeError::Broken { .. }), "{error}");
        assert_eq!(engine.wait("one", WaitCondition::NotRunning).await.unwrap().exit_code, 3);
        site.close(engine).await;
    });
}

fn engine_dies() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        launch_writer(&site, &engine, "one").await;
        let pid = engine.inspect("one").await.unwrap().state.pid;
        engine.shutdown().await;
        drop(engine);
        // The engine is sent a signal during a freeze. With `SIGKILL` the freeze's time limit is
        // long, so the engine's death must thaw the writing container. With `SIGSTOP` only the time
        // limit can thaw it.
        for (signal, limit_s) in [(Signal::SIGKILL, "600"), (Signal::SIGSTOP, "2")] {
            std::fs::write(site.path().join("limit"), limit_s).unwrap();
            let mut child = wait_for_engine(&site, "freezer").await;
            if signal == Signal::SIGKILL {
                assert_still(&site, &["one"]).await;
            }
            kill(nix::unistd::Pid::from_raw(child.id().cast_signed()), signal).unwrap();
            until_writing(&site, "one").await;
            child.kill().unwrap();
            child.wait().unwrap();
        }
        let engine = reopen(&site).await;
        let state = engine.inspect("one").await.unwrap().state;
        assert_eq!((state.status, state.pid), (ContainerStatus::Running, pid));
        site.close(engine).await;
    });
}

/// Runs as a child process: an engine that freezes the volume, and never finishes the work that it
/// does during the freeze.
pub(crate) fn engine_process() -> ExitCode {
    let mut args = std::env::args().skip(2);
    let dir = PathBuf::from(args.next().unwrap());
    let subnet = args.next().unwrap();
    let limit_s = std::fs::read_to_string(dir.join("limit")).unwrap().parse().unwrap();
    block_on(async {
        let options = support::options(&dir, subnet.parse().unwrap());
        let engine = EngineHandle::start(options).await.unwrap();
        let work = async {
            println!("ready");
            std::future::pending::<()>().await;
        };
        engine.while_frozen(&["data"], Duration::from_secs(limit_s), work.boxed()).await.unwrap();
        ExitCode::FAILURE
    })
}
