//! Tests of the container lifecycle.

use crate::shared::{Test, block_on};
use crate::support::{ALL_STREAMS, Site, eventually, log_text, run, shell, until_info};
use futures_util::StreamExt as _;
use shoal_engine::{
    ContainerStatus, EngineError, ErrorKind, ExecConfig, ListFilter, NetworkMode, PortBinding,
    RemoveOptions, RestartPolicy, WaitCondition,
};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;

pub(crate) const TESTS: &[Test] = &[
    ("a_container_runs_logs_and_tells_its_exit_code", runs_and_logs),
    ("an_attached_client_misses_nothing", attach_misses_nothing),
    ("auto_remove_leaves_nothing", auto_remove),
    ("auto_remove_needs_no_waiting_client", auto_remove_unwatched),
    ("exec_runs_beside_and_tells_its_code", exec),
    ("a_missing_program_is_told_and_undone", missing_program),
    ("stop_kills_after_the_grace", stop_grace),
    ("a_stop_signal_that_came_before_its_handler_is_repeated", early_stop),
    ("on_failure_restarts_so_often_and_no_more", on_failure),
    ("names_and_ports_conflict_clearly", conflicts),
    ("volumes_are_filled_shared_and_refused_while_in_use", volumes),
    ("a_mount_on_a_folder_hides_none_below_it", mounts_below_mounts),
    ("a_published_port_answers", published_port),
    ("a_health_check_turns_healthy", health),
    ("pause_rename_and_update_show", pause_rename),
    ("files_go_in_and_out", copy),
];

fn runs_and_logs() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let mut config = shell("id; hostname; cat /etc/hostname; echo $HOME; exit 7");
        config.user = "web".to_owned();
        config.hostname = "box".to_owned();
        let (id, code, output) = run(&engine, config).await;
        assert_eq!(code, 7);
        assert_eq!(
            output,
            "uid=33(web) gid=34(www) groups=34(www),50(extra)\nbox\nbox\n/var/www\n"
        );
        let info = engine.inspect(&id).await.unwrap();
        assert_eq!(info.state.status, ContainerStatus::Exited);
        assert!(info.state.finished_at >= info.state.started_at);
        // An exited container can be started again, and is not listed without `all`.
        engine.start_container(&id).await.unwrap();
        engine.wait(&id, WaitCondition::NotRunning).await.unwrap();
        assert!(engine.list(ListFilter::default()).await.unwrap().is_empty());
        site.close(engine).await;
    });
}

fn attach_misses_nothing() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let mut config = shell("cat; echo end; echo err >&2");
        config.open_stdin = true;
        config.stdin_once = true;
        let id = engine.create(None, config).await.unwrap().id.to_string();
        let streams = engine.attach(&id, ALL_STREAMS).await.unwrap();
        let mut stdin = streams.stdin.unwrap();
        stdin.push(b"hello\n");
        stdin.end();
        let (sent, started) = tokio::join!(stdin.flush(), engine.start_container(&id));
        sent.unwrap();
        started.unwrap();
        let chunks: Vec<_> = streams.output.into_stream().collect().await;
        let text = |kind| {
            let of_kind = chunks
                .iter()
                .map(|chunk| chunk.as_ref().unwrap())
                .filter(|chunk| chunk.stream == kind);
            String::from_utf8(of_kind.flat_map(|chunk| chunk.bytes.to_vec()).collect()).unwrap()
        };
        assert_eq!(text(shoal_engine::StdStream::Stdout), "hello\nend\n");
        assert_eq!(text(shoal_engine::StdStream::Stderr), "err\n");
        site.close(engine).await;
    });
}

/// A container with `--rm` and an anonymous volume.
fn removing_itself() -> shoal_engine::ContainerConfig {
    let mut config = shell("exit 3");
    config.host.auto_remove = true;
    config.volumes.insert("/scratch".to_owned());
    config
}

/// Starts a container and waits for an event. Unlike `wait`, this does not speed up the removal of
/// a `--rm` container.
async fn start_until(engine: &shoal_engine::EngineHandle, name: &str, action: &str) {
    let filters = [("type".to_owned(), vec!["container".to_owned()])].into();
    let filter = shoal_engine::EventFilter { filters, ..Default::default() };
    let mut events = engine.events(filter).await.unwrap();
    engine.start_container(name).await.unwrap();
    let seen = async { while events.next().await.unwrap().unwrap().action != action {} };
    tokio::time::timeout(Duration::from_secs(60), seen).await.expect(action);
}

fn auto_remove() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let id = engine.create(None, removing_itself()).await.unwrap().id.to_string();
        let removed = engine.wait_begin(&id, WaitCondition::Removed).await.unwrap();
        engine.start_container(&id).await.unwrap();
        assert_eq!(removed.await.exit_code, 3);
        let gone = engine.inspect(&id).await.unwrap_err();
        assert_eq!(gone.kind(), ErrorKind::NotFound);
        assert!(engine.volume_list(Default::default()).await.unwrap().is_empty());
        site.assert_clean().await;
        site.close(engine).await;
    });
}

fn auto_remove_unwatched() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let id = engine.create(None, removing_itself()).await.unwrap().id.to_string();
        let begun = std::time::Instant::now();
        start_until(&engine, &id, "destroy").await;
        assert_eq!(engine.inspect(&id).await.unwrap_err().kind(), ErrorKind::NotFound);
        // The container must be kept long enough for a client to fetch its log. This checks only a
        // lower bound, so a slow machine can't fail it.
        assert!(begun.elapsed().as_millis() >= 490, "an SDK had no time to ask for the log");
        assert!(engine.volume_list(Default::default()).await.unwrap().is_empty());

        // The name of a `--rm` container can be reused as soon as the container has exited.
        for _ in 0..2 {
            engine.create(Some("job".to_owned()), removing_itself()).await.unwrap();
            start_until(&engine, "job", "die").await;
        }
        engine.stop("job", None, None).await.unwrap_err();
        assert_eq!(engine.inspect("job").await.unwrap_err().kind(), ErrorKind::NotFound);
        site.assert_clean().await;
        site.close(engine).await;
    });
}

fn exec() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let id = engine.create(None, shell("sleep 1000")).await.unwrap().id.to_string();
        engine.start_container(&id).await.unwrap();
        let config = ExecConfig {
            cmd: ["sh", "-c", "id -u; exit 5"].map(str::to_owned).to_vec(),
            user: "web".to_owned(),
            attach_stdout: true,
            attach_stderr: true,
            ..ExecConfig::default()
        };
        let exec = engine.exec_create(&id, config).await.unwrap();
        let streams = engine.exec_start(&exec, false).await.unwrap();
        let chunks: Vec<_> =
            streams.output.into_stream().map(|chunk| chunk.unwrap().bytes).collect().await;
        assert_eq!(chunks.concat(), b"33\n");
        for _ in 0..12_000 {
            if !engine.exec_inspect(&exec).await.unwrap().running {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(engine.exec_inspect(&exec).await.unwrap().exit_code, Some(5));
        assert!(engine.exec_start(&exec, false).await.is_err());
        let top = engine.top(&id, false).await.unwrap();
        assert!(top.iter().any(|process| process.command_line.contains("sleep 1000")), "{top:?}");
        assert!(engine.stats(&id).await.unwrap().pids >= 1);
        site.close(engine).await;
    });
}

fn missing_program() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let mut config = shell("");
        config.cmd = Some(vec!["/no/such".to_owned()]);
        let id = engine.create(None, config).await.unwrap().id.to_string();
        let err = engine.start_container(&id).await.unwrap_err();
        assert!(matches!(err, EngineError::Start { exit_code: 127, .. }), "{err}");
        let info = engine.inspect(&id).await.unwrap();
        assert_eq!((info.state.status, info.state.exit_code), (ContainerStatus::Created, 127));
        eventually("the failed start is undone", || {
            match (site.namespaces(), site.links(), site.shims()) {
                (0, 0, 0) => Ok(()),
                left => Err(format!("{left:?}")),
            }
        })
        .await;
        site.close(engine).await;
    });
}

fn early_stop() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let late = shell("sleep 2; trap 'exit 4' TERM; sleep 1000 & wait");
        let id = engine.create(None, late).await.unwrap().id.to_string();
        engine.start_container(&id).await.unwrap();
        engine.stop(&id, Some(Duration::from_secs(60)), None).await.unwrap();
        assert_eq!(engine.inspect(&id).await.unwrap().state.exit_code, 4);
        site.close(engine).await;
    });
}

fn stop_grace() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let deaf = engine
            .create(None, shell("trap '' TERM; sleep 1000 & wait; sleep 1000"))
            .await
            .unwrap()
            .id
            .to_string();
        engine.start_container(&deaf).await.unwrap();
        engine.stop(&deaf, Some(Duration::from_millis(200)), None).await.unwrap();
        assert_eq!(engine.inspect(&deaf).await.unwrap().state.exit_code, 137);
        let again = engine.stop(&deaf, None, None).await.unwrap_err();
        assert_eq!(again.kind(), ErrorKind::NotModified);
        let polite = engine
            .create(None, shell("trap 'exit 4' TERM; echo up; while :; do sleep 0.01; done"))
            .await
            .unwrap()
            .id
            .to_string();
        engine.start_container(&polite).await.unwrap();
        for _ in 0..12_000 {
            if log_text(&engine, &polite).await.contains("up") {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        engine.stop(&polite, None, None).await.unwrap();
        assert_eq!(engine.inspect(&polite).await.unwrap().state.exit_code, 4);
        site.close(engine).await;
    });
}

fn on_failure() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let mut config = shell("echo run; exit 1");
        config.host.restart_policy = RestartPolicy::OnFailure { retries_max: 2 };
        let id = engine.create(None, config).await.unwrap().id.to_string();
        engine.start_container(&id).await.unwrap();
        let info =
            until_info(&engine, &id, "exited", |info| info.state.status == ContainerStatus::Exited)
                .await;
        assert_eq!(info.restart_count, 2);
        assert_eq!(log_text(&engine, &id).await, "run\nrun\nrun\n");
        site.close(engine).await;
    });
}

fn conflicts() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let name = || Some("web".to_owned());
        engine.create(name(), shell("true")).await.unwrap();
        let taken = engine.create(name(), shell("true")).await.unwrap_err();
        assert!(taken.to_string().contains("\"/web\" is already in use by container"), "{taken}");
        let unknown = engine.create(
            None,
            shoal_engine::ContainerConfig { image: "nope".to_owned(), ..Default::default() },
        );
        assert_eq!(unknown.await.unwrap_err().to_string(), "No such image: nope:latest");
        let mut config = shell("sleep 1000");
        config.host.port_bindings.insert(
            "80".parse().unwrap(),
            vec![PortBinding {
                host_ip: [127, 0, 0, 1].into(),
                host_ports: (18_471, 18_471),
                ipv4_only: false,
            }],
        );
        let first = engine.create(None, config.clone()).await.unwrap().id.to_string();
        engine.start_container(&first).await.unwrap();
        let second = engine.create(None, config).await.unwrap().id.to_string();
        let err = engine.start_container(&second).await.unwrap_err();
        assert!(
            matches!(&err, EngineError::PortTaken { holder, .. } if holder.contains(&first)),
            "{err}"
        );
        let mut config = shell("true");
        config.host.network_mode = NetworkMode::Named("front".to_owned());
        let lost = engine.create(None, config).await.unwrap().id.to_string();
        assert_eq!(engine.start_container(&lost).await.unwrap_err().kind(), ErrorKind::NotFound);
        site.close(engine).await;
    });
}

fn volumes() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let mut config = shell("cat /data/seed; touch /data/mine; ls /data");
        config.host.binds = vec!["store:/data".to_owned()];
        let (id, code, output) = run(&engine, config.clone()).await;
        assert_eq!((code, output.as_str()), (0, "from the image\nmine\nseed\n"));
        let (_, whole) = engine.archive_get(&id, "/").await.unwrap();
        assert!(entry_names(whole).await.contains(&"/data/mine".to_owned()));
        let in_use = engine.volume_remove("store", false).await.unwrap_err();
        assert!(in_use.to_string().contains(&id), "{in_use}");
        assert!(in_use.to_string().contains("only stopped containers refer to it"), "{in_use}");
        let (_, _, output) = run(&engine, config).await;
        assert!(output.ends_with("mine\nseed\n"), "{output}");
        let mut bad = shell("true");
        bad.host.mounts = vec![
            shoal_model::spec::Mount {
                options: Default::default(),
                kind: shoal_model::spec::MountKind::Bind {
                    source: "/no/such/source".to_owned(),
                    propagation: String::new(),
                },
                target: "/x".to_owned(),
                read_only: false,
            }
            .into(),
        ];
        let err = engine.create(None, bad).await.unwrap_err();
        assert!(
            err.to_string().contains("bind source path does not exist: /no/such/source"),
            "{err}"
        );
        site.close(engine).await;
    });
}

fn mounts_below_mounts() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let mut config = shell(
            "test -s /etc/hostname && test -s /etc/hosts && grep -o ' /etc/deep' /proc/self/mounts",
        );
        config.host.binds = vec!["deep:/etc/deep".to_owned(), "whole:/etc".to_owned()];
        let (_, code, output) = run(&engine, config).await;
        assert_eq!((code, output.as_str()), (0, " /etc/deep\n"));
        site.close(engine).await;
    });
}

fn published_port() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        // This server keeps accepting connections, even if one that the client has abandoned never
        // closes.
        let mut config = shell("exec nc -ll -p 80 -e echo hello");
        config.host.port_bindings.insert("80".parse().unwrap(), vec![PortBinding::default()]);
        let id = engine.create(None, config).await.unwrap().id.to_string();
        engine.start_container(&id).await.unwrap();
        let info = engine.inspect(&id).await.unwrap();
        let port = info.network.ports[0].host_port;
        let address = info.network.endpoints[0].address.unwrap();
        assert_eq!(address.octets(), [10, 213, site.subnet(), 2]);
        let gateway = format!("10.213.{}.1:{port}", site.subnet());
        let mut text = [0; 6];
        let mut last = None;
        for _ in 0..3000 {
            let answer = async {
                let mut stream = tokio::net::TcpStream::connect(&gateway).await?;
                stream.read_exact(&mut text).await
            };
            last = Some(tokio::time::timeout(Duration::from_secs(1), answer).await);
            if let Some(Ok(Ok(_))) = last {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let log = log_text(&engine, &id).await;
        assert_eq!(&text, b"hello\n", "the last attempt: {last:?}; the container says: {log}");
        site.close(engine).await;
    });
}

fn health() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let mut config = shell("sleep 1000");
        config.healthcheck = Some(shoal_model::spec::Healthcheck {
            test: ["CMD-SHELL", "echo fine"].map(str::to_owned).to_vec(),
            interval_ns: 20_000_000,
            ..Default::default()
        });
        let id = engine.create(None, config).await.unwrap().id.to_string();
        engine.start_container(&id).await.unwrap();
        let mut last = None;
        for _ in 0..12_000 {
            last = engine.inspect(&id).await.unwrap().state.health;
            if last
                .as_ref()
                .is_some_and(|health| health.status == shoal_engine::info::HealthStatus::Healthy)
            {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let health = last.unwrap();
        assert_eq!(health.status, shoal_engine::info::HealthStatus::Healthy, "{health:?}");
        assert_eq!(health.log[0].output, "fine\n");
        site.close(engine).await;
    });
}

fn pause_rename() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let id = engine.create(None, shell("sleep 1000")).await.unwrap().id.to_string();
        engine.start_container(&id).await.unwrap();
        engine.pause(&id).await.unwrap();
        assert_eq!(engine.inspect(&id).await.unwrap().state.status, ContainerStatus::Paused);
        assert!(engine.pause(&id).await.is_err());
        engine.unpause(&id).await.unwrap();
        engine.rename(&id, "other").await.unwrap();
        assert_eq!(engine.inspect("other").await.unwrap().id.to_string(), id);
        let refused = engine.remove("other", RemoveOptions::default()).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Conflict);
        engine.restart("other", Some(Duration::ZERO), None).await.unwrap();
        assert_eq!(engine.inspect("other").await.unwrap().state.status, ContainerStatus::Running);
        site.close(engine).await;
    });
}

/// Returns the entry names of an archive, exactly as they are written and sorted.
async fn entry_names(
    stream: impl futures_util::Stream<Item = std::io::Result<bytes::Bytes>>,
) -> Vec<String> {
    let bytes: Vec<_> = stream.map(|piece| piece.unwrap()).collect().await;
    let bytes = bytes.concat();
    let mut archive = tar::Archive::new(bytes.as_slice());
    let entries = archive.entries().unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| String::from_utf8(entry.unwrap().path_bytes().into_owned()).unwrap())
        .collect();
    names.sort();
    names
}

fn copy() {
    block_on(async {
        let site = Site::new();
        let engine = site.engine_with_image().await;
        let id =
            engine.create(None, shell("cat /data/new; sleep 1000")).await.unwrap().id.to_string();
        let mut builder = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(4);
        header.set_mode(0o644);
        builder.append_data(&mut header, "new", &b"new\n"[..]).unwrap();
        let tar = builder.into_inner().unwrap();
        engine
            .archive_put(&id, "/data", std::io::Cursor::new(tar), Default::default())
            .await
            .unwrap();
        engine.start_container(&id).await.unwrap();
        let (stat, stream) = engine.archive_get(&id, "/data").await.unwrap();
        assert_eq!(stat.name, "data");
        assert_eq!(entry_names(stream).await, ["data/", "data/new", "data/seed"]);
        let (stat, stream) = engine.archive_get(&id, "/data/.").await.unwrap();
        assert_eq!(stat.name, ".");
        assert_eq!(entry_names(stream).await, ["./", "./new", "./seed"]);
        let (stat, stream) = engine.archive_get(&id, "/").await.unwrap();
        assert_eq!(stat.name, "/");
        let names = entry_names(stream).await;
        for name in ["/", "/proc/", "/sys/", "/data/seed"] {
            assert!(names.iter().any(|n| n == name), "{name}");
        }
        let of_kernel = |name: &&String| {
            let dirs = ["/proc/", "/sys/", "/dev/"];
            dirs.iter().any(|d| name.starts_with(d) && name != d)
        };
        assert_eq!(names.iter().find(of_kernel), None);
        assert_eq!(
            engine.archive_stat(&id, "/nope").await.unwrap_err().kind(),
            ErrorKind::NotFound
        );
        // Kill the container's first process. Its files must be readable even before the engine has
        // noticed the exit.
        let pid = engine.inspect(&id).await.unwrap().state.pid;
        let first = nix::unistd::Pid::from_raw(pid.cast_signed());
        nix::sys::signal::kill(first, nix::sys::signal::SIGKILL).unwrap();
        while std::fs::metadata(format!("/proc/{pid}/root")).is_ok() {
            std::thread::yield_now();
        }
        assert_eq!(engine.archive_stat(&id, "/data/new").await.unwrap().size, 4);
        site.close(engine).await;
    });
}
